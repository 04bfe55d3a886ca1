from ipaddress import ip_network

import pytest
from msgspec.structs import replace

from sampan.errors import Denied, Internal, InvalidArgument, NotFound, Unavailable
from sampan.network.bridge.device import list_gateway_addresses
from sampan.network.endpoints import (
    check_request,
    choose_interface_name,
    find_gateway_endpoint,
    list_default_routes,
    list_dns_names,
)
from sampan.network.model import (
    OPTION_BRIDGE_NAME,
    OPTION_GATEWAY_MODES,
    OPTION_IFACE_PREFIX,
    OPTION_IFNAME,
    OPTION_INHIBIT_IPV4,
    OPTION_PARENT,
    OPTION_SYSCTLS,
    EndpointRequest,
    LocalNetwork,
    NetworkSpec,
    Pool,
    SandboxEndpoint,
)
from sampan.network.plan import check_spec, plan_network

POOLS = (("10.80.0.0/16", 24),)


def plan(ours=(), host=(), bridges=None, **asked):
    return plan_network(
        NetworkSpec("n", **asked),
        created_ns=5,
        network_subnets=[ip_network(text) for text in ours],
        host_subnets=[ip_network(text) for text in host],
        default_pools=POOLS,
        bridges=bridges or {},
    )


def test_unspecified_subnets_avoid_the_host_and_other_networks():
    network = plan(ours=["10.80.0.0/24"], host=["10.80.1.0/28"])
    assert network.pools == (Pool("10.80.2.0/24", "10.80.2.1"),)
    assert network.bridge_name == f"br-{network.id[:12]}"


def test_requested_values_are_kept():
    network = plan(pools=(Pool("10.1.0.0/24", "10.1.0.7"),), options={OPTION_BRIDGE_NAME: "mine"})
    assert network.pools == (Pool("10.1.0.0/24", "10.1.0.7"),)
    assert network.bridge_name == "mine"


def test_a_size_alone_is_a_free_subnet_of_that_size():
    network = plan(ours=["10.80.0.0/26"], pools=(Pool("0.0.0.0/26"),))
    assert network.pools == (Pool("10.80.0.64/26", "10.80.0.65"),)
    _, six = plan(enable_ipv6=True, pools=(Pool("::/56"),)).pools
    assert (six.subnet[:2], six.subnet[-3:]) == ("fd", "/56")


def test_subnets_are_normalized():
    assert plan(enable_ipv6=True, pools=(Pool("FD00:0::/64"),)).pools[1].subnet == "fd00::/64"


def test_ipv6_gets_a_local_subnet_unless_one_is_given():
    four, six = plan(enable_ipv6=True).pools
    assert (ip_network(four.subnet).version, ip_network(six.subnet).prefixlen) == (4, 64)
    assert six.subnet.startswith("fd")
    assert len(plan(enable_ipv6=True, pools=(Pool("fd00:9::/64"),)).pools) == 2


@pytest.mark.parametrize(
    ("asked", "kind"),
    [
        ({"driver": "nosuch"}, NotFound),
        ({"driver": "host"}, Denied),
        ({"driver": "overlay"}, Unavailable),
        ({"enable_ipv4": False}, InvalidArgument),
        ({"pools": (Pool("10.0.0.0/24"), Pool("10.0.1.0/24"))}, Denied),
        ({"pools": (Pool("10.0.0.0/24", "10.0.0.0"),)}, Internal),
        ({"pools": (Pool("10.0.0.0/24", aux={"r": "10.0.0.1"}),)}, Internal),
        ({"ipam_driver": "nosuch"}, InvalidArgument),
        ({"options": {OPTION_BRIDGE_NAME: "a name too long for one"}}, InvalidArgument),
        ({"pools": (Pool(gateway="10.0.0.1"),)}, InvalidArgument),
        ({"pools": (Pool("10.0.0.0/255.255.255.0"),)}, InvalidArgument),
        ({"pools": (Pool("fe80::/80"),), "enable_ipv6": True}, InvalidArgument),
        ({"pools": (Pool("ff02::/64"),), "enable_ipv6": True}, InvalidArgument),
        ({"pools": (Pool("::ffff:10.0.0.0/120"),), "enable_ipv6": True}, InvalidArgument),
        ({"pools": (Pool("0.0.0.0/8"),)}, NotFound),
        ({"pools": (Pool("::/8"),), "enable_ipv6": True}, NotFound),
    ],
)
def test_impossible_networks_are_refused(asked, kind):
    with pytest.raises(kind):
        plan(**asked)


def test_two_networks_cannot_share_a_bridge():
    with pytest.raises(Denied, match=r"conflicts with network abc \(mine\): networks have same"):
        plan(bridges={"mine": "abc"}, options={OPTION_BRIDGE_NAME: "mine"})


def test_macvlan_attaches_to_its_parent_or_to_its_own_dummy_device():
    lan = plan(driver="macvlan", options={OPTION_PARENT: "eth0.7"})
    assert (lan.bridge_name, lan.has_egress, lan.user_defined) == ("eth0.7", True, True)
    alone = plan(driver="macvlan", pools=(Pool("10.0.0.0/24"), Pool("10.0.1.0/24")))
    assert (alone.bridge_name, alone.has_egress) == (f"dm-{alone.id[:12]}", False)


def test_an_ipv6_subnet_is_unused_while_ipv6_is_off():
    network = plan(ours=["fd00:9::/64"], pools=(Pool("fd00:9::/64"),))
    assert network.pools[1] == Pool("fd00:9::/64")
    assert network.enabled_pools == network.pools[:1]


def test_subnets_may_overlap_host_subnets_but_not_other_networks():
    asked = (Pool("10.0.0.0/24"),)
    assert plan(pools=asked, host=["10.0.0.0/8"]).pools[0].subnet == "10.0.0.0/24"
    with pytest.raises(Denied, match="Pool overlaps"):
        plan(pools=asked, ours=["10.0.0.0/8"])


USER = LocalNetwork("i", "n", "bridge", 0, pools=(Pool("10.0.0.0/24"),))
DEFAULT = LocalNetwork("i", "bridge", "bridge", 0, pools=(Pool("10.0.0.0/24"),))


def test_names_are_unique_and_only_in_user_defined_networks():
    assert list_dns_names(USER, "a" * 64, "web", ["x", "web"], "a" * 12) == ("web", "x", "a" * 12)
    assert list_dns_names(DEFAULT, "a" * 64, "web", [], "") == ()


def test_all_validation_errors_of_a_request_are_reported():
    check_request(USER, EndpointRequest("i", ("x",), "10.0.0.9", mac="02:00:00:00:00:01"))
    with pytest.raises(InvalidArgument) as failure:
        check_request(USER, EndpointRequest("i", ipv4="10.0.1.9", mac="nosense"))
    assert "no configured subnet contains" in failure.value.message
    assert "invalid MAC address" in failure.value.message


def test_lowest_free_interface_and_best_gateway():
    first = SandboxEndpoint("1", "n1", "b", interface="eth0", gateway="10.0.0.1")
    two = SandboxEndpoint("2", "n2", "a", interface="eth2", gateway="10.0.1.1")
    dead_end = SandboxEndpoint("3", "n3", "0", interface="eth3")
    assert choose_interface_name([first, two], USER, EndpointRequest("i")) == "eth1"
    prefixed = replace(USER, options={OPTION_IFACE_PREFIX: "lan"})
    assert choose_interface_name([first, two], prefixed, EndpointRequest("i")) == "lan0"
    named = EndpointRequest("i", driver_opts={OPTION_IFNAME: "wan"})
    assert choose_interface_name([first, two], prefixed, named) == "wan"
    assert find_gateway_endpoint([first, two, dead_end]) is two
    preferred = SandboxEndpoint("4", "n4", "z", gateway="10.0.2.1", gw_priority=1)
    assert find_gateway_endpoint([first, two, preferred]) is preferred
    assert find_gateway_endpoint([dead_end]) is None


def test_each_ip_version_selects_its_own_best_gateway():
    four = SandboxEndpoint("1", "n1", "a", interface="eth0", gateway="10.0.0.1")
    six = SandboxEndpoint("2", "n2", "b", interface="eth1", gateway6="fd00::1")
    assert list_default_routes([six, four]) == {4: ("eth0", "10.0.0.1"), 6: ("eth1", "fd00::1")}
    both = replace(six, network_name="c", interface="eth2", gateway="10.0.2.1")
    by_both = {4: ("eth2", "10.0.2.1"), 6: ("eth2", "fd00::1")}
    assert list_default_routes([four, six, both]) == by_both
    first = replace(four, gw_priority=1)
    assert list_default_routes([first, six, both]) == by_both | {4: ("eth0", "10.0.0.1")}
    routed = SandboxEndpoint("4", "n4", "d", interface="eth3", ipv4="10.0.3.2", direct=True)
    assert list_default_routes([routed]) == {4: ("eth3", "0.0.0.0")}


def test_a_network_with_an_unknown_gateway_is_the_last_choice_for_egress():
    lan = SandboxEndpoint("1", "n1", "a", is_external=True)
    assert find_gateway_endpoint([lan]) is lan
    assert list_default_routes([lan]) == {}
    bridge = SandboxEndpoint("2", "n2", "b", gateway="10.0.0.1")
    assert find_gateway_endpoint([lan, bridge]) is bridge


@pytest.mark.parametrize("driver", ["macvlan", "ipvlan"])
def test_an_external_machine_is_the_gateway_only_if_configured(driver):
    pools = (Pool("10.0.0.0/24"),)
    assert plan(driver=driver, pools=pools).pools == pools
    named = (Pool("10.0.0.0/24", "10.0.0.9"),)
    assert plan(driver=driver, pools=named).pools == named


def test_a_bridge_network_can_have_no_host_address():
    pools = (Pool("10.0.0.0/31"),)
    inhibited = {OPTION_INHIBIT_IPV4: "true"}
    alone = plan(internal=True, pools=pools, options=inhibited)
    assert alone.pools == pools
    assert (alone.is_host_unaddressed(4), alone.is_host_unaddressed(6)) == (True, False)
    routed = plan(pools=(Pool("10.0.0.0/24"),), options=inhibited)
    assert (routed.pools[0].gateway, list_gateway_addresses(routed)) == ("10.0.0.1", [])
    isolated = plan(internal=True, pools=pools, options={OPTION_GATEWAY_MODES[0]: "isolated"})
    assert (isolated.pools, list_gateway_addresses(isolated)) == (pools, [])


@pytest.mark.parametrize(
    ("asked", "said"),
    [
        ({"driver_opts": {OPTION_SYSCTLS: "x"}}, "unrecognised network interface sysctl 'x'"),
        ({"link_local": ("10.0.0.1",)}, "invalid link-local IP address: 10.0.0.1"),
    ],
)
def test_settings_of_an_endpoint_are_checked(asked, said):
    check_request(USER, EndpointRequest("i", link_local=("169.254.3.4", "fe80::7")))
    with pytest.raises(InvalidArgument, match=said):
        check_request(USER, EndpointRequest("i", **asked))


def test_a_config_only_network_cannot_be_joined():
    with pytest.raises(Denied, match="configuration-only network"):
        check_request(replace(USER, config_only=True), EndpointRequest("i"))


def test_a_name_has_255_characters_at_most():
    check_spec(NetworkSpec("n" * 255))
    with pytest.raises(InvalidArgument, match="more than 255 characters"):
        check_spec(NetworkSpec("n" * 256))
