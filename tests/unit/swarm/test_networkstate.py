"""States of overlay networks: derived from the tables, kept up by commits."""

import pytest
from msgspec.structs import replace

from sampan.network.overlay.model import OverlayName, OverlayPeer
from sampan.swarm.model import (
    Network,
    NodeDescription,
    Service,
    ServiceEndpoint,
    TaskStatus,
    VirtualIP,
)
from sampan.swarm.networkmap import NetworkStates
from sampan.swarm.networkstate import IngressPort
from sampan.swarm.scheduler.filters import FilterPipeline
from sampan.swarm.scheduler.nodeset import NodeInfo
from sampan.swarm.states import NodeState, TaskState
from sampan.swarm.store.interface import Create, Remove
from sampan.wire.services import PortConfig
from simulation import objects
from simulation.objects import change, make_store, place, spec

PORT = PortConfig(Protocol="tcp", TargetPort=80, PublishedPort=8080, PublishMode="ingress")
SUBNETS = {"front": "10.0.1", "ingress": "10.0.0"}


def node(number, state=NodeState.READY, **parts):
    own = (place("ingress", f"10.0.0.{number}/24"),)
    return objects.node(
        f"n{number}", state, data_path_addr=f"192.0.2.{number}", attachments=own, **parts
    )


def service(name="web", mode="vip"):
    vips = tuple(
        VirtualIP(network_id=network_id, addr=f"{net}.2/24") for network_id, net in SUBNETS.items()
    )
    endpoint = ServiceEndpoint(mode=mode, ports=(PORT,), virtual_ips=vips if mode == "vip" else ())
    asked = spec(name, Networks=[{"Target": "front", "Aliases": ["www"]}])
    return Service(id=name, spec=asked, endpoint=endpoint)


def task(number, state=TaskState.RUNNING, desired=TaskState.RUNNING):
    """Return the task of `web` on the node with the same number."""
    own = tuple(place(network_id, f"{net}.1{number}/24") for network_id, net in SUBNETS.items())
    where = {"service_id": "web", "slot": number, "node_id": f"n{number}", "networks": own}
    return objects.task(f"t{number}", state, desired, **where)


def plain(*places):
    return objects.task("p1", TaskState.RUNNING, service_id="", node_id="n1", networks=places)


async def swarm(*items, **options):
    front = Network(id="front", name="front", vni=1, options=options)
    store = await make_store(front, Network(id="ingress", name="mesh", vni=2, ingress=True), *items)
    return store, NetworkStates(store.tables)


async def tell_first(*items, **options):
    """Return what the first node is told of the network `front`."""
    return (await swarm(*items, **options))[1].list_for_node("n1")[0]


async def test_a_service_on_two_nodes():
    network_state = await tell_first(node(1), node(2), service(), task(1), task(2))
    assert network_state.peers == (
        OverlayPeer(address="10.0.1.11", vtep="192.0.2.1"),
        OverlayPeer(address="10.0.1.12", vtep="192.0.2.2"),
    )
    (web,) = network_state.services
    assert (web.name, web.vip, web.aliases) == ("web", "10.0.1.2", ("www",))
    assert web.backends == ("10.0.1.11", "10.0.1.12")
    assert OverlayName(names=("web.1.t1",), address="10.0.1.11") in network_state.tasks


async def test_a_node_without_a_task_has_ingress_alone():
    _, states = await swarm(node(1), node(2), service(), task(1))
    (mesh,) = states.list_for_node("n2")
    assert mesh.ingress
    assert mesh.node_address == "10.0.0.2/24"
    assert {peer.address for peer in mesh.peers} == {"10.0.0.11", "10.0.0.1", "10.0.0.2"}
    assert states.list_ingress_ports() == (
        IngressPort(protocol="tcp", published=8080, target=80, backends=("10.0.0.11",)),
    )


@pytest.mark.parametrize(
    ("state", "desired", "is_peer", "is_backend"),
    [
        (TaskState.ASSIGNED, TaskState.RUNNING, True, False),
        (TaskState.STARTING, TaskState.RUNNING, True, False),
        (TaskState.RUNNING, TaskState.RUNNING, True, True),
        (TaskState.RUNNING, TaskState.COMPLETE, True, True),
        (TaskState.RUNNING, TaskState.SHUTDOWN, True, False),
        (TaskState.SHUTDOWN, TaskState.SHUTDOWN, False, False),
        (TaskState.FAILED, TaskState.RUNNING, False, False),
    ],
)
async def test_task_state_determines_peers_and_load_balancer_backends(
    state, desired, is_peer, is_backend
):
    network_state = await tell_first(node(1), node(2), service(), task(1), task(2, state, desired))
    assert ("10.0.1.12" in {peer.address for peer in network_state.peers}) == is_peer
    assert ("10.0.1.12" in network_state.services[0].backends) == is_backend


async def test_tasks_of_a_node_that_is_down_get_no_traffic():
    network_state = await tell_first(node(1), node(2, NodeState.DOWN), service(), task(1), task(2))
    assert network_state.services[0].backends == ("10.0.1.11",)


async def test_round_robin_has_no_virtual_address_and_a_service_without_tasks_keeps_its_name():
    network_state = await tell_first(node(1), service(mode="dnsrr"), service("db"), task(1))
    shown = [(service.name, service.vip, service.backends) for service in network_state.services]
    assert shown == [("db", "10.0.1.2", ()), ("web", "", ("10.0.1.11",))]


async def test_a_standalone_container_has_the_names_that_it_was_attached_with():
    names = ("shell", "0123456789ab")
    network_state = await tell_first(node(1), plain(place("front", "10.0.1.30/24", aliases=names)))
    assert (network_state.tasks, network_state.services) == (
        (OverlayName(names=names, address="10.0.1.30"),),
        (),
    )


async def test_nodes_need_keys_for_an_encrypted_network_and_get_those_of_the_others_in_it():
    nodes = [node(n, description=NodeDescription(encryption_key=f"key{n}")) for n in (1, 2, 3)]
    store, states = await swarm(*nodes, task(1), task(2), encrypted="")
    assert states.list_for_node("n1")[0].keys == {"192.0.2.1": "key1", "192.0.2.2": "key2"}
    filters = FilterPipeline(task(1), store.tables)
    keyless = NodeInfo(node(4))
    assert filters.fits(NodeInfo(nodes[0]))
    assert "no WireGuard for encrypted networks on 1 node" in filters.explain([keyless])
    assert FilterPipeline(plain(), store.tables).fits(keyless)


@pytest.mark.parametrize("former", [0, 3], ids=["listed first", "listed last"])
async def test_a_machine_that_joined_again_is_probed_at_its_new_address_with_its_new_key(former):
    old = node(former, NodeState.DOWN, description=NodeDescription(encryption_key="old"))
    new = node(2, description=NodeDescription(encryption_key="new"))
    old = replace(old, data_path_addr=new.data_path_addr)
    _, states = await swarm(node(1), new, old, task(1), task(2), encrypted="")
    front, mesh = states.list_for_node("n1")
    assert front.keys == {"192.0.2.2": "new"}
    assert [peer.address for peer in mesh.peers if peer.node] == ["10.0.0.1", "10.0.0.2"]


async def test_incremental_updates_match_a_full_rebuild():
    store, states = await swarm(node(1), node(2), service())
    with store.watch() as commits:
        for step in (
            lambda: store.apply(Create(task(1, TaskState.ASSIGNED))),
            lambda: store.apply(Create(task(2))),
            lambda: change(store, task(1), status=task(1).status),
            lambda: change(store, node(2), status=node(2, NodeState.DOWN).status),
            lambda: change(store, node(2), status=node(2).status),
            lambda: change(store, task(2), desired_state=TaskState.SHUTDOWN),
            lambda: change(store, task(2), status=TaskStatus(state=TaskState.SHUTDOWN)),
            lambda: store.apply(Remove(store.tables.list_node_tasks("n2")[0])),
            lambda: store.apply(Remove(store.tables.find(Service, "web"))),
        ):
            await step()
            states.apply_commit(await anext(commits))
            afresh = NetworkStates(store.tables)
            assert (states.list_for_node("n1"), states.list_for_node("n2")) == (
                afresh.list_for_node("n1"),
                afresh.list_for_node("n2"),
            )
            assert states.list_ingress_ports() == afresh.list_ingress_ports()


async def test_a_change_updates_only_the_networks_whose_state_it_affects():
    """Ten thousand tasks in other networks are not looked at: none of their states is made anew."""
    store, states = await swarm(node(1), service(), task(1), Network(id="rear", name="rear", vni=3))
    front, ingress = states.list_for_node("n1")
    with store.watch() as commits:
        await change(store, task(1), status=TaskStatus(state=TaskState.RUNNING, message="still"))
        assert states.apply_commit(await anext(commits)) == frozenset()
        await store.apply(Create(plain(place("rear", "10.0.2.3/24"))))
        assert states.apply_commit(await anext(commits)) == {"rear"}
    *kept, rear = states.list_for_node("n1")
    assert (kept[0] is front, kept[1] is ingress, rear.name) == (True, True, "rear")
