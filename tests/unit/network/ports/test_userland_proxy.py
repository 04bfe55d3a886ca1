"""Relays between ::1 and a server on 127.0.0.1 that stands for a container."""

import asyncio
import socket
from contextlib import asynccontextmanager, suppress

import pytest

from sampan.network.ports import relay_udp
from sampan.network.ports.relay_udp import UdpRelay
from sampan.network.ports.userland_proxy import TcpRelay
from sampan.network.slots import SocketSlots

MANY = b"0123456789abcdef" * (1 << 18)


def door(kind):
    made = socket.socket(socket.AF_INET6, kind)
    made.bind(("::1", 0))
    made.setblocking(False)
    if kind == socket.SOCK_STREAM:
        made.listen(8)
    return made


@asynccontextmanager
async def relayed(serve, *, slots=8, target="127.0.0.1"):
    """The port at ::1 that leads to `serve`."""
    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    port = server.sockets[0].getsockname()[1]
    entry = door(socket.SOCK_STREAM)
    relay = TcpRelay(entry, port, lambda: target, SocketSlots(slots))
    relay.start()
    try:
        async with asyncio.timeout(60):
            yield entry.getsockname()[1]
    finally:
        await relay.aclose()
        server.close()


async def echo(reader, writer):
    """Speaks first, then repeats all that was said once the client has ended."""
    writer.write(b"hello ")
    writer.write(await reader.read())
    await writer.drain()
    writer.close()


async def ask(port, data):
    reader, writer = await asyncio.open_connection("::1", port)
    writer.write(data)
    writer.write_eof()
    answer = await reader.read()
    writer.close()
    return answer


async def test_each_side_may_half_close():
    async with relayed(echo) as port:
        assert await ask(port, b"world") == b"hello world"
        assert await ask(port, MANY) == b"hello " + MANY


async def test_clients_above_the_limit_wait_for_a_slot(monkeypatch):
    is_waiting = asyncio.Event()
    call_when_free = SocketSlots.call_when_free

    def note_waiting(slots, call):
        is_waiting.set()
        call_when_free(slots, call)

    monkeypatch.setattr(SocketSlots, "call_when_free", note_waiting)
    async with relayed(echo, slots=1) as port:
        reader, writer = await asyncio.open_connection("::1", port)
        assert await reader.read(6) == b"hello "
        second = asyncio.create_task(ask(port, b"second"))
        waiting = asyncio.create_task(is_waiting.wait())
        await asyncio.wait([second, waiting], return_when=asyncio.FIRST_COMPLETED)
        assert not second.done()
        writer.write_eof()
        assert await reader.read() == b""
        writer.close()
        assert await second == b"hello second"


def test_one_user_leaves_slots_for_the_others():
    slots = SocketSlots(8)
    assert [sum(slots.try_acquire(held) for held in range(8)) for _ in range(3)] == [4, 2, 1]


async def test_client_waits_until_the_container_listens():
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        port = free.getsockname()[1]
    entry = door(socket.SOCK_STREAM)
    relay = TcpRelay(entry, port, lambda: "127.0.0.1", SocketSlots(8))
    relay.start()
    async with asyncio.timeout(60):
        reader, writer = await asyncio.open_connection("::1", entry.getsockname()[1])
        await asyncio.sleep(0.05)  # the first try is refused; a later one finds the server
        server = await asyncio.start_server(echo, "127.0.0.1", port)
        assert await reader.read(6) == b"hello "
    writer.close()
    await relay.aclose()
    server.close()


async def test_a_refusing_or_missing_container_closes_the_connection(monkeypatch):
    monkeypatch.setattr("sampan.network.ports.userland_proxy.REFUSED_RETRY_TIMEOUT_S", 0)
    for target in ("127.0.0.2", ""):
        async with relayed(echo, target=target) as port:
            reader, writer = await asyncio.open_connection("::1", port)
            with pytest.raises((ConnectionResetError, asyncio.IncompleteReadError)):
                await reader.readexactly(1)
            writer.close()


async def test_connections_close_with_the_proxy():
    async with relayed(echo) as port:
        reader, writer = await asyncio.open_connection("::1", port)
        assert await reader.read(6) == b"hello "
    with pytest.raises((ConnectionResetError, asyncio.IncompleteReadError)):
        await reader.readexactly(1)
    writer.close()


class Shout(asyncio.DatagramProtocol):
    def connection_made(self, transport):
        self.transport = transport

    def datagram_received(self, data, client):
        self.transport.sendto(data.upper(), client)


async def ask_by_packet(address, text):
    """Asks again until there is an answer, as clients of UDP do."""
    with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as client:
        client.setblocking(False)
        client.connect(address)
        while True:
            client.send(text)
            with suppress(TimeoutError):
                async with asyncio.timeout(0.1):
                    return await asyncio.get_running_loop().sock_recv(client, 99)


async def test_udp_replies_reach_their_client_and_idle_clients_are_evicted(monkeypatch):
    monkeypatch.setattr(relay_udp, "IDLE_TIMEOUT_S", 0.2)
    loop = asyncio.get_running_loop()
    server, _ = await loop.create_datagram_endpoint(Shout, ("127.0.0.1", 0))
    entry = door(socket.SOCK_DGRAM)
    slots = SocketSlots(1)
    relay = UdpRelay(entry, server.get_extra_info("sockname")[1], lambda: "127.0.0.1", slots)
    relay.start()
    try:
        async with asyncio.timeout(60):
            for text in (b"one", b"two"):
                assert await ask_by_packet(entry.getsockname(), text) == text.upper()
    finally:
        await relay.aclose()
        server.close()
    assert slots.try_acquire()
