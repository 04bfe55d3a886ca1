"""Updates of services whose tasks are checked for readiness."""

from asyncio import sleep

import pytest

from sampan.swarm.orchestrator.tasks import make_task
from sampan.swarm.states import NodeState, TaskState
from sampan.swarm.store.interface import Create
from simulation.agents import Behaviour
from simulation.objects import job
from simulation.virtual import until

ATOMIC = {"org.sampan.atomic": "true"}
NEVER_READY = Behaviour(starts_s=10, is_ready=False)


def is_new(task):
    return task.spec.ContainerSpec.Image == "new"


async def start(swarm, new=None, replicas=2, **policy):
    policy = {"Parallelism": 1, "Order": "start-first", **policy}
    swarm.agents.behave = lambda task: new if new and is_new(task) else Behaviour()
    return await swarm.start(3, replicas=replicas, Labels=ATOMIC, UpdateConfig=policy)


async def test_only_the_tasks_of_an_update_have_a_baseline(swarm):
    web = await start(swarm)
    assert not any(task.baseline for task in web.running)
    await web.roll(image="new", replicas=3)
    assert [task.baseline.successful_sites for task in web.running] == [("nginx",)] * 3
    updated = {task.id for task in web.running}
    await swarm.node_state(web.running[0].node_id, NodeState.DOWN)
    await web.scale(4)
    assert {task.baseline for task in web.running if task.id not in updated} == {None}


async def test_a_plain_service_is_not_probed(swarm):
    web = await swarm.start(1)
    await web.roll(image="new")
    assert not any(task.baseline or task.baseline_request or task.is_last for task in web.tasks())


async def test_the_sites_are_unknown_if_no_node_answers(swarm):
    web = await start(swarm, replicas=1)
    swarm.agents.silent.add(web.running[0].node_id)
    await web.update(image="new")
    await until(lambda: any(map(is_new, web.tasks())))
    assert web.tasks()[-1].baseline.sites is None


@pytest.mark.parametrize(
    ("action", "state"),
    [("pause", "paused"), ("rollback", "rollback_completed"), ("continue", "updating")],
)
@pytest.mark.parametrize("changes_leader", [False, True])
async def test_the_old_tasks_outlive_a_release_that_is_never_ready(
    swarm, action, state, changes_leader
):
    web = await start(swarm, NEVER_READY, FailureAction=action)
    old_ids = [task.id for task in web.running]
    await web.update(image="new")
    await until(lambda: web.tasks(TaskState.STARTING))
    if changes_leader:
        await swarm.new_leader()
    await sleep(60)
    await web.until_status(state)
    assert [task.id for task in web.running] == old_ids
    assert all(task.baseline for task in web.tasks() if is_new(task))


@pytest.mark.parametrize(("order", "fewest"), [("start-first", 2), ("stop-first", 1)])
async def test_a_new_leader_waits_for_the_starting_task(swarm, order, fewest):
    web = await start(swarm, Behaviour(starts_s=10), Order=order)
    await web.update(image="new")
    await until(lambda: web.tasks(TaskState.STARTING))
    await swarm.new_leader()
    await until(lambda: web.status == "completed" or len(web.running) < fewest)
    assert web.images == {"new": 2}
    assert len({task.baseline for task in web.running}) == 1


async def test_scaling_down_during_an_update_keeps_the_serving_task(swarm):
    web = await start(swarm, NEVER_READY, replicas=1)
    (old,) = web.running
    await web.update(image="new", replicas=2)
    await until(lambda: len(web.tasks(TaskState.STARTING)) == 2)
    await web.update(replicas=1)
    await sleep(60)
    assert [task.id for task in web.running] == [old.id]


async def test_a_rollback_that_finds_more_to_replace_ends_as_a_rollback(swarm):
    web = await start(swarm, NEVER_READY, FailureAction="rollback")
    await web.update(image="new")
    broken = web.record
    await web.until_status("rollback_started")
    await sleep(1)
    late = make_task(broken, swarm.clock.now_ns(), slot=2, desired=TaskState.READY)
    await swarm.store.apply(Create(late))
    await sleep(60)
    assert (web.status, len(web.wanted)) == ("rollback_completed", 2)


async def test_a_rollback_need_not_answer_with_success(swarm):
    web = await start(swarm, Behaviour(runs_for_s=3), FailureAction="rollback")
    await web.update(image="new")
    await web.until_status("rollback_completed")
    baselines = [task.baseline for task in web.running if task.baseline]
    assert {(baseline.sites, baseline.successful_sites) for baseline in baselines} == {
        (("new",), ())
    }


@pytest.mark.parametrize(("replicas", "is_last"), [(1, True), (2, False)])
async def test_the_last_serving_task_is_marked(swarm, replicas, is_last):
    web = await start(swarm, replicas=replicas, Order="stop-first")
    await web.roll(image="new")
    assert {task.is_last for task in web.tasks(TaskState.SHUTDOWN)} == {is_last}


async def test_a_new_drain_time_replaces_the_tasks_and_delays_their_successors(swarm):
    web = await start(swarm, replicas=1, Order="stop-first")
    await web.roll(Labels={**ATOMIC, "org.sampan.update.drain": "2m"})
    swarm.behave(stops_s=100)
    await web.update(image="new")
    await until(lambda: web.images == {"new": 1}, 200)
    assert len(web.tasks(TaskState.RUNNING)) == 1


async def test_a_failed_job_does_not_run_again_without_a_task_history(swarm):
    await swarm.keep_history(0)
    swarm.behave(runs_for_s=1)
    migration = await swarm.create(1, Mode=job(), RestartPolicy={"Condition": "none"})
    await sleep(10)
    (failed,) = migration.tasks(TaskState.FAILED)
    await sleep(30)
    assert migration.tasks() == [failed]
