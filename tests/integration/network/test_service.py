"""The default bridge: sandboxes, addresses, published ports, against the running kernel."""

from ipaddress import ip_address, ip_interface, ip_network

import pytest

from integration.network.arena import (
    UDP,
    Arena,
    Box,
    change_rules,
    list_rules,
    wait_until,
)
from sampan.errors import Denied, NotFound
from sampan.linux import mounts
from sampan.linux.net import rtroutes
from sampan.linux.sysctl import write_sysctl
from sampan.network.model import PortRequest
from sampan.network.ports.portmap import HostPortsExhausted, PortAllocated, PortBindFailed

pytestmark = pytest.mark.anyio

LOOPBACK = "127.0.0.1"


@pytest.fixture
async def web(arena):
    """A container whose port 80 is published."""
    return await arena.run_published()


async def test_predefined_networks_exist_and_cannot_be_removed(arena):
    assert {network.name for network in await arena.service.list()} == {"bridge", "host", "none"}
    with pytest.raises(Denied, match="bridge is a pre-defined network and cannot be removed"):
        await arena.service.remove("bridge")
    with pytest.raises(NotFound, match="network nosuch not found"):
        await arena.service.get("nosuch")


async def test_a_container_reaches_its_neighbour_the_host_and_the_world(arena, outside):
    first = await arena.run()
    second = await arena.run()
    network = await arena.service.get("bridge")
    assert ip_address(first.ipv4) in ip_network(network.pools[0].subnet)
    assert (first.gateway, first.interface) == (network.pools[0].gateway, "eth0")
    assert first.mac == "02:42:" + ip_address(first.ipv4).packed.hex(":")
    assert set(await arena.service.list_endpoints(network.id)) == {first.id, second.id}
    assert first.reaches(second) == first.reaches(arena, first.gateway) == first.ipv4
    assert arena.reaches(first) == first.gateway
    assert first.reaches(outside) == outside.router  # masqueraded


async def test_published_port_from_loopback_host_hairpin_and_neighbour(arena, web):
    assert web.ports[0].host_ip == "0.0.0.0"
    arena.reaches(web, LOOPBACK, web.port)
    for client in (arena, await arena.run(), web):
        client.reaches(web, web.gateway, web.port)


async def test_outside_sees_published_ports_only_and_keeps_its_address(web, outside):
    assert outside.reaches(web, outside.router, web.port) == outside.ipv4
    web.listen(81)
    assert outside.knock(web, port=81) != "open"  # by a route through the host


async def test_a_port_published_on_loopback_is_not_reachable_externally(arena, outside):
    web = await arena.run_published(PortRequest("tcp", 80, LOOPBACK))
    arena.reaches(web, LOOPBACK, web.port)
    assert outside.knock(web, outside.router, web.port) != "open"


async def test_container_never_reaches_the_hosts_loopback(arena):
    box = await arena.run()
    with box.netlink() as inside:  # send 127.0.0.1 to the gateway, as NET_ADMIN allows
        write_sysctl("net/ipv4/conf/eth0/route_localnet", "1")
        index = inside.get_link("eth0").index
        inside.execute(rtroutes.delete_address(1, ip_interface("127.0.0.1/8")))
        inside.execute(rtroutes.add_route(ip_network(LOOPBACK), index, ip_address(box.gateway)))
    assert box.knock(arena, LOOPBACK) == "dropped"


async def test_udp_is_published_and_old_flows_are_forgotten(arena):
    client = arena.open_socket(LOOPBACK, UDP)
    target = (LOOPBACK, 5353)
    client.sendto(b"early", target)  # tracked without translation
    server = (await arena.run_published(PortRequest("udp", 53, "", 5353))).listen(53, kind=UDP)
    client.sendto(b"ask", target)
    data, peer = server.recvfrom(10)
    assert data == b"ask"
    server.sendto(b"answer", peer)
    assert client.recvfrom(10) == (b"answer", target)


async def test_a_published_port_is_reserved_against_containers_and_host_processes(arena, web):
    with pytest.raises(OSError, match="in use"):
        arena.listen(web.port)
    other = await arena.run()
    again = PortRequest("tcp", 80, LOOPBACK, web.port)
    with pytest.raises(PortAllocated, match=rf"127.0.0.1:{web.port} failed: port is already"):
        await other.publish(PortRequest("tcp", 81), again)
    await web.unpublish()
    assert await other.publish(again)
    with pytest.raises(HostPortsExhausted, match="all ports are allocated"):
        await other.publish(PortRequest("tcp", 80, LOOPBACK, web.port, web.port))


async def test_a_foreign_listener_is_reported(arena):
    arena.listen(8080)
    with pytest.raises(PortBindFailed, match="8080/tcp: address already in use") as failure:
        await arena.run_published(PortRequest("tcp", 80, "", 8080))
    assert "pid" in failure.value.hint


async def test_port_range_gives_the_next_free_one(web):
    second, _ = await web.publish(PortRequest("tcp", 81, "", web.port, web.port + 5))
    assert web.port < second.host_port <= web.port + 5


async def test_random_ports_are_not_among_those_that_the_host_reserves(arena):
    write_sysctl("net/ipv4/ip_local_port_range", "45000 45100")
    write_sysctl("net/ipv4/ip_local_reserved_ports", "45000-45049,45051")
    assert (await arena.run_published()).port in {45050, *range(45052, 45101)}


async def test_random_ports_avoid_the_fixed_ports_of_the_container(web):
    following = web.port + 1
    ports = await web.publish(PortRequest("tcp", 81), PortRequest("tcp", 82, "", following))
    assert [port.host_port == following for port in ports] == [False, False, True, True]


async def test_destroy_releases_everything_and_is_idempotent(arena, web):
    await web.destroy()
    await web.destroy()
    arena.listen(web.port)
    assert not web.path.exists()
    assert mounts.list_mounts_below(arena.settings.netns_root) == []
    with pytest.raises(NotFound, match="no longer exists"):
        await arena.restore(web)
    assert (await arena.run()).ipv4 != web.ipv4
    assert (await arena.run(name=web.name)).ipv4 == web.ipv4


async def test_host_and_none_have_members_without_addresses(arena):
    box = Box(arena, "a" * 64)
    network = await arena.service.get("host")
    assert (await box.join(network)).ipv4 == ""
    assert await box.publish() == ()
    assert set(await arena.service.list_endpoints(network.id)) == {box.id}


async def test_networking_works_while_the_daemon_is_down_and_after_its_restart(arena, web):
    await arena.service.close()
    arena.reaches(web, LOOPBACK, web.port)
    await arena.start()
    arena.reaches(web, LOOPBACK, web.port)
    stray = web.path.with_name("e" * 64)
    stray.touch()
    await arena.restore(web)
    assert not stray.exists()
    arena.reaches(web, LOOPBACK, web.port)
    other = await arena.run()
    assert other.ipv4 != web.ipv4
    with pytest.raises(PortAllocated):
        await other.publish(PortRequest("tcp", 1, "", web.port))


async def test_stale_rules_are_gone_after_a_restart(arena, web):
    await arena.restart()
    (port_map,) = list_rules(f"map ip {arena.settings.table_name} ports")
    assert "elem" not in port_map["map"]
    arena.listen(web.port)


async def test_the_firewall_is_restored_after_an_external_flush(arena, web):
    change_rules(f"delete table ip {arena.settings.table_name}")
    assert arena.knock(web, LOOPBACK, web.port) != "open"
    await wait_until(arena.list_families)
    arena.reaches(web, LOOPBACK, web.port)


async def test_new_ports_work_before_the_restore_is_finished(arena, web):
    await arena.service.close()
    await arena.start()
    await arena.service.restore(web.id, [web.endpoint], web.ports)
    for box in (await arena.run_published(PortRequest("tcp", 80, "", 8080)), web):
        arena.reaches(box, LOOPBACK, box.port)


async def test_lingering_connections_do_not_block_a_port(arena):
    with arena.serve(), arena.connect(LOOPBACK):
        arena.accept()[0].close()  # the side that closes first keeps the port in TIME_WAIT
    arena.reaches(await arena.run_published(PortRequest("tcp", 80, "", 80)), LOOPBACK)


async def test_another_engine_without_a_bridge_does_not_touch_our_bridge(arena, web, tmp_path):
    """Two engines on one machine; dockerd with --bridge=none deletes the other one's docker0."""
    neighbour = Arena(arena.path, tmp_path / "neighbour", table_name="other", veth_prefix="other")
    for bridge_name in (arena.settings.bridge_name, "none", "none"):  # it had ours until now
        await neighbour.start(bridge_name=bridge_name)
        await neighbour.restore()
        await neighbour.service.close(remove=True)
        arena.reaches(web, LOOPBACK, web.port)
