"""POST /sampan/debug?name=: run a command with BusyBox tools while the client is connected.

The body is that of an exec's creation. The connection is hijacked, and has the same frames as
/sampan/run (routers/run.py), with two status frames:

    {"Id": "0123...", "Warnings": []}    the exec has started, and its output follows
    {"StatusCode": 0}                    the exec has exited, and the tools were removed
"""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import AsyncExitStack, aclosing

from aiohttp import web

from sampan.engine.containers.debug.debugger import Debugger, DebugProcess
from sampan.lib.structs import BaseComponent
from sampan.server.call import EngineCall
from sampan.server.connection import NoResponse
from sampan.server.hijack import bridge, upgrade
from sampan.server.routers.run import STATUS_STREAM
from sampan.server.routes import EngineRoute
from sampan.wire import codec
from sampan.wire.execs import ExecCreate
from sampan.wire.stdcopy import HEADER, Demultiplexer, Stream, encode_frame

_KEEPALIVE_INTERVAL_S = 3.0


class DebugRouter(BaseComponent, kw_only=True):
    debugger: Debugger

    def routes(self) -> list[EngineRoute]:
        return [EngineRoute("POST", "/sampan/debug", self.debug)]

    async def debug(self, call: EngineCall) -> web.StreamResponse:
        """Run the debug command over the hijacked connection, and remove the tools afterwards."""
        run = self.debugger.run(call.text("name"), await call.body(ExecCreate))
        async with AsyncExitStack() as cleanup:
            process = await cleanup.enter_async_context(run)
            async with aclosing(self._stream_frames(process, cleanup)) as frames:
                await bridge(await upgrade(call, tty=False), _DebugSession(process, frames))
        return NoResponse()

    async def _stream_frames(
        self, process: DebugProcess, cleanup: AsyncExitStack
    ) -> AsyncGenerator[bytes, None]:
        """Yield the process's output, with a status frame before and after it.

        Yields empty keepalive frames while there is no output. Closes `cleanup` before the last
        frame.
        """
        yield _encode_status_frame(Id=process.id, Warnings=process.notices)
        output = Demultiplexer()  # a keepalive must not split a frame
        while True:
            read_task = asyncio.ensure_future(process.session.read())
            try:
                while not read_task.done():
                    await asyncio.wait([read_task], timeout=_KEEPALIVE_INTERVAL_S)
                    if not read_task.done():
                        # Over TCP, a killed client looks like the end of stdin until a write fails.
                        yield HEADER.pack(Stream.STDOUT, 0)
            finally:
                read_task.cancel()
            if not (data := read_task.result()):
                break
            for stream, payload in output.feed(data):
                yield encode_frame(stream, payload)
        status = await self.debugger.read_exit_status(process.id)
        await cleanup.aclose()
        yield _encode_status_frame(StatusCode=status)


class _DebugSession(BaseComponent):
    """A debug process as a session for `bridge`."""

    process: DebugProcess
    frames: AsyncGenerator[bytes, None]

    async def read(self) -> bytes:
        return await anext(self.frames, b"")

    async def write(self, data: bytes) -> None:
        await self.process.session.write(data)

    async def close_stdin(self) -> None:
        await self.process.session.close_stdin()


def _encode_status_frame(**status: object) -> bytes:
    text = codec.encode(status)
    return HEADER.pack(STATUS_STREAM, len(text)) + text
