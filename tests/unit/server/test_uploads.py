"""Archives that clients send in chunks, read by a thread."""

import asyncio
import random
import zlib

import pytest

from sampan.errors import Cancelled, InvalidArgument, NotFound
from sampan.lib.concurrency.thread_streams import stream_to_thread
from sampan.server.routes import EngineRoute

LOAD = b"POST /images/load HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n"


def reading(wanted=None):
    """Answer with the checksum of what a thread has read: `wanted` bytes, or all."""

    def read(source):
        body = b""
        while (wanted is None or len(body) < wanted) and (data := source.read(100_000)):
            assert len(data) <= 100_000
            body += data
        return zlib.crc32(body)

    async def handler(call):
        if call.flag("late"):
            call.connection.check_progress(0, 1)  # gives the body to the parser
        return call.reply(await stream_to_thread(call.chunks(), read))

    return [EngineRoute("POST", "/images/load", handler)]


async def answer_of(reader):
    head = await reader.readuntil(b"\r\n\r\n")
    length = next(row for row in head.split(b"\r\n") if row.lower().startswith(b"content-length"))
    return head.split()[1], (await reader.readexactly(int(length.split()[1]))).strip()


@pytest.mark.parametrize("head", [LOAD, LOAD.replace(b"load", b"load?late=1")])
async def test_chunks_may_be_split_anywhere_and_the_connection_is_reusable(serve, head):
    reader, writer = await (await serve(reading())).send(b"")
    dice = random.Random(1)
    for most in (3, 20, 300_000) * 3:
        chunks = [dice.choice([b"\r\n0", dice.randbytes(most)]) for _ in range(8)]
        lines = (b"%x\r\n", b"00%X\r\n", b"%x;a=b\r\n")
        wire = head + b"".join(
            dice.choice(lines) % len(chunk) + chunk + b"\r\n" for chunk in chunks
        )
        wire += dice.choice([b"0\r\n\r\n", b"0\r\nTrailer: x\r\n\r\n"])
        while wire:
            cut = dice.randint(1, most)
            writer.write(wire[:cut])
            wire = wire[cut:]
            await asyncio.sleep(0.0005)
        assert await answer_of(reader) == (b"200", b"%d" % zlib.crc32(b"".join(chunks)))


async def test_a_client_that_half_closes_after_the_archive_gets_its_response(serve):
    reader, writer = await (await serve(reading())).send(LOAD + b"1\r\nx\r\n0\r\n\r\n")
    writer.write_eof()
    assert await answer_of(reader) == (b"200", b"%d" % zlib.crc32(b"x"))


async def test_a_reader_can_respond_before_the_end_of_the_archive(serve):
    client = await serve(reading(1_000_000))
    reader, writer = await client.send(LOAD + b"%x\r\n" % 10_000_000 + bytes(2_000_000))
    status, _ = await answer_of(reader)
    assert status == b"200"
    writer.write(bytes(8_000_000) + b"\r\n0\r\n\r\n" + LOAD + b"1\r\nx\r\n0\r\n\r\n")
    assert await answer_of(reader) == (b"200", b"%d" % zlib.crc32(b"x"))


async def test_an_unused_archive_is_drained(serve):
    async def refuse(call):
        call.chunks()
        raise NotFound("no such container")

    client = await serve([EngineRoute("POST", "/images/load", refuse)])
    reader, writer = await client.send(b"")
    for _ in range(2):
        writer.write(LOAD + (b"%x\r\n%b\r\n" % (500_000, bytes(500_000))) * 4 + b"0\r\n\r\n")
        status, body = await answer_of(reader)
        assert (status, body) == (b"404", b'{"message":"no such container"}')


@pytest.mark.parametrize(
    ("body", "then", "failure"),
    [
        (b"5\r\nab", "leave", ConnectionResetError),
        (b"5\r\nab", "cancel", Cancelled),
        (b"5\r\nab", "stall", Cancelled),
        (b"2\r\nabc\r\n", "", InvalidArgument),
        (b"2\r\nab\r\n-1\r\n", "", InvalidArgument),
        (b"2\r\nab\r\n1;" + bytes(9000), "", InvalidArgument),
    ],
)
async def test_a_broken_upload_fails_its_reader(serve, monkeypatch, body, then, failure):
    # For the rest, which never comes.
    monkeypatch.setattr("sampan.server.app.SHUTDOWN_TIMEOUT_S", 0.01)
    calls = asyncio.Queue()
    failures = []

    def read_all(source):
        with pytest.raises(failure):
            list(iter(lambda: source.read(1000), b""))
        failures.append(failure)

    async def handler(call):
        reading = asyncio.ensure_future(stream_to_thread(call.chunks(), read_all))
        calls.put_nowait((call.connection, reading))
        await asyncio.wait([reading])
        return call.empty()

    _, writer = await (await serve([EngineRoute("POST", "/images/load", handler)])).send(
        LOAD + body
    )
    connection, reading = await calls.get()
    await asyncio.sleep(0.02)
    while not reading.done():
        {"leave": writer.close, "cancel": reading.cancel}.get(then, list)()
        connection.check_progress(then == "stall", timeout_s=3)
        await asyncio.wait([reading], timeout=0.01)
    assert failures == [failure]


async def test_a_disconnect_after_the_upload_is_detected_while_the_thread_works(serve):
    left = asyncio.Queue()

    async def handler(call):
        def work(source):
            source.read(10), source.read(10)
            return asyncio.run_coroutine_threadsafe(asyncio.wait([call.disconnected]), loop).result(
                30
            )

        loop = asyncio.get_running_loop()
        left.put_nowait(await stream_to_thread(call.chunks(), work))
        return call.empty()

    client = await serve([EngineRoute("POST", "/images/load", handler)])
    _, writer = await client.send(LOAD + b"1\r\nx\r\n0\r\n\r\n")
    await asyncio.sleep(0.02)
    writer.close()
    assert await left.get()
