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
from sampan.rpc.framing import BadFrame, Deframer, Headers, frame, read_trailers
from sampan.wire.buildkit.common import Code, Status

WAITING_BYTES = 1 << 20  # unread backlog at which acknowledgements stop
OWED_BYTES = 256 << 10  # acknowledged in one batch; a small part of the window


class StreamLink(Protocol):
    """The part of a connection that its streams use."""

    async def wait_for_window(self, stream_id: int) -> int:
        """Wait until the stream may send; return how many bytes."""
        ...

    def write_data(self, stream_id: int, data: bytes, *, end: bool) -> None: ...
    def write_headers(self, stream_id: int, headers: Headers, *, end: bool) -> None: ...
    def acknowledge(self, stream_id: int, size_bytes: int) -> None: ...


class GrpcStream:
    """One gRPC call. `headers` holds the initial headers in lower case; the last value wins."""

    def __init__(self, link: StreamLink, stream_id: int) -> None:
        self.id = stream_id
        self.headers: Mapping[str, str] = {}
        self._pairs: Headers = []
        self._link = link
        self._deframer = Deframer()
        self._messages: deque[bytes] = deque()
        self._waiting_bytes = 0
        self._unacknowledged = 0
        self._changed = asyncio.Event()
        self._ended = False
        self._status: Status | None = None
        self._failure: SampanError | None = None

    @property
    def over(self) -> bool:
        """True once the other side has ended or reset the call."""
        return self._ended or self._failure is not None

    def values(self, name: str) -> list[str]:
        """Return all values of a header."""
        return [value for key, value in self._pairs if key == name]

    # --- called by the connection -----------------------------------------------------------

    def on_headers(self, pairs: Headers) -> None:
        """Record the initial headers, and the status if these headers carry one."""
        headers = dict(pairs)
        if not self.headers:
            self.headers = headers
            self._pairs = pairs
        if "grpc-status" in headers:
            self._status = read_trailers(headers)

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
            self._waiting_bytes += len(message)
        self._acknowledge()
        self._changed.set()

    def on_end(self) -> None:
        self._ended = True
        self._changed.set()

    def on_failure(self, error: SampanError) -> None:
        """Record the first failure unless the stream has ended, and wake the reader."""
        if self._failure is None and not self._ended:
            self._failure = error
        self._changed.set()

    def settle(self) -> None:
        """Acknowledge all received bytes, so that the other side may send more."""
        if self._unacknowledged:
            size, self._unacknowledged = self._unacknowledged, 0
            self._link.acknowledge(self.id, size)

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
        self._waiting_bytes -= len(message)
        self._acknowledge()
        return message

    async def send(self, *messages: bytes) -> None:
        """Send messages, waiting for flow control. Raises SessionLost, Cancelled or CallFailed."""
        rest = memoryview(b"".join(map(frame, messages)))
        while rest:
            size = min(await self._link.wait_for_window(self.id), len(rest))
            self._check_writable()
            self._link.write_data(self.id, bytes(rest[:size]), end=False)
            rest = rest[size:]

    async def finish(self) -> None:
        """Half-close the stream, unless the call is already finished."""
        if not self.over:  # a server that has responded may have closed our side too
            self._link.write_data(self.id, b"", end=True)

    def _check_writable(self) -> None:
        """Raise if the stream has failed or the peer has sent its final status."""
        if self._failure is not None:
            raise self._failure
        if self._status is not None and self._ended:
            raise CallFailed(self._status) if self._status.code else SessionLost()

    def _acknowledge(self) -> None:
        """Return flow-control credit if enough is due and the unread backlog is small."""
        if self._unacknowledged >= OWED_BYTES and self._waiting_bytes < WAITING_BYTES:
            self.settle()
