"""A client that the engine waits for in vain is disconnected; slow and waiting ones aren't."""

import asyncio

import pytest

from sampan.lib.concurrency.thread_streams import stream_from_thread
from sampan.server import hijack, streams
from sampan.server.connection import NoResponse
from sampan.server.direct_writer import DirectBodyWriter
from sampan.server.routes import EngineRoute

PIECE = bytes(100_000)
UPLOAD = b"POST /upload HTTP/1.1\r\nHost: a\r\nContent-Length: 1000\r\n\r\n"


def get(path):
    return b"GET %b HTTP/1.1\r\nHost: a\r\n\r\n" % path


class Calls:
    """Routes that never end by themselves, and a clock that the test advances."""

    def __init__(self):
        self.begun = asyncio.Event()
        self.ended = asyncio.Event()

    def routes(self):
        def write(out):
            while True:
                out.write(PIECE)

        async def upload(call):
            await call.request.read()

        async def download(call):
            outlet = DirectBodyWriter(call) if call.flag("outlet") else None
            await streams.send_bytes(call, stream_from_thread(write, outlet), "a/b", writer=outlet)

        async def attach(call):
            stream = await hijack.upgrade(call, tty=True)
            while True:
                await stream.write(PIECE)

        async def wait(call):
            await call.disconnected

        named = [("POST", upload), ("GET", download), ("GET", attach), ("GET", wait)]
        return [
            EngineRoute(method, f"/{work.__name__}", self._watch(work)) for method, work in named
        ]

    def _watch(self, work):
        async def handler(call):
            self.connection = call.connection
            self.begun.set()
            try:
                await work(call)
            finally:
                self.ended.set()
            return NoResponse()

        return handler

    async def pass_a_minute(self):
        await self.begun.wait()
        await asyncio.sleep(0.01)
        self.connection.check_progress(60, timeout_s=300)


@pytest.mark.parametrize(
    "request_", [UPLOAD, get(b"/download"), get(b"/download?outlet=1"), get(b"/attach")]
)
async def test_a_stalled_client_is_disconnected_with_a_line_in_the_log(serve, caplog, request_):
    calls = Calls()
    client = await serve(calls.routes())
    await client.send(request_)
    while "stalled client disconnected" not in caplog.text:
        await calls.pass_a_minute()
    await calls.ended.wait()
    assert request_.split(b"?")[0].split()[1].decode() in caplog.text


@pytest.mark.parametrize(
    "request_",
    [UPLOAD, get(b"/download"), get(b"/download?outlet=1"), get(b"/attach"), get(b"/wait")],
)
async def test_a_slow_or_waiting_client_remains_connected(serve, request_):
    calls = Calls()
    client = await serve(calls.routes())
    reader, writer = await client.send(request_)
    for _ in range(12):
        if request_ == UPLOAD:
            writer.write(b"x")
        elif b"/wait" not in request_:
            await reader.readexactly(600_000)  # 10 kB a second
        await calls.pass_a_minute()
    assert not calls.ended.is_set()
