"""A network service in a namespace that stands for the host, with bare sandboxes as containers."""

import asyncio
import os
import socket
import struct
import subprocess
from contextlib import contextmanager, suppress
from ipaddress import ip_address, ip_interface

from msgspec.structs import replace

from integration.harness import PATIENCE
from sampan.linux import libc, namespaces
from sampan.linux.net import rtmessages, rtroutes
from sampan.linux.net.netlink import Netlink
from sampan.linux.net.nfchains import list_tables
from sampan.linux.net.nft import Nft
from sampan.linux.sysctl import write_sysctl
from sampan.network.bridge import sandbox
from sampan.network.dns import dns
from sampan.network.model import EndpointRequest, NetworkSettings, NetworkSpec, Pool, PortRequest
from sampan.network.service import NodeNetworking
from support.programs import program

TAG = f"st{os.getpid() % 100000}"
TIMEOUT_S = 15.0 * PATIENCE
DROPPED_S = 0.1  # the kernel delivers between namespaces within the call that sends
UDP = socket.SOCK_DGRAM
HTTP = PortRequest("tcp", 80)
NAME_SERVER = "127.0.0.11"
opened = []  # sockets of the present test


class Place:
    """A network namespace, from which a test talks and looks round."""

    def __init__(self, path):
        self.path = path
        self.server = None

    def enter(self):
        return namespaces.enter_netns_at(self.path)

    @contextmanager
    def netlink(self):
        with self.enter(), Netlink() as netlink:
            yield netlink

    def find_link(self, name):
        with self.netlink() as netlink:
            return netlink.find_link(name)

    def list_links(self):
        with self.netlink() as netlink:
            return {link.name for link in netlink.list_links()}

    def delete_link(self, name):
        with self.netlink() as netlink:
            netlink.delete_link(name)

    def add_addresses(self, interface, *texts):
        if any(":" in text for text in texts):
            with self.enter():
                write_sysctl(f"net/ipv6/conf/{interface}/disable_ipv6", "0")
        with self.netlink() as netlink:
            index = netlink.get_link(interface).index
            netlink.execute(*(rtroutes.add_address(index, ip_interface(text)) for text in texts))

    def list_gateways(self):
        with self.netlink() as netlink:
            ways = [*netlink.list_routes(4), *netlink.list_routes(6)]
        return [str(way.gateway) for way in ways if not way.destination.prefixlen]

    def open_socket(self, address, kind=socket.SOCK_STREAM):
        """Return a blocking socket of the address's family."""
        with self.enter():
            made = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, kind)
        made.settimeout(TIMEOUT_S)
        opened.append(made)
        return made

    def listen(self, port, address="0.0.0.0", kind=socket.SOCK_STREAM):
        made = self.open_socket(address, kind)
        made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, kind != UDP)  # as servers do
        made.bind((address, port))
        if kind != UDP:
            made.listen()
        return made

    def serve(self):
        """Return the server at port 80 of all addresses, which starts when it's first needed."""
        self.server = self.server or self.listen(80, "::")
        return self.server

    def connect(self, address, port=80, kind=socket.SOCK_STREAM, timeout_s=TIMEOUT_S):
        made = self.open_socket(address, kind)
        made.settimeout(timeout_s)
        made.connect(socket.getaddrinfo(address, port)[0][4])
        return made

    def accept(self):
        """Return the server's next connection, and the client's address."""
        end, peer = self.serve().accept()
        end.settimeout(TIMEOUT_S)
        opened.append(end)
        return end, peer[0].removeprefix("::ffff:")

    def reaches(self, target, address=None, port=80):
        """Talk to the target's server, by default at its own address; return whom it sees."""
        target.serve()
        with self.connect(address or target.ipv4, port) as client:
            client.sendall(b"hello")
            client.shutdown(socket.SHUT_WR)
            end, seen = target.accept()
            with end:
                assert end.recv(9) == b"hello"
                assert end.recv(9) == b""
                end.sendall(b"world")
            assert client.recv(9) == b"world"
        return seen

    async def is_relayed(self, target, address, port):
        """As `reaches`, while the event loop runs the relay."""
        return await asyncio.to_thread(self.reaches, target, address, port)

    async def exchange(self, server, address, port):
        """Send a datagram and get it back from the `server` socket; return whom that sees."""
        client = self.connect(address, port, UDP)
        client.send(b"hello")
        heard, peer = await asyncio.to_thread(server.recvfrom, 9)
        server.sendto(heard, peer)
        assert await asyncio.to_thread(client.recv, 9) == b"hello"
        return peer[0]

    def knock(self, target, address=None, port=80):
        """Return "open", "dropped" or "refused" for a connection to the target's server."""
        for place in (self, target):  # a new interface may lose its first packets
            for gateway in place.list_gateways():
                with suppress(ConnectionRefusedError):
                    place.connect(gateway, 1)
        target.serve()
        try:
            self.connect(address or target.ipv4, port, timeout_s=DROPPED_S)
        except OSError as error:
            return "dropped" if isinstance(error, TimeoutError) else "refused"
        return "open"

    async def ask(self, name, kind=dns.A, server=NAME_SERVER):
        """Return the name server's answer as it comes."""
        client = self.connect(server, 53, UDP)
        client.send(make_query(name, kind))
        return await asyncio.to_thread(client.recv, 4096)

    async def resolve(self, name, kind=dns.A, server=NAME_SERVER):
        return parse_answer(await self.ask(name, kind, server), kind)


def make_query(name, kind=dns.A):
    labels = b"".join(bytes([len(part)]) + part.encode() for part in name.split("."))
    return struct.pack(">6H", 77, 0x0100, 1, 0, 0, 0) + labels + struct.pack(">BHH", 0, kind, 1)


def parse_answer(answer, kind=dns.A):
    """Return the set of addresses, or the code of a failure."""
    _, flags, _, count = struct.unpack_from(">4H", answer)
    size = 4 if kind == dns.A else 16
    ends = [len(answer) - (size + 12) * number for number in range(count)]
    return {str(ip_address(answer[end - size : end])) for end in ends} or flags & 15 or set()


class Box(Place):
    """A container. It has the fields of its first endpoint, such as `ipv4`."""

    def __init__(self, arena, container_id, name=""):
        super().__init__(arena.settings.netns_root / container_id)
        self.arena = arena
        self.id = container_id
        self.name = name or container_id[:3]
        self.endpoint = None
        self.ports = ()

    def __getattr__(self, name):
        return getattr(self.endpoint, name)

    @property
    def port(self):
        return self.ports[0].host_port

    async def create(self, **options):
        """Give the container a new sandbox without a network."""
        self.server = None
        self.endpoint = None
        self.ports = ()
        await self.arena.service.create_sandbox(self.id, **options)
        return self

    async def join(self, network="bridge", **request):
        asked = EndpointRequest(getattr(network, "id", network), **request)
        endpoint = await self.arena.service.join(self.id, self.name, asked)
        self.endpoint = self.endpoint or endpoint
        return endpoint

    async def leave(self, network):
        await self.arena.service.leave(self.id, getattr(network, "id", network))

    async def publish(self, *requests):
        ports = await self.arena.service.publish(self.id, requests or [HTTP])
        self.ports += ports
        return ports

    async def unpublish(self):
        await self.arena.service.unpublish(self.id)

    async def destroy(self):
        await self.arena.service.destroy_sandbox(self.id)


class Outside(Place):
    """A machine beyond the host, which is its router."""

    def __init__(self, host, number):
        super().__init__(host.path.with_name(f"outside{number}"))
        self.ipv4 = f"198.18.{number}.2"
        self.router = f"198.18.{number}.1"
        self.ipv6 = f"fd00:{number}::2"
        self.router6 = f"fd00:{number}::1"
        self.interface = f"{TAG}o{number}"  # the host's
        sandbox.create_sandbox(self.path)
        with host.netlink() as netlink, self.path.open() as netns:
            mac = f"02:00:00:00:{number}:02"
            veth = rtmessages.Veth(self.interface, 0, "eth0", netns.fileno(), mac)
            netlink.execute(rtmessages.create_veth(veth))
        host.add_addresses(self.interface, f"{self.router}/24", f"{self.router6}/64")
        self.add_addresses("eth0", f"{self.ipv4}/24", f"{self.ipv6}/64")
        with self.netlink() as netlink:
            netlink.execute(rtmessages.set_up(netlink.get_link("eth0").index))
        sandbox.set_default_routes(self.path, [("eth0", self.router), ("eth0", self.router6)])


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

    def list_all(self):
        return list(self.bodies.items())


class HostedService(NodeNetworking):
    """A service whose networking thread works in the namespace at `netns`."""

    def _open(self):
        with self.netns.open() as netns:
            libc.setns(netns.fileno(), libc.CLONE_NEWNET)
        return super()._open()


class Arena(Place):
    """The host, with its daemon's network service."""

    def __init__(self, path, root, **settings):
        super().__init__(path)
        self.documents = FakeDocuments()
        self.settings = NetworkSettings(
            netns_root=root / "netns",
            bridge_name=f"{TAG}br",
            table_name=f"sampan_{TAG}",
            veth_prefix=f"{TAG}v",
            default_address_pools=(("10.213.0.0/16", 24),),
        )
        self.settings = replace(self.settings, **settings)
        self._letters = iter("abcdef")

    async def start(self, **settings):
        """Start the next daemon's service, with these settings changed; the last one is closed."""
        self.settings = replace(self.settings, **settings)
        self.service = HostedService(documents=self.documents, settings=self.settings)
        self.service.netns = self.path
        await self.service.start()

    async def restore(self, *boxes, **options):
        for box in boxes:
            await self.service.restore(box.id, [box.endpoint], box.ports, **options)
        await self.service.finish_restore()

    async def restart(self, *boxes, iptables_visible=False, **settings):
        await self.service.close()
        await self.start(**settings)
        await self.restore(*boxes, iptables_visible=iptables_visible)

    async def create(self, name="n", *subnets, **spec):
        """Create a network, which has IPv6 if a subnet has."""
        pools = tuple(Pool(subnet) if isinstance(subnet, str) else subnet for subnet in subnets)
        spec.setdefault("enable_ipv6", any(":" in pool.subnet for pool in pools))
        return await self.service.create(NetworkSpec(name, pools=pools, **spec))

    async def make_box(self, name="", **options):
        return await Box(self, next(self._letters) * 64, name).create(**options)

    async def run(self, network="bridge", name="", **request):
        box = await self.make_box(name)
        await box.join(network, **request)
        return box

    async def run_published(self, *requests, network="bridge"):
        box = await self.run(network)
        await box.publish(*requests)
        return box

    def list_families(self):
        """Return the families in which the service has its table."""
        with self.enter():
            return sorted(kind for kind, name in list_tables() if name == self.settings.table_name)

    async def close(self):
        """Take everything down, and check that no table of the service is left."""
        close_sockets()
        for path in list(self.settings.netns_root.iterdir()):
            await self.service.destroy_sandbox(path.name)
        await self.service.close(remove=True)
        assert self.list_families() == []


def close_sockets():
    while opened:
        opened.pop().close()


def list_rules(what):
    with Nft() as nft:
        return nft.list(what)


def change_rules(commands):
    """Change the ruleset as another program would."""
    with Nft() as nft:
        nft.run(commands)


def run_tool(*words, name="iptables", stdin=None):
    """Return the lines that a program prints."""
    return subprocess.check_output([program(name), *words], input=stdin, text=True).splitlines()


async def wait_until(holds):
    async with asyncio.timeout(60):
        while not holds():  # noqa: ASYNC110 - the kernel has no event for it
            await asyncio.sleep(0.02)
