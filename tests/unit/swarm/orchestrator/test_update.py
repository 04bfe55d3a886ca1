from asyncio import sleep

import pytest

from sampan.swarm.states import NodeState, TaskState
from sampan.swarm.store.etcd import WriteRefused
from sampan.swarm.store.interface import Create
from simulation.agents import Behaviour
from simulation.objects import GLOBAL
from simulation.swarm import Swarm
from simulation.virtual import NANOS, until

FAILURE = "due to failure or early termination of task "


def is_new(task):
    return task.spec.ContainerSpec.Image == "new"


async def begin(swarm, replicas=4, new=None, **policy):
    """Return a service that has just been told to take the image `new`, which behaves so."""
    web = await swarm.start(3, replicas=replicas, UpdateConfig={"Parallelism": 1, **policy})
    swarm.agents.behave = lambda task: new if new and is_new(task) else Behaviour()
    await web.update(image="new")
    return web


async def count_while_updating(web, count=lambda web: len(web.running)):
    """Return the least and the most that were counted."""
    seen = set()
    while web.status != "completed":
        seen.add(count(web))
        await sleep(0.05)
    return min(seen), max(seen)


@pytest.mark.parametrize(("parallelism", "fewest"), [(1, 3), (2, 2), (0, 0)])
async def test_stop_first_honors_parallelism_and_reports_status_messages(
    swarm, parallelism, fewest
):
    web = await begin(swarm, Parallelism=parallelism)
    await web.until_status("updating")
    assert web.record.update_status.message == "update in progress"
    assert await count_while_updating(web) == (fewest, 4)
    status = web.record.update_status
    assert (status.message, web.images) == ("update completed", {"new": 4})
    assert status.completed_ns > status.started_ns > 0


async def test_start_first_never_runs_fewer_than_asked_for(swarm):
    web = await begin(swarm, Parallelism=2, Order="start-first")
    counts = await count_while_updating(web, lambda web: len(web.tasks(TaskState.RUNNING)))
    assert counts in {(4, 5), (4, 6)}
    assert web.images == {"new": 4}


async def test_the_delay_lies_between_slots_and_the_monitor_after_the_last(swarm):
    web = await swarm.start(nodes=3, replicas=3)
    took = []
    for delay_s, monitor_s in ((0, 5), (10, 5), (0, 20)):
        policy = {"Parallelism": 1, "Delay": delay_s * NANOS, "Monitor": monitor_s * NANOS}
        took.append(await web.roll(image=f"image-{len(took)}", UpdateConfig=policy))
    plain, delayed, monitored = took
    assert delayed == pytest.approx(plain - 5 + 30 + 11, abs=0.5)  # the delay hides the monitor
    assert monitored == pytest.approx(plain + 15, abs=0.5)


async def test_a_failure_pauses_and_names_the_task(swarm):
    web = await begin(swarm, new=Behaviour(runs_for_s=1))
    await web.until_status("paused")
    failed = web.tasks(TaskState.FAILED)[0]
    assert web.record.update_status.message == f"update paused {FAILURE}{failed.id}"
    await sleep(60)
    assert web.status == "paused"
    assert 1 <= web.images["nginx"] <= 3


@pytest.mark.parametrize(("runs_for_s", "status"), [(2.5, "paused"), (3.5, "completed")])
async def test_completing_is_a_failure_within_the_monitor_period_only(swarm, runs_for_s, status):
    ending = Behaviour(runs_for_s=runs_for_s, ends=TaskState.COMPLETE)
    web = await begin(swarm, 1, ending, Parallelism=0, Monitor=3 * NANOS)
    await web.until_status(status)


@pytest.mark.parametrize(("ratio", "status"), [(0.25, "completed"), (0.24, "paused")])
async def test_the_failure_ratio_must_be_exceeded(swarm, ratio, status):
    web = await begin(swarm, MaxFailureRatio=ratio)
    first = {}
    swarm.agents.behave = lambda task: Behaviour(
        rejected=is_new(task) and first.setdefault("new", task.id) == task.id
    )
    await web.until_status(status)


async def test_failure_action_continue_ignores_all_failures(swarm):
    web = await begin(swarm, new=Behaviour(rejected=True), FailureAction="continue")
    await web.until_status("completed")
    assert not web.running


async def test_rollback_restores_the_previous_spec(swarm):
    web = await begin(swarm, new=Behaviour(rejected=True), FailureAction="rollback")
    old = web.record.previous_spec, web.record.previous_spec_version
    await web.until_status("rollback_started")
    assert web.record.update_status.message.startswith(f"update rolled back {FAILURE}")
    await web.until_status("rollback_completed")
    assert web.record.update_status.message == "rollback completed"
    assert (web.record.spec, web.record.spec_version, web.record.previous_spec) == (*old, None)
    await sleep(20)
    assert web.images == {"nginx": 4}


async def test_a_failing_rollback_only_pauses(swarm):
    web = await begin(swarm, FailureAction="rollback")
    swarm.behave(rejected=True)
    await web.until_status("rollback_paused")
    assert web.record.update_status.message.startswith(f"rollback paused {FAILURE}")
    await sleep(60)
    assert web.status == "rollback_paused"


async def test_a_newer_update_replaces_the_running_one(swarm):
    web = await begin(swarm, Delay=30 * NANOS)
    await sleep(5)
    assert await web.roll(image="newest", UpdateConfig=None) < 60
    assert web.images == {"newest": 4}


async def test_a_new_leader_finishes_the_update(swarm):
    web = await begin(swarm)
    await sleep(2)
    assert web.status == "updating"
    await swarm.new_leader()
    await web.until_status("completed")
    assert web.images == {"new": 4}


async def test_force_replaces_all_tasks_but_scaling_or_met_constraints_replace_none(swarm):
    await swarm.add_nodes(2, zone="a")
    web = await swarm.start(replicas=2)
    first = {task.id for task in web.running}
    await web.update(replicas=3, Placement={"Constraints": ["node.labels.zone==a"]})
    await sleep(10)
    assert first < {task.id for task in web.running}
    assert web.status == ""
    await web.roll(ForceUpdate=1)
    assert not first & {task.id for task in web.running}


async def test_a_global_service_is_updated_node_by_node(swarm):
    web = await swarm.start(nodes=3, running=3, Mode=GLOBAL)
    await web.update(image="new")
    assert await count_while_updating(web) == (2, 3)
    assert (web.images, len(web.loads)) == ({"new": 3}, 3)


async def test_the_new_task_waits_a_minute_at_most_for_the_old_one():
    async with Swarm(lawful=False).running() as swarm:
        web = await swarm.start(nodes=1)
        swarm.behave(stops_s=1000)
        await web.update(image="new")
        assert 59 < await until(lambda: web.images["new"], 100) < 62


async def test_an_update_also_replaces_a_task_that_its_policy_did_not_restart(swarm):
    swarm.behave(runs_for_s=1, ends=TaskState.COMPLETE)
    web = await swarm.create(nodes=1, RestartPolicy={"Condition": "none"})
    await sleep(30)
    assert len(web.tasks()) == 1
    await web.update(image="new")
    await web.until_running(1)


async def test_an_update_continues_when_a_node_is_lost(swarm):
    web = await begin(swarm, FailureAction="continue")
    await sleep(1)
    await swarm.node_state(web.tasks()[0].node_id, NodeState.DOWN)
    await web.until_status("completed", 100)
    await until(lambda: web.images == {"new": 4})


async def test_an_update_resumes_when_a_full_store_has_space_again(swarm):
    web = await begin(swarm)
    write = swarm.store.apply

    async def refuse_new(*changes):
        if any(isinstance(change, Create) for change in changes):
            raise WriteRefused("no room")
        return await write(*changes)

    await sleep(1)
    swarm.store.apply = refuse_new
    await sleep(30)
    swarm.store.apply = write
    await web.until_status("completed")
