"""Long responses: when the status is decided, when headers go out, what ends them."""

import asyncio
import json

from sampan.errors import NotFound
from sampan.server import streams
from sampan.server.routes import EngineRoute


def dechunk(body):
    out = b""
    while body:
        size, _, rest = body.partition(b"\r\n")
        length = int(size, 16)
        out, body = out + rest[:length], rest[length + 2 :]
    return out


def progress_of(*items, error=None):
    async def generate():
        for item in items:
            yield item
        if error is not None:
            raise error

    async def handler(call):
        return await streams.send_progress(call, generate())

    return [EngineRoute("POST", "/pull", handler)]


async def test_progress_objects_are_json_lines(served):
    async with served(progress_of({"status": "a"}, {"status": "b"})) as client:
        answer = await client.ask("POST /pull")
        assert answer.headers["Content-Type"] == "application/json"
        assert dechunk(answer.body) == b'{"status":"a"}\r\n{"status":"b"}\r\n'


async def test_error_before_the_first_object_is_a_status(served):
    async with served(progress_of(error=NotFound("no such thing"))) as client:
        answer = await client.ask("POST /pull")
        assert answer.status == 404
        assert json.loads(answer.body) == {"message": "no such thing"}


async def test_error_after_the_first_object_is_an_object(served):
    async with served(progress_of({"status": "a"}, error=NotFound("gone"))) as client:
        answer = await client.ask("POST /pull")
        assert answer.status == 200
        last = json.loads(dechunk(answer.body).split(b"\r\n")[1])
        assert last == {"errorDetail": {"message": "gone"}, "error": "gone"}


async def test_work_is_cancelled_and_cleaned_up_when_the_client_leaves(served):
    cleaned = asyncio.Event()

    async def endless():
        try:
            yield {"status": "started"}
            await asyncio.Event().wait()
        finally:
            cleaned.set()

    async def handler(call):
        return await streams.send_progress(call, endless())

    async with served([EngineRoute("POST", "/pull", handler)]) as client:
        reader, writer = await client.connect()
        writer.write(b"POST /pull HTTP/1.1\r\nHost: x\r\n\r\n")
        await reader.readuntil(b"started")
        writer.transport.abort()
        async with asyncio.timeout(60):
            await cleaned.wait()


async def test_headers_go_out_at_once_when_asked(served):
    release = asyncio.Event()

    async def later():
        await release.wait()
        yield b"event"

    async def handler(call):
        return await streams.send_bytes(call, later(), "application/json", at_once=True)

    async with served([EngineRoute("GET", "/events", handler)]) as client:
        reader, writer = await client.connect()
        writer.write(b"GET /events HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
        async with asyncio.timeout(60):
            head = await reader.readuntil(b"\r\n\r\n")
        assert head.startswith(b"HTTP/1.1 200 OK")
        release.set()
        assert dechunk(await reader.read()) == b"event"


async def test_raw_stream_that_breaks_is_cut_short(served):
    async def breaking():
        yield b"half"
        raise OSError("disk")

    async def handler(call):
        return await streams.send_bytes(call, breaking(), "application/x-tar")

    async with served([EngineRoute("GET", "/tar", handler)]) as client:
        answer = await client.ask("GET /tar")
        assert answer.status == 200
        assert not answer.body.endswith(b"0\r\n\r\n")


async def test_raw_stream_error_before_the_first_byte_is_a_status(served):
    async def failing():
        raise NotFound("nothing to save")
        yield b""

    async def handler(call):
        return await streams.send_bytes(call, failing(), "application/x-tar")

    async with served([EngineRoute("GET", "/tar", handler)]) as client:
        assert (await client.ask("GET /tar")).status == 404


async def test_stopping_the_server_ends_open_streams(served):
    async def endless():
        yield b"x"
        await asyncio.Event().wait()

    async def handler(call):
        return await streams.send_bytes(call, endless(), "application/json")

    async with served([EngineRoute("GET", "/events", handler)]) as client:
        reader, writer = await client.connect()
        writer.write(b"GET /events HTTP/1.1\r\nHost: x\r\n\r\n")
        await reader.readuntil(b"x\r\n")
        async with asyncio.timeout(60):
            await client.server.close()
            await reader.read()
