"""The routes of domains: mesh ports that only the host can use."""

import pytest

from integration.network.arena import Place, run_tool
from integration.network.overlay.hosts import BACKENDS, list_answers
from sampan.network.overlay.model import INGRESS_SANDBOX, MeshPort, MeshRoute
from sampan.network.overlay.rules import assign_route_ports

pytestmark = pytest.mark.anyio

NEAR, FAR = BACKENDS
ROUTE = MeshRoute("127.200.0.1", 984, ((NEAR, 80), (FAR, 80)))
(SANDBOX_PORT,) = assign_route_ports([ROUTE], ())


@pytest.fixture
async def backends(swarm):
    swarm.routes = (ROUTE,)
    await swarm.tell(swarm.ingress)
    return [await swarm.hosts[at].run("ingress", ipv4=BACKENDS[at]) for at in (0, 1)]


def list_reached(host, backends):
    return sorted(list_answers(2, host, backends, ROUTE.host_ip, ROUTE.host_port))


async def test_only_the_host_can_use_a_route(swarm, backends):
    host = swarm.hosts[0]
    near, far = backends
    assert list_reached(host, backends) == [NEAR, FAR]
    with Place(host.settings.netns_root / INGRESS_SANDBOX).netlink() as netlink:
        own = [address.ip for _, address in netlink.list_addresses(version=4)]
    for address in (str(ip) for ip in own if not ip.is_loopback):
        assert near.knock(far, address, SANDBOX_PORT) != "open"
    assert near.knock(far, host.vtep, ROUTE.host_port) != "open"

    # The sandbox would masquerade this connection as the node's.
    with near.enter():
        run_tool("route", "add", FAR, "via", host.ingress, name="ip")
    assert near.knock(far) == "dropped"


async def test_a_published_port_never_leads_to_a_route(swarm, backends):
    host = swarm.hosts[2]
    swarm.mesh = (MeshPort("tcp", SANDBOX_PORT, 80),)
    await swarm.tell(swarm.ingress)
    assert list_reached(host, backends) == [NEAR, FAR]
    with pytest.raises(ConnectionRefusedError):
        host.connect(host.vtep, SANDBOX_PORT)


async def test_connections_avoid_a_lost_node_before_anyone_has_noticed(swarm, backends):
    swarm.wires.plug(1, connected=False)
    try:
        assert list_reached(swarm.hosts[2], backends) == [NEAR, NEAR]
    finally:
        swarm.wires.plug(1, connected=True)
