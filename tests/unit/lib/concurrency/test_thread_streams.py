import asyncio
import gc
import threading

import pytest

from sampan.errors import Cancelled
from sampan.lib.concurrency.thread_streams import CHUNK_BYTES, stream_from_thread, stream_to_thread


async def _pieces(*pieces):
    for piece in pieces:
        yield piece


async def test_produced_gives_all_bytes_in_order():
    def write(out):
        for number in range(5000):
            out.write(str(number).encode() * 100)

    got = b"".join([chunk async for chunk in stream_from_thread(write)])
    assert got == b"".join(str(number).encode() * 100 for number in range(5000))


async def test_produced_raises_the_writers_failure_after_its_bytes():
    def write(out):
        out.write(b"x" * 300_000)
        raise ValueError("broken")

    got = bytearray()
    with pytest.raises(ValueError, match="broken"):
        async for chunk in stream_from_thread(write):
            got += chunk
    assert len(got) == 300_000


async def test_closing_the_reader_stops_the_writer():
    ended = []

    def write(out):
        try:
            while True:
                out.write(b"x" * 100_000)
        except BrokenPipeError:
            ended.append(True)
            raise

    stream = stream_from_thread(write)
    await anext(stream)
    await stream.aclose()
    assert ended


def test_the_failure_of_a_writer_whose_reader_has_left_is_not_logged(caplog):
    def write(out):
        out.write(bytes(CHUNK_BYTES))
        raise BrokenPipeError

    async def main():
        stream = stream_from_thread(write)
        await anext(stream)
        while len(asyncio.all_tasks()) > 1:  # noqa: ASYNC110 - the writer's task is private
            await asyncio.sleep(0.001)
        await stream.aclose()

    asyncio.run(main())
    gc.collect()
    assert not caplog.text


def read_to_end(source):
    return b"".join(iter(lambda: source.read(30_000), b""))


@pytest.mark.parametrize(("size", "count"), [(70_000, 40), (1 << 20, 12)])
async def test_consumed_feeds_everything_in_order_also_past_the_buffer_limit(size, count):
    data = [bytes([number]) * size for number in range(count)]
    assert await stream_to_thread(_pieces(*data), read_to_end) == b"".join(data)


async def test_consumed_does_not_wait_for_what_the_reader_does_not_want():
    pieces = _pieces(*[b"y" * 70_000] * 40)
    assert await stream_to_thread(pieces, lambda source: source.read(5)) == b"yyyyy"


@pytest.mark.parametrize("own_failure", [None, ValueError("truncated archive")])
async def test_a_broken_source_fails_the_reader_and_wins_over_its_failure(own_failure):
    seen = []

    async def broken():
        yield b"z"
        raise ConnectionResetError("client went")

    def read(source):
        try:
            read_to_end(source)
        except OSError as error:
            seen.append(error)
            raise own_failure or error from None

    with pytest.raises(ConnectionResetError):
        await stream_to_thread(broken(), read)
    assert len(seen) == 1


async def test_cancelling_consumed_stops_the_reading_thread():
    ended = []

    def read(source):
        try:
            read_to_end(source)
        except Cancelled:
            ended.append(True)
            raise

    async def stalled():
        yield b"x"
        await asyncio.sleep(60)

    task = asyncio.create_task(stream_to_thread(stalled(), read))
    await asyncio.sleep(0.05)
    task.cancel()
    await asyncio.wait([task])
    assert task.cancelled()
    assert ended


async def test_no_stream_waits_for_the_end_of_others():
    all_have_begun = threading.Barrier(40)

    def meet(_):
        all_have_begun.wait()

    writers = [anext(stream_from_thread(meet), b"") for _ in range(20)]
    readers = [stream_to_thread(_pieces(), meet) for _ in range(20)]
    assert await asyncio.gather(*writers, *readers) == [b""] * 20 + [None] * 20


async def test_a_stream_cancelled_twice_closes_its_output_and_stops_its_thread():
    writers = []
    may_end = threading.Event()
    closed = asyncio.Event()

    class Outlet:
        close = closed.set
        interrupt = int

        async def open(self):
            return True

        def write(self, pieces):
            writers.append(threading.current_thread())
            may_end.wait()
            raise BrokenPipeError

    chunks = stream_from_thread(lambda out: out.write(bytes(CHUNK_BYTES)), Outlet())
    reading = asyncio.ensure_future(anext(chunks))
    while not writers:  # noqa: ASYNC110 - set by the thread
        await asyncio.sleep(0.01)
    for _ in range(2):
        reading.cancel()
        await asyncio.sleep(0.01)
    may_end.set()
    await asyncio.wait([reading])
    await asyncio.to_thread(writers[0].join, 5)
    assert closed.is_set()
    assert not writers[0].is_alive()
