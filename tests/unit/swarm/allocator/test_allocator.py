from asyncio import sleep

import pytest
from msgspec.structs import replace

from sampan.swarm.allocator.addresses import list_address_warnings
from sampan.swarm.allocator.allocator import Allocator
from sampan.swarm.allocator.subnets import make_ingress_network
from sampan.swarm.model import Network, Node, Service, Task
from sampan.swarm.states import TaskState, is_terminal_state
from sampan.swarm.store.interface import Create, Remove, StoreAction, StoreEvent
from sampan.wire.networks import IPAMConfig, IPAMView
from sampan.wire.services import NetworkAttachmentConfig, TaskSpec
from simulation.objects import make_store, port
from simulation.virtual import VirtualClock, until

ROBIN = {"Mode": "dnsrr"}
PLAIN = TaskSpec(Networks=[NetworkAttachmentConfig(Target="net", Aliases=["box"])])


async def add_network(swarm, name="net", subnet="", **parts):
    ipam = IPAMView(Config=[IPAMConfig(Subnet=subnet)]) if subnet else None
    await swarm.store.apply(Create(Network(id=f"id-{name}", name=name, ipam=ipam, **parts)))
    await sleep(0.1)
    return swarm.tables.find_named(Network, name)


def list_held(tables):
    """Return the addresses of nodes, services and tasks that haven't ended."""
    places = [attachment for node in tables.all(Node) for attachment in node.attachments]
    places += [
        network
        for t in tables.all(Task)
        if not is_terminal_state(t.status.state)
        for network in t.networks
    ]
    virtual = [ip.addr for table in tables.all(Service) for ip in table.endpoint.virtual_ips]
    return virtual + [address for place in places for address in place.addresses]


def list_ids(places):
    return [place.network_id for place in places]


async def test_networks_get_consecutive_subnets_and_never_share_a_vxlan_id(swarm):
    await swarm.store.apply(*(Create(Network(id=name, name=name)) for name in ("one", "two")))
    await sleep(0.1)
    _, first, _ = networks = swarm.tables.all(Network)
    assert [network.subnets for network in networks] == [(f"10.0.{n}.0/20",) for n in (0, 16, 32)]
    assert len({network.vni for network in networks}) == 3
    assert first.gateways == ("10.0.16.1",)
    await swarm.store.apply(Remove(first))
    three = await add_network(swarm, "three")
    assert three.subnets == first.subnets
    assert three.vni != first.vni  # whose devices nodes may still have


async def test_with_ipv6_a_network_has_both_and_so_have_services_and_tasks(swarm):
    chosen = await add_network(swarm, "chosen", "fd00:9::/64", ipv6=True)
    assert chosen.subnets == ("10.0.16.0/20", "fd00:9::/64")
    assert chosen.gateways == ("10.0.16.1", "fd00:9::1")
    assert (await add_network(swarm, "given", ipv6=True)).subnets[1].startswith("fd")
    web = await swarm.start(nodes=2, replicas=3, on=["chosen", "given"])
    assert web.record.endpoint.virtual_ips[0].addr6 == "fd00:9::2/64"
    addresses = {task.networks[0].addresses[1] for task in web.tasks()}
    assert addresses == {f"fd00:9::{last}/64" for last in (3, 4, 5)}


async def test_a_service_its_tasks_and_while_needed_their_nodes_have_addresses(swarm):
    net = await add_network(swarm, subnet="10.9.0.0/24")
    web = await swarm.start(nodes=2, replicas=3, on=["net"], ports=[port(80, 8080)])
    both = [swarm.tables.find_named(Network, "ingress").id, net.id]
    assert list_ids(web.record.endpoint.virtual_ips) == both
    for task in web.tasks():
        assert list_ids(task.networks) == list_ids(swarm.node(task.node_id).attachments) == both
        assert task.networks[1].addresses[0].startswith("10.9.0.")
        assert task.endpoint == web.record.endpoint
    held = list_held(swarm.tables)
    assert len(held) == len(set(held)) == 2 + 6 + 4
    await web.remove()
    await until(lambda: list_ids(swarm.node(swarm.nodes[0]).attachments) == both[:1])


async def test_addresses_are_released_when_a_task_exits_also_for_a_new_leader(swarm):
    await add_network(swarm, subnet="10.9.0.0/29")  # five but the gateway
    web = await swarm.create(nodes=1, replicas=4, on=["net"])
    await sleep(3)
    # one for the service, one for the node once a task is there: one task waits
    assert len(web.running) + len(web.tasks(TaskState.NEW)) == 4
    await swarm.new_leader()
    await web.roll(replicas=2, image="new")
    held = [address for address in list_held(swarm.tables) if address.startswith("10.9.")]
    assert len(held) == len(set(held)) == 4


async def test_a_full_network_is_reported_and_waiting_tasks_get_released_addresses(swarm):
    await add_network(swarm, subnet="10.9.0.0/29")  # five, and the gateway
    first = await swarm.start(nodes=1, replicas=5, on=["net"], EndpointSpec=ROBIN)
    second = await swarm.create(name="second", replicas=2, on=["net"], EndpointSpec=ROBIN)
    await sleep(5)
    why = "could not find an available IP while allocating an address of network net (10.9.0.0/29)"
    assert [task.status.err for task in second.tasks(TaskState.NEW)] == [why] * 2
    await first.scale(2)
    await second.until_running(2)
    assert not any(task.status.err for task in second.tasks())


async def test_an_address_that_is_being_written_is_not_given_again():
    net = Network(id="n", name="net", vni=4096, subnets=("10.9.0.0/30",), gateways=("10.9.0.1",))
    store = await make_store(net, *(Task(id=name, spec=PLAIN, node_id="n") for name in "ab"))
    allocator = Allocator(store, VirtualClock())
    allocator.list_initial_keys()
    [[first]] = allocator.plan((Task.KIND, "a"))
    # Only now.
    allocator.list_affected_keys(
        StoreEvent(StoreAction.CREATED, store.tables.find(Task, "a"), None)
    )
    [[second]] = allocator.plan((Task.KIND, "b"))
    assert first.item.networks[0].addresses == ("10.9.0.2/30",)  # the only one
    assert second.item.networks == ()
    allocator.release_reservations([first])
    allocator.release_reservations([second])
    [[third]] = allocator.plan((Task.KIND, "b"))
    assert third.item.networks[0].addresses


async def test_ports_are_allocated_from_the_pool_kept_and_released(swarm):
    web = await swarm.start(nodes=1, ports=[port(80), port(81)])
    assert [published.PublishedPort for published in web.record.endpoint.ports] == [30000, 30001]
    before = web.running
    await web.update()
    await sleep(5)
    assert web.running == before  # nothing changed for it
    await web.roll(ports=[port(81), port(82, 30000)])
    assert [published.PublishedPort for published in web.record.endpoint.ports] == [30001, 30000]
    assert web.running[0].endpoint == web.record.endpoint


async def test_a_second_holder_of_a_port_waits_until_the_first_is_gone(swarm):
    first = await swarm.start(nodes=1, ports=[port(80, 80)])
    second = await swarm.create(name="second", ports=[port(80, 80)])
    await sleep(5)
    assert second.tasks(TaskState.NEW)
    await first.remove()
    await second.until_running(1)


async def test_dnsrr_services_and_node_local_networks_get_no_address(swarm):
    await add_network(swarm)
    endpoint = (await swarm.start(nodes=1, on=["net"], EndpointSpec=ROBIN)).record.endpoint
    assert (endpoint.mode, endpoint.virtual_ips) == ("dnsrr", ())
    [place] = (await swarm.start(name="own", on=["host"])).running[0].networks
    assert (place.network_id, place.addresses) == ("host", ())


async def test_tasks_wait_for_their_network(swarm):
    web = await swarm.create(nodes=1, on=["net"])
    await sleep(5)
    assert web.tasks(TaskState.NEW)
    await add_network(swarm)
    await web.until_running(1)


async def test_host_ports_are_not_taken_in_the_cluster(swarm):
    nodes = await swarm.add_nodes(2)
    made = [await swarm.create(name=name, ports=[port(80, 80, "host")]) for name in "ab"]
    await until(lambda: {*made[0].loads, *made[1].loads} == set(nodes))


async def test_a_standalone_container_attachment_is_allocated_confirmed_and_released(swarm):
    [node_id] = await swarm.add_nodes(1)
    await add_network(swarm)
    swarm.behave(runs_for_s=5, ends=TaskState.COMPLETE)
    await swarm.store.apply(Create(Task(id="plain", spec=PLAIN, node_id=node_id)))
    await sleep(2)
    [task] = swarm.tables.all(Task)
    [place] = task.networks
    assert (task.status.state, place.aliases) == (TaskState.RUNNING, ("box",))
    assert place.addresses[0].startswith("10.0.16.")
    await until(lambda: swarm.tables.count(Task) == 0)


async def test_ingress_may_be_recreated_under_another_name(swarm):
    [node_id] = await swarm.add_nodes(1)
    await sleep(0.1)
    await swarm.store.apply(Remove(swarm.tables.find_named(Network, "ingress")))
    web = await swarm.create(ports=[port(80, 80)])
    await sleep(2)
    assert (swarm.node(node_id).attachments, web.running) == ((), [])
    await swarm.store.apply(Create(replace(make_ingress_network(), name="mesh")))
    await web.until_running(1)
    assert len(swarm.node(node_id).attachments) == 1


async def test_a_service_without_a_vip_reports_why_its_tasks_wait(swarm):
    await add_network(swarm, subnet="10.9.0.0/30")  # one besides the gateway
    first = await swarm.create(nodes=1, on=["net"])
    second = await swarm.create(name="late", replicas=2, on=["net"])
    await sleep(1)
    assert first.record.endpoint
    [why] = {task.status.err for task in second.tasks()}
    assert why.startswith("could not find an available IP while allocating")
    await first.remove()
    await until(lambda: second.record.endpoint)


@pytest.mark.parametrize("ipv6", [False, True])
async def test_networks_that_are_nearly_full_are_warned_of(swarm, ipv6):
    await add_network(swarm, subnet="10.9.0.0/28", ipv6=ipv6)  # 13 besides the gateway
    web = await swarm.start(nodes=1, replicas=8, on=["net"])  # with its own and the node's: 10
    assert not list(list_address_warnings(swarm.tables))
    await web.scale(9)
    (warning,) = list_address_warnings(swarm.tables)
    assert warning.startswith("WARNING: Network net (10.9.0.0/28) has 11 of 13 addresses")
