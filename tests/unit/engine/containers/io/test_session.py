import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

from sampan.engine.containers.io.session import (
    ProcessSession,
    ReadyStreamSource,
    add_frame,
    make_unframer,
)


class FakeStream:
    """Output given in advance, input remembered."""

    def __init__(self, *output, endless=False):
        self.output = list(output)
        self.endless = endless
        self.written = b""
        self.closed = self.half_closed = False

    async def read(self, limit=65536):
        if self.output:
            return self.output.pop(0)
        if self.endless:
            await asyncio.Event().wait()
        return b""

    async def write(self, data):
        self.written += data

    def close_stdin(self):
        self.half_closed = True

    async def aclose(self):
        self.closed = True


async def _all(session):
    got = b""
    while data := await session.read():
        got += data
    return got


async def test_output_flows_to_its_end_and_input_to_the_process():
    stream = FakeStream(b"one", b"two")
    session = ProcessSession(ReadyStreamSource(stream), tty=False, stdin=True)
    await session.write(b"in")
    await session.close_stdin()
    assert await _all(session) == b"onetwo"
    assert (stream.written, stream.half_closed) == (b"in", True)
    await session.aclose()
    assert stream.closed


async def test_input_without_stdin_is_dropped():
    stream = FakeStream()
    session = ProcessSession(ReadyStreamSource(stream), tty=False, stdin=False)
    await session.write(b"in")
    await session.close_stdin()
    assert (stream.written, stream.half_closed) == (b"", False)


async def test_detach_keys_stop_reading_and_notify_once():
    stream = FakeStream(endless=True)
    told = []
    session = ProcessSession(
        ReadyStreamSource(stream),
        tty=True,
        stdin=True,
        keys=b"\x10\x11",
        on_detach=lambda: told.append(1),
    )
    async with asyncio.TaskGroup() as group:
        group.create_task(_all(session))
        await session.write(b"ls\x10\x11more")
    await session.write(b"after")
    assert (stream.written, told) == (b"ls", [1])
    assert not stream.half_closed


async def test_detach_keys_are_ignored_without_a_terminal():
    stream = FakeStream()
    session = ProcessSession(ReadyStreamSource(stream), tty=False, stdin=True, keys=b"\x10\x11")
    await session.write(b"\x10\x11")
    assert stream.written == b"\x10\x11"


async def test_a_client_waits_for_the_start_and_loses_nothing():
    later = asyncio.Future()
    stream = FakeStream(b"hello")
    session = ProcessSession(SimpleNamespace(stream=lambda: later), tty=False, stdin=True)
    async with asyncio.TaskGroup() as group:
        group.create_task(session.write(b"typed early"))
        await asyncio.sleep(0)
        later.set_result(stream)
        assert await _all(session) == b"hello"
    assert stream.written == b"typed early"


async def test_without_a_start_there_is_nothing_to_read():
    never = AsyncMock(stream=AsyncMock(return_value=None))
    assert await ProcessSession(never, tty=False, stdin=False).read() == b""


async def test_stored_logs_come_first():
    async def replay():
        yield b"old"
        yield b"er"

    session = ProcessSession(
        ReadyStreamSource(FakeStream(b"new")), tty=False, stdin=False, replay=replay()
    )
    assert await _all(session) == b"oldernew"


def test_a_terminals_output_can_be_framed():
    session = ProcessSession(
        ReadyStreamSource(FakeStream(b"a\r\n")), tty=True, stdin=False, convert=add_frame
    )
    assert asyncio.run(_all(session)) == b"\x01\0\0\0\0\0\0\x03a\r\n"


def test_frame_headers_are_stripped_even_when_they_arrive_in_parts():
    stream = FakeStream(b"\x01\0\0\0\0", b"\0\0\x02ab\x02\0\0\0\0\0\0\x01", b"c")
    session = ProcessSession(
        ReadyStreamSource(stream), tty=False, stdin=False, convert=make_unframer()
    )
    assert asyncio.run(_all(session)) == b"abc"
