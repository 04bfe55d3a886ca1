"""Archives that clients send in chunks, read by a thread."""

import asyncio

from sampan.errors import NotFound
from sampan.lib.concurrency.thread_streams import stream_to_thread
from sampan.server.routes import EngineRoute

LOAD = b"POST /images/load HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n"


def reading(wanted=None):
    """Answers with how many bytes its thread has read: `wanted`, or all."""

    def count(source):
        total = 0
        while (wanted is None or total < wanted) and (data := source.read(100_000)):
            total += len(data)
        return total

    async def handler(call):
        chunks = call.chunks()
        return call.reply({"read": await stream_to_thread(chunks, count)})

    return [EngineRoute("POST", "/images/load", handler)]


async def answer_of(reader):
    head = await reader.readuntil(b"\r\n\r\n")
    length = next(row for row in head.split(b"\r\n") if row.lower().startswith(b"content-length"))
    return head.split()[1], (await reader.readexactly(int(length.split()[1]))).strip()


async def test_a_reader_that_has_enough_answers_before_the_archives_end(serve):
    client = await serve(reading(1_000_000))
    reader, writer = await client.send(LOAD + b"%x\r\n" % 10_000_000 + bytes(2_000_000))
    status, _ = await answer_of(reader)
    assert status == b"200"
    writer.write(bytes(8_000_000) + b"\r\n0\r\n\r\n" + LOAD + b"1\r\nx\r\n0\r\n\r\n")
    assert await answer_of(reader) == (b"200", b'{"read":1}')


async def test_an_archive_that_nobody_wants_is_read_to_its_end(serve):
    async def refuse(call):
        call.chunks()
        raise NotFound("no such container")

    client = await serve([EngineRoute("POST", "/images/load", refuse)])
    reader, writer = await client.send(b"")
    for _ in range(2):
        writer.write(LOAD + (b"%x\r\n%b\r\n" % (500_000, bytes(500_000))) * 4 + b"0\r\n\r\n")
        status, body = await answer_of(reader)
        assert (status, body) == (b"404", b'{"message":"no such container"}')


async def test_a_client_that_leaves_in_the_middle_ends_the_reader(serve):
    ended = asyncio.Event()

    def read_all(source):
        while source.read(1000):
            pass

    async def handler(call):
        try:
            await stream_to_thread(call.chunks(), read_all)
        except ConnectionError:
            ended.set()
            raise
        return call.empty()

    client = await serve([EngineRoute("POST", "/images/load", handler)])
    _, writer = await client.send(LOAD + b"5\r\nab")
    await writer.drain()
    await asyncio.sleep(0.05)
    writer.close()
    await ended.wait()
