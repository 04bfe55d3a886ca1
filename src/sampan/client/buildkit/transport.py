"""An asyncio transport on top of a blocking stream to an engine.

The client's streams (unix, TCP, TLS over memory buffers) block. gRPC needs both directions at once,
so two threads move the bytes:

    stream.recv   -> reading thread -> loop -> protocol.data_received
    protocol -> transport.write     -> queue -> writing thread -> stream.sendall

More than `HIGH_WATER_BYTES` waiting to be sent pauses the protocol, less than half of that resumes
it.
"""

from __future__ import annotations

import asyncio
import queue
import threading
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from sampan.client.api import Hijacked
    from sampan.client.exchange import SocketStream

HIGH_WATER_BYTES = 4 << 20
_READ_BYTES = 256 << 10


class BridgedTransport(asyncio.Transport):
    """A thread-backed transport that runs from `start` until either side closes."""

    def __init__(self, stream: SocketStream, protocol: asyncio.Protocol) -> None:
        super().__init__()
        self._stream = stream
        self._protocol = protocol
        self._loop = asyncio.get_running_loop()
        self._outgoing: queue.SimpleQueue[bytes | None] = queue.SimpleQueue()
        self._queued_bytes = 0
        self._paused = False
        self._closing = False
        self._lost = False
        self._threads = [
            threading.Thread(target=work, daemon=True)
            for work in (self._read_loop, self._write_loop)
        ]

    def start(self) -> None:
        """Start the threads that read and write the blocking stream."""
        for thread in self._threads:
            thread.start()

    def write(self, data: bytes | bytearray | memoryview[Any]) -> None:
        """Queue the data, pausing the protocol above HIGH_WATER_BYTES; drop it when closing."""
        if self._closing or not data:
            return
        self._queued_bytes += len(data)
        self._outgoing.put(bytes(data))
        if self._queued_bytes > HIGH_WATER_BYTES and not self._paused:
            self._paused = True
            self._protocol.pause_writing()

    def is_closing(self) -> bool:
        return self._closing

    def close(self) -> None:
        """Close the transport, after everything written has been sent."""
        if not self._closing:
            self._closing = True
            self._outgoing.put(None)

    def _read_loop(self) -> None:
        """Hand the stream's data to the event loop until it ends; runs in a thread."""
        try:
            while data := self._stream.recv(_READ_BYTES):
                self._call_on_loop(self._handle_received, data)
        except OSError:
            pass  # treated as EOF; open calls report the failure
        self._call_on_loop(self._handle_eof)

    def _write_loop(self) -> None:
        """Send the queued data until closed, then abort the stream; runs in a thread."""
        try:
            while (data := self._outgoing.get()) is not None:
                self._stream.sendall(data)
                self._call_on_loop(self._handle_written, len(data))
        except OSError:
            pass  # the abort below also stops the reading thread
        self._stream.abort()

    def _call_on_loop(self, function: Any, *arguments: object) -> None:
        """Call a function on the event loop, unless the loop is closed."""
        try:
            self._loop.call_soon_threadsafe(function, *arguments)
        except RuntimeError:
            return

    def _handle_received(self, data: bytes) -> None:
        """Pass received data to the protocol, unless the connection is lost."""
        if not self._lost:
            self._protocol.data_received(data)

    def _handle_written(self, size_bytes: int) -> None:
        """Subtract sent bytes from the backlog, and resume the protocol once that is low."""
        self._queued_bytes -= size_bytes
        if self._paused and self._queued_bytes < HIGH_WATER_BYTES // 2:
            self._paused = False
            self._protocol.resume_writing()

    def _handle_eof(self) -> None:
        """Close the transport and report the lost connection to the protocol, once."""
        self.close()
        if not self._lost:
            self._lost = True
            self._protocol.connection_lost(None)


class UpgradedStream:
    """See rpc.connection.Upgraded: a stream that the engine has switched to HTTP/2."""

    def __init__(self, hijacked: Hijacked) -> None:
        self._hijacked = hijacked
        self.disconnected: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def take_over(self, protocol: asyncio.Protocol) -> tuple[asyncio.Transport, bytes, bool]:
        """Run the protocol on the stream; return transport, early bytes and False (no EOF)."""
        transport = BridgedTransport(self._hijacked.stream, protocol)
        transport.start()
        return transport, self._hijacked.early, False

    def connection_lost(self, exc: Exception | None, /) -> None:
        """Complete the `disconnected` future, ignoring `exc`."""
        if not self.disconnected.done():
            self.disconnected.set_result(None)
