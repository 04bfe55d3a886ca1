"""Tasks go to nodes that came back, the new ones first."""

from collections import Counter

from sampan.swarm.orchestrator.balance import choose_moves
from sampan.swarm.orchestrator.rebalance import list_targets, plan_move
from sampan.swarm.states import NodeState
from sampan.wire.services import PlacementPreference, PlacementRules, SpreadOver, UpdatePolicy
from simulation.agents import Behaviour
from simulation.swarm import spec


def spread(swarm, service_id):
    tasks = swarm.running_tasks(service_id)
    return sorted(Counter(task.node_id for task in tasks).values())


def list_moves(swarm, service_id):
    return list(choose_moves(swarm.service(service_id), swarm.tables, list_targets(swarm.tables)))


async def lose_and_regain(swarm, service_id, node_id, count):
    await swarm.node_state(node_id, NodeState.DOWN)
    await swarm.pass_s(30)
    await swarm.node_state(node_id, NodeState.READY)
    await swarm.pass_s(1)
    await swarm.until_running(service_id, count)


async def test_a_node_that_is_back_gets_its_share_at_the_stated_pace(swarm):
    nodes = await swarm.add_nodes(3)
    labels = {"org.sampan.rebalance": "5m"}
    service_id = await swarm.start(spec(replicas=6, Labels=labels), 6)
    await lose_and_regain(swarm, service_id, nodes[0], 6)
    assert spread(swarm, service_id) == [3, 3]
    await swarm.pass_s(4 * 60)
    assert spread(swarm, service_id) == [3, 3]
    fewest = 6
    for _ in range(300):
        await swarm.pass_s(1)
        fewest = min(fewest, len(swarm.running_tasks(service_id)))
    assert spread(swarm, service_id) == [1, 2, 3]
    await swarm.new_leader()
    await swarm.pass_s(6 * 60)
    assert (spread(swarm, service_id), fewest) == ([2, 2, 2], 6)
    settled = {task.id for task in swarm.running_tasks(service_id)}
    await swarm.pass_s(3600)
    assert {task.id for task in swarm.running_tasks(service_id)} == settled


async def test_all_at_once_by_hand(swarm):
    nodes = await swarm.add_nodes(3)
    service_id = await swarm.start(spec(replicas=6), 6)
    await lose_and_regain(swarm, service_id, nodes[0], 6)
    found = list_moves(swarm, service_id)
    assert len(found) == 2
    await swarm.store.apply(*map(plan_move, found))
    await swarm.pass_s(60)
    assert spread(swarm, service_id) == [2, 2, 2]
    assert swarm.status(service_id) == "completed"


async def test_a_move_that_fails_brings_no_older_spec_back(swarm):
    nodes = await swarm.add_nodes(2)
    on_failure = {"UpdateConfig": UpdatePolicy(FailureAction="rollback")}
    service_id = await swarm.start(spec(replicas=4, image="first", **on_failure), 4)
    await swarm.update(service_id, spec(replicas=4, image="second", **on_failure))
    await swarm.until(lambda: swarm.status(service_id) == "completed")
    await lose_and_regain(swarm, service_id, nodes[0], 4)
    there = {task.id for task in swarm.tasks(service_id)}
    swarm.agents.behave = lambda task: Behaviour(rejected=task.id not in there)
    found = list_moves(swarm, service_id)
    await swarm.store.apply(*map(plan_move, found))
    await swarm.pass_s(60)
    assert swarm.status(service_id) == "paused"
    images = {t.spec.ContainerSpec.Image for t in swarm.running_tasks(service_id)}
    assert (images, len(swarm.running_tasks(service_id))) == ({"second"}, 4)


async def test_preferences_come_before_single_nodes(swarm):
    await swarm.add_nodes(3, rack="a")
    over = PlacementPreference(Spread=SpreadOver(SpreadDescriptor="node.labels.rack"))
    rules = {"Placement": PlacementRules(Preferences=[over])}
    service_id = await swarm.start(spec(replicas=6, template=rules), 6)
    await swarm.add_nodes(1, rack="b")
    found = list_moves(swarm, service_id)
    assert len(found) == 3  # half of them to the other rack


async def test_a_node_without_room_gets_nothing(swarm):
    await swarm.add_nodes(2)
    service_id = await swarm.start(spec(replicas=6), 6)
    (new,) = await swarm.add_nodes(1)
    await swarm.change_node(new, Availability="pause")
    assert not list_moves(swarm, service_id)
