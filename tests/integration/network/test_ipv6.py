"""IPv6: published ports, masquerading, isolation, names, the default bridge; and what is left."""

import pytest

from integration.network.arena import HTTP, UDP, change_rules, wait_until
from sampan.errors import InvalidArgument, Unsupported
from sampan.linux.sysctl import write_sysctl
from sampan.network.model import OPTION_HOST_IP, OPTION_MASQUERADE, PortRequest
from sampan.network.ports.portmap import PortAllocated

pytestmark = pytest.mark.anyio

SUBNET = "fd00:214::/64"
GATEWAY = "fd00:214::1"
OTHER = "fd00:215::/64"


@pytest.fixture
async def network(arena):
    return await arena.create("six", SUBNET)


@pytest.fixture
async def web(arena, network):
    return await arena.run_published(network=network)


async def test_ipv4_and_ipv6_addresses_are_assigned(arena, network):
    box = await arena.run(network)
    other = await arena.run(network)
    assert (box.ipv6, box.prefix6, box.gateway6) == ("fd00:214::2", 64, GATEWAY)
    assert (bool(box.ipv4), other.ipv6) == (True, "fd00:214::3")
    with box.netlink() as inside:
        assert "fd00:214::2/64" in [str(entry) for _, entry in inside.list_addresses()]
    assert box.list_gateways() == [box.gateway, GATEWAY]


async def test_the_ipv6_wildcard_binding_has_the_same_port_as_ipv4(arena, web, outside):
    ports = [(port.host_ip, port.host_port) for port in web.ports]
    assert ports == [("0.0.0.0", web.port), ("::", web.port)]
    assert outside.reaches(web, outside.router6, web.port) == outside.ipv6  # the real client
    assert arena.reaches(web, GATEWAY, web.port) == web.reaches(web, GATEWAY, web.port) == GATEWAY


async def test_only_ipv4_is_published_if_the_request_or_the_network_requires_it(arena, web):
    assert len(await web.publish(PortRequest("tcp", 80, "0.0.0.0"))) == 1
    local = await arena.create("l", OTHER, options={OPTION_HOST_IP: "127.0.0.1"})
    (port,) = (await arena.run_published(network=local)).ports
    assert port.host_ip == "127.0.0.1"


async def test_clients_of_the_hosts_loopback_and_link_local_address_are_relayed(
    arena, web, outside
):
    arena.add_addresses(outside.interface, "fe80::77/64")
    for address in ("::1", f"fe80::77%{arena.find_link(outside.interface).index}"):
        await arena.is_relayed(web, address, web.port)


async def test_a_subnet_that_the_host_has_is_warned_of(arena, network, outside):
    assert await arena.service.list_warnings(network) == []
    (warning,) = await arena.service.list_warnings(await arena.create("twice", "fd00:77::/48"))
    assert f"fd00:77::/64 of the host's interface {outside.interface}" in warning


async def test_named_ipv6_address_for_a_container_that_has_only_ipv4(arena):
    box = await arena.run_published(PortRequest("tcp", 80, "::1"))
    assert [port.host_ip for port in box.ports] == ["::1"]
    await arena.is_relayed(box, "::1", box.port)
    with pytest.raises(Unsupported, match="only TCP and UDP are relayed"):
        await box.publish(PortRequest("sctp", 80, "::1"))
    with pytest.raises(PortAllocated, match=r"Bind for \[::1\]:"):
        await box.publish(PortRequest("tcp", 81, "::1", box.port))
    await box.unpublish()
    assert arena.knock(box, "::1", box.port) == "refused"


async def test_ipv4_containers_answer_on_all_addresses_of_the_host(arena):
    box = await arena.run_published(HTTP, PortRequest("udp", 53))
    ports = [(port.proto, port.host_ip) for port in box.ports]
    assert ports == [("tcp", "0.0.0.0"), ("tcp", "::"), ("udp", "0.0.0.0"), ("udp", "::")]
    await arena.is_relayed(box, "::1", box.ports[1].host_port)
    await arena.exchange(box.listen(53, kind=UDP), "::1", box.ports[3].host_port)


async def test_a_host_without_ipv6_publishes_on_ipv4_alone(arena):
    write_sysctl("net/ipv6/conf/all/disable_ipv6", "1")
    assert len((await arena.run_published()).ports) == 1


async def test_the_userland_proxy_is_restored_after_a_daemon_restart(arena, web):
    await arena.service.close()
    arena.reaches(web, GATEWAY, web.port)  # rules need no daemon
    await arena.start()
    await arena.restore(web)
    await arena.is_relayed(web, "::1", web.port)


async def test_udp_flows_go_to_the_current_container(arena, network):
    client = arena.connect(GATEWAY, 5353, UDP)
    for _ in range(2):
        box = await arena.run_published(PortRequest("udp", 53, GATEWAY, 5353), network=network)
        server = box.listen(53, "::", UDP)
        client.send(b"q")
        assert server.recv(1) == b"q"
        await box.destroy()


async def test_egress_is_masqueraded_unless_disabled(arena, web, outside):
    assert web.reaches(outside, outside.ipv6) == outside.router6
    routed = await arena.run(await arena.create("n", OTHER, options={OPTION_MASQUERADE: "false"}))
    assert routed.reaches(outside, outside.ipv6) == routed.ipv6


async def test_egress_works_from_the_first_start_after_a_boot(arena, network, outside):
    await arena.service.close(remove=True)
    write_sysctl("net/ipv6/conf/all/forwarding", "0")
    change_rules("delete table ip6 filter")
    await arena.start()
    box = await arena.run(network)
    box.reaches(outside, outside.ipv6)
    await box.publish()
    outside.reaches(box, outside.router6, box.port)


async def test_networks_and_unpublished_ports_are_closed(arena, network, outside):
    there = await arena.run(network)
    assert arena.reaches(there, there.ipv6) == GATEWAY
    for client in (await arena.run(await arena.create("other", OTHER)), outside):
        assert client.knock(there, there.ipv6) == "dropped"


async def test_the_table_exists_while_a_network_needs_it_and_is_restored_after_a_flush(arena):
    assert arena.list_families() == ["ip"]
    box = await arena.run_published(network=await arena.create("six", SUBNET))
    change_rules(f"delete table ip6 {arena.settings.table_name}")
    await wait_until(lambda: "ip6" in arena.list_families())
    arena.reaches(box, GATEWAY, box.port)
    await box.destroy()
    await arena.service.remove("six")
    assert arena.list_families() == ["ip"]


async def test_network_without_ipv4(arena, outside):
    box = await arena.run_published(network=await arena.create("n", SUBNET, enable_ipv4=False))
    assert (box.ipv4, box.ipv6, len(box.ports)) == ("", "fd00:214::2", 1)
    outside.reaches(box, outside.router6, box.port)


async def test_subnet_without_ipv6_is_kept_and_not_used(arena):
    network = await arena.create("n", SUBNET, enable_ipv6=False)
    assert not network.enable_ipv6
    assert [pool.subnet for pool in network.pools][1:] == [SUBNET]
    for asked in ("", "fd00:214::9"):
        assert (await arena.run(network, ipv6=asked)).ipv6 == ""
    with pytest.raises(InvalidArgument, match="no configured subnet contains IP address"):
        await arena.run(network, ipv6="fd00:215::9")


async def test_default_bridge_keeps_its_chosen_subnet(arena):
    subnets = set()
    for _ in range(2):
        await arena.restart(ipv6=True)
        subnets.add((await arena.service.get("bridge")).pools[1].subnet)
    assert len(subnets) == 1
    await arena.restart(fixed_cidr_v6=SUBNET)
    assert (await arena.run()).ipv6 == "fd00:214::2"


async def test_each_ip_version_has_its_own_default_route(arena):
    box = await arena.run(await arena.create("a", "10.214.8.0/24"))
    await box.join(await arena.create("b", SUBNET, enable_ipv4=False))
    assert box.list_gateways() == ["10.214.8.1", GATEWAY]
    await box.leave("b")
    assert box.list_gateways() == ["10.214.8.1"]
