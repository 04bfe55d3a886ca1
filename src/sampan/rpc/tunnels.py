"""Tunnel HTTP/2 over transports other than sockets.

- `GrpcTunnel` carries the client's services in the BytesMessages of a Control.Session call on
  /grpc. BuildKit clients such as buildx open sessions this way, without an HTTP/1.1 upgrade.
- `PipeTunnel` uses a process's stdin and stdout. Frontends in containers call the engine this way.
"""

import asyncio
from contextlib import suppress

from sampan.errors import SampanError
from sampan.rpc.calls import GrpcExchange
from sampan.wire.buildkit.common import BytesMessage
from sampan.wire.buildkit.protobuf import decode, encode

HIGH_WATER_BYTES = 4 << 20  # a longer send queue pauses the protocol
_CHUNK_BYTES = 1 << 20


class Tunnel:
    """Base class for byte streams that replace an upgraded socket (`UpgradedSocket`)."""

    def __init__(self) -> None:
        self._transport: _Transport | None = None
        self.disconnected: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def take_over(self, protocol: asyncio.Protocol) -> tuple[asyncio.Transport, bytes, bool]:
        """Attach `protocol` to a new transport; return (transport, b"", False)."""
        self._transport = _Transport(protocol)
        return self._transport, b"", False

    def connection_lost(self, exc: Exception | None, /) -> None:
        """Complete `disconnected`, unless it is done; `exc` is ignored."""
        if not self.disconnected.done():
            self.disconnected.set_result(None)

    async def run(self) -> None:
        """Move bytes both ways until either side ends, then call the protocol's `connection_lost`.

        Call this after `take_over`.
        """
        assert self._transport is not None
        transport = self._transport
        tasks = [
            asyncio.ensure_future(work) for work in (self._read(transport), self._write(transport))
        ]
        try:
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
            transport.protocol.connection_lost(None)

    async def receive(self) -> bytes | None:
        """Return the next bytes, or None at the end."""
        raise NotImplementedError

    async def send(self, chunk: bytes) -> None:
        raise NotImplementedError

    async def _read(self, transport: "_Transport") -> None:
        """Pass received bytes to the transport's protocol until the tunnel ends or fails."""
        with suppress(SampanError, OSError):  # an error ends the connection
            while (data := await self.receive()) is not None:
                transport.protocol.data_received(data)

    async def _write(self, transport: "_Transport") -> None:
        """Send the transport's queued bytes, in chunks, until it closes or the tunnel fails."""
        with suppress(SampanError, OSError):
            while (data := await transport.get_outgoing()) is not None:
                for start in range(0, len(data), _CHUNK_BYTES):
                    await self.send(data[start : start + _CHUNK_BYTES])
                transport.record_sent(len(data))


class GrpcTunnel(Tunnel):
    def __init__(self, exchange: GrpcExchange) -> None:
        super().__init__()
        self._exchange = exchange

    async def receive(self) -> bytes | None:
        """Return the bytes of the gRPC call's next message, or None at its end."""
        message = await self._exchange.receive()
        return None if message is None else decode(BytesMessage, message).data

    async def send(self, chunk: bytes) -> None:
        """Send the bytes as one message of the gRPC call that carries the tunnel."""
        await self._exchange.send(encode(BytesMessage(chunk)))


class PipeTunnel(Tunnel):
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        super().__init__()
        self._reader = reader
        self._writer = writer

    async def receive(self) -> bytes | None:
        return await self._reader.read(_CHUNK_BYTES) or None

    async def send(self, chunk: bytes) -> None:
        self._writer.write(chunk)
        await self._writer.drain()


class _Transport(asyncio.Transport):
    def __init__(self, protocol: asyncio.Protocol) -> None:
        super().__init__()
        self.protocol = protocol
        self._outgoing: asyncio.Queue[bytes | None] = asyncio.Queue()
        self._queued_bytes = 0
        self._paused = False
        self._closing = False

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Queue data, pausing the protocol above HIGH_WATER_BYTES; drop data after `close`."""
        if self._closing or not data:
            return
        self._queued_bytes += len(data)
        self._outgoing.put_nowait(bytes(data))
        if self._queued_bytes > HIGH_WATER_BYTES and not self._paused:
            self._paused = True
            self.protocol.pause_writing()

    def is_closing(self) -> bool:
        return self._closing

    def close(self) -> None:
        """End the transport after the pending bytes are sent."""
        if not self._closing:
            self._closing = True
            self._outgoing.put_nowait(None)

    async def get_outgoing(self) -> bytes | None:
        """Wait for the next bytes to send; return None once the transport is closed."""
        return await self._outgoing.get()

    def record_sent(self, size_bytes: int) -> None:
        """Count the bytes as sent, and resume a paused protocol below half of HIGH_WATER_BYTES."""
        self._queued_bytes -= size_bytes
        if self._paused and self._queued_bytes < HIGH_WATER_BYTES // 2:
            self._paused = False
            self.protocol.resume_writing()
