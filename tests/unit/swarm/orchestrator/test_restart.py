from asyncio import sleep
from itertools import pairwise

import pytest

from sampan.recorder.swarm.health import check_swarm
from sampan.swarm.model import Service
from sampan.swarm.orchestrator.restart import may_restart
from sampan.swarm.states import NodeState, TaskState
from sampan.swarm.store.interface import Remove
from simulation.objects import change, make_store, spec, task
from simulation.virtual import NANOS, until


def failed(created_ns, spec_version=1, **policy):
    parts = {"created_ns": created_ns, "spec_version": spec_version, "RestartPolicy": policy}
    return task(str(created_ns), TaskState.FAILED, **parts)


@pytest.mark.parametrize(
    ("condition", "state", "restarts"),
    [
        ("", TaskState.COMPLETE, True),
        ("any", TaskState.COMPLETE, True),
        ("on-failure", TaskState.COMPLETE, False),
        ("on-failure", TaskState.FAILED, True),
        ("on-failure", TaskState.REJECTED, True),
        ("none", TaskState.FAILED, False),
    ],
)
def test_the_restart_condition_is_honored(condition, state, restarts):
    ended = task(state=state, RestartPolicy={"Condition": condition})
    assert may_restart(ended, [ended], 0) is restarts


def test_a_job_that_completed_is_never_restarted():
    ended = task(state=TaskState.COMPLETE, RestartPolicy={"Condition": "any"})
    assert not may_restart(ended, [ended], 0, job=True)


def test_attempts_are_the_tasks_of_the_same_spec_after_the_first():
    slot = [failed(number, min(number - 1, 1), MaxAttempts=2) for number in (1, 2, 3, 4)]
    assert may_restart(slot[2], slot[:3], 10)
    assert not may_restart(slot[3], slot, 10)


def test_only_attempts_within_the_window_count():
    slot = [failed(moment, MaxAttempts=2, Window=100) for moment in (10, 20, 90)]
    assert not may_restart(slot[-1], slot, 115)
    assert may_restart(slot[-1], slot, 125)


@pytest.mark.parametrize("has_new_leader", [False, True])
async def test_a_failed_task_has_a_successor_after_the_delay(swarm, has_new_leader):
    swarm.behave(runs_for_s=2)
    web = await swarm.create(nodes=1, RestartPolicy={"Delay": 7 * NANOS})
    await until(lambda: len(web.tasks()) == 2)
    swarm.behave()
    ended, successor = web.tasks()
    assert (ended.status.state, ended.desired_state) == (TaskState.FAILED, TaskState.SHUTDOWN)
    assert (successor.slot, successor.desired_state) == (ended.slot, TaskState.READY)
    await sleep(4)
    if has_new_leader:
        await swarm.new_leader()
    assert 2.9 < await web.until_running(1) < 3.6
    assert web.running[0].id == successor.id


async def test_rejected_tasks_follow_each_other_at_the_delay_of_the_policy(swarm):
    """Rejected while they still wait for their start: their image can't be had."""
    swarm.behave(rejected=True)
    web = await swarm.create(nodes=1, RestartPolicy={"Delay": 7 * NANOS})
    await sleep(30)
    await swarm.new_leader()
    await sleep(30)
    # the first was to run at once: its successor is prepared without waiting
    _, *gaps = (later.created_ns - earlier.created_ns for earlier, later in pairwise(web.tasks()))
    assert len(gaps) >= 2
    assert all(6.9 < gap / NANOS < 7.6 for gap in gaps)


async def test_max_attempts_is_enforced_across_a_leader_change(swarm):
    swarm.behave(runs_for_s=1)
    web = await swarm.create(nodes=2, RestartPolicy={"Delay": NANOS, "MaxAttempts": 7})
    await sleep(8)
    await swarm.new_leader()
    await sleep(120)
    assert [task.status.state for task in web.tasks()] == [TaskState.FAILED] * 8


async def test_tasks_leave_a_drained_node_without_delay_and_it_gets_no_new_tasks(swarm):
    web = await swarm.start(nodes=2, replicas=4)
    await swarm.change_node(swarm.nodes[0], Availability="drain")
    assert await until(lambda: web.loads == {swarm.nodes[1]: 4}) < 2
    await swarm.change_node(swarm.nodes[0], Availability="active")
    await sleep(10)
    assert web.loads == {swarm.nodes[1]: 4}


async def test_a_paused_node_keeps_its_tasks_and_gets_no_new_tasks(swarm):
    web = await swarm.start(nodes=2, replicas=2)
    await swarm.change_node(swarm.nodes[0], Availability="pause")
    await web.scale(5)
    assert web.loads[swarm.nodes[0]] == 1


async def test_tasks_of_a_node_that_is_down_move_without_waiting_for_it(swarm):
    web = await swarm.start(nodes=2, replicas=4)
    await swarm.node_state(swarm.nodes[0], NodeState.DOWN)
    assert 5 <= await until(lambda: web.loads[swarm.nodes[1]] == 4) < 6  # the restart delay
    await swarm.node_state(swarm.nodes[0], NodeState.READY)
    await sleep(5)
    assert len(web.tasks(TaskState.RUNNING)) == 4


async def test_tasks_of_a_removed_node_are_orphaned_and_replaced(swarm):
    web = await swarm.start(nodes=2, replicas=2)
    await swarm.store.apply(Remove(swarm.node(swarm.nodes[0])))
    await until(lambda: web.loads[swarm.nodes[1]] == 2)
    [orphan] = web.tasks(TaskState.ORPHANED)
    assert orphan.status.message == "Task belonged to a node that has been deleted"


async def test_a_completed_task_that_an_update_keeps_is_not_a_missing_replica():
    done = task(state=TaskState.COMPLETE, desired=TaskState.SHUTDOWN, image="app:1", spec_version=1)
    service = Service(id=done.service_id, spec=spec(image="app:1"), spec_version=2)
    store = await make_store(service, done)
    assert check_swarm(store.tables, 0)["web"].outage is None
    await change(store, service, spec=spec(image="app:2"), spec_version=3)
    assert check_swarm(store.tables, 0)["web"].outage.What == "was missing tasks"
