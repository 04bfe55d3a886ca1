"""Start scripts of Kubernetes nodes in containers take Docker's rules of name resolution apart."""

import asyncio
import re
import socket
import subprocess

import pytest

from integration.network.test_resolver import A, B, member, parse, query
from sampan.linux import namespaces
from sampan.network.model import EndpointRequest, NetworkSpec

pytestmark = pytest.mark.anyio

EMBEDDED = "127.0.0.11"


def inside(arena, *command, stdin=None):
    with namespaces.enter_netns_at(arena.sandbox(A)):
        return subprocess.run(
            command, input=stdin, capture_output=True, text=True, check=True
        ).stdout


def ask(arena, server):
    client = arena.socket_in(arena.sandbox(A), socket.SOCK_DGRAM)
    client.sendto(query("db"), (server, 53))
    return client


async def test_nodes_move_the_name_server_to_an_address_that_pods_reach(arena):
    network = await arena.service.create(NetworkSpec("net"))
    await arena.service.create_sandbox(A, sees_rules=True)
    node = await arena.service.join(A, "node", EndpointRequest(network.id))
    db = await member(arena, B, "db", network)
    shown = inside(arena, "iptables-nft-save")
    ports = re.findall(rf"--to-destination {EMBEDDED}:(\d+)", shown)
    assert len(ports) == 2
    for number, proto in zip(ports, ("udp", "tcp"), strict=True):
        match = f"-p {proto} -m {proto}"
        out = f"-A DOCKER_OUTPUT -d {EMBEDDED}/32 {match} --dport 53 -j DNAT"
        back = f"-A DOCKER_POSTROUTING -s {EMBEDDED}/32 {match} --sport {number} -j SNAT"
        assert f"{out} --to-destination {EMBEDDED}:{number}\n" in shown
        assert f"{back} --to-source :53\n" in shown
    moved = shown.replace(f"-d {EMBEDDED}", f"-d {node.gateway}")
    inside(arena, "iptables-nft-restore", stdin=moved)
    for _ in range(2):
        client = ask(arena, node.gateway)
        assert parse(await asyncio.to_thread(client.recv, 4096)) == (0, {db.ipv4})
        await arena.service.close()
        await arena.start_anew()
        for container_id, endpoint in ((A, node), (B, db)):
            await arena.service.restore(container_id, [endpoint], (), sees_rules=True)
        await arena.service.finish_restore()


async def test_others_see_no_rules(arena):
    network = await arena.service.create(NetworkSpec("net"))
    await member(arena, A, "web", network)
    assert "DOCKER" not in inside(arena, "iptables-nft-save")
