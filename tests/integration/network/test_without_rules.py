"""`iptables: false`: no rule of ours anywhere, and published ports work all the same."""

import asyncio
import socket

import pytest

from integration.network.test_service import A, joined, published
from sampan.errors import Unsupported
from sampan.linux.net.nft import Nft
from sampan.linux.sysctl import read_sysctl
from sampan.network.model import PortRequest

pytestmark = pytest.mark.anyio


async def come_back(arena, **settings):
    await arena.service.close()
    await arena.start_anew(**settings)


async def heard(arena, path, target, server, kind=socket.SOCK_STREAM):
    """Whom `server` hears; the relay in between needs the loop."""
    client = arena.socket_in(path, kind)
    await asyncio.to_thread(client.connect, target)
    client.send(b"hello")
    if kind == socket.SOCK_STREAM:
        server, peer = await asyncio.to_thread(server.accept)
        arena.opened.append(server)
        server.sendall(b"world")
    else:
        _, peer = await asyncio.to_thread(server.recvfrom, 9)
        server.sendto(b"world", peer)
    assert await asyncio.to_thread(client.recv, 5) == b"world"
    return peer[0]


def tables():
    """Those of iptables are the administrator's."""
    with Nft() as nft:
        found = [entry["table"] for entry in nft.list("tables")]
    return [table["family"] for table in found if table["name"] != "filter"]


async def test_ports_are_carried_and_the_way_out_is_as_it_is(arena, outside):
    await come_back(arena, rules=False)
    endpoint, (tcp, udp) = await published(
        arena, A, PortRequest("tcp", 80), PortRequest("udp", 53, host_port=5353)
    )
    web = arena.listen(arena.sandbox(A), 80)
    names = arena.socket_in(arena.sandbox(A), socket.SOCK_DGRAM)
    names.bind(("0.0.0.0", 53))
    for path, host in ((None, "127.0.0.1"), (outside.path, outside.router)):
        seen = await heard(arena, path, (host, tcp.host_port), web)
        assert seen == endpoint.gateway
        assert await heard(arena, path, (host, udp.host_port), names, socket.SOCK_DGRAM) == seen
    server = arena.listen(outside.path, 99)
    assert arena.reaches(arena.sandbox(A), (outside.address, 99), server) == endpoint.ipv4
    assert tables() == []
    assert read_sysctl(f"net/ipv4/conf/{arena.settings.bridge_name}/route_localnet") == "0"


async def test_a_running_containers_ports_survive_the_change_and_back(arena):
    endpoint, (port,) = await published(arena, A, PortRequest("tcp", 80))
    server = arena.listen(arena.sandbox(A), 80)
    for rules in (False, True):
        await come_back(arena, rules=rules)
        await arena.service.restore(A, [endpoint], [port])
        await arena.service.finish_restore()
        assert bool(tables()) == rules
        await heard(arena, None, ("127.0.0.1", port.host_port), server)


async def test_without_userland_proxy_nothing_leads_to_the_port(arena):
    await come_back(arena, rules=False, relay=False)
    _, (port,) = await published(arena, A, PortRequest("tcp", 80))
    with pytest.raises(ConnectionRefusedError):
        arena.connect(None, ("127.0.0.1", port.host_port))


async def test_what_only_rules_carry_is_refused(arena):
    await come_back(arena, rules=False)
    endpoint = await joined(arena, A)
    with pytest.raises(Unsupported, match="publishing sctp needs rules of the kernel"):
        await arena.service.publish(A, endpoint, [PortRequest("sctp", 80)])


async def test_rules_for_ipv4_alone(arena):
    await come_back(arena, rules6=False, ipv6=True)
    _, (port,) = await published(arena, A, PortRequest("tcp", 80))
    server = arena.listen(arena.sandbox(A), 80)
    arena.reaches(None, ("127.0.0.1", port.host_port), server)
    assert tables() == ["ip"]


async def test_a_fresh_host_stays_untouched(arena):
    await arena.service.close(remove=True)
    with Nft() as nft:
        nft.run("flush ruleset")
    await come_back(arena, rules=False)
    await published(arena, A, PortRequest("tcp", 80))
    with Nft() as nft:
        assert nft.list("ruleset") == []
