"""IPv6: published ports, masquerading, isolation, names, the default bridge; and what is left."""

import asyncio
import socket
from ipaddress import IPv6Interface

import pytest

from sampan.errors import InvalidArgument, Unsupported
from sampan.lib.dataclass import replace
from sampan.linux.net import rtroutes
from sampan.linux.net.netlink import Netlink
from sampan.linux.net.nft import Nft
from sampan.linux.sysctl import write_sysctl
from sampan.network.model import (
    OPTION_HOST_IP,
    OPTION_MASQUERADE,
    EndpointRequest,
    NetworkSpec,
    Pool,
    PortRequest,
)
from sampan.network.ports.portmap import PortAllocated

pytestmark = pytest.mark.anyio

A, B = "a" * 64, "b" * 64
TCP = [PortRequest("tcp", 80)]


async def dual(arena, name="six", subnet="fd00:214::/64", **asked):
    spec = NetworkSpec(name, enable_ipv6=True, pools=(Pool(subnet),), **asked)
    return await arena.service.create(spec)


def twins(arena):
    with Nft() as nft:
        tables = [entry["table"] for entry in nft.list("tables ip6")]
    return any(table["name"] == arena.settings.table_name for table in tables)


async def test_twin_of_all_addresses_has_the_same_port(arena, outside):
    network = await dual(arena)
    endpoint = await arena.join(A, network)
    four, six = await arena.service.publish(A, endpoint, TCP)
    assert (four.host_ip, six.host_ip) == ("0.0.0.0", "::")
    assert four.host_port == six.host_port
    server = arena.listen(arena.sandbox(A), 80, "::")
    seen = arena.reaches(outside.path, (outside.router6, six.host_port), server)
    assert seen == outside.address6  # the real client
    assert arena.reaches(None, ("fd00:214::1", six.host_port), server) == "fd00:214::1"
    assert arena.reaches(arena.sandbox(A), ("fd00:214::1", six.host_port), server) == "fd00:214::1"


async def test_only_ipv4_where_the_request_or_the_network_says_so(arena):
    endpoint = await arena.join(A, await dual(arena))
    asked = PortRequest("tcp", 80, host_ip="0.0.0.0")
    assert len(await arena.service.publish(A, endpoint, [asked])) == 1
    local = await dual(arena, "l", "fd00:215::/64", options={OPTION_HOST_IP: "127.0.0.1"})
    (port,) = await arena.service.publish(B, await arena.join(B, local), TCP)
    assert port.host_ip == "127.0.0.1"


async def test_clients_on_the_hosts_own_loopback_are_relayed(arena):
    endpoint = await arena.join(A, await dual(arena))
    _, six = await arena.service.publish(A, endpoint, TCP)
    await greets(arena, "::", six.host_port)


async def test_clients_of_the_hosts_link_local_address_are_relayed(arena, outside):
    with Netlink() as netlink:
        index = netlink.get_link(outside.interface).index
        netlink.execute(rtroutes.add_address(index, IPv6Interface("fe80::77/64")))
    _, six = await arena.service.publish(A, await arena.join(A, await dual(arena)), TCP)
    await greets(arena, "::", six.host_port, f"fe80::77%{index}")


async def test_a_subnet_that_the_host_has_is_warned_of(arena, outside):
    assert await arena.service.list_warnings(await dual(arena)) == []
    (warning,) = await arena.service.list_warnings(await dual(arena, "twice", "fd00:77::/48"))
    assert f"fd00:77::/64 of the host's interface {outside.interface}" in warning


async def greets(arena, address, port, host="::1"):
    """A relay needs the event loop, so the container's server runs in another thread."""
    server = arena.listen(arena.sandbox(A), 80, address)

    def greet():
        accepted, _ = server.accept()
        accepted.sendall(b"hello " + accepted.recv(5))
        accepted.close()

    greeting = asyncio.create_task(asyncio.to_thread(greet))
    reader, writer = await asyncio.open_connection(host, port)
    writer.write(b"world")
    writer.write_eof()
    async with asyncio.timeout(60):
        assert await reader.read() == b"hello world"
    writer.close()
    await greeting


async def test_named_ipv6_address_for_a_container_that_has_only_ipv4(arena):
    endpoint = await arena.join(A, await arena.service.get("bridge"))
    (port,) = await arena.service.publish(A, endpoint, [PortRequest("tcp", 80, host_ip="::1")])
    assert port.host_ip == "::1"
    await greets(arena, "0.0.0.0", port.host_port)
    with pytest.raises(Unsupported, match="only TCP and UDP are relayed"):
        await arena.service.publish(A, endpoint, [PortRequest("sctp", 80, host_ip="::1")])
    with pytest.raises(PortAllocated, match=r"Bind for \[::1\]:"):
        again = PortRequest("tcp", 81, host_ip="::1", host_port=port.host_port)
        await arena.service.publish(A, endpoint, [again])
    await arena.service.unpublish(A)
    with pytest.raises(ConnectionRefusedError):
        arena.connect(None, ("::1", port.host_port))


async def test_ipv4_containers_answer_on_all_addresses_of_the_host(arena):
    endpoint = await arena.join(A, await arena.service.get("bridge"))
    requests = [PortRequest("tcp", 80), PortRequest("udp", 53)]
    ports = await arena.service.publish(A, endpoint, requests)
    assert [(port.proto, port.host_ip) for port in ports] == [
        *(("tcp", "0.0.0.0"), ("tcp", "::"), ("udp", "0.0.0.0"), ("udp", "::")),
    ]
    await greets(arena, "0.0.0.0", ports[1].host_port)
    server = arena.socket_in(arena.sandbox(A), socket.SOCK_DGRAM)
    server.bind(("0.0.0.0", 53))
    client = arena.socket_in(None, socket.SOCK_DGRAM, socket.AF_INET6)
    client.connect(("::1", ports[3].host_port))
    client.send(b"q")
    question, asker = await asyncio.to_thread(server.recvfrom, 9)
    server.sendto(question + b"a", asker)
    assert await asyncio.to_thread(client.recv, 9) == b"qa"


async def test_a_host_without_ipv6_publishes_on_ipv4_alone(arena):
    write_sysctl("net/ipv6/conf/all/disable_ipv6", "1")
    endpoint = await arena.join(A, await arena.service.get("bridge"))
    assert len(await arena.service.publish(A, endpoint, TCP)) == 1


async def test_relay_comes_back_with_the_next_daemon(arena):
    endpoint = await arena.join(A, await dual(arena))
    ports = await arena.service.publish(A, endpoint, TCP)
    await arena.service.close()
    server = arena.listen(arena.sandbox(A), 80, "::")
    arena.reaches(None, ("fd00:214::1", ports[1].host_port), server)  # rules need no daemon
    server.close()
    await arena.start_anew()
    await arena.service.restore(A, [endpoint], ports)
    await arena.service.finish_restore()
    await greets(arena, "::", ports[1].host_port)


async def test_udp_flows_go_to_the_present_container(arena):
    network = await dual(arena)
    request = PortRequest("udp", 53, host_ip="fd00:214::1", host_port=5353)
    for container_id in (A, B):
        endpoint = await arena.join(container_id, network)
        await arena.service.publish(container_id, endpoint, [request])
        path = arena.sandbox(container_id)
        server = arena.socket_in(path, socket.SOCK_DGRAM, socket.AF_INET6)
        server.bind(("::", 53))
        client = arena.socket_in(None, socket.SOCK_DGRAM, socket.AF_INET6)
        client.bind(("fd00:214::1", 45454))
        client.sendto(b"q", ("fd00:214::1", 5353))
        assert server.recv(1) == b"q"
        client.close()
        await arena.service.destroy_sandbox(container_id)


async def test_the_way_out_is_masqueraded_unless_switched_off(arena, outside):
    server = arena.listen(outside.path, 7000, "::")
    endpoint = await arena.join(A, await dual(arena))
    assert arena.reaches(arena.sandbox(A), (outside.address6, 7000), server) == outside.router6
    plain = await dual(arena, "plain", "fd00:215::/64", options={OPTION_MASQUERADE: "false"})
    routed = await arena.join(B, plain)
    assert arena.reaches(arena.sandbox(B), (outside.address6, 7000), server) == routed.ipv6
    assert endpoint.ipv6 == "fd00:214::2"


async def test_a_network_reaches_the_world_from_the_first_start_after_a_boot(arena, outside):
    network = await dual(arena)
    await arena.service.close(remove=True)
    write_sysctl("net/ipv6/conf/all/forwarding", "0")
    with Nft() as nft:
        nft.run("delete table ip6 filter")
    await arena.start_anew()
    endpoint = await arena.join(A, network)
    server = arena.listen(outside.path, 7000, "::")
    arena.reaches(arena.sandbox(A), (outside.address6, 7000), server)
    _, six = await arena.service.publish(A, endpoint, TCP)
    server = arena.listen(arena.sandbox(A), 80, "::")
    arena.reaches(outside.path, (outside.router6, six.host_port), server)


async def test_networks_and_unpublished_ports_are_closed(arena, outside):
    there = await arena.join(B, await dual(arena))
    await arena.join(A, await dual(arena, "other", "fd00:215::/64"))
    server = arena.listen(arena.sandbox(B), 80, "::")
    assert arena.reaches(None, (there.ipv6, 80), server) == "fd00:214::1"
    for path in (arena.sandbox(A), outside.path):
        arena.refuses(path, (there.ipv6, 80))


async def test_table_is_there_while_a_network_needs_it_and_comes_back_after_a_flush(arena):
    assert not twins(arena)
    network = await dual(arena)
    endpoint = await arena.join(A, network)
    _, six = await arena.service.publish(A, endpoint, TCP)
    with Nft() as nft:
        nft.run(f"delete table ip6 {arena.settings.table_name}")
    async with asyncio.timeout(60):
        await appear(arena)
    server = arena.listen(arena.sandbox(A), 80, "::")
    arena.reaches(None, ("fd00:214::1", six.host_port), server)
    await arena.service.destroy_sandbox(A)
    await arena.service.remove(network.id)
    assert not twins(arena)


async def appear(arena):
    while not twins(arena):  # noqa: ASYNC110 - the kernel has no event for us to wait for
        await asyncio.sleep(0.05)


async def test_network_without_ipv4(arena, outside):
    spec = NetworkSpec("n", enable_ipv4=False, enable_ipv6=True, pools=(Pool("fd00:214::/64"),))
    endpoint = await arena.join(A, await arena.service.create(spec))
    assert (endpoint.ipv4, endpoint.ipv6) == ("", "fd00:214::2")
    (port,) = await arena.service.publish(A, endpoint, TCP)
    server = arena.listen(arena.sandbox(A), 80, "::")
    arena.reaches(outside.path, (outside.router6, port.host_port), server)


async def test_subnet_without_ipv6_is_kept_and_not_used(arena):
    network = await arena.service.create(NetworkSpec("n", pools=(Pool("fd00:214::/64"),)))
    assert not network.enable_ipv6
    assert [pool.subnet for pool in network.pools][1:] == ["fd00:214::/64"]
    assert (await arena.join(A, network)).ipv6 == ""
    assert (await arena.join(B, network, ipv6="fd00:214::9")).ipv6 == ""
    with pytest.raises(InvalidArgument, match="no configured subnet contains IP address"):
        await arena.join("c" * 64, network, ipv6="fd00:215::9")


async def test_default_bridge_keeps_its_chosen_subnet(arena):
    await arena.service.close()
    arena.settings = replace(arena.settings, ipv6=True)
    subnets = set()
    for _ in range(2):
        await arena.start_anew()
        bridge = await arena.service.get("bridge")
        subnets.add(bridge.pools[1].subnet)
        await arena.service.close()
    assert len(subnets) == 1
    await arena.start_anew(fixed_cidr_v6="fd00:214::/64")
    assert (await arena.join(A, await arena.service.get("bridge"))).ipv6 == "fd00:214::2"


async def test_each_ip_version_goes_its_own_way_out(arena):
    four = await arena.service.create(NetworkSpec("a", pools=(Pool("10.214.8.0/24"),)))
    only_six = {"enable_ipv4": False, "enable_ipv6": True}
    six = await arena.service.create(NetworkSpec("b", pools=(Pool("fd00:214::/64"),), **only_six))
    await arena.join(A, four)
    await arena.service.join(A, "a", EndpointRequest(six.id))
    assert arena.list_gateways(A) == ["10.214.8.1", "fd00:214::1"]
    await arena.service.leave(A, six.id)
    assert arena.list_gateways(A) == ["10.214.8.1"]
