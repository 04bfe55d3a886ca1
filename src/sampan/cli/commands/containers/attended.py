"""`run` in one request, to an engine that offers it: see server/routers/attended.py.

Until the container runs, news come one by one (`hear`); then our standard streams are joined to its
own (`stay`), and the last news is its exit status.
"""

from __future__ import annotations

import sys

from sampan.cli import signals
from sampan.cli.attachment import Session
from sampan.cli.streams import HEADER_SIZE, Demultiplexer
from sampan.client.api import Hijacked
from sampan.client.errors import ConnectFailed, EngineError
from sampan.errors import SampanError
from sampan.lib.jsontext import decode

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

    from sampan.client.api import Client

NEWS = 4  # the stream of the engine's own words
CHUNK = 65536


class _Frames(Demultiplexer):
    """Output, and the news at its end."""

    __slots__ = ("last",)

    def __init__(self) -> None:
        super().__init__()
        self.last = b""

    def _deliver(self, part: bytes) -> None:
        if self._stream == NEWS:
            self.last += part
        else:
            super()._deliver(part)


class AttendedRun:
    def __init__(self, client: Client, hijacked: Hijacked) -> None:
        self._client = client
        self._stream = hijacked.stream
        self._data = hijacked.early

    def hear(self) -> dict[str, Any]:
        """The next news. Raises EngineError when the container couldn't be started."""
        self._await(HEADER_SIZE)
        size = HEADER_SIZE + int.from_bytes(self._data[4:HEADER_SIZE], "big")
        self._await(size)
        news, self._data = self._data[HEADER_SIZE:size], self._data[size:]
        told: dict[str, Any] = decode(news)
        if error := told.get("Error"):
            raise EngineError(error["Status"], error["Message"])
        return told

    def _await(self, size: int) -> None:
        while len(self._data) < size:
            try:
                more = self._stream.recv(CHUNK)
            except OSError as error:
                raise ConnectFailed("reading the response", error) from error
            if not more:
                raise _broken()
            self._data += more

    def forward_signals(self, container: str) -> None:
        signals.forward_to(self._client, container)

    def stay(self, container: str, *, tty: bool, stdin: bool, detach_keys: str) -> int:
        """The exit status. Raises Detached."""
        frames = _Frames()
        session = Session(
            Hijacked(self._stream, self._data, ""),
            tty=tty,
            stdin=stdin,
            detach_keys=detach_keys,
            frames=frames,
        )
        if tty and sys.stdout.isatty():
            signals.follow_window(self._client, f"/containers/{container}/resize")
        session.run()
        if not frames.last:
            raise _broken()
        told = decode(frames.last)
        if failure := (told.get("Error") or {}).get("Message"):
            raise SampanError(f"Error waiting for container: {failure}")
        return int(told["StatusCode"])

    def close(self) -> None:
        self._stream.close()


def _broken() -> ConnectFailed:
    return ConnectFailed("the daemon closed the connection", "unexpected EOF")
