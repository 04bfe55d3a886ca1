"""Jobs on a clock that the test sets, with containers that end when the test says so."""

import asyncio
import json
from types import SimpleNamespace

import pytest

from sampan.engine.containers.live import BackgroundTasks, LiveContainers, WaitOutcome
from sampan.engine.containers.record import RunState
from sampan.engine.events import EventLog
from sampan.engine.jobs import store
from sampan.engine.jobs.runner import JobDependencies
from sampan.engine.jobs.service import JobService
from sampan.engine.jobs.spec import hash_spec
from sampan.errors import AlreadyExists, Conflict, Internal, InvalidArgument, NotFound
from sampan.lib.cron import parse_schedule
from sampan.lib.units import NANOS
from sampan.rpc import jobs
from sampan.rpc.jobs import JobSchedule, JobSelector, JobSpec, JobTrigger, RunSelector
from sampan.store.metadata import Documents

pytestmark = pytest.mark.anyio

MINUTE = 60 * NANOS
JOB = JobSelector("job")


def make_spec(body=None, **more):
    return JobSpec(json.dumps({"Image": "busybox", **(body or {})}).encode(), **more)


def every_ten_minutes(**more):
    return make_spec(trigger=JobTrigger(schedule=JobSchedule("*/10 * * * *", **more)))


class World:
    """The clock, the workers, the containers' registry and their verbs, all in one."""

    def __init__(self, documents):
        self.documents = documents
        self.containers = {}
        self.live = LiveContainers()
        self.background = BackgroundTasks()
        self.minute = 1
        self.is_full = False
        self.tick = asyncio.Event()
        self.ahead = 0

    async def end(self):
        await self.go_to(self.minute)
        await self.background.aclose()

    async def restart(self, minute=0):
        await self.end()
        self.minute = minute or self.minute
        self.features = ()
        verbs = dict.fromkeys(("registry", "workers", "clock", "creator", "starter"), self)
        means = JobDependencies(
            **verbs,
            stopper=self,
            remover=self,
            live=self.live,
            claims=None,
            background=self.background,
            paths=None,
            events=EventLog(),
            store=store.JobStore(self.documents),
            find_next=lambda cron, zone, after: parse_schedule(cron, zone).find_next_after(after),
        )
        self.jobs = JobService(means)
        await self.jobs.start()
        await self.go_to(self.minute)

    async def go_to(self, minute):
        self.minute = minute
        self.tick.set()
        self.tick = asyncio.Event()
        for _ in range(30):
            await asyncio.sleep(0)

    async def add(self, spec, name="job"):
        return await self.jobs.create(jobs.NewJob(name, spec))

    async def run_once(self, code=None, **more):
        await self.jobs.run(jobs.JobStart("job", **more))
        await self.go_to(self.minute)
        if code is not None:
            await self.exit(code)

    async def exit(self, code=0):
        for container in self.containers.values():
            if container.state.running:
                container.state = RunState(0, 1, self.now_ns(), code)
                self.live.notify_exit(container.id, WaitOutcome(code))
        await self.go_to(self.minute)

    async def list_runs(self, job="job"):
        return (await self.jobs.list_runs(jobs.RunQuery(job))).runs[::-1]

    async def list_fires(self):
        return [run.trigger.scheduled_at_nano // MINUTE for run in await self.list_runs()]

    def now_ns(self):
        return (self.minute + self.ahead) * MINUTE

    def monotonic_ns(self):
        return self.minute * MINUTE

    async def sleep(self, _duration_ns):
        await self.tick.wait()

    async def run(self, function, *arguments):
        if self.is_full and function.__name__ == "save":
            raise Internal("disk full")
        return function(*arguments)

    def find(self, name):
        return self.containers.get(name)

    def __contains__(self, name):
        return name in self.containers

    async def create(self, _request, name):
        return self.containers.setdefault(name, SimpleNamespace(id=name, state=RunState()))

    async def start(self, name):
        self.containers[name].state = RunState(1, self.now_ns())

    async def stop(self, name):
        self.containers[name].state = RunState(0, 1, self.now_ns(), 143)

    async def remove(self, name, **_):
        self.containers.pop(name, None)


@pytest.fixture
async def world(database):
    world = World(Documents(database, "jobs"))
    await world.restart()
    yield world
    await world.end()


@pytest.mark.parametrize(("policy", "fires"), [("forbid", [10, 40]), ("queue", [10, 20, 40])])
async def test_a_trigger_during_a_run_is_dropped_or_queued(world, policy, fires):
    await world.add(every_ten_minutes(concurrency=policy))
    for minute in (9, 10, 20, 35):
        await world.go_to(minute)
    await world.exit()
    await world.exit()
    await world.go_to(40)
    assert await world.list_fires() == fires


@pytest.mark.parametrize(("policy", "fires"), [("", [10, 60]), ("skip", [60])])
async def test_triggers_missed_during_downtime_run_once_or_never(world, policy, fires):
    await world.add(every_ten_minutes(missed_fires=policy))
    await world.restart(55)
    await world.exit()
    await world.go_to(60)
    assert await world.list_fires() == fires


async def test_pausing_drops_a_queued_trigger_and_resuming_does_not_catch_up(world):
    await world.add(every_ten_minutes(concurrency="queue"))
    await world.go_to(10)
    await world.go_to(25)
    await world.jobs.pause(JOB)
    await world.exit()
    await world.restart(45)
    await world.jobs.resume(JOB)
    assert await world.list_fires() == [10]
    assert (await world.jobs.inspect(JOB)).job.next_fire_at_nano == 50 * MINUTE


async def test_a_rescheduled_run_replaces_the_next_trigger(world):
    await world.add(every_ten_minutes())
    await world.run_once(0, reschedule=True)
    assert (await world.jobs.inspect(JOB)).job.next_fire_at_nano == 20 * MINUTE


async def test_waiting_for_a_job_that_never_ran_ends_with_its_first_run(world):
    await world.add(every_ten_minutes())
    waiting = asyncio.ensure_future(world.jobs.wait(RunSelector("job", "latest")))
    await world.go_to(10)
    assert not waiting.done()
    await world.exit(3)
    assert jobs.choose_exit_status((await waiting).run) == 3


async def test_the_time_limit_counts_from_the_start_across_a_restart(world):
    await world.add(make_spec(timeout_seconds=600, remove_on_failure=True))
    await world.run_once()
    await world.restart(10)
    assert (await world.list_runs())[0].state == "running"
    await world.go_to(11)
    (run,) = await world.list_runs()
    assert (run.state, run.container_gone) == ("timed_out", False)


async def test_a_run_whose_container_never_started_fails_after_a_restart(world):
    await world.add(make_spec())
    world.start = lambda _name: asyncio.Event().wait()
    await world.run_once()
    with pytest.raises(Conflict, match="already running"):
        await world.run_once()
    await world.restart()
    (run,) = await world.list_runs()
    assert (run.state, run.exit_code) == ("failed", None)
    assert list(world.containers) == [run.container_id]


async def test_an_outcome_is_recorded_once_the_disk_has_free_space(world):
    await world.add(make_spec(remove_on_failure=True))
    await world.run_once()
    world.is_full = True
    await world.exit(7)
    world.is_full = False
    await world.go_to(2)
    (run,) = await world.list_runs()
    assert (run.state, run.exit_code.value, run.container_gone) == ("failed", 7, True)


async def test_old_runs_are_deleted_with_their_containers_and_pagination_reports_it(world):
    await world.add(make_spec(run_history_limit=3))
    for _ in range(3):
        await world.run_once(0)
    page = await world.jobs.list_runs(jobs.RunQuery("job", 2))
    rest = await world.jobs.list_runs(jobs.RunQuery("job", 2, page.next_cursor))
    assert ([run.iteration for run in page.runs + rest.runs], rest.next_cursor) == ([3, 2, 1], "")
    for _ in range(2):
        await world.run_once(0)
    stale = await world.jobs.list_runs(jobs.RunQuery("job", 9, page.next_cursor))
    assert (stale.cursor_stale, len(stale.runs), len(world.containers)) == (True, 3, 3)


@pytest.mark.parametrize(
    ("removal", "kept"),
    [("", ["succeeded", "cancelled"]), ("remove-finished", ["cancelled"]), ("remove", [])],
)
async def test_removing_cancels_the_run_and_keeps_what_was_asked_for(world, removal, kept):
    job = (await world.add(make_spec())).job
    await world.run_once(0)
    await world.run_once()
    await world.jobs.remove(jobs.JobRemoval("job", removal))
    assert len(world.containers) == len(kept)
    if kept:
        assert [run.state for run in await world.list_runs(job.id)] == kept
        await world.jobs.remove(jobs.JobRemoval(job.id, "remove"))
    with pytest.raises(NotFound):
        await world.list_runs(job.id)
    assert not world.containers


async def test_a_limited_number_of_removed_jobs_keep_their_runs(world, monkeypatch):
    monkeypatch.setattr(store, "MAX_RETAINED_HISTORIES", 2)
    for minute in range(2, 8):
        await world.jobs.create_and_run(jobs.NewJob("", make_spec()))
        await world.go_to(minute)
        assert not (await world.jobs.prune(jobs.JobPrune())).removed_job_ids
        await world.exit()
        assert (await world.jobs.prune(jobs.JobPrune())).removed_job_ids
    assert len(world.containers) == len(world.documents.list_ids("run/")) == 3


@pytest.mark.parametrize(
    ("wanted", "names"),
    [
        ({"labels": ["a=1", "b"], "states": ["idle"]}, ["timed"]),
        ({"labels": ["a=2"]}, []),
        ({"trigger_kinds": ["manual"], "latest_run_states": ["running"]}, ["job"]),
        ({"paused": "false", "names": ["timed", "other"]}, ["timed"]),
    ],
)
async def test_jobs_are_filtered(world, wanted, names):
    await world.add(make_spec(labels={"a": "1"}))
    await world.add(make_spec(labels={"b": ""}, trigger=every_ten_minutes().trigger), "timed")
    await world.run_once()
    listed = await world.jobs.list_jobs(jobs.JobFilter(**wanted))
    assert [job.name for job in listed.jobs] == names


async def test_creating_again_needs_an_equivalent_spec(world):
    assert (await world.add(make_spec())).created
    same = JobSpec(b'{"Tty":false, "Image": "busybox"}', JobTrigger(manual=True), {}, 0)
    assert not (await world.add(same)).created
    with pytest.raises(AlreadyExists):
        await world.add(make_spec({"Tty": True}))


@pytest.mark.parametrize(
    ("spec", "why"),
    [
        (JobSpec(), "needs an image"),
        (JobSpec(b"[]"), "invalid JSON"),
        (make_spec({"Comand": ["true"]}), "unknown field"),
        (make_spec({"HostConfig": {"Memroy": 1}}), "unknown field"),
        (make_spec({"HostConfig": {"AutoRemove": True}}), "AutoRemove"),
        (make_spec({"HostConfig": {"RestartPolicy": {"Name": "on-failure"}}}), "must terminate"),
        (make_spec({"Labels": {"com.docker.job.id": "x"}}), "reserved"),
        (make_spec(trigger=JobTrigger()), "either manual or"),
        (make_spec(timeout_seconds=-1), "negative"),
        (every_ten_minutes(concurrency="replace"), "forbid or queue"),
    ],
)
def test_bad_specs_are_refused(spec, why):
    with pytest.raises(InvalidArgument, match=why):
        hash_spec(spec)


@pytest.mark.parametrize("meanwhile", ["nothing", "restart", "run"])
async def test_a_schedule_follows_the_corrected_clock(world, meanwhile):
    await world.add(every_ten_minutes())
    world.ahead = 30 * 1440
    await world.go_to(2)
    await world.exit()
    world.ahead = 0
    if meanwhile != "nothing":
        await (world.restart() if meanwhile == "restart" else world.run_once(0))
    await world.go_to(3)
    await world.go_to(10)
    assert (await world.list_runs())[-1].trigger.fired_at_nano == 10 * MINUTE


async def test_a_rescheduled_run_is_not_mistaken_for_clock_skew(world):
    await world.add(make_spec(trigger=JobTrigger(schedule=JobSchedule("0 23 * * *"))))
    await world.run_once(0, reschedule=True)
    await world.go_to(23 * 60)
    assert len(await world.list_runs()) == 1


@pytest.mark.parametrize("ahead", [-1000, 1000])
async def test_a_timeout_ignores_wall_clock_changes(world, ahead):
    await world.add(make_spec(timeout_seconds=600))
    await world.go_to(2000)
    await world.run_once()
    world.ahead = ahead
    for minute, state in ((2009, jobs.RUNNING), (2010, jobs.TIMED_OUT)):
        await world.go_to(minute)
        assert (await world.list_runs())[0].state == state
