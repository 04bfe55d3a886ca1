"""Macvlan and ipvlan networks: on an interface of the host, on nothing, and what is refused."""

import struct

import pytest

from sampan.errors import Internal, InvalidArgument, SampanError, Unsupported
from sampan.linux.net import rtmessages
from sampan.network.bridge import sandbox
from sampan.network.model import OPTION_IFACE_PREFIX, Pool

pytestmark = pytest.mark.anyio

SUBNET = "10.215.0.0/24"
OTHER = "10.216.0.0/24"
SUBNET6 = "fd00:215::/64"


async def create(arena, driver, *subnets, name="n", **options):
    return await arena.create(name, *(subnets or [SUBNET]), driver=driver, options=options)


async def test_macvlan_containers_on_one_parent_reach_each_other(arena, parent):
    network = await create(arena, "macvlan", Pool(SUBNET, "10.215.0.1"), parent=parent)
    first = await arena.run(network)
    second = await arena.run(network)
    assert (first.ipv4, first.gateway, first.driver) == ("10.215.0.2", "10.215.0.1", "macvlan")
    assert (first.mac, first.find_link("eth0").kind) == ("02:42:0a:d7:00:02", "macvlan")
    assert first.reaches(second) == first.ipv4
    assert first.list_gateways() == ["10.215.0.1"]
    assert await first.publish() == ()
    for box in (first, second):
        await box.leave(network)
        assert not box.find_link("eth0")
    await arena.service.remove(network.id)
    assert arena.find_link(parent)


async def test_without_a_gateway_every_address_is_allocatable_also_after_a_restart(arena, parent):
    first = await arena.run(await create(arena, "macvlan", parent=parent))
    assert (first.ipv4, first.gateway) == ("10.215.0.1", "")
    assert arena.service._parts.controller.get_dns_view(first.id).forwards  # names outside resolve
    await arena.restart(first)
    assert (await arena.run("n")).reaches(first) == "10.215.0.2"


async def test_static_address_serves_the_next_container_at_once(arena, parent):
    await create(arena, "macvlan", parent=parent)
    for _ in range(3):
        box = await arena.run("n", "same", ipv4="10.215.0.9")
        assert box.ipv4 == "10.215.0.9"
        await box.destroy()


@pytest.mark.parametrize(("driver", "prefix"), [("macvlan", "dm"), ("ipvlan", "di")])
async def test_a_network_without_a_parent_is_isolated(arena, driver, prefix):
    network = await create(arena, driver)
    assert network.bridge_name == f"{prefix}-{network.id[:12]}"
    assert arena.find_link(network.bridge_name)
    if driver == "macvlan":
        first = await arena.run(network)
        second = await arena.run(network)
        assert (first.gateway, network.internal, first.reaches(second)) == ("", False, first.ipv4)
        await first.destroy()
        await second.destroy()
    await arena.service.remove(network.id)
    assert not arena.find_link(network.bridge_name)


async def test_second_interface_beside_a_bridge(arena, parent):
    await create(arena, "macvlan", parent=parent, **{OPTION_IFACE_PREFIX: "lan"})
    box = await arena.run()
    assert (box.interface, (await box.join("n", gw_priority=-1)).interface) == ("eth0", "lan0")


async def test_ipv6_on_the_lan(arena, parent):
    await create(arena, "macvlan", SUBNET6, parent=parent)
    box = await arena.run("n")
    other = await arena.run("n")
    box.reaches(other, other.ipv6)


async def test_wrong_options_are_refused(arena):
    for driver, option, value, said in (
        ("macvlan", "parent", "nosuch0", "invalid subinterface vlan name nosuch0, example format"),
        ("macvlan", "parent", "nosuch0.10", "interface was not found on the host: nosuch0"),
        ("macvlan", "parent", "eth0.x", "unable to parse a valid vlan id from: x"),
        ("macvlan", "parent", "eth0.5000", "vlan id must be between 1-4094, received: 5000"),
        ("macvlan", "parent", "lo", "loopback interface is not a valid macvlan parent link"),
        ("macvlan", "macvlan_mode", "odd", "requested macvlan mode 'odd' is not valid"),
        ("ipvlan", "ipvlan_mode", "l4", "requested ipvlan mode 'l4' is not valid"),
        ("ipvlan", "ipvlan_flag", "odd", "requested ipvlan flag 'odd' is not valid"),
        ("ipvlan", "parent", "lo", "loopback interface is not a valid ipvlan parent link"),
    ):
        with pytest.raises(InvalidArgument, match=said):
            await create(arena, driver, **{option: value})
    assert all(network.predefined for network in await arena.service.list())


async def test_passthru_uses_its_parent_exclusively(arena, parent):
    first = await create(arena, "macvlan", parent=parent, macvlan_mode="passthru")
    with pytest.raises(Internal, match=f"network dm-{first.id[:12]} is already using parent"):
        await create(arena, "macvlan", OTHER, name="m", parent=parent)


async def test_vlan_interface_is_made_and_removed_where_the_kernel_has_them(arena, parent):
    name = f"{parent}.7"
    try:
        await create(arena, "macvlan", parent=name)
    except SampanError as error:  # only where the kernel has no VLANs, so no pytest.raises
        assert error.message == f"failed to create {name} vlan link: operation not supported"  # noqa: PT017
        return
    await create(arena, "macvlan", OTHER, name="m", parent=name)
    await arena.service.remove("n")
    assert arena.find_link(name)
    await arena.service.remove("m")
    assert not arena.find_link(name)


def has_ipvlan(arena, parent):
    """Ask the kernel with the same request that is tested."""
    with arena.netlink() as netlink, arena.path.open() as netns:
        index = netlink.get_link(parent).index
        probe = rtmessages.ChildLink("probe", index, netns.fileno())
        try:
            netlink.execute(rtmessages.create_ipvlan(probe))
        except rtmessages.NetlinkError:
            return False
    arena.delete_link("probe")
    return True


@pytest.mark.parametrize(
    ("mode", "gateways"),
    [("l2", ["10.215.0.1", "fd00:215::1"]), ("l3", ["None", "None"]), ("l3s", ["None", "None"])],
)
async def test_ipvlan_containers_reach_each_other_or_missing_kernel_support_is_reported(
    arena, parent, mode, gateways
):
    network = await create(arena, "ipvlan", SUBNET, SUBNET6, parent=parent, ipvlan_mode=mode)
    if has_ipvlan(arena, parent):
        first = await arena.run(network)
        second = await arena.run(network)
        assert (first.ipv4, first.mac, first.driver) == ("10.215.0.2", "", "ipvlan")
        assert (first.reaches(second), first.list_gateways()) == (first.ipv4, gateways)
        await first.leave(network)
        await second.leave(network)
    else:
        for _ in range(2):  # the address is free again
            with pytest.raises(Unsupported, match="failed to create the ipvlan port"):
                await arena.run(network, ipv4="10.215.0.9")
    await arena.service.remove(network.id)
    assert arena.find_link(parent)


async def test_an_ipvlan_parent_has_one_driver_one_mode_and_one_mac(arena, parent):
    first = await create(arena, "ipvlan", parent=parent, ipvlan_mode="l3")
    said = f"network di-{first.id[:12]} is already using parent interface {parent}"
    for driver in ("ipvlan", "macvlan"):
        with pytest.raises(Internal, match=said):
            await create(arena, driver, OTHER, name="m", parent=parent)
    await create(arena, "ipvlan", OTHER, name="m", parent=parent, ipvlan_mode="l3")
    with pytest.raises(InvalidArgument, match="do not support custom mac address"):
        await arena.run(first, mac="02:00:00:00:00:01")


async def test_a_default_route_needs_no_gateway(arena):
    """The default route of mode l3, on an interface that every kernel has."""
    box = await arena.run()
    sandbox.set_default_routes(box.path, [("eth0", "0.0.0.0")])
    assert box.list_gateways() == ["None"]


def test_the_ipvlan_netlink_request_has_the_kernel_format():
    """IFLA_IPVLAN_MODE and IFLA_IPVLAN_FLAGS are 16 bit wide (<linux/if_link.h>)."""
    request = rtmessages.create_ipvlan(rtmessages.ChildLink("eth0", 7, 9, 1400), "l3s", "private")
    values = dict(rtmessages.attributes(request.body, 16))
    assert (values[5], values[28], values[4]) == tuple(struct.pack("=I", n) for n in (7, 9, 1400))
    assert 1 not in values  # no MAC
    info = dict(rtmessages.attributes(values[18]))
    assert info[1] == b"ipvlan\0"
    assert dict(rtmessages.attributes(info[2])) == {
        1: struct.pack("=H", 2),
        2: struct.pack("=H", 1),
    }


async def test_the_next_subnet_is_used_when_the_first_is_full(arena, parent):
    pools = Pool("10.215.0.0/30", "10.215.0.1"), Pool("10.215.1.0/24", "10.215.1.1")
    network = await create(arena, "macvlan", *pools, parent=parent)
    assert (await arena.run(network)).ipv4 == "10.215.0.2"
    second = await arena.run(network)
    assert (second.ipv4, second.list_gateways()) == ("10.215.1.2", ["10.215.1.1"])
