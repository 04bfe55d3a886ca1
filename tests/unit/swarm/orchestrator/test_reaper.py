import pytest

from sampan.swarm.states import NodeState, TaskState
from sampan.wire.services import PlacementRules, TaskRestart
from simulation.agents import Behaviour
from simulation.swarm import spec
from simulation.virtual import NANOS


@pytest.mark.parametrize(
    ("limit", "attempts", "kept"),
    [(None, 0, [5]), (2, 0, [2]), (-1, 0, range(16, 60)), (1, 8, [9])],
)
async def test_a_slot_keeps_five_tasks_or_as_told_or_as_counting_attempts_needs(
    swarm, limit, attempts, kept
):
    await swarm.keep_history(limit)
    await swarm.add_nodes(1)
    swarm.agents.behave = lambda task: Behaviour(runs_for_s=1)
    restart = TaskRestart(Delay=NANOS, MaxAttempts=attempts)
    service_id = await swarm.create(spec(template={"RestartPolicy": restart}))
    await swarm.pass_s(60)
    assert len(swarm.tasks(service_id)) in kept


async def test_a_shorter_history_is_applied_at_once(swarm):
    await swarm.add_nodes(1)
    service_id = await swarm.start(spec(), 1)
    for number in range(4):
        await swarm.update(service_id, spec(image=f"image-{number}"))
        await swarm.until(lambda: swarm.status(service_id) == "completed")
    assert len(swarm.tasks(service_id)) == 5
    await swarm.keep_history(1)
    await swarm.pass_s(1)
    assert swarm.tasks(service_id) == swarm.running_tasks(service_id)


async def test_tasks_on_a_node_that_is_down_for_a_day_are_orphaned(swarm):
    nodes = await swarm.add_nodes(2)
    service_id = await swarm.start(spec(replicas=2), 2)
    await swarm.node_state(nodes[0], NodeState.DOWN)
    await swarm.pass_s(24 * 3600 - 10)
    assert not swarm.tasks(service_id, TaskState.ORPHANED)
    await swarm.pass_s(20)
    assert len(swarm.tasks(service_id, TaskState.ORPHANED)) == 1
    await swarm.remove(service_id)
    await swarm.until(lambda: not swarm.tasks(service_id))


async def test_tasks_that_a_lost_node_may_still_run_stay_until_then(swarm):
    [node_id] = await swarm.add_nodes(1)
    service_id = await swarm.start(spec(), 1)
    await swarm.node_state(node_id, NodeState.DOWN)
    await swarm.remove(service_id)
    await swarm.pass_s(60)
    assert TaskState.RUNNING in {t.status.state for t in swarm.tasks(service_id)}
    await swarm.node_state(node_id, NodeState.READY)
    await swarm.until(lambda: not swarm.tasks(service_id))


async def test_the_enforcer_sends_tasks_away_from_a_node_that_lost_its_label(swarm):
    nodes = await swarm.add_nodes(2, disk="ssd")
    rules = PlacementRules(Constraints=["node.labels.disk==ssd"])
    service_id = await swarm.start(spec(replicas=2, template={"Placement": rules}), 2)
    await swarm.change_node(nodes[0], Labels={"disk": "hdd"})
    await swarm.until(
        lambda: [t.node_id for t in swarm.running_tasks(service_id)] == [nodes[1]] * 2
    )
    [rejected] = swarm.tasks(service_id, TaskState.REJECTED)
    assert rejected.status.message == "task rejected by constraint enforcer"
    assert rejected.status.err == "assigned node no longer meets constraints"


async def test_a_task_that_no_node_took_goes_with_its_version(swarm):
    await swarm.add_nodes(1)
    nowhere = PlacementRules(Constraints=["node.labels.disk==ssd"])
    service_id = await swarm.create(spec(template={"Placement": nowhere}))
    await swarm.until(lambda: swarm.tasks(service_id, TaskState.PENDING))
    await swarm.update(service_id, spec())
    await swarm.until_running(service_id, 1)
    assert swarm.tasks(service_id) == swarm.running_tasks(service_id)
