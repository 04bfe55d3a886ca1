"""Name resolution at 127.0.0.11 inside sandboxes, against the running kernel."""

import asyncio
import os
import re
import socket
import struct

import pytest
from msgspec.structs import replace

from faults.outcome import count_descriptors
from integration.network.arena import (
    NAME_SERVER,
    TIMEOUT_S,
    UDP,
    make_query,
    parse_answer,
    run_tool,
)
from sampan.network.dns import dns, dns_server
from sampan.network.slots import SocketSlots

pytestmark = pytest.mark.anyio

UPSTREAM = "127.0.53.53"


@pytest.fixture
async def web(arena):
    """A container in the network `net`. The host's name server refuses connections."""
    use_upstream(arena, "127.0.0.1")
    return await arena.run(await arena.create("net"), "web", aliases=("www", "shared"))


def use_upstream(arena, *addresses):
    arena.service.resolvers._upstream.get = lambda: addresses


async def resolve_by_tcp(box, name):
    client = box.connect(NAME_SERVER, 53)
    packet = make_query(name)
    client.sendall(struct.pack(">H", len(packet)) + packet)
    (length,) = struct.unpack(">H", await asyncio.to_thread(client.recv, 2))
    return parse_answer(client.recv(length, socket.MSG_WAITALL))


async def resolve_through(box, *answers):
    """Ask for a foreign name. Each (socket, code) answers in turn: 9.9.9.9, or with that code."""
    asking = asyncio.create_task(box.resolve("example.com"))
    for server, code in answers:
        data, peer = await asyncio.to_thread(server.recvfrom, 512)
        records = [] if code else [(dns.A, bytes([9, 9, 9, 9]))]
        server.sendto(
            dns.build_response(data, dns.parse_question(data), code=code, records=records), peer
        )
    return await asking


async def test_names_aliases_and_short_ids_resolve(arena, web):
    db = await arena.run("net", "db", aliases=("shared",))
    for name in ("web", "WWW", web.id[:12], "web.net"):
        assert await db.resolve(name) == {web.ipv4}
    assert await web.resolve("shared") == {web.ipv4, db.ipv4}
    assert await resolve_by_tcp(web, "db") == {db.ipv4}
    assert await web.resolve("web", dns.AAAA) == set()  # no failure: the name is known
    reverse = ".".join(reversed(web.ipv4.split("."))) + ".in-addr.arpa"
    assert b"\3web\3net\0" in await web.ask(reverse, dns.PTR)


async def test_names_are_removed_when_containers_disconnect_or_are_renamed(arena, web):
    db = await arena.run("net", "db")
    await arena.service.rename(db.id, "store")
    assert (await web.resolve("store"), await web.resolve("db")) == ({db.ipv4}, dns.SERVFAIL)
    await db.destroy()
    assert await web.resolve("store") == dns.SERVFAIL


async def test_names_of_other_networks_and_of_others_links_are_not_seen(arena, web):
    internal = await arena.create("in", internal=True)
    db = await arena.run(internal, "db")
    linked = await arena.run(internal, links=(("db", "alias"),))
    assert await linked.resolve("alias") == {db.ipv4}
    assert await db.resolve("alias") == await db.resolve("web") == dns.NXDOMAIN


async def test_container_may_bind_port_53_itself(web):
    web.listen(53, kind=UDP)
    web.listen(53)
    assert await web.resolve("web") == {web.ipv4}


async def test_unknown_names_are_forwarded_to_upstream_servers_in_order(arena, monkeypatch):
    exchange = dns_server._exchange_udp

    def exchange_and_extend_next_timeout(*arguments):
        monkeypatch.setattr(dns_server, "UPSTREAM_TIMEOUT_S", TIMEOUT_S)
        return exchange(*arguments)

    monkeypatch.setattr(dns_server, "UPSTREAM_TIMEOUT_S", TIMEOUT_S)
    addresses = UPSTREAM, "127.0.53.54"
    use_upstream(arena, *addresses)
    web = await arena.run(await arena.create())
    first, second = (arena.listen(53, address, UDP) for address in addresses)
    assert await resolve_through(web, (first, 0)) == {"9.9.9.9"}
    assert await resolve_through(web, (first, dns.REFUSED), (second, 0)) == {"9.9.9.9"}
    second.close()
    assert await resolve_through(web, (first, dns.REFUSED)) == dns.REFUSED
    monkeypatch.setattr(dns_server, "UPSTREAM_TIMEOUT_S", 0.2)  # the first is silent from now on
    assert await resolve_through(web) == dns.SERVFAIL
    # Only the silent server gets the short timeout: a busy machine may delay the second's response.
    monkeypatch.setattr(dns_server, "_exchange_udp", exchange_and_extend_next_timeout)
    assert await resolve_through(web, (arena.listen(53, addresses[1], UDP), 0)) == {"9.9.9.9"}


async def test_a_container_with_many_pending_queries_leaves_sockets_for_others(arena):
    arena.service.resolvers._slots = SocketSlots(8)
    use_upstream(arena, UPSTREAM)
    silent = arena.listen(53, UPSTREAM, UDP)
    network = await arena.create()
    greedy, modest = [(await arena.run(network)).connect(NAME_SERVER, 53, UDP) for _ in range(2)]
    for _ in range(20):
        greedy.send(make_query("slow.example"))
    modest.send(make_query("other.example"))
    asked = [await asyncio.to_thread(silent.recv, 99) for _ in range(5)]
    assert make_query("other.example") in asked
    assert parse_answer(await asyncio.to_thread(greedy.recv, 99)) == dns.SERVFAIL


async def test_host_is_found_at_the_address_that_it_has_in_the_network(arena):
    box = await arena.run(await arena.create("six", "10.214.7.0/24", "fd00:214::/64"), "web")
    assert await box.resolve("host.docker.internal") == {"10.214.7.1"}
    assert await box.resolve("host.docker.internal", dns.AAAA) == {"fd00:214::1"}
    assert await box.resolve("web", dns.AAAA) == {box.ipv6}


@pytest.mark.parametrize("internal", [False, True])
async def test_explicit_servers_are_queried_from_the_sandbox(arena, internal):
    server = await arena.run(await arena.create(internal=internal))
    box = await arena.make_box(dns=[server.ipv4])
    await box.join("n")
    assert await resolve_through(box, (server.listen(53, server.ipv4, UDP), 0)) == {"9.9.9.9"}


async def test_resolution_is_back_after_a_restart_of_the_daemon(arena, web):
    await arena.restart(web)
    assert await web.resolve("web") == {web.ipv4}


async def test_large_responses_use_tcp(arena, web):
    for number in range(2, 60):
        arena.service._names.add(replace(web.endpoint, id=str(number), ipv4=f"10.9.0.{number}"))
    answer = await web.ask("www")
    assert struct.unpack_from(">H", answer, 2)[0] & 0x0200
    assert (len(parse_answer(answer)), len(await resolve_by_tcp(web, "www"))) == (30, 59)


async def test_nodes_move_the_name_server_to_an_address_that_pods_reach(arena, web):
    """Start scripts of Kubernetes nodes in containers take Docker's rules apart."""
    node = await arena.make_box(iptables_visible=True)
    await node.join("net")
    with web.enter():
        assert "DOCKER" not in str(run_tool(name="iptables-nft-save"))
    with node.enter():
        shown = "\n".join([*run_tool(name="iptables-nft-save"), ""])
        moved = shown.replace(f"-d {NAME_SERVER}", f"-d {node.gateway}")
        run_tool(name="iptables-nft-restore", stdin=moved)
    ports = re.findall(rf"--to-destination {NAME_SERVER}:(\d+)", shown)
    for number, proto in zip(ports, ("udp", "tcp"), strict=True):
        match = f"{NAME_SERVER}/32 -p {proto} -m {proto}"
        out = f"-A DOCKER_OUTPUT -d {match} --dport 53 -j DNAT"
        assert f"{out} --to-destination {NAME_SERVER}:{number}\n" in shown
        back = f"-A DOCKER_POSTROUTING -s {match} --sport {number} -j SNAT"
        assert f"{back} --to-source :53\n" in shown
    assert await node.resolve("web", server=node.gateway) == {web.ipv4}
    await arena.restart(node, web, iptables_visible=True)
    assert await node.resolve("web", server=node.gateway) == {web.ipv4}


async def test_refused_connections_of_a_flood_take_few_descriptors(web, monkeypatch):
    monkeypatch.setattr(dns_server, "MAX_TCP_CLIENTS", 0)
    clients = [web.connect(NAME_SERVER, 53) for _ in range(100)]
    before = count_descriptors(os.getpid())
    most = 0
    for _ in range(200):  # turns of the loop
        await asyncio.sleep(0)
        most = max(most, count_descriptors(os.getpid()) - before)
    assert [client.recv(1) for client in clients] == [b""] * 100
    assert most < 50
