"""The routing mesh: published ports on every machine, whoever runs the tasks."""

import asyncio
import socket
import struct
from collections import Counter
from contextlib import suppress
from functools import partial

import pytest
from msgspec.structs import replace

from integration.network.overlay.hosts import FAR, WEB, readable
from sampan.linux import namespaces
from sampan.network.bridge import sandbox
from sampan.network.overlay import probes
from sampan.network.overlay.mesh import INGRESS_SANDBOX
from sampan.network.overlay.model import (
    MeshPort,
)

pytestmark = pytest.mark.anyio


async def publish_web(swarm):
    """`web` in the mesh: containers in the ingress network on two of three hosts."""
    backends = ("10.78.0.11", "10.78.0.12")
    swarm.mesh = (MeshPort("tcp", 8080, 80, backends), MeshPort("udp", 5353, 53, backends))
    await swarm.tell(swarm.ingress)
    near, far, _ = swarm.hosts
    await near.run(WEB, backends[0], network="ingress")
    await far.run(FAR, backends[1], network="ingress")
    return [("near", near.listen(WEB)), ("far", far.listen(FAR))]


def from_outside(host, address, port=8080):
    made = host.socket_in(host.wires.paths[host.number])
    made.connect((address, port))
    return made


def answered(client, servers):
    """As `served`, where the server sees an address of the mesh instead of the client's."""
    for name, server in servers:
        server.setblocking(False)
        try:
            accepted, peer = server.accept()
        except BlockingIOError:
            continue
        assert peer[0].startswith("10.78.0.")
        accepted.sendall(name.encode())
        accepted.close()
        return client.recv(10).decode()
    raise AssertionError("nobody was asked")


async def test_the_mesh_answers_on_every_host(swarm):
    servers = await publish_web(swarm)
    idle = swarm.hosts[2]
    for asker in swarm.hosts:
        for address in (idle.vtep, "127.0.0.1"):
            answers = [answered(from_outside(asker, address), servers) for _ in range(4)]
            assert Counter(answers) == {"near": 2, "far": 2}, (asker.number, address)
    swarm.mesh = tuple(replace(port, backends=port.backends[:1]) for port in swarm.mesh)
    await swarm.tell(swarm.ingress)
    assert {answered(from_outside(idle, "127.0.0.1"), servers) for _ in range(3)} == {"near"}
    swarm.mesh = ()
    await swarm.tell(swarm.ingress)
    with pytest.raises(ConnectionRefusedError):
        from_outside(idle, "127.0.0.1")


async def test_a_host_that_falls_silent_is_avoided_until_it_answers(swarm, monkeypatch):
    """Nobody tells the others: they find out by themselves."""
    monkeypatch.setattr(probes, "PERIOD_S", 0.03)
    servers = await publish_web(swarm)
    idle, lost = swarm.hosts[2], swarm.hosts[1].vtep
    overlays, told = idle.service._overlays, asyncio.Queue()

    async def tell(silent):
        await idle.service._call(overlays.avoid, silent)
        await told.put(silent)

    inside = partial(idle.service._call, idle.service._parts.mesh.enter)
    watch = probes.NodeWatch(nodes=overlays.other_nodes, inside=inside, tell=tell)
    watch._silence.note([lost], {lost})  # it has been heard
    watching = asyncio.ensure_future(watch.run())

    def led_to():
        return {answered(from_outside(idle, "127.0.0.1"), servers) for _ in range(4)}

    try:
        assert await told.get() == frozenset()
        swarm.wires.plug(1, connected=False)
        assert await told.get() == {lost}
        assert led_to() == {"near"}
        swarm.wires.plug(1, connected=True)
        assert await told.get() == frozenset()
        assert led_to() == {"near", "far"}
    finally:
        watching.cancel()


async def test_udp_clients_of_a_backend_that_goes_get_another(swarm):
    """A client that keeps its socket is a flow that would go on to the old backend."""
    await publish_web(swarm)
    near, far, idle = swarm.hosts
    servers = {}
    for host, container_id, address in ((near, WEB, "10.78.0.11"), (far, FAR, "10.78.0.12")):
        servers[address] = host.socket_in(host.path(container_id), socket.SOCK_DGRAM)
        servers[address].bind(("0.0.0.0", 53))
        servers[address].setblocking(False)
    client = idle.socket_in(idle.wires.paths[2], socket.SOCK_DGRAM)
    client.connect(("127.0.0.1", 5353))

    def asked():
        client.send(b"?")
        (found,) = [text for text, server in servers.items() if readable(server)]
        return found

    first = asked()
    assert asked() == first
    rest = tuple(address for address in servers if address != first)
    swarm.mesh = tuple(replace(port, backends=rest) for port in swarm.mesh)
    await swarm.tell(swarm.ingress)
    assert (asked(),) == rest


async def test_a_port_in_use_is_told_and_had_once_it_is_free(swarm):
    idle = swarm.hosts[2]
    holder = sandbox.open_socket(swarm.wires.paths[2], socket.AF_INET, socket.SOCK_STREAM)
    holder.bind(("0.0.0.0", 8080))
    holder.listen()
    swarm.mesh = (MeshPort("tcp", 8080, 80, ()), MeshPort("tcp", 8081, 80, ()))
    (problem,) = await idle.service.apply(swarm.topology(idle, swarm.ingress))
    assert problem == "failed to bind host port 0.0.0.0:8080/tcp: address already in use"
    holder.close()
    assert await idle.service.apply(swarm.topology(idle, swarm.ingress)) == []


def accepted_by(host, servers):
    """The connections that wait to be accepted."""
    for _, server in servers:
        server.setblocking(False)
        with suppress(BlockingIOError):
            yield host.accept(server)[0]


async def test_a_restart_of_the_daemon_interrupts_nothing(swarm):
    servers = await publish_web(swarm)
    near, _, idle = swarm.hosts
    client = from_outside(idle, "127.0.0.1")
    (end,) = accepted_by(idle, servers)
    await idle.service.close()
    idle.service = idle.new_service()
    await idle.service.start()
    await idle.service.finish_restore()
    end.sendall(b"on")
    assert client.recv(2) == b"on"
    assert Counter(answered(from_outside(idle, "127.0.0.1"), servers) for _ in range(4)) == {
        "near": 2,
        "far": 2,
    }
    endpoint = (await near.service.containers_on("ingress"))[WEB]
    await near.service.close()
    near.service = near.new_service()
    await near.service.start()
    await near.service.restore(WEB, [endpoint], [])
    await near.service.finish_restore()
    outlets = await near.service.get("docker_gwbridge")
    assert set(await near.service.containers_on(outlets.id)) == {WEB, INGRESS_SANDBOX}
    assert {answered(from_outside(near, "127.0.0.1"), servers) for _ in range(4)} == {"near", "far"}


@pytest.mark.parametrize("version", [0, 1, 2])
async def test_clients_by_ipv6_are_carried_and_programs_told_who_asks(swarm, version):
    (_, server), _ = await publish_web(swarm)
    idle, loop = swarm.hosts[2], asyncio.get_running_loop()
    port = replace(swarm.mesh[0], backends=("10.78.0.11",), proxy_protocol=version)
    swarm.mesh = (port,)
    await swarm.tell(swarm.ingress)
    server.setblocking(False)

    async def seen(family, address):
        with socket.socket(family) as client:
            client.setblocking(False)
            await loop.sock_connect(client, (address, 8080))
            own = client.getsockname()[1]
            await loop.sock_sendall(client, b"question")
            arrived, _ = await asyncio.wait_for(loop.sock_accept(server), 5)
            with arrived:
                heard = b""
                while not heard.endswith(b"question"):
                    heard += await asyncio.wait_for(loop.sock_recv(arrived, 100), 5)
                return heard.removesuffix(b"question"), own

    with namespaces.enter_netns_at(idle.wires.paths[2]):  # as the relay, in the loop's thread
        told, own = await seen(socket.AF_INET6, "::1")
        if version == 0:
            assert told == b""
        if version == 1:
            assert told == f"PROXY TCP6 ::1 ::1 {own} 8080\r\n".encode()
            told, own = await seen(socket.AF_INET, idle.vtep)
            assert told == f"PROXY TCP4 {idle.vtep} {idle.vtep} {own} 8080\r\n".encode()
        if version == 2:
            assert told.startswith(b"\r\n\r\n\0\r\nQUIT\n\x21\x21\0\x24")
            assert told[16:] == (bytes(15) + b"\1") * 2 + struct.pack(">HH", own, 8080)
        await idle.service.close()  # connections that were carried linger at the port
        idle.service = idle.new_service()
        await idle.service.start()
        await idle.service.finish_restore()
        assert bool((await seen(socket.AF_INET6, "::1"))[0]) == bool(version)
        swarm.mesh = (replace(port, proxy_protocol=0 if version else 2),)
        await swarm.tell(swarm.ingress)
        told, _ = await seen(socket.AF_INET, idle.vtep)
        assert bool(told) != bool(version)
