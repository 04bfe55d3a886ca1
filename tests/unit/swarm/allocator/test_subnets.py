import pytest

from sampan.swarm.allocator.addresses import AddressesExhausted, AddressPools
from sampan.swarm.allocator.subnets import PoolsExhausted, SubnetOverlaps, allocate_network
from sampan.swarm.model import Cluster, Manager, Network, Node, NodeStatus
from sampan.wire.networks import IPAMConfig, IPAMView
from sampan.wire.swarm import NodeSpec, SwarmSpec


def _asking(subnet, **parts):
    config = IPAMConfig(Subnet=subnet, **parts)
    return Network(id="asked", name="asked", ipam=IPAMView(Config=[config]))


def test_pools_and_sizes_of_the_cluster_are_used_in_order():
    cluster = Cluster(
        id="c", spec=SwarmSpec(), address_pools=("172.20.0.0/25", "172.30.0.0/24"), subnet_size=26
    )
    others = []
    for name in "123456":
        others.append(allocate_network(Network(id=name, name=name), others, cluster))
    assert [other.subnets[0] for other in others] == [
        "172.20.0.0/26",
        "172.20.0.64/26",
        *(f"172.30.0.{start}/26" for start in (0, 64, 128, 192)),
    ]
    with pytest.raises(PoolsExhausted):
        allocate_network(Network(id="7", name="7"), others, cluster)


def test_new_networks_fit_4000_addresses_and_never_contain_a_node_address():
    new = Network(id="n", name="n")
    dockers = Cluster(id="c", spec=SwarmSpec(), subnet_size=24)  # what its client always asks for
    assert allocate_network(new, [], dockers).subnets == ("10.0.0.0/20",)
    chosen = Cluster(id="c", spec=SwarmSpec(), address_pools=("10.7.0.0/16",), subnet_size=24)
    assert allocate_network(new, [], chosen).subnets == ("10.7.0.0/24",)
    nodes = [
        Node(id="a", spec=NodeSpec(), manager=Manager(addr="10.0.3.9:2377")),
        Node(id="b", spec=NodeSpec(), status=NodeStatus(addr="10.0.17.2")),
    ]
    assert allocate_network(new, [], dockers, nodes).subnets == ("10.0.32.0/20",)


def test_a_requested_subnet_is_allocated_or_refused():
    others = [Network(id="o", name="o", subnets=("10.0.0.0/24",), gateways=("",), vni=4096)]
    made = allocate_network(_asking("10.5.0.0/16", Gateway="10.5.0.9"), others, None)
    assert (made.subnets, made.gateways) == (("10.5.0.0/16",), ("10.5.0.9",))
    with pytest.raises(SubnetOverlaps):
        allocate_network(_asking("10.0.0.128/25"), others, None)


def test_allocation_cycles_through_the_subnet_before_reusing_an_address():
    network = Network(id="n", name="n", subnets=("10.0.0.0/29",), gateways=("10.0.0.1",), vni=4096)
    addresses = AddressPools()
    addresses.put_network(network)
    assert [addresses.allocate(owner, network) for owner in "abc"] == [
        f"10.0.0.{n}/29" for n in "234"
    ]
    assert addresses.release("a") == ["n"]
    assert [addresses.allocate(owner, network) for owner in "def"] == [
        f"10.0.0.{n}/29" for n in "562"
    ]
    with pytest.raises(AddressesExhausted):
        addresses.allocate("q", network)
    assert not addresses.reserve("other", "n", "10.0.0.3/29")
    assert addresses.reserve("b", "n", "10.0.0.3/29")


def test_addresses_come_from_the_range_that_was_asked_for():
    network = allocate_network(_asking("10.5.0.0/24", IPRange="10.5.0.252/30"), [], None)
    addresses = AddressPools()
    addresses.put_network(network)
    given = [addresses.allocate(owner, network) for owner in "abc"]
    assert given == ["10.5.0.252/24", "10.5.0.253/24", "10.5.0.254/24"]
    with pytest.raises(AddressesExhausted):
        addresses.allocate("d", network)
