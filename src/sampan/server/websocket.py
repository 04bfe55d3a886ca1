"""Attach over a WebSocket: the same exchange as the raw stream, in messages.

    client                                   engine
    GET .../attach/ws, Upgrade: websocket ->
                                          <- 101, no subprotocol, no compression
    message: stdin bytes                  <-> message: output, never framed, both streams in one
    close                                 ->  end of stdin and of the session
                                          <-  close at the end of output

Messages to the client are binary from API 1.28 on and text before; the client may send either kind.
aiohttp drops the connection once the call's handler returns.
"""

import asyncio
import codecs
from collections.abc import Callable
from contextlib import suppress

from aiohttp import WSMsgType, web

from sampan.errors import InvalidArgument
from sampan.server.call import EngineCall
from sampan.wire.stdcopy import Demultiplexer
from sampan.wire.versions import ApiVersion

BINARY_SINCE = ApiVersion(1, 28)
CLOSE_TIMEOUT_S = 2.0  # the time a client has to acknowledge our close frame
MAX_MESSAGE_BYTES = 4 << 20


class WebSocketStream:
    """The client's end of `hijack.bridge`, over a WebSocket."""

    def __init__(self, socket: web.WebSocketResponse, call: EngineCall, *, tty: bool) -> None:
        self.disconnected = call.disconnected
        self._socket = socket
        self._strip_frames: Callable[[bytes], bytes] = bytes if tty else _FrameStripper()
        self._is_binary = call.version >= BINARY_SINCE
        self._decoder = codecs.getincrementaldecoder("utf-8")(errors="replace")
        self._drain_task: asyncio.Future[None] | None = None

    async def read(self) -> bytes:
        """Return the next message that isn't empty, or b"" once the client has closed."""
        while True:
            message = await self._socket.receive()
            match message.type:
                case WSMsgType.BINARY if message.data:
                    return bytes(message.data)
                case WSMsgType.TEXT if message.data:
                    return str(message.data).encode()
                case WSMsgType.BINARY | WSMsgType.TEXT:
                    continue
                case _:
                    return b""

    async def write(self, data: bytes) -> None:
        """Send output without frame headers, as binary or (before API 1.28) as UTF-8 text.

        Sends nothing for an empty payload. Raises ConnectionResetError on a disconnect.
        """
        payload = self._strip_frames(data)
        if not payload:
            return
        if self._is_binary:
            await self._socket.send_bytes(payload)
        elif text := self._decoder.decode(payload):
            await self._socket.send_str(text)

    def discard_input(self) -> None:
        """Drop all input from now on, but keep reading, so that the close is still seen."""
        self._drain_task = asyncio.ensure_future(self._drain())

    async def _drain(self) -> None:
        """Read and discard the client's input until it ends."""
        while await self.read():
            continue

    async def finish(self) -> None:
        """Close the WebSocket, and wait briefly for the client's close frame."""
        with suppress(ConnectionError):
            await self._socket.close()

    def close(self) -> None:
        """Stop discarding the client's input; the socket itself stays open."""
        if self._drain_task is not None:
            self._drain_task.cancel()


class _FrameStripper:
    """Strips the frame headers from multiplexed output, joining stdout and stderr."""

    def __init__(self) -> None:
        self._frames = Demultiplexer()

    def __call__(self, data: bytes) -> bytes:
        return b"".join(payload for _, payload in self._frames.feed(data))


async def accept(call: EngineCall, *, tty: bool) -> tuple[web.WebSocketResponse, WebSocketStream]:
    """Complete the WebSocket handshake. Raises InvalidArgument for any other request."""
    socket = web.WebSocketResponse(
        timeout=CLOSE_TIMEOUT_S, compress=False, max_msg_size=MAX_MESSAGE_BYTES
    )
    if not socket.can_prepare(call.request):
        raise InvalidArgument("not websocket protocol")
    socket.headers.update(call.base_headers)
    await socket.prepare(call.request)
    return socket, WebSocketStream(socket, call, tty=tty)
