"""One gRPC call on an HTTP/2 connection, for both client and server.

Received bytes are acknowledged only while the unread backlog is small, so a slow reader blocks only
its own stream. Sending waits for both flow control windows and for the socket.
"""

import asyncio
from collections import deque
from collections.abc import Mapping
from typing import Protocol

from sampan.errors import SampanError
from sampan.rpc.calls import CallFailed, SessionLost
from sampan.rpc.framing import BadFrame, Deframer, Headers, encode_frame, parse_trailers
from sampan.wire.buildkit.common import Code, Status

MAX_BACKLOG_BYTES = 1 << 20  # unread backlog at which acknowledgements stop
ACK_THRESHOLD_BYTES = 256 << 10  # acknowledged in one batch; a small part of the window


class StreamConnection(Protocol):
    """The part of a connection that its streams use."""

    async def wait_for_window(self, stream_id: int) -> int:
        """Wait until the stream may send; return how many bytes."""
        ...

    def write_data(self, stream_id: int, data: bytes, *, end: bool) -> None: ...
    def write_headers(self, stream_id: int, headers: Headers, *, end: bool) -> None: ...
    def acknowledge(self, stream_id: int, size_bytes: int) -> None: ...


class GrpcStream:
    """One gRPC call. `headers` holds the initial headers in lower case; the last value wins."""

    def __init__(self, connection: StreamConnection, stream_id: int) -> None:
        self.id = stream_id
        self.headers: Mapping[str, str] = {}
        self._header_pairs: Headers = []
        self._connection = connection
        self._deframer = Deframer()
        self._messages: deque[bytes] = deque()
        self._backlog_bytes = 0
        self._unacknowledged = 0
        self._changed = asyncio.Event()
        self._ended = False
        self._status: Status | None = None
        self._failure: SampanError | None = None

    @property
    def is_finished(self) -> bool:
        """True once the other side has ended or reset the call."""
        return self._ended or self._failure is not None

    def get_header_values(self, name: str) -> list[str]:
        """Return all values of a header."""
        return [value for key, value in self._header_pairs if key == name]

    # --- called by the connection -----------------------------------------------------------

    def on_headers(self, pairs: Headers) -> None:
        """Record the initial headers, and the status if these headers carry one."""
        headers = dict(pairs)
        if not self.headers:
            self.headers = headers
            self._header_pairs = pairs
        if "grpc-status" in headers:
            self._status = parse_trailers(headers)

    def on_data(self, data: bytes, size_bytes: int) -> None:
        """Queue complete messages, and count `size_bytes` for flow control.

        An invalid frame fails the stream.
        """
        self._unacknowledged += size_bytes
        try:
            messages = self._deframer.feed(data)
        except BadFrame as error:
            self.on_failure(error)
            return
        for message in messages:
            self._messages.append(message)
            self._backlog_bytes += len(message)
        self._maybe_acknowledge()
        self._changed.set()

    def on_end(self) -> None:
        """Mark the peer's side as ended, and wake the reader."""
        self._ended = True
        self._changed.set()

    def on_failure(self, error: SampanError) -> None:
        """Record the first failure unless the stream has ended, and wake the reader."""
        if self._failure is None and not self._ended:
            self._failure = error
        self._changed.set()

    def acknowledge_all(self) -> None:
        """Acknowledge all received bytes, so that the other side may send more."""
        if self._unacknowledged:
            size, self._unacknowledged = self._unacknowledged, 0
            self._connection.acknowledge(self.id, size)

    # --- called by whoever makes or serves the call -----------------------------------------

    async def receive(self) -> bytes | None:
        """Return the next message, or None at the end of the stream.

        Once buffered messages are consumed, raises CallFailed for a non-OK status, or the stream's
        failure: Cancelled, SessionLost or BadFrame.
        """
        while not self._messages:
            if self._failure is not None:
                raise self._failure
            if self._ended:
                if self._status is not None and self._status.code != Code.OK:
                    raise CallFailed(self._status)
                return None
            self._changed.clear()
            await self._changed.wait()
        message = self._messages.popleft()
        self._backlog_bytes -= len(message)
        self._maybe_acknowledge()
        return message

    async def send(self, *messages: bytes) -> None:
        """Send messages, waiting for flow control. Raises SessionLost, Cancelled or CallFailed."""
        remaining = memoryview(b"".join(map(encode_frame, messages)))
        while remaining:
            size = min(await self._connection.wait_for_window(self.id), len(remaining))
            self._check_writable()
            self._connection.write_data(self.id, bytes(remaining[:size]), end=False)
            remaining = remaining[size:]

    async def finish(self) -> None:
        """Half-close the stream, unless the call is already finished."""
        if not self.is_finished:  # a server that has responded may have closed our side too
            self._connection.write_data(self.id, b"", end=True)

    def _check_writable(self) -> None:
        """Raise if the stream has failed or the peer has sent its final status.

        A non-OK status raises CallFailed, and OK raises SessionLost.
        """
        if self._failure is not None:
            raise self._failure
        if self._status is not None and self._ended:
            raise CallFailed(self._status) if self._status.code else SessionLost()

    def _maybe_acknowledge(self) -> None:
        """Return flow-control credit if enough is due and the unread backlog is small."""
        if self._unacknowledged >= ACK_THRESHOLD_BYTES and self._backlog_bytes < MAX_BACKLOG_BYTES:
            self.acknowledge_all()
