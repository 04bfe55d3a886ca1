"""The raw two-way stream of attach and exec start.

    client                                   engine
    POST .../attach, Upgrade: tcp   ->
                                    <-       HTTP/1.1 101 UPGRADED (200 OK without Upgrade)
    stdin bytes                     <->      output, framed or raw
    shutdown of its writing side    ->       end of stdin; output continues
                                    <-       shutdown at the end of output; then close

Bytes that the client sent before our response are kept. Backpressure applies in both directions. At
the end of output we half-close, and discard input until the client closes: closing with unread
bytes would send a reset.
"""

import asyncio
import logging
from contextlib import suppress
from typing import Protocol

from sampan.errors import SampanError
from sampan.server.call import EngineCall
from sampan.server.connection import ClientConnection
from sampan.server.streams import run_while_connected
from sampan.wire.versions import ApiVersion

log = logging.getLogger(__name__)

RAW = "application/vnd.docker.raw-stream"
MULTIPLEXED = "application/vnd.docker.multiplexed-stream"
MULTIPLEXED_SINCE = ApiVersion(1, 42)

MAX_BUFFER_BYTES = 256 << 10  # unread input at which the client is paused
LINGER_S = 2.0  # the time a client has to close its side after the end of output


class HijackedProcess(Protocol):
    """The process behind a hijacked connection. `read` returns b"" at the end of its output."""

    async def read(self) -> bytes: ...
    async def write(self, data: bytes) -> None: ...
    async def close_stdin(self) -> None: ...


class ClientStream(Protocol):
    """The client's side of `bridge`: a RawStream or a WebSocketStream."""

    disconnected: "asyncio.Future[None]"

    async def read(self) -> bytes: ...
    async def write(self, data: bytes) -> None: ...
    async def finish(self) -> None: ...
    def discard_input(self) -> None: ...
    def close(self) -> None: ...


class RawStream(asyncio.Protocol):
    """The client's end of a hijacked connection. The constructor takes over the socket."""

    def __init__(self, connection: ClientConnection) -> None:
        self._connection = connection
        self.disconnected = connection.disconnected
        self._buffer = bytearray()
        self._changed = asyncio.Event()  # input, its end, or the loss of the client
        self._writable = asyncio.Event()
        self._writable.set()
        self._discarding = False
        self._transport, early_data, self._eof = connection.take_over(self)
        self._descriptor: int = self._transport.get_extra_info("socket").fileno()
        if early_data:
            self.data_received(early_data)
        if self._eof:
            self.eof_received()

    # --- called by the transport ------------------------------------------------------------

    def data_received(self, data: bytes) -> None:
        """Buffer the input unless it is being discarded; pause reading at MAX_BUFFER_BYTES. Any
        input counts as progress of the connection.
        """
        self._connection.record_progress()
        if self._discarding:
            return
        self._buffer += data
        self._changed.set()
        if len(self._buffer) >= MAX_BUFFER_BYTES:
            self._transport.pause_reading()

    def eof_received(self) -> bool:
        """Mark the end of input, keep the socket open, and abort it when the client hangs up."""
        self._eof = True
        self._changed.set()
        self._connection.hangups.watch(self._descriptor, self._transport.abort)
        return True

    def connection_lost(self, exc: Exception | None) -> None:
        """Wake readers and writers, and pass the loss on to the HTTP connection."""
        self._connection.hangups.unwatch(self._descriptor)
        self._eof = True
        self._changed.set()
        self._writable.set()
        self._connection.connection_lost(exc)

    def pause_writing(self) -> None:
        self._writable.clear()

    def resume_writing(self) -> None:
        self._connection.record_progress()
        self._writable.set()

    # --- called by the bridge ---------------------------------------------------------------

    async def read(self) -> bytes:
        """Return the next bytes from the client, or b"" once it has shut down its writing side."""
        while not self._buffer:
            if self._eof:
                return b""
            self._changed.clear()
            await self._changed.wait()
        data = bytes(self._buffer)
        self._buffer.clear()
        self._transport.resume_reading()
        return data

    async def write(self, data: bytes) -> None:
        """Send bytes; wait while the client is behind.

        Raises ConnectionResetError if it has disconnected.
        """
        if self._transport.is_closing():
            raise ConnectionResetError("client went away")
        self._transport.write(data)
        await self._writable.wait()

    def discard_input(self) -> None:
        """Drop all input from now on, but keep reading, so that its end is still seen."""
        self._discarding = True
        self._buffer.clear()
        self._transport.resume_reading()

    async def finish(self) -> None:
        """Discard input, shut down our side, wait up to 2 s for the client's EOF, and close."""
        self.discard_input()
        if not self._transport.is_closing() and self._transport.can_write_eof():
            with suppress(OSError):
                self._transport.write_eof()
            with suppress(TimeoutError):
                async with asyncio.timeout(LINGER_S):
                    while not self._eof:
                        self._changed.clear()
                        await self._changed.wait()
        self._transport.close()

    def close(self) -> None:
        self._transport.close()


def choose_content_type(call: EngineCall, *, tty: bool) -> str:
    """Return the multiplexed stream's media type, or the raw one for a tty or an old API."""
    return MULTIPLEXED if not tty and call.version >= MULTIPLEXED_SINCE else RAW


async def upgrade(call: EngineCall, *, tty: bool) -> RawStream:
    """Take over the socket, and respond 101, or 200 if the client requested no upgrade.

    The response has the stream's content type and the engine's headers. Raises ConnectionResetError
    if the client is gone.
    """
    content_type = choose_content_type(call, tty=tty)
    stream = RawStream(call.connection)
    if call.request.headers.get("Upgrade"):
        head = (
            f"HTTP/1.1 101 UPGRADED\r\nContent-Type: {content_type}\r\n"
            "Connection: Upgrade\r\nUpgrade: tcp\r\n"
        )
    else:
        head = f"HTTP/1.1 200 OK\r\nContent-Type: {content_type}\r\n"
    head += "".join(f"{name}: {value}\r\n" for name, value in call.base_headers.items())
    await stream.write(f"{head}\r\n".encode())
    return stream


async def bridge(stream: ClientStream, session: HijackedProcess) -> None:
    """Copy bytes both ways until output ends or the client disconnects.

    Closes the stream. The end of input closes the process's stdin. A ConnectionError is ignored,
    and `session` isn't closed.
    """
    inbound = asyncio.ensure_future(_copy_input(stream, session))
    try:
        with suppress(ConnectionError):
            await run_while_connected(stream.disconnected, _copy_output(stream, session))
            await stream.finish()
    finally:
        inbound.cancel()
        await asyncio.wait({inbound})
        stream.close()


async def _copy_output(stream: ClientStream, session: HijackedProcess) -> None:
    while data := await session.read():
        await stream.write(data)


async def _copy_input(stream: ClientStream, session: HijackedProcess) -> None:
    """Copy input to the process and close its stdin at EOF; discard input after a failure."""
    try:
        while data := await stream.read():
            await session.write(data)
        await session.close_stdin()
    except (OSError, SampanError) as error:
        # The process exited or closed its stdin, but it may still have unread output.
        log.debug("stdin ended early: %s", error)
        stream.discard_input()
