"""Overlay networks between machines: reach, virtual addresses, names, lifetime, attachable ones."""

import socket
from contextlib import suppress

import pytest
from msgspec.structs import replace

from integration.network.arena import UDP
from integration.network.overlay.hosts import FAR, SHELL, VIP, WEB, UdpFlow, connect, list_answers
from sampan.errors import Conflict, NotFound
from sampan.linux.net import rtmessages, rtneigh, wireguard
from sampan.network.dns.dns import AAAA
from sampan.network.model import OPTION_IFNAME, NoSuchNetwork, PortRequest
from sampan.network.overlay.attacher import OverlayAddress
from sampan.network.overlay.model import OverlayName, OverlayPeer, OverlayService, OverlayState

pytestmark = pytest.mark.anyio

IN_TURNS = [WEB, FAR] * 2, [FAR, WEB] * 2


async def test_containers_on_two_hosts_reach_each_other_with_packets_of_any_size(front):
    web, far, _ = front
    assert (web.reaches(far), far.reaches(web)) == (WEB, FAR)
    assert web.find_link("eth0").mtu == 1450
    _, client, end, _ = connect(web, [far], FAR)
    end.sendall(bytes(300_000))  # segments of full size, in one piece each
    end.close()
    assert sum(map(len, iter(lambda: client.recv(1 << 16), b""))) == 300_000
    receiver = far.listen(9000, kind=UDP)
    sender = web.connect(FAR, 9000, UDP)
    for size in (1450 - 28, 9000):  # whole, and in pieces
        sender.send(bytes(size))
        assert len(receiver.recv(20_000)) == size


async def test_an_address_that_has_moved_is_reached_without_its_announcement(swarm):
    """A busy machine loses some: the bridge hasn't yet noticed that the port is up."""
    near, far, _ = swarm.hosts
    state = replace(swarm.front, options={"com.docker.network.advertise_addr_nmsgs": "0"})
    await swarm.tell(state)
    web = await near.run("front", ipv4=WEB)
    shell = await near.run("front", ipv4=SHELL)
    shell.reaches(await far.run("front", ipv4=FAR))  # the far bridge learns the shell's place
    await shell.leave("front")
    *others, moved = state.peers
    await swarm.tell(replace(state, peers=(*others, replace(moved, vtep=far.vtep))))
    assert web.reaches(await far.run("front", ipv4=SHELL)) == WEB


async def test_the_vip_balances_round_robin_and_scaling_moves_only_new_connections(swarm, front):
    *backends, shell = front
    for client in (shell, backends[1]):  # a backend may ask its own service, and get itself
        assert list_answers(4, client, backends) in IN_TURNS
    kept = [connect(shell, backends) for _ in backends]
    await swarm.tell(swarm.scale(WEB))
    for _, client, end, _ in kept:
        end.sendall(b"still")
        assert client.recv(5) == b"still"
    assert list_answers(4, shell, backends) == [WEB] * 4
    await swarm.tell(swarm.scale())
    with pytest.raises(ConnectionRefusedError):
        shell.connect(VIP)


async def test_dns_names_resolve(swarm, front):
    _, far, shell = front
    assert await far.resolve("WWW") == {VIP}
    assert await shell.resolve("web") == await shell.resolve("web.front") == {VIP}
    assert await shell.resolve("tasks.web") == await shell.resolve("rr") == {WEB, FAR}
    assert await shell.resolve("web.2.y") == {FAR}
    left = replace(swarm.front, services=(), tasks=())
    await swarm.tell(left)
    await swarm.apply(swarm.hosts[0], left, replace(left, id="x", name="x", vni=5))
    await swarm.hosts[0].run("x", ipv4="10.77.1.14")


async def test_ipv6_crosses_between_hosts_and_has_names_and_a_virtual_address(swarm):
    near, far, _ = swarm.hosts
    first_address = "fd00:77::11"
    two = "fd00:77::12"
    vip = "fd00:77::2"
    web = OverlayService("web6", (), VIP, (FAR,), vip, (two,))
    state = OverlayState(
        id="six",
        name="six",
        vni=4099,
        subnets=("10.77.1.0/24", "fd00:77::/64"),
        gateways=("10.77.1.1", "fd00:77::1"),
        peers=(
            OverlayPeer(WEB, near.vtep, address6=first_address),
            OverlayPeer(FAR, far.vtep, address6=two),
        ),
        services=(web,),
        ipv6=True,
    )
    await swarm.tell(state)
    client = await near.run("six", ipv4=WEB, ipv6=first_address)
    assert client.reaches(await far.run("six", ipv4=FAR, ipv6=two), vip) == first_address
    assert await client.resolve("web6", AAAA) == {vip}
    assert await client.resolve("tasks.web6", AAAA) == {two}
    await swarm.tell(replace(state, services=(replace(web, backends6=()),)))  # tasks from before
    assert await client.resolve("web6", AAAA) == set()


async def test_only_peers_are_reached_and_a_removed_one_no_longer(swarm, front):
    _, far, shell = front
    shell.reaches(far)
    everybody = (*swarm.front.peers, OverlayPeer("10.77.1.20", swarm.hosts[0].vtep))
    fewer = tuple(peer for peer in everybody if peer.address != FAR)
    await swarm.tell(replace(swarm.front, peers=fewer))
    fresh = await swarm.hosts[0].run("front", ipv4="10.77.1.20")  # has not learnt the neighbour
    assert fresh.knock(far) != "open"
    await swarm.tell(replace(swarm.front, peers=everybody))
    with suppress(OSError):  # what it asked before may still come back without an answer
        fresh.connect(FAR)
    fresh.connect(FAR)


async def test_sandboxes_have_egress_and_host_ports(swarm, front):
    (near, _, other) = swarm.hosts
    shell = front[2]
    outlets = await near.service.get("docker_gwbridge")
    assert shell.list_gateways() == [outlets.pools[0].gateway]
    await shell.publish(PortRequest("tcp", 80, host_port=8088))
    assert other.reaches(shell, near.vtep, 8088) == other.vtep


async def test_a_udp_virtual_address_forgets_flows_too(swarm, front):
    flow = UdpFlow(front[2], front[:2], VIP, 53)
    (other,) = {WEB, FAR} - {flow.ask()}
    await swarm.tell(swarm.scale(other))
    assert flow.ask() == other


async def test_a_partition_heals_with_one_resync(swarm, front):
    *backends, shell = front
    swarm.wires.plug(1, connected=False)
    await swarm.apply(swarm.hosts[0], replace(swarm.scale(WEB), peers=swarm.front.peers[:1]))
    assert list_answers(3, shell, backends) == [WEB] * 3
    swarm.wires.plug(1, connected=True)
    await swarm.tell(swarm.front, force=True)
    for client in (shell, backends[1]):
        assert list_answers(4, client, backends) in IN_TURNS


async def test_networks_are_removed_with_their_last_user(swarm, front):
    near = swarm.hosts[0]
    (web, _, shell) = front
    await swarm.apply(near)
    for box in (web, shell):
        assert {"ob1001", "ox1001"} <= near.list_links()
        await box.destroy()
    assert not {"ob1001", "ox1001"} & near.list_links()
    with pytest.raises(NotFound):
        await near.service.get("front")


async def test_encrypted_networks_never_fall_back_to_plaintext(swarm):
    """`scripts/stock-debian` runs it on a kernel that has WireGuard."""
    near, far, _ = swarm.hosts
    keys = {host.vtep: await host.service.ensure_encryption_key() for host in swarm.hosts}
    six = {SHELL: "fd00:77::13", FAR: "fd00:77::12"}
    peers = tuple(replace(peer, address6=six.get(peer.address, "")) for peer in swarm.front.peers)
    state = replace(swarm.front, options={"encrypted": ""}, keys=keys, peers=peers)
    state = replace(state, subnets=("10.77.1.0/24", "fd00:77::/64"), ipv6=True)
    if not wireguard.is_supported():
        assert set(keys.values()) == {""}
        no_way = "network front is encrypted, and this machine's kernel has no WireGuard"
        assert (await swarm.apply(near, state))[0] == no_way
        with pytest.raises(NotFound):
            await near.run("front", ipv4=SHELL)
        return
    await swarm.tell(state)
    shell = await near.run("front", ipv4=SHELL, ipv6=six[SHELL])
    server = await far.run("front", ipv4=FAR, ipv6=six[FAR])
    await shell.exchange(server.listen(9000, "::", UDP), six[FAR], 9000)
    with near.enter(), socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_UDP) as copies:
        _, client, end, _ = connect(shell, [server], FAR)
        client.sendall(b"x" * 50_000)
        client.close()
        assert b"".join(iter(lambda: end.recv(50_000), b"")) == b"x" * 50_000
        ports = set()
        with suppress(BlockingIOError):
            while packet := copies.recv(2000, socket.MSG_DONTWAIT):
                ports.add(int.from_bytes(packet[22:24], "big"))
    assert ports & {4789, 4790} == {4790}


async def test_externally_removed_tunnel_configuration_is_restored(swarm, front):
    near = swarm.hosts[0]
    (_, far, shell) = front
    index = near.find_link("ox1001").index
    stranger = rtneigh.set_neighbour(index, "10.77.1.99", "02:42:0a:4d:01:63")
    with near.netlink() as netlink:
        for damage in (
            [rtneigh.delete_neighbour(index, FAR), stranger],
            [rtmessages.delete_link(index)],
        ):
            netlink.execute(*damage)
            assert await swarm.apply(near, swarm.front, force=True) == []
            known = rtneigh.list_neighbours(netlink, netlink.get_link("ox1001").index)
            assert known == {FAR: "02:42:0a:4d:01:0c"}
    shell.reaches(far)


class SwarmAttacher:
    """Gives one address, as soon as the node has been told of it."""

    def __init__(self, swarm, host):
        self.swarm = swarm
        self.host = host
        self.asked = []
        self.gone = []

    async def attach(self, network, container_id, names):
        self.asked.append((network, names))
        if network != "front":
            raise NoSuchNetwork(network)
        state = self.swarm.front
        peer = OverlayPeer("10.77.1.40", self.host.vtep)
        tasks = (*state.tasks, OverlayName(names, peer.address))
        await self.swarm.tell(replace(state, peers=(*state.peers, peer), tasks=tasks))
        return OverlayAddress(state.id, peer.address)

    def notify_left(self, container_id):
        self.gone.append(container_id)


async def test_a_standalone_container_gets_its_attachment_from_the_swarm(swarm, front):
    idle = swarm.hosts[2]
    (_, far, shell) = front
    idle.service.attacher = attacher = SwarmAttacher(swarm, idle)
    plain = await idle.make_box("shell")
    with pytest.raises(NoSuchNetwork):
        await plain.join("nosuch")
    await plain.join("front", aliases=("sh",))
    assert attacher.asked[-1] == ("front", ("shell", "sh", plain.id[:12]))
    assert plain.reaches(far) == plain.ipv4 == "10.77.1.40"
    assert await shell.resolve("sh") == {plain.ipv4}
    await plain.leave("front")
    assert attacher.gone == [plain.id]


async def test_a_daemon_starts_though_the_devices_of_a_network_are_gone(swarm, front):
    near = swarm.hosts[0]
    await near.service.close()
    for name in ("ob1001", "ox1001"):
        near.delete_link(name)
    await near.start()
    await near.restore(front[2])
    await swarm.tell(swarm.front)
    await near.run("front", ipv4="10.77.1.20")


async def test_a_daemon_starts_though_its_tunnel_is_taken(swarm):
    await swarm.tell(swarm.ingress)
    near = swarm.hosts[0]
    await near.service.close(remove=True)
    with near.netlink() as netlink:
        netlink.execute(rtmessages.create_bridge("theirs"))
        theirs = rtneigh.Vxlan("taken", 4096, near.vtep, 4789, near.find_link("theirs").index, 1400)
        netlink.execute(rtneigh.create_vxlan(theirs))
    await near.start()
    await near.restore()
    assert "is in use on this machine" in (await swarm.apply(near, swarm.ingress))[0]


async def test_an_interface_name_that_is_taken_is_refused(swarm, front):
    await swarm.apply(swarm.hosts[0], swarm.front, swarm.ingress)
    with pytest.raises(Conflict, match="to eth0: the container already has an interface"):
        await front[0].join("ingress", ipv4="10.78.0.11", driver_opts={OPTION_IFNAME: "eth0"})
