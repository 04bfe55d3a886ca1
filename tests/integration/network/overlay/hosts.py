"""Namespaces that stand for machines, each with a network service, and what they are told."""

import select

from msgspec.structs import replace

from integration.network.arena import TIMEOUT_S, UDP, Arena, close_sockets
from sampan.network.overlay.mesh import INGRESS_SANDBOX
from sampan.network.overlay.model import (
    OverlayName,
    OverlayPeer,
    OverlayService,
    OverlayState,
    Topology,
)

VIP = "10.77.1.2"
WEB = "10.77.1.11"
FAR = "10.77.1.12"
SHELL = "10.77.1.13"
BACKENDS = "10.78.0.11", "10.78.0.12"  # in the ingress network


class Host(Arena):
    def __init__(self, wires, number, root):
        super().__init__(
            wires.paths[number],
            root,
            bridge_name="none",
            overlay_prefix="o",
            default_address_pools=((f"172.3{number}.0.0/16", 24),),
            topology_path=root / "swarm/topology",
        )
        self.vtep = wires.addresses[number]
        self.ingress = f"10.78.0.{number + 2}"

    async def close(self):
        close_sockets()
        for path in list(self.settings.netns_root.iterdir()):
            if path.name != INGRESS_SANDBOX:
                await self.service.destroy_sandbox(path.name)
        await self.service.apply(Topology())
        assert not [name for name in self.list_links() if name.startswith(("ob", "ox"))]
        await super().close()


class Swarm:
    def __init__(self, wires, root):
        self.wires = wires
        self.mesh = ()
        self.routes = ()
        self.hosts = [Host(wires, number, root / f"host{number}") for number in range(3)]
        near, far, _ = wires.addresses
        self.front = OverlayState(
            id="front",
            name="front",
            vni=4097,
            subnets=("10.77.1.0/24",),
            gateways=("10.77.1.1",),
            peers=(OverlayPeer(WEB, near), OverlayPeer(FAR, far), OverlayPeer(SHELL, near)),
            services=(
                OverlayService("web", ("www",), VIP, (WEB, FAR)),
                OverlayService("rr", (), "", (WEB, FAR)),
            ),
            tasks=(OverlayName(("web.1.x",), WEB), OverlayName(("web.2.y",), FAR)),
        )
        nodes = [OverlayPeer(host.ingress, host.vtep, node=True) for host in self.hosts]
        self.ingress = OverlayState(
            id="ingress",
            name="ingress",
            vni=4096,
            subnets=("10.78.0.0/24",),
            gateways=("10.78.0.1",),
            ingress=True,
            peers=(*nodes, *map(OverlayPeer, BACKENDS, (near, far))),
        )

    async def apply(self, host, *networks, force=False):
        """Tell one host, and return its problems."""
        own = {"node_address": f"{host.ingress}/24"}
        states = tuple(replace(state, **own) if state.ingress else state for state in networks)
        topology = Topology(host.vtep, 4789, states, self.mesh, self.routes)
        return await host.service.apply(topology, force=force)

    async def tell(self, *networks, force=False):
        for host in self.hosts:
            assert await self.apply(host, *networks, force=force) == []

    def scale(self, *backends):
        """Return the network `front` with these backends of `web`."""
        return replace(self.front, services=(replace(self.front.services[0], backends=backends),))


def find_asked(servers):
    """Return the only socket at which something has arrived."""
    (ready,), _, _ = select.select(servers, [], [], TIMEOUT_S)
    return ready


def connect(client, boxes, address=VIP, port=80):
    """Return the container that is reached, both ends, and the address that the container sees."""
    servers = {box.serve(): box for box in boxes}
    made = client.connect(address, port)
    box = servers[find_asked(servers)]
    return box, made, *box.accept()


def list_answers(count, client, boxes, address=VIP, port=80):
    """Return the addresses of the containers that answer so many connections."""
    responses = []
    for _ in range(count):
        box, made, end, seen = connect(client, boxes, address, port)
        assert port == 80 or seen.startswith("10.78.0."), "the mesh hides its clients"
        end.sendall(b"here")
        assert made.recv(9) == b"here"
        responses.append(box.ipv4)
    return responses


class UdpFlow:
    """A client that keeps its socket, and servers at port 53 of the containers."""

    def __init__(self, client, boxes, address, port):
        self._servers = {box.listen(53, kind=UDP): box for box in boxes}
        self._client = client.connect(address, port, UDP)

    def ask(self):
        """Return the address of the container that gets the next datagram."""
        self._client.send(b"?")
        server = find_asked(self._servers)
        server.recv(9)
        return self._servers[server].ipv4
