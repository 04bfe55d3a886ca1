from ipaddress import ip_address, ip_network

import pytest
from msgspec.structs import replace

from sampan.errors import NotFound
from sampan.network.ipam import (
    REUSE_DELAY_S,
    AddressInUse,
    NetworkAddresses,
    PoolExhausted,
    SubnetAllocator,
    check_pool,
    choose_subnet,
    find_first_address,
)
from sampan.network.model import DEFAULT_ADDRESS_POOLS, LocalNetwork, Pool


class Clock:
    now = 0.0

    def __call__(self):
        return self.now


def pool(subnet="10.0.0.0/29", **facts):
    return SubnetAllocator(ip_network(subnet), **facts)


def allocate(addresses, count, owner=""):
    return [str(addresses.allocate(owner)) for _ in range(count)]


def test_addresses_count_up_and_leave_out_network_and_broadcast():
    addresses = pool()
    assert allocate(addresses, 6) == [f"10.0.0.{n}" for n in range(1, 7)]
    with pytest.raises(PoolExhausted, match="no available IPv4 addresses"):
        addresses.allocate()


def test_a_released_address_is_reused_after_a_cooldown():
    clock = Clock()
    addresses = pool(clock=clock)
    first = addresses.allocate()
    second = addresses.allocate()
    addresses.release(first)
    assert addresses.allocate() == second + 1
    clock.now += REUSE_DELAY_S
    assert addresses.allocate() == first


def test_container_gets_its_last_address_again_whatever_others_did():
    clock = Clock()
    addresses = pool(clock=clock)
    _, _, third = (addresses.allocate(name) for name in ("db", "cache", "app"))
    for _ in range(3):
        addresses.release(third, "app")
        assert addresses.allocate("other") != third
        assert addresses.allocate("app") == third
        addresses.release(third + 1, "other")
    addresses.release(third, "app")
    clock.now += REUSE_DELAY_S
    addresses.reserve(third)
    assert addresses.allocate("app") == third + 1


def test_addresses_in_cooldown_are_used_when_nothing_else_is_left():
    clock = Clock()
    addresses = pool(clock=clock)
    taken = [addresses.allocate() for _ in range(6)]
    addresses.release(taken[4])
    clock.now += 0.1
    addresses.release(taken[1])
    assert [addresses.allocate(), addresses.allocate()] == [taken[4], taken[1]]


def test_claim_takes_an_address_in_cooldown_but_not_one_in_use():
    addresses = pool()
    address = addresses.allocate()
    with pytest.raises(AddressInUse, match="Address already in use"):
        addresses.reserve(address)
    addresses.release(address)
    addresses.reserve(address)
    with pytest.raises(AddressInUse):
        addresses.reserve(ip_address("10.0.0.7"))


def test_a_range_limits_allocation_not_claims_and_outside_addresses_are_not_reused():
    addresses = pool("10.0.0.0/24", ip_range=ip_network("10.0.0.64/30"))
    addresses.reserve(ip_address("10.0.0.9"))
    addresses.release(ip_address("10.0.0.9"), "app")
    assert allocate(addresses, 4, "app") == [f"10.0.0.{n}" for n in range(64, 68)]
    with pytest.raises(PoolExhausted):
        addresses.allocate()


def test_point_to_point_subnets_use_both_addresses():
    assert allocate(pool("10.0.0.0/31"), 2) == ["10.0.0.0", "10.0.0.1"]


def test_ipv6_has_no_broadcast_address():
    addresses = pool("fd00::/64", ip_range=ip_network("fd00::ffff:ffff:ffff:fffe/127"))
    assert allocate(addresses, 2) == ["fd00::ffff:ffff:ffff:fffe", "fd00::ffff:ffff:ffff:ffff"]
    with pytest.raises(AddressInUse):
        pool("fd00::/64").reserve(ip_address("fd00::"))


def test_subnet_is_the_first_that_overlaps_nothing():
    taken = [ip_network("172.17.0.0/16"), ip_network("172.18.3.0/24"), ip_network("fd00::/8")]
    assert str(choose_subnet(DEFAULT_ADDRESS_POOLS, taken)) == "172.19.0.0/16"


def test_default_gateway_is_first_of_range_or_subnet():
    subnet = ip_network("10.1.0.0/16")
    assert str(find_first_address(subnet, None)) == "10.1.0.1"
    assert str(find_first_address(subnet, ip_network("10.1.5.0/24"))) == "10.1.5.0"


NET = "10.0.0.0/24"
WRONG_POOLS = {
    "subnet 10.0.0.1/24: it should be 10.0.0.0/24": Pool("10.0.0.1/24"),
    "subnet 10.0.0.0: invalid CIDR block notation": Pool("10.0.0.0"),
    "subnet nosense/24: invalid CIDR block notation": Pool("nosense/24"),
    "subnet : invalid CIDR block notation": Pool(gateway="10.0.0.1"),
    f"gateway 10.0.1.1: parent subnet {NET} doesn't contain this address": Pool(NET, "10.0.1.1"),
    "auxiliary address a: parent subnet is an IPv4 block": Pool(NET, aux={"a": "fe80::1"}),
    f"ip-range 10.0.0.0/16: CIDR block is bigger than its parent subnet {NET}": Pool(
        NET, ip_range="10.0.0.0/16"
    ),
    f"ip-range 10.0.1.0/25: parent subnet {NET} doesn't contain ip-range": Pool(
        NET, ip_range="10.0.1.0/25"
    ),
}


@pytest.mark.parametrize(("reason", "asked"), WRONG_POOLS.items())
def test_invalid_pools_are_reported_with_docker_messages(asked, reason):
    assert check_pool(asked, ipv6=True) == [f"invalid {reason}"]


@pytest.mark.parametrize(
    "pool",
    [
        Pool("10.0.0.0/24", "10.0.0.254", "10.0.0.128/25", {"a": "10.0.0.9"}),
        Pool("fd00:1::/64", "fd00:1::1"),
        Pool("fd00:1::/64", ip_range="fd00:1::0/96"),  # its own spelling
    ],
)
def test_valid_pools_are_accepted(pool):
    assert check_pool(pool, ipv6=True) == []


def test_ipv6_pools_are_ignored_while_ipv6_is_off():
    assert check_pool(Pool("fd00:1::/64", "fd00:2::1"), ipv6=False) == []


def test_a_network_that_gets_another_subnet_keeps_what_is_in_use():
    network = LocalNetwork("n", "n", "overlay", 0, pools=(Pool("10.9.0.0/24"), Pool("fd00:9::/64")))
    addresses = NetworkAddresses()
    addresses.add_network(network)
    assert addresses.allocate("n", 4, "10.9.0.5") == "10.9.0.5/24"
    assert addresses.allocate("n", 6, "fd00:9::5") == ""
    addresses.add_network(replace(network, enable_ipv6=True))
    assert addresses.allocate("n", 6, "fd00:9::5") == "fd00:9::5/64"
    with pytest.raises(AddressInUse):
        addresses.allocate("n", 4, "10.9.0.5")


def test_free_subnet_is_found_among_thousands_and_between_larger_ones():
    taken = [ip_network(f"10.{high}.{low}.0/24") for high in range(8) for low in range(256)]
    assert str(choose_subnet([("10.0.0.0/8", 24)], taken)) == "10.8.0.0/24"
    del taken[300]
    assert str(choose_subnet([("10.0.0.0/8", 24)], taken)) == "10.1.44.0/24"
    taken = [ip_network(text) for text in ("10.0.0.0/23", "10.0.0.128/25", "10.0.2.7/32")]
    assert str(choose_subnet([("10.0.0.0/8", 24)], taken)) == "10.0.3.0/24"
    assert str(choose_subnet([("10.0.0.0/8", 24)], taken, length=28)) == "10.0.2.16/28"


def test_exhausted_pools_are_skipped():
    pools = [("10.0.0.0/24", 25), ("10.1.0.0/24", 25)]
    taken = [ip_network("10.0.0.0/25"), ip_network("10.0.0.128/25")]
    assert str(choose_subnet(pools, taken)) == "10.1.0.0/25"
    with pytest.raises(NotFound, match="non-overlapping IPv4 address pool"):
        choose_subnet(pools, [*taken, ip_network("10.1.0.0/16")])
