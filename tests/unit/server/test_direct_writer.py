"""Answers that a thread writes to the client's socket itself."""

import asyncio
import threading

import pytest

from sampan.lib.concurrency.thread_streams import stream_from_thread
from sampan.server import streams
from sampan.server.direct_writer import DirectBodyWriter
from sampan.server.routes import EngineRoute

GET = b"GET /save HTTP/1.1\r\nHost: a\r\n\r\n"
PIECE = bytes(range(256)) * 700


def saving(write):
    async def handler(call):
        outlet = DirectBodyWriter(call)
        chunks = stream_from_thread(write, outlet)
        return await streams.send_bytes(call, chunks, "application/x-tar", writer=outlet)

    return [EngineRoute("GET", "/save", handler)]


def write_for_ever():
    """What writes until the client has gone, and the event that says so."""
    ended = threading.Event()

    def write(out):
        try:
            while True:
                out.write(PIECE)
        except ConnectionError:
            ended.set()
            raise

    return write, ended


async def body_of(reader):
    head = await reader.readuntil(b"\r\n\r\n")
    assert b"200 OK" in head
    body = b""
    while size := int(await reader.readline(), 16):
        body += (await reader.readexactly(size + 2))[:-2]
    assert await reader.readline() == b"\r\n"
    return body


@pytest.mark.parametrize("count", [0, 1, 2, 60])
@pytest.mark.parametrize("size", [10, 1000, len(PIECE)])
async def test_a_long_response_is_complete_and_the_connection_is_reusable(serve, count, size):
    def write(out):
        for _ in range(count):
            out.write(b"head")
            out.write(memoryview(PIECE)[:size])

    client = await serve(saving(write))
    reader, writer = await client.send(b"")
    for _ in range(2):
        writer.write(GET)
        assert await body_of(reader) == (b"head" + PIECE[:size]) * count


async def test_a_client_disconnect_stops_the_writer(serve):
    write, ended = write_for_ever()
    client = await serve(saving(write))
    reader, writer = await client.send(GET)
    await reader.readexactly(1_000_000)
    writer.close()
    assert await asyncio.to_thread(ended.wait, 5)


async def test_a_server_that_stops_does_not_wait_for_a_slow_client(serve):
    write, ended = write_for_ever()
    client = await serve(saving(write))
    reader, _ = await client.send(GET)
    await reader.readexactly(1000)  # and no more
    async with asyncio.timeout(5):
        await client.server.close()
    assert ended.is_set()


async def test_a_mid_stream_failure_truncates_the_response(serve):
    def write(out):
        for _ in range(10):
            out.write(PIECE)
        raise ValueError("broken")

    client = await serve(saving(write))
    reader, _ = await client.send(GET)
    assert not (await reader.read()).endswith(b"0\r\n\r\n")


async def test_a_failure_before_the_first_byte_returns_an_http_error_status(serve):
    def write(out):
        raise FileNotFoundError("gone")

    client = await serve(saving(write))
    assert (await client.ask("GET /save")).status == 500
