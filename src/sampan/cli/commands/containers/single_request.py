"""`run` in one request, `POST /sampan/run`, which only Sampan's engine offers.

The engine first sends JSON messages: the container is created, then started. The CLI's standard
streams are then attached to the container, and a final message carries its exit status.
"""

from __future__ import annotations

import sys

from sampan.cli import signals
from sampan.cli.attachment import AttachSession
from sampan.cli.streams import HEADER_SIZE, FrameWriter
from sampan.client.api import Hijacked
from sampan.client.errors import ConnectFailed, EngineError
from sampan.errors import SampanError
from sampan.lib.jsontext import decode

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

    from sampan.client.api import Client

MESSAGE_STREAM = 4  # stream ID of the engine's JSON messages
CHUNK_BYTES = 65536


class _RunFrameWriter(FrameWriter):
    """A demultiplexer that keeps the engine's last message apart from the output."""

    __slots__ = ("last",)

    def __init__(self) -> None:
        super().__init__()
        self.last = b""

    def _write_payload(self, chunk: bytes) -> None:
        """Collect the engine's JSON message in `last`; write other frame parts as output."""
        if self._stream == MESSAGE_STREAM:
            self.last += chunk
        else:
            super()._write_payload(chunk)


class SingleRequestRun:
    """The client's end of a `POST /sampan/run` connection."""

    def __init__(self, client: Client, hijacked: Hijacked) -> None:
        self._client = client
        self._stream = hijacked.stream
        self._buffer = hijacked.early

    def read_message(self) -> dict[str, Any]:
        """Return the engine's next message. Raises EngineError if the container can't start."""
        self._fill_buffer(HEADER_SIZE)
        size = HEADER_SIZE + int.from_bytes(self._buffer[4:HEADER_SIZE], "big")
        self._fill_buffer(size)
        payload = self._buffer[HEADER_SIZE:size]
        self._buffer = self._buffer[size:]
        message: dict[str, Any] = decode(payload)
        if error := message.get("Error"):
            raise EngineError(error["Status"], error["Message"])
        return message

    def _fill_buffer(self, size: int) -> None:
        """Receive until the buffer has at least `size` bytes; raise ConnectFailed on EOF."""
        while len(self._buffer) < size:
            try:
                chunk = self._stream.recv(CHUNK_BYTES)
            except OSError as error:
                raise ConnectFailed("reading the response", error) from error
            if not chunk:
                raise _make_eof_error()
            self._buffer += chunk

    def forward_signals(self, container: str) -> None:
        signals.forward_signals(self._client, container)

    def stream_until_exit(
        self,
        container: str,
        *,
        tty: bool,
        stdin: bool,
        detach_keys: str,
        resource: str = "containers",
    ) -> int:
        """Copy the streams until the container exits, and return its exit status.

        Prints the engine's diagnosis, if any, to stderr. Raises Detached if the user detaches,
        ConnectFailed if the stream ends without a status, and SampanError if the wait fails. A TTY
        follows the terminal's size; `resource` is "containers" or "exec", for the resize route.
        """
        frames = _RunFrameWriter()
        session = AttachSession(
            Hijacked(self._stream, self._buffer, ""),
            tty=tty,
            stdin=stdin,
            detach_keys=detach_keys,
            frames=frames,
        )
        if tty and sys.stdout.isatty():
            signals.monitor_tty_size(self._client, f"/{resource}/{container}/resize")
        session.run()
        if not frames.last:
            raise _make_eof_error()
        result = decode(frames.last)
        if failure := (result.get("Error") or {}).get("Message"):
            raise SampanError(f"Error waiting for container: {failure}")
        if diagnosis := result.get("Diagnosis"):
            sys.stderr.write(f"{diagnosis}\n")
        return int(result["StatusCode"])

    def close(self) -> None:
        self._stream.close()


def _make_eof_error() -> ConnectFailed:
    return ConnectFailed("the daemon closed the connection", "unexpected EOF")
