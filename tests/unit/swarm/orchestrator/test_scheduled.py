"""Jobs with a schedule, in virtual time (which begins at 08:00 UTC)."""

from asyncio import sleep
from collections import Counter, defaultdict

import pytest

from sampan.errors import InvalidArgument
from sampan.swarm import service_labels
from sampan.swarm.control.services import start_job, update_job
from sampan.swarm.model import JobStatus
from sampan.swarm.states import TaskState
from simulation.agents import Behaviour
from simulation.objects import change, job, spec

HOUR_S = 3600


def scheduled(schedule="0 * * * *", overlap="skip", **parts):
    labels = {"org.sampan.schedule": schedule, "org.sampan.schedule.overlap": overlap}
    return spec(Mode=job(), Labels=labels, **parts)


async def begin(swarm, nodes=1, lasts_s=5, **parts):
    """Create the job as the API writes it."""
    swarm.behave(runs_for_s=lasts_s, ends=TaskState.COMPLETE)
    web = await swarm.create(nodes, replicas=0)
    wanted = scheduled(**parts)
    await change(swarm.store, web.record, spec=wanted, job=start_job(wanted, swarm.clock.now_ns()))
    return web


def attempts(web):
    return Counter(task.job_iteration for task in web.tasks())


@pytest.mark.parametrize(("limit", "first_kept"), [(None, 5), (-1, 1)])
async def test_a_scheduled_job_runs_each_time_and_keeps_a_history(swarm, limit, first_kept):
    await swarm.keep_history(limit)
    web = await begin(swarm, nodes=2)
    await sleep(HOUR_S - 10)
    assert not web.tasks()
    await sleep(60)
    assert attempts(web) == {1: 1}
    await sleep(8 * HOUR_S)
    assert [t.job_iteration for t in web.tasks(TaskState.COMPLETE)] == [*range(first_kept, 10)]


async def test_a_run_missed_without_a_leader_runs_once(swarm):
    web = await begin(swarm)
    swarm.end_leader()
    await sleep(3.5 * HOUR_S)
    await swarm.new_leader()
    await sleep(60)
    assert web.record.job.iteration == 1
    await sleep(0.5 * HOUR_S)
    assert web.record.job.iteration == 2


@pytest.mark.parametrize(
    ("overlap", "states"),
    [
        ("skip", ["complete", "complete"]),  # runs begin at 9 and 11
        ("wait", ["complete", "complete", "running"]),  # at 9, 10:30 and 12
        ("replace", ["shutdown", "shutdown", "shutdown", "running"]),  # at each full hour
    ],
)
async def test_a_run_is_due_while_the_previous_run_is_in_progress(swarm, overlap, states):
    web = await begin(swarm, lasts_s=1.5 * HOUR_S, overlap=overlap)
    await sleep(4.75 * HOUR_S)
    assert [task.status.state.api_name for task in web.tasks()] == states
    status = web.record.job
    assert (status.iteration, bool(status.skipped_ns)) == (len(states), overlap == "skip")


def test_updates_wait_for_the_next_scheduled_run_unless_forced():
    first = start_job(old := scheduled(), 5)
    assert (first.last_execution_ns, first.considered_ns) == (0, 5)
    assert update_job(first, old, scheduled(image="other"), 9) == first
    assert update_job(first, old, scheduled("0 4 * * *"), 9).considered_ns == 9
    assert update_job(first, old, scheduled(ForceUpdate=1), 9).iteration == 1


async def test_attempts_are_counted_separately_from_the_history_of_earlier_runs(swarm):
    restart = {"Condition": "on-failure", "MaxAttempts": 2, "Delay": 1}
    web = await begin(swarm, RestartPolicy=restart)
    await sleep(5.5 * HOUR_S)
    swarm.behave(runs_for_s=5, ends=TaskState.FAILED)
    await sleep(HOUR_S)
    assert attempts(web) == {2: 1, 3: 1, 4: 1, 5: 1, 6: 3}


async def test_a_run_waits_for_all_attempts_of_the_one_before(swarm):
    restart = {"Condition": "on-failure", "MaxAttempts": 3, "Delay": 1}
    web = await begin(swarm, overlap="wait", RestartPolicy=restart)
    ends = defaultdict(lambda: TaskState.COMPLETE if ends else TaskState.FAILED)
    swarm.agents.behave = lambda task: Behaviour(runs_for_s=1.25 * HOUR_S, ends=ends[task.id])
    await sleep(3 * HOUR_S)  # from 9 to 10:15, again to 11:30
    assert attempts(web) == {1: 2}
    await sleep(HOUR_S)
    assert attempts(web) == {1: 2, 2: 1}


async def test_a_manager_of_an_older_version_starts_no_second_run(swarm):
    """It runs the job at once with each update, and doesn't know up to when was looked."""
    web = await begin(swarm)
    older = JobStatus(iteration=1, last_execution_ns=swarm.clock.now_ns())
    await change(swarm.store, web.record, job=older)
    await sleep(0.5 * HOUR_S)
    assert attempts(web) == {1: 1}


async def test_a_manager_without_the_time_zone_runs_nothing(swarm, monkeypatch):
    def refuse(text, zone):
        raise InvalidArgument("no such time zone here")

    monkeypatch.setattr(service_labels, "_parse_schedule_cached", refuse)
    web = await begin(swarm)
    await sleep(60)
    assert not web.tasks()
