"""The methods of Docker's gRPC jobs service. `runner.py` has the lifecycle of each job."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

from msgspec.structs import replace

from sampan.engine.containers.create.names import check_name, generate_name
from sampan.engine.jobs.runner import JobDependencies, JobRunner
from sampan.engine.jobs.spec import hash_spec, parse_choice
from sampan.engine.jobs.store import JobRecord
from sampan.errors import AlreadyExists, Conflict, InvalidArgument, NotFound
from sampan.lib.concurrency.workers import shield
from sampan.lib.ids import random_id
from sampan.rpc import jobs
from sampan.rpc.calls import make_call_error
from sampan.rpc.jobs import JobInfo, JobRun, JobSpec, RunReply
from sampan.rpc.methods import read_request
from sampan.rpc.streams import GrpcStream
from sampan.wire import codec
from sampan.wire.buildkit.common import Code, Empty
from sampan.wire.buildkit.protobuf import Message, encode
from sampan.wire.containers import CreateRequest
from sampan.wire.filters import Filters

DEFAULT_PAGE_SIZE = 20
_LATEST = ("", "latest")


class NoSuchJob(NotFound):
    def __init__(self, reference: str) -> None:
        super().__init__(f"no such job: {reference}")


class JobService:
    def __init__(self, deps: JobDependencies) -> None:
        self._deps = deps
        self._runners: dict[str, JobRunner] = {}  # by id
        self._create_lock = asyncio.Lock()
        self._methods: dict[str, tuple[type[Message], Callable[[Any], Awaitable[Message]]]] = {
            "Create": (jobs.NewJob, self.create),
            "Run": (jobs.JobStart, self.run),
            "CreateAndRun": (jobs.NewJob, self.create_and_run),
            "Inspect": (jobs.JobSelector, self.inspect),
            "List": (jobs.JobFilter, self.list_jobs),
            "Pause": (jobs.JobSelector, self.pause),
            "Resume": (jobs.JobSelector, self.resume),
            "Cancel": (jobs.JobSelector, self.cancel),
            "Remove": (jobs.JobRemoval, self.remove),
            "Prune": (jobs.JobPrune, self.prune),
            "ListRuns": (jobs.RunQuery, self.list_runs),
            "InspectRun": (jobs.RunSelector, self.inspect_run),
            "Wait": (jobs.RunSelector, self.wait),
        }

    async def start(self) -> None:
        """Start a runner for each stored job; skip missed runs where the schedule says so."""
        now_ns = self._deps.clock.now_ns()
        for record in await self._deps.workers.run(self._deps.store.load):
            runner = JobRunner(self._deps, record)
            is_missed = 0 < record.job.next_fire_at_nano <= now_ns
            if is_missed and runner.schedule and runner.schedule.missed_fires == "skip":
                record.job.next_fire_at_nano = runner.find_due(now_ns)
            self._start_runner(runner)

    async def serve(self, stream: GrpcStream) -> None:
        """Handle one gRPC call. Only `Wait` is cancelled when its client disconnects.

        An unknown method fails with UNIMPLEMENTED, and a Conflict with FAILED_PRECONDITION.
        """
        name = stream.headers[":path"].removeprefix(jobs.JOBS_SERVICE)
        if name not in self._methods:
            raise make_call_error(Code.UNIMPLEMENTED, f"unknown method {name} for jobs")
        request_type, method = self._methods[name]
        work = method(await read_request(stream, request_type))
        try:
            reply = await (work if name == "Wait" else self._detach(work))
        except Conflict as error:
            raise make_call_error(Code.FAILED_PRECONDITION, error.message) from error
        await stream.send(encode(reply))

    async def _detach(self, work: Awaitable[Message]) -> Message:
        """Await work that continues if the caller is cancelled, until the engine stops."""
        task = asyncio.ensure_future(work)

        async def join() -> None:
            await asyncio.gather(task, return_exceptions=True)

        self._deps.background.spawn(join(), what="a call about jobs")
        return await shield(task)

    async def create(self, request: jobs.NewJob) -> jobs.JobCreated:
        """Create a job, or return an identical one. Raises AlreadyExists if the spec differs."""
        runner, is_new = await self._ensure(request.name, request.spec or JobSpec())
        return jobs.JobCreated(self._describe(runner), is_new)

    async def run(self, request: jobs.JobStart) -> RunReply:
        """Begin a manual run without waiting. Raises NoSuchJob, InvalidArgument and Conflict."""
        runner = self._get(request.job_ref)
        if request.reschedule and not runner.schedule:
            raise InvalidArgument(f"job {runner.job.name} has no schedule")
        return RunReply(await runner.begin_run(reschedule=request.reschedule))

    async def create_and_run(self, request: jobs.NewJob) -> jobs.JobCreatedAndRun:
        """Create a manual job if needed, and begin a run.

        Without a spec the job must exist; without a name, one is generated. Raises InvalidArgument
        for a schedule, NoSuchJob, AlreadyExists (another spec) and Conflict (running).
        """
        spec = request.spec or self._get(request.name).spec
        if spec.trigger and spec.trigger.schedule:
            raise InvalidArgument("only manual jobs can be created and run at once")
        name = request.name or generate_name(lambda name: self._find(name) is not None)
        runner, is_new = (
            await self._ensure(name, spec) if request.spec else (self._get(name), False)
        )
        run = await runner.begin_run()
        return jobs.JobCreatedAndRun(self._describe(runner), run, is_new)

    async def inspect(self, request: jobs.JobSelector) -> jobs.JobCreated:
        """Describe a job, given by ID or name. Raises NoSuchJob."""
        return jobs.JobCreated(self._describe(self._get(request.job_ref)))

    async def list_jobs(self, query: jobs.JobFilter) -> jobs.JobList:
        """Return the matching jobs, sorted by name. Raises InvalidArgument for a bad `paused`."""
        parse_choice("filter paused", query.paused, "true", "false")
        descriptions = [self._describe(runner) for runner in self._runners.values()]
        descriptions.sort(key=lambda job: job.name)
        return jobs.JobList([job for job in descriptions if _matches_filter(job, query)])

    async def pause(self, request: jobs.JobSelector) -> Empty:
        """Pause a job's schedule, but not a run in flight; ignore a manual job.

        Raises NoSuchJob.
        """
        await self._get(request.job_ref).set_paused(paused=True)
        return Empty()

    async def resume(self, request: jobs.JobSelector) -> Empty:
        """Resume a job's schedule from now on; ignore a manual job. Raises NoSuchJob."""
        await self._get(request.job_ref).set_paused(paused=False)
        return Empty()

    async def cancel(self, request: jobs.JobSelector) -> jobs.RunCancelled:
        """Stop the run in flight and wait for it; reply with its ID, or "". Raises NoSuchJob."""
        return jobs.RunCancelled(await self._get(request.job_ref).cancel())

    async def remove(self, request: jobs.JobRemoval) -> Empty:
        """Remove a job and cancel its run, or delete the retained runs of a removed job.

        `runs_removal` is `keep` (the default), `remove` or `remove-finished`. Waits for the
        removal. Raises NoSuchJob and InvalidArgument.
        """
        removal = parse_choice("removal", request.runs_removal, "keep", "remove", "remove-finished")
        if removal == "remove" and self._find(request.job_ref) is None:
            await self._list_run_keys(request.job_ref)  # raises NoSuchJob unless runs were retained
            await self._deps.delete_runs(request.job_ref)
        else:
            await self._get(request.job_ref).remove(removal)
        return Empty()

    async def prune(self, request: jobs.JobPrune) -> jobs.JobsPruned:
        """Remove the idle manual jobs that match the labels, and keep their runs."""
        removed = []
        for runner in list(self._runners.values()):
            is_prunable = not runner.schedule and _has_labels(runner.spec, *request.labels)
            if is_prunable and await runner.remove("keep", if_idle=True):
                removed.append(runner.job.id)
        return jobs.JobsPruned(removed)

    async def list_runs(self, request: jobs.RunQuery) -> jobs.RunPage:
        """Return a page of runs, newest first: by default 20, after the run `before`.

        An unknown cursor restarts at the first page, which is marked stale. Raises NoSuchJob, and
        InvalidArgument for a negative limit.
        """
        if request.limit < 0:
            raise InvalidArgument("the limit can't be negative")
        keys = await self._list_run_keys(request.job_ref)
        ids = [key.rpartition("/")[2] for key in keys]
        start = ids.index(request.before) + 1 if request.before in ids else 0
        end = start + (request.limit or DEFAULT_PAGE_SIZE)
        cursor = ids[end - 1] if end < len(ids) else ""
        is_stale = bool(request.before) and not start
        return jobs.RunPage(await self._read_runs(keys[start:end]), cursor, is_stale)

    async def inspect_run(self, request: jobs.RunSelector) -> RunReply:
        """Return a run by its id, by its iteration, or the latest. Raises NotFound."""
        keys = await self._list_run_keys(request.job_ref)
        if request.run_ref not in _LATEST:
            keys = [key for key in keys if request.run_ref.zfill(12) in key.split("/")[2:]]
        for run in await self._read_runs(keys[:1]):
            return RunReply(run)
        raise NotFound(f"no such run of job {request.job_ref}: {request.run_ref or 'latest'}")

    async def wait(self, request: jobs.RunSelector) -> RunReply:
        """Wait until a run has started or (by default) finished, and return the run.

        For a scheduled job that has never run, waits for the first run. Raises NotFound and
        InvalidArgument.
        """
        condition = parse_choice("condition", request.condition, "terminal", jobs.RUNNING)
        waiting_states = (
            {jobs.PENDING} if condition == jobs.RUNNING else {jobs.PENDING, jobs.RUNNING}
        )
        runner = self._get(request.job_ref)
        if request.run_ref in _LATEST and runner.schedule:
            await runner.wait_until(lambda: runner.run.id or runner.is_removed)
        run = runner.run
        if not run.id or request.run_ref not in {*_LATEST, run.id, str(run.iteration)}:
            return await self.inspect_run(request)
        await runner.wait_until(
            lambda: runner.run.id != run.id or runner.run.state not in waiting_states
        )
        if runner.run.id != run.id:
            return await self.inspect_run(jobs.RunSelector(run.job_id, run.id))
        return RunReply(self._describe_run(runner.run))

    async def restore(self, name: str, spec: JobSpec, *, paused: bool) -> None:
        """Create a job from its definition, unless the name is taken; skip the features' checks."""
        if self._find(name) is None:
            await self._ensure(name, spec, paused=paused, is_restored=True)

    async def put(self, name: str, spec: JobSpec | None) -> None:
        """Create a job, or replace it if its spec differs.

        Without `spec`, remove the job. Replacing or removing cancels a run in flight and deletes
        all runs. A replaced job remains paused if it was paused.
        """
        is_paused = False
        if spec:
            with suppress(AlreadyExists):
                await self._ensure(name, spec)
                return
        if runner := self._find(name):
            is_paused = runner.job.paused
            await runner.remove("remove")
        if spec:
            await self._ensure(name, spec, paused=is_paused)

    async def _ensure(
        self, name: str, spec: JobSpec, *, paused: bool = False, is_restored: bool = False
    ) -> tuple[JobRunner, bool]:
        """Return the job with this name and spec, creating it if needed, and whether it is new.

        A new job is stored and its runner started. `is_restored` skips the features' checks. Raises
        AlreadyExists if the spec differs, Conflict during a removal, and InvalidArgument.
        """
        deps = self._deps
        name = check_name(name)
        digest = hash_spec(spec)
        async with self._create_lock:
            if existing := self._find(name):
                if existing.record.removal:
                    raise Conflict(f"job {name} is being removed")
                if hash_spec(existing.spec) == digest:  # rehash: versions differ in the fields
                    return existing, False
            if not is_restored:
                request = codec.decode(spec.container_spec, CreateRequest)
                for feature in deps.creator.features:
                    await feature.check_template(request)
            now_ns = deps.clock.now_ns()
            job = JobInfo(
                random_id(), name, spec, digest, created_at_nano=now_ns, updated_at_nano=now_ns
            )
            runner = JobRunner(deps, JobRecord(job))
            job.next_fire_at_nano = 0 if paused else runner.find_due(now_ns)
            job.paused = paused
            if existing:  # only after validation: Compose reacts by removing the working job
                raise AlreadyExists(f"job {name} already exists with a different spec")
            await deps.workers.run(deps.store.save, runner.record)
            self._start_runner(runner)
            return runner, True

    def _start_runner(self, runner: JobRunner) -> None:
        """Register a runner, and run it in the background until its job is removed."""

        async def supervise() -> None:
            await runner.supervise()
            del self._runners[runner.job.id]

        self._runners[runner.job.id] = runner
        self._deps.background.spawn(supervise(), what=f"job {runner.job.name}")

    def _find(self, reference: str) -> JobRunner | None:
        """Return the runner of a job by full ID or name, or None."""
        by_name = (runner for runner in self._runners.values() if runner.job.name == reference)
        return self._runners.get(reference) or next(by_name, None)

    def _get(self, reference: str) -> JobRunner:
        """Return a runner by job ID or name. Raises NoSuchJob, or InvalidArgument for ""."""
        if not reference:
            raise InvalidArgument("name a job")
        if (runner := self._find(reference)) is None:
            raise NoSuchJob(reference)
        return runner

    async def _list_run_keys(self, reference: str) -> list[str]:
        """Return the keys of a job's runs; a removed job's ID works too. Raises NoSuchJob."""
        deps = self._deps
        runner = self._find(reference)
        keys = await deps.workers.run(deps.store.list_runs, runner.job.id if runner else reference)
        if not keys and runner is None:
            raise NoSuchJob(reference)
        return keys

    async def _read_runs(self, keys: list[str]) -> list[JobRun]:
        """Read the runs that still exist, with `container_gone` filled in."""
        runs = await self._deps.workers.run(self._deps.store.read_runs, keys)
        return [self._describe_run(run) for run in runs]

    def _describe_run(self, run: JobRun) -> JobRun:
        """Return the run with `container_gone` set if its container was removed."""
        is_gone = bool(run.container_id) and run.container_id not in self._deps.registry
        return replace(run, container_gone=is_gone)

    def _describe(self, runner: JobRunner) -> JobInfo:
        """Return the job with the state "running" or "idle"; while running, without a next time."""
        job = runner.job
        return replace(
            job,
            state=jobs.RUNNING if runner.is_running else "idle",
            next_fire_at_nano=0 if runner.is_running else job.next_fire_at_nano,
            latest_run=job.latest_run and self._describe_run(job.latest_run),
        )


def _has_labels(spec: JobSpec, *labels: str) -> bool:
    """Return whether the job has all the labels, each given as `key` or `key=value`."""
    return Filters({"label": labels}).match_labels(spec.labels)


def _matches_filter(job: JobInfo, query: jobs.JobFilter) -> bool:
    """Return whether the job matches each nonempty field of the query, by any of its values.

    That also applies to labels: one matching label is enough.
    """
    spec = job.spec or JobSpec()
    checks = (
        (query.names, job.name),
        (query.states, job.state),
        (
            query.trigger_kinds,
            jobs.SCHEDULE if spec.trigger and spec.trigger.schedule else "manual",
        ),
        (query.paused.split(), str(job.paused).lower()),
        (query.latest_run_states, job.latest_run.state if job.latest_run else None),
    )
    is_labelled = not query.labels or any(_has_labels(spec, label) for label in query.labels)
    return is_labelled and all(not values or value in values for values, value in checks)
