"""Overlay networks between machines: reach, virtual addresses, names, lifetime, attachable ones."""

import socket
from collections import Counter
from contextlib import suppress
from itertools import pairwise

import pytest
from msgspec.structs import replace

from integration.network.overlay.hosts import (
    FAR,
    FAR_ADDRESS,
    SHELL,
    SHELL_ADDRESS,
    TIMEOUT_S,
    VIP,
    WEB,
    WEB_ADDRESS,
    readable,
    resolve,
    served,
)
from sampan.errors import Conflict, NotFound
from sampan.linux import namespaces
from sampan.linux.net import rtmessages, rtneigh, wireguard
from sampan.linux.net.netlink import Netlink
from sampan.network.bridge import sandbox
from sampan.network.model import OPTION_IFNAME, EndpointRequest, NoSuchNetwork, PortRequest
from sampan.network.names.dns import AAAA
from sampan.network.overlay.attacher import OverlayAddress
from sampan.network.overlay.model import (
    OverlayName,
    OverlayPeer,
    OverlayService,
    OverlayState,
    Topology,
)

pytestmark = pytest.mark.anyio


async def test_containers_on_two_hosts_reach_each_other_both_ways(front):
    near, far, _ = front.hosts
    web, distant = near.listen(WEB), far.listen(FAR)
    there = near.connect(WEB, FAR_ADDRESS)
    accepted, peer = far.accept(distant)
    assert peer[0] == WEB_ADDRESS
    far.connect(FAR, WEB_ADDRESS)
    assert near.accept(web)[1][0] == FAR_ADDRESS
    # more than any packet: segments of full size, in one piece each
    accepted.sendall(bytes(300_000))
    got = 0
    while got < 300_000:
        got += len(there.recv(1 << 16))
    with namespaces.enter_netns_at(near.path(WEB)), Netlink() as inside:
        assert inside.get_link("eth0").mtu == 1450


async def test_an_address_that_has_moved_is_reached_without_its_announcement(swarm):
    """A busy machine loses some: the bridge hasn't yet noticed that the port is up."""
    near, far, _ = swarm.hosts
    state = replace(swarm.front, options={"com.docker.network.advertise_addr_nmsgs": "0"})
    await swarm.tell(state)
    await near.run(WEB, WEB_ADDRESS)
    await near.run(SHELL, SHELL_ADDRESS)
    await far.run(FAR, FAR_ADDRESS)
    far.listen(FAR)
    near.connect(SHELL, FAR_ADDRESS)  # the far bridge learns that the shell is behind its tunnel
    await near.service.leave(SHELL, "front")
    *others, shell = state.peers
    await swarm.tell(replace(state, peers=(*others, replace(shell, vtep=far.vtep))))
    await far.run(SHELL, SHELL_ADDRESS)
    server = far.listen(SHELL)
    near.connect(WEB, SHELL_ADDRESS)
    assert far.accept(server)[1][0] == WEB_ADDRESS


async def test_a_datagram_of_full_size_crosses_and_a_bigger_one_in_pieces(front):
    near, far, _ = front.hosts
    receiver = far.socket_in(far.path(FAR), socket.SOCK_DGRAM)
    receiver.bind(("0.0.0.0", 9000))
    sender = near.socket_in(near.path(WEB), socket.SOCK_DGRAM)
    for size in (1450 - 28, 9000):
        sender.sendto(bytes(size), (FAR_ADDRESS, 9000))
        assert len(receiver.recv(20_000)) == size


async def test_the_virtual_address_takes_exact_turns(front):
    near, far, _ = front.hosts
    servers = [("near", near.listen(WEB)), ("far", far.listen(FAR))]
    answers = [served(near.connect(SHELL, VIP), servers) for _ in range(10)]
    assert Counter(answers) == {"near": 5, "far": 5}
    assert all(one != other for one, other in pairwise(answers))
    # a backend may ask its own service, and get itself
    assert Counter(served(far.connect(FAR, VIP), servers) for _ in range(4)) == {
        "near": 2,
        "far": 2,
    }


async def test_scaling_keeps_established_connections_and_moves_new_ones(front):
    near, far, _ = front.hosts
    servers = {"near": near.listen(WEB), "far": far.listen(FAR)}
    kept = near.connect(SHELL, VIP)
    other = near.connect(SHELL, VIP)
    ends = {}
    for name, server in servers.items():
        end, peer = near.accept(server)
        ends[name] = end, kept if peer[1] == kept.getsockname()[1] else other
    web = replace(front.front.services[0], backends=(WEB_ADDRESS,))
    await front.tell(replace(front.front, services=(web,)))
    for end, client in ends.values():
        end.sendall(b"still")
        assert client.recv(5) == b"still"
    pairs = list(servers.items())
    assert {served(near.connect(SHELL, VIP), pairs) for _ in range(4)} == {"near"}
    await front.tell(replace(front.front, services=(replace(web, backends=()),)))
    with pytest.raises(ConnectionRefusedError):
        near.connect(SHELL, VIP)


async def test_names(front):
    near, far, _ = front.hosts
    both = sorted([WEB_ADDRESS, FAR_ADDRESS])
    assert await resolve(near, SHELL, "web") == [VIP]
    assert await resolve(far, FAR, "WWW") == [VIP]
    assert await resolve(near, SHELL, "tasks.web") == both
    assert await resolve(near, SHELL, "rr") == both
    assert await resolve(near, SHELL, "web.2.y") == [FAR_ADDRESS]
    assert await resolve(near, SHELL, "web.front") == [VIP]
    left = replace(front.front, services=(), tasks=())
    await front.tell(left)
    stranger = "d" * 64
    await near.service.create_sandbox(stranger)
    await near.service.apply(front.topology(near, left, replace(left, id="x", name="x", vni=5)))
    await near.service.join(stranger, "s", EndpointRequest("x", ipv4="10.77.1.14"))


async def test_ipv6_crosses_between_hosts_and_has_names_and_a_virtual_address(front):
    near, far, _ = front.hosts
    one, two, vip = "fd00:77::11", "fd00:77::12", "fd00:77::2"
    web = OverlayService("web6", (), "10.79.1.2", ("10.79.1.12",), vip, (two,))
    state = OverlayState(
        id="six",
        name="six",
        vni=4099,
        subnets=("10.79.1.0/24", "fd00:77::/64"),
        gateways=("10.79.1.1", "fd00:77::1"),
        peers=(
            OverlayPeer("10.79.1.11", near.vtep, address6=one),
            OverlayPeer("10.79.1.12", far.vtep, address6=two),
        ),
        services=(web,),
        ipv6=True,
    )
    await front.tell(front.front, state)
    await near.run("d" * 64, "10.79.1.11", network="six", ipv6=one)
    await far.run("e" * 64, "10.79.1.12", network="six", ipv6=two)
    server = sandbox.open_socket(far.path("e" * 64), socket.AF_INET6, socket.SOCK_STREAM)
    client = sandbox.open_socket(near.path("d" * 64), socket.AF_INET6, socket.SOCK_STREAM)
    with server, client:
        server.bind(("::", 80))
        server.listen()
        client.settimeout(TIMEOUT_S)
        client.connect((vip, 80))
        assert far.accept(server)[1][0] == one
    assert await resolve(near, "d" * 64, "web6", AAAA) == [vip]
    assert await resolve(near, "d" * 64, "tasks.web6", AAAA) == [two]
    old = replace(web, backends6=())  # its tasks are from before
    await front.tell(front.front, replace(state, services=(old,)))
    assert await resolve(near, "d" * 64, "web6", AAAA) == []


async def test_only_peers_are_reached_and_a_removed_one_no_longer(front):
    near, far, _ = front.hosts
    far.listen(FAR)
    near.connect(SHELL, FAR_ADDRESS).close()
    fewer = tuple(peer for peer in front.front.peers if peer.address != FAR_ADDRESS)
    await front.tell(replace(front.front, peers=fewer))
    fresh = "e" * 64
    await near.run(fresh, "10.77.1.20")  # has not learnt the neighbour before
    with pytest.raises(OSError):
        near.connect(fresh, FAR_ADDRESS)
    await front.tell(front.front)
    far_peers = (*front.front.peers, OverlayPeer("10.77.1.20", near.vtep))
    await front.tell(replace(front.front, peers=far_peers))
    with suppress(OSError):  # what it asked before may still come back without an answer
        near.connect(fresh, FAR_ADDRESS)
    near.connect(fresh, FAR_ADDRESS).close()


async def test_sandboxes_have_a_way_out_and_host_ports(front):
    near, _, other = front.hosts
    shell = near.path(SHELL)
    with namespaces.enter_netns_at(shell), Netlink() as inside:
        ways = [route for route in inside.routes() if route.destination.prefixlen == 0]
    gateway = await near.service.get("docker_gwbridge")
    assert [str(way.gateway) for way in ways] == [gateway.pools[0].gateway]
    (endpoint,) = [
        end for key, end in (await near.service.containers_on("front")).items() if key == SHELL
    ]
    port, _ = await near.service.publish(SHELL, endpoint, [PortRequest("tcp", 80, host_port=8088)])
    server = near.listen(SHELL)
    client = other.socket_in(other.wires.paths[2])
    client.connect((near.vtep, port.host_port))
    assert near.accept(server)[1][0] == other.vtep


async def test_a_udp_virtual_address_forgets_flows_too(front):
    near, far, _ = front.hosts
    servers = {}
    for host, container_id, address in ((near, WEB, WEB_ADDRESS), (far, FAR, FAR_ADDRESS)):
        servers[address] = host.socket_in(host.path(container_id), socket.SOCK_DGRAM)
        servers[address].bind(("0.0.0.0", 53))
        servers[address].setblocking(False)
    client = near.socket_in(near.path(SHELL), socket.SOCK_DGRAM)
    client.connect((VIP, 53))
    client.send(b"?")
    (first,) = [text for text, server in servers.items() if readable(server)]
    rest = tuple(address for address in servers if address != first)
    web = replace(front.front.services[0], backends=rest)
    await front.tell(replace(front.front, services=(web,)))
    client.send(b"?")
    assert [text for text, server in servers.items() if readable(server)] == list(rest)


async def test_a_partition_heals_with_one_resync(front):
    near, far, _ = front.hosts
    servers = [("near", near.listen(WEB)), ("far", far.listen(FAR))]
    front.wires.plug(1, connected=False)
    alone = replace(front.front.services[0], backends=(WEB_ADDRESS,))
    state = replace(front.front, services=(alone,), peers=front.front.peers[:1])
    await near.service.apply(front.topology(near, state))
    assert {served(near.connect(SHELL, VIP), servers) for _ in range(3)} == {"near"}
    front.wires.plug(1, connected=True)
    for host in front.hosts:
        assert await host.service.apply(front.topology(host, front.front), thorough=True) == []
    for host, client in ((near, SHELL), (far, FAR)):
        assert Counter(served(host.connect(client, VIP), servers) for _ in range(4)) == {
            "near": 2,
            "far": 2,
        }


def datagrams():
    """A socket that gets a copy of each one that arrives."""
    seen = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_UDP)
    seen.setblocking(False)
    return seen


def arrived(seen):
    """The ports that they were for."""
    with suppress(BlockingIOError):
        while packet := seen.recv(2000):
            yield int.from_bytes(packet[22:24], "big")


async def test_networks_go_with_their_last_user(front):
    near, _, _ = front.hosts
    await near.service.apply(Topology(near.vtep))  # two are still there
    assert {"ob1001", "ox1001"} <= near.links()
    await near.service.destroy_sandbox(WEB)
    assert {"ob1001", "ox1001"} <= near.links()
    await near.service.destroy_sandbox(SHELL)
    assert not {"ob1001", "ox1001"} & near.links()
    with pytest.raises(NotFound):
        await near.service.get("front")


async def test_encrypted_networks_are_encrypted_or_none(swarm):
    """`scripts/stock-debian` runs it on a kernel that has WireGuard."""
    near, far, _ = swarm.hosts
    keys = {host.vtep: await host.service.encryption_key() for host in swarm.hosts}
    six = {SHELL_ADDRESS: "fd00:77::13", FAR_ADDRESS: "fd00:77::12"}
    state = replace(
        swarm.front,
        options={"encrypted": ""},
        keys=keys,
        subnets=("10.77.1.0/24", "fd00:77::/64"),
        peers=tuple(
            replace(peer, address6=six.get(peer.address, "")) for peer in swarm.front.peers
        ),
        ipv6=True,
    )
    if wireguard.is_supported():
        await swarm.tell(state)
        await near.run(SHELL, SHELL_ADDRESS, ipv6=six[SHELL_ADDRESS])
        await far.run(FAR, FAR_ADDRESS, ipv6=six[FAR_ADDRESS])
        listening = sandbox.open_socket(far.path(FAR), socket.AF_INET6, socket.SOCK_DGRAM)
        with (
            listening,
            sandbox.open_socket(near.path(SHELL), socket.AF_INET6, socket.SOCK_DGRAM) as asking,
        ):
            listening.bind(("::", 9000))
            listening.settimeout(TIMEOUT_S)
            asking.sendto(b"by IPv6", (six[FAR_ADDRESS], 9000))
            assert listening.recv(100) == b"by IPv6"
        server = far.listen(FAR)
        with near.wires.inside(0, datagrams) as seen:
            client = near.connect(SHELL, FAR_ADDRESS)
            end, _ = far.accept(server)
            client.sendall(b"x" * 50_000)
            client.close()
            assert b"".join(iter(lambda: end.recv(50_000), b"")) == b"x" * 50_000
            assert {port for port in arrived(seen) if port in {4789, 4790}} == {4790}
        return
    assert set(keys.values()) == {""}
    problems = await near.service.apply(swarm.topology(near, state))
    no_way = "network front is encrypted, and this machine's kernel has no WireGuard"
    assert problems[0] == no_way
    await near.service.create_sandbox(SHELL)
    with pytest.raises(NotFound):
        await near.service.join(SHELL, "s", EndpointRequest("front", ipv4=SHELL_ADDRESS))


async def test_what_others_took_from_the_tunnel_is_put_back(front):
    near, far, _ = front.hosts
    far.listen(FAR)

    def spoil():
        with Netlink() as netlink:
            index = netlink.get_link("ox1001").index
            netlink.execute(
                rtneigh.drop_neighbour(index, FAR_ADDRESS),
                rtneigh.set_neighbour(index, "10.77.1.99", "02:42:0a:4d:01:63"),
            )

    def remove():
        with Netlink() as netlink:
            netlink.execute(rtmessages.delete_link(netlink.get_link("ox1001").index))

    def known():
        with Netlink() as netlink:
            return rtneigh.list_neighbours(netlink, netlink.get_link("ox1001").index)

    for damage in (spoil, remove):
        front.wires.inside(0, damage)
        assert await near.service.apply(front.topology(near, front.front), thorough=True) == []
        assert front.wires.inside(0, known) == {FAR_ADDRESS: "02:42:0a:4d:01:0c"}
    near.connect(SHELL, FAR_ADDRESS).close()


class SwarmAttacher:
    """Gives one address, as soon as the node has been told of it."""

    def __init__(self, swarm, host):
        self.swarm, self.host, self.asked, self.gone = swarm, host, [], []

    async def attach(self, network, container_id, names):
        self.asked.append((network, names))
        if network not in {"front", self.swarm.front.name}:
            raise NoSuchNetwork(network)
        state = self.swarm.front
        peer = OverlayPeer("10.77.1.40", self.host.vtep)
        known = replace(
            state,
            peers=(*state.peers, peer),
            tasks=(*state.tasks, OverlayName(names, peer.address)),
        )
        await self.swarm.tell(known)
        return OverlayAddress(state.id, peer.address)

    def left(self, container_id):
        self.gone.append(container_id)


async def test_a_plain_container_gets_its_place_from_the_swarm(front):
    near, far, idle = front.hosts
    idle.service.attacher = attacher = SwarmAttacher(front, idle)
    plain = "f" * 64
    await idle.service.create_sandbox(plain)
    with pytest.raises(NoSuchNetwork):
        await idle.service.join(plain, "shell", EndpointRequest("nosuch"))
    endpoint = await idle.service.join(plain, "shell", EndpointRequest("front", aliases=("sh",)))
    assert endpoint.ipv4 == "10.77.1.40"
    assert attacher.asked[-1] == ("front", ("shell", "sh", plain[:12]))
    far.listen(FAR)
    idle.connect(plain, FAR_ADDRESS).close()
    assert await resolve(near, SHELL, "sh") == ["10.77.1.40"]
    await idle.service.leave(plain, "front")
    assert attacher.gone == [plain]


async def test_a_daemon_starts_though_the_devices_of_a_network_are_gone(front):
    near = front.hosts[0]
    endpoint = (await near.service.containers_on("front"))[SHELL]
    await near.service.close()

    def clear_away():
        with Netlink() as netlink:
            for link in netlink.links():
                if link.name.endswith(("b1001", "x1001")):
                    netlink.execute(rtmessages.delete_link(link.index))

    near.wires.inside(near.number, clear_away)
    near.service = near.new_service()
    await near.service.start()
    await near.service.restore(SHELL, [endpoint], [])
    await near.service.finish_restore()
    await front.tell(front.front)
    await near.run("e" * 64, "10.77.1.20")


async def test_a_daemon_starts_though_its_tunnel_is_taken(swarm):
    await swarm.tell(swarm.ingress)
    near = swarm.hosts[0]
    await near.service.close(remove=True)

    def take_tunnel():
        with Netlink() as netlink:
            netlink.execute(rtmessages.create_bridge("theirs"))
            bridge = netlink.get_link("theirs").index
            theirs = rtneigh.Vxlan("taken", 4096, near.vtep, 4789, bridge, 1400)
            netlink.execute(rtneigh.create_vxlan(theirs))

    near.wires.inside(near.number, take_tunnel)
    near.service = near.new_service()
    await near.service.start()
    await near.service.finish_restore()
    problems = await near.service.apply(swarm.topology(near, swarm.ingress))
    assert "is in use on this machine" in problems[0]


async def test_an_interface_name_that_is_taken_is_refused(front):
    await front.tell(front.front, front.ingress)
    request = EndpointRequest("ingress", ipv4="10.78.0.11", driver_opts={OPTION_IFNAME: "eth0"})
    with pytest.raises(Conflict, match="to eth0: the container has one of that name"):
        await front.hosts[0].service.join(WEB, "c", request)
