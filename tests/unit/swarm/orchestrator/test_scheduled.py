"""Jobs with a schedule, in virtual time (which begins at 08:00 UTC)."""

from collections import Counter, defaultdict

import msgspec
import pytest

from sampan.errors import InvalidArgument
from sampan.swarm import service_labels
from sampan.swarm.control.services import start_job, update_job
from sampan.swarm.model import JobStatus
from sampan.swarm.states import TaskState
from sampan.swarm.store.interface import Update
from sampan.wire.services import ReplicatedJobMode, ServiceMode, TaskRestart
from simulation.agents import Behaviour
from simulation.swarm import spec

HOUR_S = 3600


def job(schedule="0 * * * *", overlap="skip", **parts):
    mode = ServiceMode(ReplicatedJob=ReplicatedJobMode(MaxConcurrent=1, TotalCompletions=1))
    labels = {"org.sampan.schedule": schedule, "org.sampan.schedule.overlap": overlap}
    return spec(Mode=mode, Labels=labels, **parts)


async def begin(swarm, wanted):
    """As the API writes it."""
    service_id = await swarm.create(spec(replicas=0))
    service = swarm.service(service_id)
    status = start_job(wanted, swarm.clock.now_ns())
    await swarm.store.apply(Update(msgspec.structs.replace(service, spec=wanted, job=status)))
    return service_id


def lasting(seconds):
    return lambda task: Behaviour(runs_for_s=seconds, ends=TaskState.COMPLETE)


async def test_it_runs_each_time_and_keeps_a_history(swarm):
    await swarm.add_nodes(2)
    swarm.agents.behave = lasting(5)
    service_id = await begin(swarm, job())
    await swarm.pass_s(HOUR_S - 10)
    assert not swarm.tasks(service_id)
    await swarm.pass_s(60)
    assert [task.job_iteration for task in swarm.tasks(service_id)] == [1]
    await swarm.pass_s(8 * HOUR_S)
    done = swarm.tasks(service_id, TaskState.COMPLETE)
    assert [task.job_iteration for task in done] == [5, 6, 7, 8, 9]


async def test_what_was_due_without_a_leader_runs_once(swarm):
    await swarm.add_nodes(1)
    swarm.agents.behave = lasting(5)
    service_id = await begin(swarm, job())
    swarm._leader.cancel()
    await swarm.pass_s(3.5 * HOUR_S)
    await swarm.new_leader()
    await swarm.pass_s(60)
    assert swarm.service(service_id).job.iteration == 1
    await swarm.pass_s(0.5 * HOUR_S)
    assert swarm.service(service_id).job.iteration == 2


@pytest.mark.parametrize(
    ("overlap", "states"),
    [
        ("skip", ["complete", "complete"]),  # runs begin at 9 and 11
        ("wait", ["complete", "complete", "running"]),  # at 9, 10:30 and 12
        ("replace", ["shutdown", "shutdown", "shutdown", "running"]),  # at each full hour
    ],
)
async def test_a_run_that_still_goes_on(swarm, overlap, states):
    await swarm.add_nodes(1)
    swarm.agents.behave = lasting(1.5 * HOUR_S)
    service_id = await begin(swarm, job(overlap=overlap))
    await swarm.pass_s(4.75 * HOUR_S)
    assert [task.status.state.word for task in swarm.tasks(service_id)] == states
    status = swarm.service(service_id).job
    assert (status.iteration, bool(status.skipped_ns)) == (len(states), overlap == "skip")


def test_updates_wait_for_their_time_unless_they_are_forced():
    first = start_job(job(), 5)
    assert (first.last_execution_ns, first.considered_ns) == (0, 5)
    assert update_job(first, job(), job(image="other"), 9) == first
    assert update_job(first, job(), job("0 4 * * *"), 9).considered_ns == 9
    forced = job(template={"ForceUpdate": 1})
    assert update_job(first, job(), forced, 9).iteration == 1


def failing(task):
    return Behaviour(runs_for_s=5, ends=TaskState.FAILED)


def attempts(swarm, service_id):
    return Counter(task.job_iteration for task in swarm.tasks(service_id))


async def test_attempts_are_counted_beside_the_history_of_earlier_runs(swarm):
    await swarm.add_nodes(1)
    swarm.agents.behave = lasting(5)
    restart = TaskRestart(Condition="on-failure", MaxAttempts=2, Delay=1)
    service_id = await begin(swarm, job(template={"RestartPolicy": restart}))
    await swarm.pass_s(5.5 * HOUR_S)
    swarm.agents.behave = failing
    await swarm.pass_s(HOUR_S)
    assert attempts(swarm, service_id)[6] == 3
    assert len(attempts(swarm, service_id)) == 5


async def test_a_run_waits_for_all_attempts_of_the_one_before(swarm):
    await swarm.add_nodes(1)
    ends = iter([TaskState.FAILED, *9 * [TaskState.COMPLETE]])
    swarm.agents.behave = lambda task: Behaviour(runs_for_s=1.25 * HOUR_S, ends=how[task.id])
    how = defaultdict(lambda: next(ends))
    restart = TaskRestart(Condition="on-failure", MaxAttempts=3, Delay=1)
    wanted = job(overlap="wait", template={"RestartPolicy": restart})
    service_id = await begin(swarm, wanted)
    await swarm.pass_s(3 * HOUR_S)  # from 9 to 10:15, again to 11:30
    assert attempts(swarm, service_id) == {1: 2}
    await swarm.pass_s(HOUR_S)
    assert attempts(swarm, service_id) == {1: 2, 2: 1}


async def test_without_a_limit_of_history_all_runs_stay(swarm):
    await swarm.add_nodes(1)
    await swarm.keep_history(-1)
    swarm.agents.behave = lasting(5)
    service_id = await begin(swarm, job())
    await swarm.pass_s(7.5 * HOUR_S)
    assert len(attempts(swarm, service_id)) == 7


async def test_a_manager_of_an_older_version_starts_no_second_run(swarm):
    """It runs the job at once with each update, and doesn't know up to when was looked."""

    await swarm.add_nodes(1)
    swarm.agents.behave = lasting(5)
    service_id = await begin(swarm, job())
    service = swarm.service(service_id)
    older = JobStatus(iteration=1, last_execution_ns=swarm.clock.now_ns())
    await swarm.store.apply(Update(msgspec.structs.replace(service, job=older)))
    await swarm.pass_s(0.5 * HOUR_S)
    assert attempts(swarm, service_id) == {1: 1}


async def test_a_manager_without_the_time_zone_runs_nothing(swarm, monkeypatch):
    def refuse(text, zone):
        raise InvalidArgument("no such time zone here")

    await swarm.add_nodes(1)
    monkeypatch.setattr(service_labels, "_parsed", refuse)
    service_id = await begin(swarm, job())
    await swarm.pass_s(60)
    assert not swarm.tasks(service_id)
