"""The raw two-way stream: upgrade, half-close, early bytes, back-pressure, clients that vanish."""

import asyncio
import socket
from unittest.mock import AsyncMock

import pytest

from sampan.server.connection import NoResponse
from sampan.server.hijack import MAX_BUFFER_BYTES, bridge, upgrade
from sampan.server.routes import EngineRoute

UPGRADE = b"POST /attach HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n"


class Echo:
    """A process that prints what it reads, and `bye` once its stdin process.ended."""

    def __init__(self):
        self.output = asyncio.Queue()
        self.ended = asyncio.Event()
        self.cancelled = False

    async def read(self):
        try:
            return await self.output.get()
        except asyncio.CancelledError:
            self.cancelled = True
            raise

    async def write(self, data):
        await self.output.put(bytes(data))

    async def close_stdin(self):
        await self.output.put(b"bye")
        await self.output.put(b"")


@pytest.fixture
def process():
    return Echo()


@pytest.fixture
def routes(process):
    async def handler(call):
        await bridge(await upgrade(call, tty=call.flag("tty")), process)
        process.ended.set()
        return NoResponse()

    return [EngineRoute("POST", "/attach", handler)]


async def head_of(reader):
    return (await reader.readuntil(b"\r\n\r\n")).decode()


async def attach(client, early=b""):
    """Upgrade a new connection, sending `early` before the answer."""
    reader, writer = await client.send(UPGRADE + early)
    await head_of(reader)
    return reader, writer


async def test_upgrade_is_answered_with_101_and_bytes_flow_both_ways(client):
    reader, writer = await client.send(UPGRADE)
    head = await head_of(reader)
    assert head.startswith("HTTP/1.1 101 UPGRADED\r\n")
    assert "Connection: Upgrade\r\nUpgrade: tcp\r\n" in head
    assert "Content-Type: application/vnd.docker.multiplexed-stream\r\n" in head
    writer.write(b"hello")
    assert await reader.readexactly(5) == b"hello"
    writer.write_eof()
    assert await reader.read() == b"bye"


@pytest.mark.parametrize("path", [b"/v1.41/attach", b"/attach?tty=1"])
async def test_content_type_is_raw_with_a_terminal_and_before_1_42(client, path):
    reader, _ = await client.send(UPGRADE.replace(b"/attach", path))
    assert "application/vnd.docker.raw-stream" in await head_of(reader)


async def test_client_without_upgrade_header_gets_200_and_the_stream(client):
    reader, writer = await client.send(b"POST /attach HTTP/1.1\r\nHost: x\r\n\r\n")
    head = await head_of(reader)
    assert head.startswith("HTTP/1.1 200 OK\r\n")
    assert "Upgrade" not in head
    writer.write_eof()
    assert await reader.read() == b"bye"


async def test_bytes_sent_before_the_answer_are_kept(client, process):
    reader, writer = await client.send(UPGRADE + b"early ")
    writer.write(b"bird")
    await head_of(reader)
    assert await reader.readexactly(10) == b"early bird"
    writer.write_eof()
    assert await reader.read() == b"bye"


async def test_half_close_before_the_answer_still_gets_the_output(client):
    reader, writer = await client.send(UPGRADE + b"all of it")
    writer.write_eof()
    head = await head_of(reader)
    assert head.startswith("HTTP/1.1 101")
    assert await reader.read() == b"all of itbye"


async def test_end_of_output_closes_the_connection_though_stdin_is_open(client, process):
    process.output.put_nowait(b"done")
    process.output.put_nowait(b"")
    reader, _writer = await attach(client)
    assert await reader.read() == b"done"


async def test_large_transfers_arrive_whole_in_both_directions(client):
    payload = bytes(range(256)) * 16384  # 4 MiB
    reader, writer = await attach(client)

    async def send():
        writer.write(payload)
        await writer.drain()
        writer.write_eof()

    sending = asyncio.create_task(send())
    assert await reader.read() == payload + b"bye"
    await sending


async def test_client_is_paused_while_the_process_does_not_read(client, process):
    process.write = lambda _: asyncio.Event().wait()
    reader, writer = await attach(client)
    raw = writer.get_extra_info("socket")
    sent = await asyncio.to_thread(_fill, socket.fromfd(raw.fileno(), raw.family, raw.type))
    assert sent < 8 * MAX_BUFFER_BYTES
    process.output.put_nowait(b"")
    await reader.read()


def _fill(copy):
    """Bytes that fit into the socket before it blocks for half a second."""
    sent = 0
    with copy:
        copy.settimeout(0.5)
        try:
            while sent < 64 * MAX_BUFFER_BYTES:
                sent += copy.send(b"x" * 65536)
        except TimeoutError:
            pass
        finally:
            copy.setblocking(False)
    return sent


async def test_client_that_vanishes_after_half_close_ends_the_session(client, process):
    process.close_stdin = AsyncMock()
    _reader, writer = await attach(client)
    writer.write_eof()
    await asyncio.sleep(0.05)
    assert not process.ended.is_set()
    writer.transport.abort()
    await process.ended.wait()
    assert process.cancelled


async def test_client_that_vanishes_while_output_is_written_ends_the_session(client, process):
    process.close_stdin = AsyncMock()
    _, writer = await attach(client)
    writer.transport.abort()
    while not process.ended.is_set():
        process.output.put_nowait(b"x" * 1000)
        await asyncio.sleep(0.01)


async def test_stdin_after_the_end_of_the_process_is_dropped_without_hanging(client, process):
    process.write = AsyncMock(side_effect=BrokenPipeError)
    reader, writer = await attach(client, b"x" * (4 * MAX_BUFFER_BYTES))
    await writer.drain()
    process.output.put_nowait(b"last words")
    process.output.put_nowait(b"")
    assert await reader.read() == b"last words"
