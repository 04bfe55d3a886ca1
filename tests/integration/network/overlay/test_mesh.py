"""The routing mesh: published ports on every machine, whoever runs the tasks."""

import asyncio
import struct
from functools import partial

import pytest
from msgspec.structs import replace

from integration.network.overlay.hosts import BACKENDS, UdpFlow, connect, list_answers
from sampan.network.overlay import probes
from sampan.network.overlay.mesh import INGRESS_SANDBOX
from sampan.network.overlay.model import MeshPort

pytestmark = pytest.mark.anyio

NEAR, FAR = BACKENDS
EVENLY = [NEAR, NEAR, FAR, FAR]


@pytest.fixture
async def backends(swarm):
    """Return the containers of a service in the mesh, on two of three hosts."""
    swarm.mesh = (MeshPort("tcp", 8080, 80, BACKENDS), MeshPort("udp", 5353, 53, BACKENDS))
    await swarm.tell(swarm.ingress)
    return [await swarm.hosts[at].run("ingress", ipv4=BACKENDS[at]) for at in (0, 1)]


async def change_ports(swarm, **fields):
    swarm.mesh = tuple(replace(port, **fields) for port in swarm.mesh)
    await swarm.tell(swarm.ingress)


def ask_four_times(host, backends, address="127.0.0.1"):
    return sorted(list_answers(4, host, backends, address, 8080))


async def test_the_mesh_answers_on_every_host(swarm, backends):
    idle = swarm.hosts[2]
    for asker in swarm.hosts:
        for address in (idle.vtep, "127.0.0.1"):
            assert ask_four_times(asker, backends, address) == EVENLY, (asker.vtep, address)
    await change_ports(swarm, backends=(NEAR,))
    assert ask_four_times(idle, backends) == [NEAR] * 4
    swarm.mesh = ()
    await swarm.tell(swarm.ingress)
    with pytest.raises(ConnectionRefusedError):
        idle.connect("127.0.0.1", 8080)


async def test_an_unresponsive_host_is_avoided_until_it_responds(swarm, backends, monkeypatch):
    """Nobody tells the others: they find out by themselves."""
    monkeypatch.setattr(probes, "PROBE_INTERVAL_S", 0.03)
    idle = swarm.hosts[2]
    lost = swarm.hosts[1].vtep
    parts = idle.service._parts
    told = asyncio.Queue()

    async def tell(silent):
        await idle.service._call(parts.overlays.avoid_nodes, silent)
        await told.put(silent)

    inside = partial(idle.service._call, parts.mesh.run_in_sandbox)
    watch = probes.NodeProber(
        nodes=parts.overlays.list_other_nodes_by_vtep, run_in_sandbox=inside, on_change=tell
    )
    watch._detector.record_round([lost], {lost})  # it has been heard
    watching = asyncio.ensure_future(watch.run())
    try:
        assert await told.get() == frozenset()
        swarm.wires.plug(1, connected=False)
        assert await told.get() == {lost}
        assert ask_four_times(idle, backends) == [NEAR] * 4
        swarm.wires.plug(1, connected=True)
        assert await told.get() == frozenset()
        assert ask_four_times(idle, backends) == EVENLY
    finally:
        watching.cancel()


async def test_udp_clients_of_a_removed_backend_move_to_another(swarm, backends):
    flow = UdpFlow(swarm.hosts[2], backends, "127.0.0.1", 5353)
    (other,) = set(BACKENDS) - {flow.ask(), flow.ask()}
    await change_ports(swarm, backends=(other,))
    assert flow.ask() == other


async def test_a_port_in_use_is_reported_and_bound_once_it_is_free(swarm):
    idle = swarm.hosts[2]
    swarm.mesh = (MeshPort("tcp", 8080, 80, ()), MeshPort("tcp", 8081, 80, ()))
    with idle.listen(8080):
        (problem,) = await swarm.apply(idle, swarm.ingress)
    assert problem == "failed to bind host port 0.0.0.0:8080/tcp: address already in use"
    assert await swarm.apply(idle, swarm.ingress) == []


async def test_a_restart_of_the_daemon_interrupts_nothing(swarm, backends):
    near, _, idle = swarm.hosts
    _, client, end, _ = connect(idle, backends, "127.0.0.1", 8080)
    await idle.restart()
    end.sendall(b"on")
    assert client.recv(2) == b"on"
    assert ask_four_times(idle, backends) == EVENLY
    await near.restart(backends[0])
    outlets = await near.service.get("docker_gwbridge")
    assert set(await near.service.list_endpoints(outlets.id)) == {backends[0].id, INGRESS_SANDBOX}
    assert ask_four_times(near, backends) == EVENLY


@pytest.mark.parametrize("version", [0, 1, 2])
async def test_ipv6_clients_are_proxied_and_backends_get_the_client_address(
    swarm, backends, version
):
    idle = swarm.hosts[2]
    swarm.mesh = swarm.mesh[:1]
    await change_ports(swarm, backends=(NEAR,), proxy_protocol=version)

    def ask(address):
        """Return what the server reads before the client's words, and the client's port."""
        _, client, end, _ = connect(idle, backends, address, 8080)
        with client, end:
            client.sendall(b"question")
            heard = b""
            while not heard.endswith(b"question"):
                heard += end.recv(100)
            return heard.removesuffix(b"question"), client.getsockname()[1]

    with idle.enter():  # as the relay, in the loop's thread
        told, own = await asyncio.to_thread(ask, "::1")
        if version == 0:
            assert told == b""
        if version == 1:
            assert told == f"PROXY TCP6 ::1 ::1 {own} 8080\r\n".encode()
            told, own = await asyncio.to_thread(ask, idle.vtep)
            assert told == f"PROXY TCP4 {idle.vtep} {idle.vtep} {own} 8080\r\n".encode()
        if version == 2:
            assert told.startswith(b"\r\n\r\n\0\r\nQUIT\n\x21\x21\0\x24")
            assert told[16:] == (bytes(15) + b"\1") * 2 + struct.pack(">HH", own, 8080)
        await idle.restart()  # connections that were carried linger at the port
        assert bool((await asyncio.to_thread(ask, "::1"))[0]) == bool(version)
        await change_ports(swarm, proxy_protocol=0 if version else 2)
        assert bool((await asyncio.to_thread(ask, idle.vtep))[0]) != bool(version)
