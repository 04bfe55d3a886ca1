"""User-defined bridge networks: subnets, static addresses, isolation, several at once."""

import errno

import pytest
from msgspec.structs import replace

from integration.network.arena import HTTP, list_rules, run_tool
from sampan.errors import AlreadyExists, Denied, Internal, InvalidArgument
from sampan.linux.net import rtmessages
from sampan.linux.net.netlink import Netlink
from sampan.linux.net.nftwin import NftTwin
from sampan.network.bridge.device import describe_bridge_rules
from sampan.network.controller import EndpointNotConnected
from sampan.network.model import OPTION_BRIDGE_NAME, OPTION_ICC, InvalidNetwork, NetworkInUse, Pool
from sampan.network.ports.ruleset import LinkRule

pytestmark = pytest.mark.anyio

POOL = Pool("10.214.7.0/24", "10.214.7.9", "10.214.7.128/25", {"router": "10.214.7.128"})
STATIC = "10.214.7.50"


@pytest.fixture
async def network(arena):
    return await arena.create("n", POOL)


async def test_subnet_gateway_and_range_are_as_asked(arena, network):
    first = await arena.run(network)
    assert (first.ipv4, first.prefix, first.gateway) == ("10.214.7.129", 24, "10.214.7.9")
    static = await arena.run(network, ipv4=STATIC, mac="02:00:00:00:00:aa")
    assert (static.ipv4, static.mac) == (STATIC, "02:00:00:00:00:aa")
    assert first.reaches(static) == first.ipv4


async def test_static_address_is_refused_where_docker_refuses_it(arena, network):
    chosen = await arena.create("m")
    box = await arena.make_box()
    await arena.run(network, ipv4=STATIC)
    with pytest.raises(Denied, match="Address already in use"):
        await box.join(network, ipv4=STATIC)
    for where, text in (
        (network, "no configured subnet contains IP address"),
        (chosen, "no configured subnet contains IP address"),
        ("bridge", "supported on user-defined networks only"),
    ):
        with pytest.raises(InvalidArgument, match=text):
            await box.join(where, ipv4="10.99.0.1")
    with pytest.raises(InvalidArgument, match="aliases are only supported for user-defined"):
        await box.join("bridge", aliases=("x",))
    with pytest.raises(EndpointNotConnected, match="is not connected to network n"):
        await box.leave(network)
    assert (await box.join(chosen, ipv4="10.213.1.77")).ipv4 == "10.213.1.77"


async def test_a_host_interface_that_is_not_a_bridge_is_not_taken_over(arena):
    with pytest.raises(Denied, match="existing interface lo is not a bridge"):
        await arena.create(options={OPTION_BRIDGE_NAME: "lo"})
    with Netlink() as netlink:
        assert {str(entry) for _, entry in netlink.list_addresses(1)} <= {"127.0.0.1/8", "::1/128"}


async def test_default_bridge_has_the_range_and_the_gateway_of_the_settings(arena):
    await arena.service.close(remove=True)
    await arena.start(fixed_cidr="10.214.9.64/26", default_gateway="10.214.9.66")
    box = await arena.run()
    assert (box.ipv4, box.gateway) == ("10.214.9.67", "10.214.9.66")
    assert box.list_gateways() == [box.gateway]


async def test_static_address_can_be_reused_at_once(arena, network):
    for _ in range(3):
        box = await arena.run(network, "same", ipv4=STATIC)
        arena.reaches(box, STATIC)
        await box.destroy()


async def test_create_is_refused(arena, network):
    for arguments, kind, said in (
        (["n"], AlreadyExists, "network with name n already exists"),
        (["m", "10.214.0.0/16"], Denied, "Pool overlaps with other one"),
        (["m", "10.1.2.0/16"], InvalidNetwork, r"it should be 10\.1\.0\.0/16"),
        (["host"], Denied, "predefined host network"),
        (["default"], Denied, "predefined default network"),
        (["container:x"], InvalidArgument, "the name of a network mode"),
    ):
        with pytest.raises(kind, match=said):
            await arena.create(*arguments)


async def test_allocated_subnets_avoid_routes_of_other_tables(arena):
    run_tool("route", "add", "blackhole", "10.213.1.0/25", "table", "4213", name="ip")
    chosen = [(await arena.create(name)).pools[0].subnet for name in "ab"]
    assert chosen == ["10.213.2.0/24", "10.213.3.0/24"]


async def test_second_network_of_a_running_container(arena):
    first = await arena.create("one")
    two = await arena.create("two")
    box = await arena.run(two)
    second = await box.join(first)
    assert (box.interface, second.interface) == ("eth0", "eth1")
    assert box.list_gateways() == [second.gateway]  # "one" comes first by name
    await box.publish()
    arena.reaches(box, "127.0.0.1", box.port)
    await box.leave(first)
    assert box.list_gateways() == [box.gateway]
    arena.reaches(box, "127.0.0.1", box.port)  # ports moved along
    assert (await box.join(first, gw_priority=-1)).interface == "eth1"
    assert box.list_gateways() == [box.gateway]
    with pytest.raises(Denied, match="already exists in network one"):
        await box.join(first)


async def test_networks_survive_a_restart_and_lost_bridges_are_made_again(arena):
    network = await arena.create(labels={"a": "b"})
    box = await arena.run(network)
    await arena.service.close()
    arena.delete_link(network.bridge_name)
    await arena.start()
    assert await arena.service.get("n") == network
    await arena.restore(box)
    assert arena.reaches(box) == box.gateway


# --- who reaches whom ------------------------------------------------------------------------


async def test_networks_are_isolated_from_each_other(arena):
    here, there = [await arena.run(await arena.create(name)) for name in ("one", "two")]
    assert here.knock(there) == "dropped"
    await there.publish()
    here.reaches(there, here.gateway, there.port)


async def test_an_internal_network_has_no_egress(arena, outside):
    network = await arena.create(internal=True)
    box = await arena.run(network)
    other = await arena.run(network)
    assert (box.gateway, box.list_gateways(), await box.publish()) == ("", [], ())
    assert box.reaches(other) == box.ipv4
    assert outside.knock(other) != "open"
    await other.leave(network)
    await other.join(await arena.create("open"))
    await other.publish()
    assert box.knock(other, network.pools[0].gateway, other.port) == "dropped"


async def test_without_icc_containers_are_isolated_except_for_linked_ports(arena):
    network = await arena.create(options={OPTION_ICC: "false"})
    client = await arena.run(network)
    target = await arena.run(network)
    assert client.knock(target) != "open"
    assert arena.reaches(target) == client.gateway
    await arena.service.allow_link(
        client.id, target.id, [LinkRule("tcp", client.ipv4, target.ipv4, 80)]
    )
    assert client.reaches(target) == client.ipv4
    target.listen(81)
    assert client.knock(target, port=81) != "open"
    await arena.service.allow_link(client.id, target.id, [])
    assert client.knock(target) != "open"


async def amend_rules(arena, network, **fields):
    wanted = replace(describe_bridge_rules(network), **fields)
    await arena.service._call(arena.service._parts.firewall.add_bridge, wanted)


async def test_egress_uses_the_configured_source_address(arena, network, outside):
    await amend_rules(arena, network, source="198.18.77.9")
    arena.add_addresses(outside.interface, "198.18.77.9/24")
    assert (await arena.run(network)).reaches(outside) == "198.18.77.9"


async def test_trusted_interfaces_reach_published_ports_directly(arena, network, outside):
    await amend_rules(arena, network, trusted=(outside.interface,))
    box = await arena.run(network)
    box.listen(81)
    assert outside.knock(box) != "open"
    await box.publish(HTTP, replace(HTTP, host_ip="127.0.0.1"))
    outside.reaches(box)
    assert outside.knock(box, port=81) != "open"
    await box.unpublish()
    assert outside.knock(box) != "open"


# --- removal ---------------------------------------------------------------------------------


async def test_remove_requires_no_endpoints_and_deletes_the_bridge(arena, network):
    box = await arena.run(network)
    with pytest.raises(NetworkInUse, match="network n has active endpoints"):
        await arena.service.remove("n")
    await box.leave(network)
    await arena.service.remove(network.id[:12])
    assert not arena.find_link(network.bridge_name)


async def test_removing_a_network_deletes_only_its_own_lingering_ports(arena, network):
    """A namespace lives on while the kernel resends what a lost peer hasn't acknowledged."""
    box = await arena.run(network)
    foreign = f"{arena.settings.veth_prefix}0"
    with Netlink() as netlink:
        netlink.execute(*rtmessages.create_veth_pair(foreign, f"{foreign}x"))
        port = netlink.get_link(foreign)
        bridge = netlink.get_link(network.bridge_name)
        netlink.execute(rtmessages.set_master(port.index, bridge.index))
    box.serve()  # its socket keeps the namespace
    await box.destroy()
    assert arena.find_link(box.host_interface)
    await arena.service.remove(network.id)
    assert arena.list_links() & {box.host_interface, network.bridge_name, foreign} == {foreign}


async def remove_unused(arena, networks):
    """Return the names of the removed networks, and of those that still have a bridge."""
    gone = await arena.service.remove_unused([network.id for network in networks])
    standing = [network.name for network in networks if arena.find_link(network.bridge_name)]
    return [network.name for network in gone], standing


async def test_many_unused_networks_are_removed_with_one_update_and_one_commit(arena, monkeypatch):
    networks = [await arena.service.get("bridge"), *[await arena.create(name) for name in "abcd"]]
    await arena.run("b")
    updates = []
    before = arena.documents.removals
    run = NftTwin.run
    monkeypatch.setattr(NftTwin, "run", lambda twin, text: (updates.append(text), run(twin, text)))
    assert await remove_unused(arena, networks) == (["a", "c", "d"], ["bridge", "b"])
    assert (len(updates), arena.documents.removals - before) == (1, 1)
    assert {network.name for network in await arena.service.list()} == {
        "bridge",
        "host",
        "none",
        "b",
    }


async def test_an_undeletable_bridge_keeps_its_rules_and_other_networks_are_removed(
    arena, monkeypatch
):
    networks = [await arena.create(name) for name in "abc"]
    execute = Netlink.execute
    kept = networks[1]
    deletion = rtmessages.delete_link(arena.find_link(kept.bridge_name).index)

    def refuse(netlink, *requests):
        is_batch = len(requests) > 1 and requests[-1].kind == deletion.kind
        if is_batch or any(request.pack(1) == deletion.pack(1) for request in requests):
            raise rtmessages.NetlinkError(errno.EBUSY, "busy")
        execute(netlink, *requests)

    with monkeypatch.context() as patch:
        patch.setattr(Netlink, "execute", refuse)
        assert await remove_unused(arena, networks) == (["a", "c"], ["b"])
    assert kept.bridge_name in str(list_rules("ruleset"))
    await arena.run(kept)


async def test_networks_are_restored_if_their_removal_cannot_be_stored(arena, monkeypatch):
    networks = [await arena.create(name) for name in "ab"]

    def fail(keys):
        raise Internal("metadata: disk full")

    with monkeypatch.context() as patch, pytest.raises(Internal):
        patch.setattr(arena.documents, "remove_many", fail)
        await remove_unused(arena, networks)
    assert {network.bridge_name for network in networks} <= arena.list_links()
    await arena.run("a")
