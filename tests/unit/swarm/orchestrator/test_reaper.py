from asyncio import sleep

import pytest

from sampan.swarm.states import NodeState, TaskState
from simulation.virtual import NANOS, until

SSD = {"Constraints": ["node.labels.disk==ssd"]}


@pytest.mark.parametrize(
    ("limit", "attempts", "kept"),
    [(None, 0, [5]), (2, 0, [2]), (-1, 0, range(16, 60)), (1, 8, [9])],
)
async def test_a_slot_keeps_five_tasks_or_the_configured_limit_or_enough_for_max_attempts(
    swarm, limit, attempts, kept
):
    await swarm.keep_history(limit)
    swarm.behave(runs_for_s=1)
    web = await swarm.create(nodes=1, RestartPolicy={"Delay": NANOS, "MaxAttempts": attempts})
    await sleep(60)
    assert len(web.tasks()) in kept


async def test_a_shorter_history_is_applied_at_once(swarm):
    web = await swarm.start(nodes=1)
    for number in range(4):
        await web.roll(image=f"image-{number}")
    assert len(web.tasks()) == 5
    await swarm.keep_history(1)
    await sleep(1)
    assert web.tasks() == web.running


async def test_tasks_on_a_node_that_is_down_for_a_day_are_orphaned(swarm):
    web = await swarm.start(nodes=2, replicas=2)
    await swarm.node_state(swarm.nodes[0], NodeState.DOWN)
    await sleep(24 * 3600 - 10)
    assert not web.tasks(TaskState.ORPHANED)
    await sleep(20)
    assert len(web.tasks(TaskState.ORPHANED)) == 1
    await web.remove()
    await until(lambda: not web.tasks())


async def test_tasks_that_a_lost_node_may_still_run_are_retained_until_orphaned(swarm):
    web = await swarm.start(nodes=1)
    await swarm.node_state(swarm.nodes[0], NodeState.DOWN)
    await web.remove()
    await sleep(60)
    assert web.tasks(TaskState.RUNNING)
    await swarm.node_state(swarm.nodes[0], NodeState.READY)
    await until(lambda: not web.tasks())


async def test_the_enforcer_evicts_tasks_from_a_node_that_lost_its_label(swarm):
    first, other = await swarm.add_nodes(2, disk="ssd")
    web = await swarm.start(replicas=2, Placement=SSD)
    await swarm.change_node(first, Labels={"disk": "hdd"})
    await until(lambda: web.loads == {other: 2})
    [rejected] = web.tasks(TaskState.REJECTED)
    assert rejected.status.message == "task rejected by constraint enforcer"
    assert rejected.status.err == "assigned node no longer meets constraints"


async def test_an_unassigned_task_is_removed_with_its_spec_version(swarm):
    web = await swarm.create(nodes=1, Placement=SSD)
    await until(lambda: web.tasks(TaskState.PENDING))
    await web.update(Placement=None)
    await web.until_running(1)
    assert web.tasks() == web.running
