"""A private NetworkService with names of its own; after each test nothing of it may be left."""

import os
import socket
from contextlib import suppress
from ipaddress import IPv4Interface, IPv6Interface, ip_address

import pytest

from sampan.lib.dataclass import replace
from sampan.linux import mounts, namespaces
from sampan.linux.net import rtmessages, rtroutes
from sampan.linux.net.netlink import Netlink
from sampan.linux.net.nft import Nft
from sampan.linux.sysctl import write_sysctl
from sampan.network.bridge import sandbox
from sampan.network.model import EndpointRequest, NetworkSettings
from sampan.network.service import NodeNetworking

TAG = f"st{os.getpid() % 100000}"
TIMEOUT_S = 2.0


class FakeDocuments:
    def __init__(self):
        self.bodies = {}
        self.removals = 0

    def put(self, key, body):
        self.bodies[key] = body

    def remove_many(self, keys):
        self.removals += 1
        for key in keys:
            self.bodies.pop(key, None)

    def all(self):
        return list(self.bodies.items())


def family_of(address):
    return socket.AF_INET6 if ":" in address else socket.AF_INET


class Arena:
    """Makes services (one after the other: a restart) and talks from inside their sandboxes."""

    def __init__(self, root):
        self.documents = FakeDocuments()
        self.settings = NetworkSettings(
            netns_root=root / "netns",
            bridge_name=f"{TAG}br",
            table_name=f"sampan_{TAG}",
            veth_prefix=f"{TAG}v",
            default_address_pools=(("10.213.0.0/16", 24),),
        )
        self.service = self.new_service()
        self.opened = []

    def new_service(self):
        return NodeNetworking(documents=self.documents, settings=self.settings)

    async def start_anew(self, **settings):
        """Start the next daemon's service, with these settings changed; the last one is closed."""
        self.settings = replace(self.settings, **settings)
        self.service = self.new_service()
        await self.service.start()

    async def restart(self, *restored, **options):
        """Replace the service, and restore (container, endpoint, ports) with these options."""
        await self.service.close()
        await self.start_anew()
        for container_id, endpoint, ports in restored:
            await self.service.restore(container_id, [endpoint], ports, **options)
        await self.service.finish_restore()

    async def join(self, container_id, network, **request):
        """Connect a new sandbox to the network."""
        await self.service.create_sandbox(container_id)
        asked = EndpointRequest(network.id, **request)
        return await self.service.join(container_id, container_id[:3], asked)

    def sandbox(self, container_id):
        return self.settings.netns_root / container_id

    def socket_in(self, path, kind=socket.SOCK_STREAM, family=socket.AF_INET):
        """A blocking socket in the sandbox at `path`, or in the host's namespace."""
        made = sandbox.open_socket(path, family, kind) if path else socket.socket(family, kind)
        made.settimeout(TIMEOUT_S)
        self.opened.append(made)
        return made

    def listen(self, path, port, address="0.0.0.0"):
        made = self.socket_in(path, family=family_of(address))
        made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # as servers do
        made.bind((address, port))
        made.listen()
        return made

    def connect(self, path, target):
        made = self.socket_in(path, family=family_of(target[0]))
        made.connect(target)
        return made

    def reaches(self, path, target, server):
        """The address that `server` sees when `target` is connected to from `path`."""
        client = self.connect(path, target)
        accepted, peer = server.accept()
        accepted.sendall(b"hello")
        assert client.recv(5) == b"hello"
        accepted.close()
        client.close()
        return peer[0]

    def refuses(self, path, target, how=TimeoutError):
        """Check that a connection from `path` fails; by default, because it's dropped."""
        client = self.socket_in(path, family=family_of(target[0]))
        client.settimeout(0.4)
        with pytest.raises(how):
            client.connect(target)

    def list_gateways(self, container_id, versions=(4, 6)):
        """Return the gateways of the sandbox's default routes."""
        with namespaces.enter_netns_at(self.sandbox(container_id)), Netlink() as inside:
            ways = [way for version in versions for way in inside.routes(version)]
        return [str(way.gateway) for way in ways if not way.destination.prefixlen]

    def close_sockets(self):
        for made in self.opened:
            made.close()


class Outside:
    """A namespace beyond the host: 198.18.77.2 and fd00:77::2, with the host as its router."""

    def __init__(self, root, number=77):
        self.path = root / f"outside{number}"
        self.address, self.router = f"198.18.{number}.2", f"198.18.{number}.1"
        self.address6, self.router6 = f"fd00:{number}::2", f"fd00:{number}::1"
        self.interface = f"{TAG}o{number}"
        sandbox.create_sandbox(self.path)
        netns = namespaces.open_netns(self.path)
        with Netlink() as netlink:
            veth = rtmessages.Veth(self.interface, 0, "eth0", netns, f"02:00:00:00:{number}:02")
            netlink.execute(rtmessages.create_veth(veth))
            index = netlink.get_link(self.interface).index
            write_sysctl(f"net/ipv6/conf/{self.interface}/disable_ipv6", "0")
            netlink.execute(
                rtroutes.add_address(index, IPv4Interface(f"{self.router}/24")),
                rtroutes.add_address(index, IPv6Interface(f"{self.router6}/64")),
            )
        os.close(netns)
        with namespaces.enter_netns_at(self.path), Netlink() as inside:
            index = inside.get_link("eth0").index
            write_sysctl("net/ipv6/conf/eth0/disable_ipv6", "0")
            inside.execute(
                rtroutes.add_address(index, IPv4Interface(f"{self.address}/24")),
                rtroutes.add_address(index, IPv6Interface(f"{self.address6}/64")),
                rtmessages.set_up(index),
                rtroutes.replace_default_route(ip_address(self.router), index),
                rtroutes.replace_default_route(ip_address(self.router6), index),
            )

    def give_host(self, address):
        """One more address for the host on this side."""
        with Netlink() as netlink:
            index = netlink.get_link(self.interface).index
            netlink.execute(rtroutes.add_address(index, IPv4Interface(f"{address}/24")))
        return address

    def remove(self):
        with Netlink() as netlink:
            sandbox.detach(netlink, self.interface)
        namespaces.remove_netns(self.path)


@pytest.fixture(scope="session")
def anyio_backend():
    return "asyncio"


@pytest.fixture(autouse=True)
def private_host(request, tmp_path_factory):
    """A network namespace stands for the host: the machine's own rules and forwarding stay."""
    if "engine" in request.fixturenames:  # its clients are outside
        yield
        return
    path = tmp_path_factory.mktemp("host") / "netns"
    sandbox.create_sandbox(path)
    with namespaces.enter_netns_at(path):
        yield
    namespaces.remove_netns(path)


@pytest.fixture
async def arena(tmp_path):
    made = Arena(tmp_path)
    await made.service.start()
    try:
        yield made
    finally:
        made.close_sockets()
        for path in made.settings.netns_root.iterdir():
            await made.service.destroy_sandbox(path.name)
        await made.service.close(remove=True)
        with Netlink() as netlink, Nft() as nft:
            bridges = [link for link in netlink.links() if link.name.startswith(TAG)]
            for link in bridges:  # interfaces of dropped sandboxes go in the background
                with suppress(OSError):
                    netlink.execute(rtmessages.delete_link(link.index))
            left = [link.name for link in netlink.links() if link.name.startswith(TAG)]
            tables = [entry["table"]["name"] for entry in nft.list("tables")]
        assert not [name for name in left if not name.startswith(made.settings.veth_prefix)]
        assert made.settings.table_name not in tables
        assert mounts.list_mounts_below(tmp_path) == []


@pytest.fixture
def outside(tmp_path):
    made = Outside(tmp_path)
    yield made
    made.remove()


@pytest.fixture
def parent():
    """An interface of the host with a wire in it that leads nowhere."""
    name = f"{TAG}pa"
    with Netlink() as netlink:
        netlink.execute(*rtmessages.create_veth_pair(name, f"{TAG}wi"))
        yield name
        sandbox.detach(netlink, name)


@pytest.fixture
def no_networks_left(engine):
    yield
    engine.remove_containers()
    engine.docker("network", "prune", "-f")
