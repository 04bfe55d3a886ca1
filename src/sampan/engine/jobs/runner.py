"""The lifecycle of one job: waiting for its schedule, executing its runs, and removal.

    pending --> running --> succeeded | failed | timed_out | cancelled

Callers only commit a decision (`begin_run`, `cancel`, `remove`); the job's own task, `supervise`,
carries out whatever the record says. So the next daemon continues where a killed one stopped, and a
client that disconnects changes nothing. A missed or queued run is represented by a due time in the
past.
"""

import asyncio
import logging
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from msgspec.structs import replace

from sampan.engine.causes import JOB, caused_by
from sampan.engine.containers.create.create import Creator
from sampan.engine.containers.kinds import PROJECT_LABEL
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.run.remove import Remover
from sampan.engine.containers.run.start import ContainerStarter
from sampan.engine.containers.run.stop import Stopper
from sampan.engine.jobs.spec import DEFAULT_RUN_HISTORY_LIMIT, JOB_LABEL_PREFIX
from sampan.engine.jobs.store import JobRecord, JobStore
from sampan.errors import Conflict, NotFound, NotModified, SampanError
from sampan.lib.concurrency.clock import CLOCK_CHECK_NS, Clock, correct_due_time
from sampan.lib.ids import ContainerId, random_id, shorten_id
from sampan.lib.log import fields
from sampan.lib.units import NANOS
from sampan.rpc import jobs
from sampan.rpc.jobs import JobInfo, JobRun, JobSpec, RunCause, RunExitCode
from sampan.wire import codec
from sampan.wire.containers import CreateRequest
from sampan.wire.extensions.labels import ALERTS, read_labels
from sampan.wire.recorder.formatting import format_rough_duration

log = logging.getLogger(__name__)

RETRY_DELAY_NS = 5 * NANOS  # after a disk error
OVERRUN_GRACE_NS = 120 * NANOS  # how long a run may delay the next before it is reported


class JobDependencies(ContainerOperation, kw_only=True):
    """The components that all jobs use.

    `find_next` takes a cron expression, a time zone and a time.
    """

    store: JobStore
    clock: Clock
    find_next: Callable[[str, str, int], int]
    creator: Creator
    starter: ContainerStarter
    stopper: Stopper
    remover: Remover

    async def remove_container(self, identifier: str) -> None:
        """Force-remove a run's container and its anonymous volumes, unless gone or in removal."""
        if identifier:
            with suppress(NotFound, Conflict):  # another caller is removing it
                await self.remover.remove(identifier, force=True, volumes=True)

    async def delete_runs(self, job_id: str, *, keep: int = 0) -> None:
        """Delete a job's runs with their containers, except for the newest `keep`."""
        keys = (await self.workers.run(self.store.list_runs, job_id))[keep:]
        for run in await self.workers.run(self.store.read_runs, keys):
            await self.remove_container(run.container_id)
        await self.workers.run(self.store.documents.remove_many, keys)


class JobRunner:
    def __init__(self, deps: JobDependencies, record: JobRecord) -> None:
        self.record = record
        self.spec = record.job.spec or JobSpec()
        self.schedule = self.spec.trigger.schedule if self.spec.trigger else None
        self.is_removed = False
        self._deps = deps
        self._lock = asyncio.Lock()  # held from reading the record to its commit
        self._changed = asyncio.Event()  # replaced each time that it is set
        self._was_launch_attempted = self.is_running  # an earlier daemon may have launched it
        self._started_monotonic_ns: int | None = None  # when the current run started
        self._overrun_run_id = ""  # the id of the last run that was reported for lasting too long

    @property
    def job(self) -> JobInfo:
        return self.record.job

    @property
    def run(self) -> JobRun:
        """The latest run; an empty one before the first."""
        return self.job.latest_run or JobRun()

    @property
    def is_running(self) -> bool:
        """Return whether the latest run is pending or running."""
        return self.run.state in {jobs.PENDING, jobs.RUNNING}

    def find_due(self, after_ns: int) -> int:
        """Return the schedule's first time after `after_ns`; 0 for a manual job."""
        schedule = self.schedule
        return self._deps.find_next(schedule.cron, schedule.timezone, after_ns) if schedule else 0

    async def wait_until(self, is_met: Callable[[], object]) -> None:
        """Wait until `is_met` is true; it is checked after each commit, and after the removal."""
        while not is_met():
            await self._changed.wait()

    # --- decisions --------------------------------------------------------------------------------

    async def begin_run(self, *, reschedule: bool = False) -> JobRun:
        """Commit a new manual run; with `reschedule`, it replaces the next scheduled run.

        Returns the pending run without waiting for it. Raises Conflict if the job is running or
        being removed.
        """
        async with self._lock:
            if self.is_running or self.record.removal:
                state = "being removed" if self.record.removal else "already running"
                raise Conflict(f"job {self.job.name} is {state}")
            now_ns = self._deps.clock.now_ns()
            due_ns = self.job.next_fire_at_nano
            if reschedule and due_ns:
                due_ns = self.find_due(self.find_due(now_ns))
            await self._commit_new_run(RunCause(jobs.MANUAL, 0, now_ns), due_ns)
            return self.run

    async def set_paused(self, *, paused: bool) -> None:
        """Pause or resume the schedule. Does nothing for a manual job or one being removed."""
        async with self._lock:
            if self.schedule and paused != self.job.paused and not self.record.removal:
                due_ns = 0 if paused else self.find_due(self._deps.clock.now_ns())
                await self._commit(self.record, paused=paused, next_fire_at_nano=due_ns)

    async def cancel(self) -> str:
        """Stop the run in flight and wait until it finishes; return its ID, or "" if idle."""
        identifier = await self._commit_final_state(jobs.CANCELLED)
        await self.wait_until(lambda: self.run.id != identifier or not self.is_running)
        return identifier

    async def remove(self, removal: str, *, if_idle: bool = False) -> bool:
        """Cancel the run in flight and wait until the job is removed.

        `removal` says what happens to its runs. With `if_idle`, returns False and does nothing if
        the job is running.
        """
        async with self._lock:
            if if_idle and self.is_running:
                return False
            if not self.record.removal:
                if removal == "remove-finished" and not self.is_running:
                    removal = "remove"
                final_state = self.record.final_state or jobs.CANCELLED
                await self._commit(replace(self.record, final_state=final_state, removal=removal))
        await self.wait_until(lambda: self.is_removed)
        return True

    async def _commit_final_state(self, final_state: str) -> str:
        """Commit the run's final state, unless already decided; return its ID, or "" if idle."""
        async with self._lock:
            if self.is_running and not self.record.final_state:
                await self._commit(replace(self.record, final_state=final_state))
            return self.run.id if self.is_running else ""

    async def _commit_new_run(self, cause: RunCause, due_ns: int) -> None:
        """Commit a pending run with the next iteration number; `due_ns` is the next due time.

        Clears the previous run's final state. The caller holds the lock.
        """
        run = JobRun(
            id=random_id(),
            job_id=self.job.id,
            iteration=self.run.iteration + 1,
            state=jobs.PENDING,
            created_at_nano=cause.fired_at_nano,
            trigger=cause,
        )
        self._was_launch_attempted = False
        self._started_monotonic_ns = None
        await self._commit(JobRecord(self.job), latest_run=run, next_fire_at_nano=due_ns)

    async def _commit(self, record: JobRecord, **changes: Any) -> None:
        """Save the record with these job changes and a new update time, and wake waiters.

        The caller holds the lock.
        """
        job = replace(record.job, updated_at_nano=self._deps.clock.now_ns(), **changes)
        record = replace(record, job=job)
        await self._deps.workers.run(self._deps.store.save, record)
        self.record = record
        self._wake()

    def _wake(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()

    # --- carrying them out ------------------------------------------------------------------------

    async def supervise(self) -> None:
        """Carry out the record's decisions until the job is removed or the engine stops.

        Logs errors and retries after a delay.
        """
        while not self.is_removed:
            try:
                if self.is_running:
                    with caused_by(JOB):
                        await self._advance_run()
                elif self.record.removal:
                    await self._delete_job()
                else:
                    await self._fire_when_due()
            except Exception:  # for example, a full disk: the step is retried
                log.exception(fields("job.delayed", name=self.job.name))
                await self._deps.clock.sleep(RETRY_DELAY_NS)

    async def _fire_when_due(self) -> None:
        """Begin a scheduled run if one is due; otherwise sleep until the next check.

        First commits a due time that was corrected for a clock change. No run begins during
        shutdown.
        """
        async with self._lock:
            now_ns = self._deps.clock.now_ns()
            if self.is_running or self.record.removal:
                return
            if (due_ns := self._correct_due(now_ns)) != self.job.next_fire_at_nano:
                await self._commit(self.record, next_fire_at_nano=due_ns)
            if 0 < due_ns <= now_ns and not self._deps.events.is_closed:
                await self._commit_new_run(
                    RunCause(jobs.SCHEDULE, due_ns, now_ns), self.find_due(now_ns)
                )
                return
        await self._sleep(due_ns - now_ns if due_ns > now_ns else CLOCK_CHECK_NS)

    def _correct_due(self, now_ns: int) -> int:
        """Return the next due time, corrected if it was planned while the clock was ahead.

        A due time that a manual run with `reschedule` has postponed is not corrected.
        """
        due_ns = self.job.next_fire_at_nano
        cause = self.run.trigger
        is_manual = cause and not cause.scheduled_at_nano and cause.fired_at_nano <= now_ns
        if cause and is_manual and due_ns == self.find_due(self.find_due(cause.fired_at_nano)):
            return due_ns  # that manual run replaced the next scheduled run
        return correct_due_time(due_ns, now_ns, self.find_due)

    async def _sleep(self, duration_ns: int, *others: asyncio.Future[Any]) -> None:
        """Sleep until the record changes or one of `others` is done; then cancel `others`.

        Sleeps no longer than `duration_ns` or the poll interval.
        """
        sleep = self._deps.clock.sleep(min(duration_ns, CLOCK_CHECK_NS))
        waits = [*others, asyncio.ensure_future(sleep), asyncio.ensure_future(self._changed.wait())]
        try:
            await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for wait in waits:
                wait.cancel()

    async def _advance_run(self) -> None:
        """Finalize the run if it has finished, launch it if it is pending, or else watch it."""
        if self.run.finished_at_nano:
            await self._finalize_run()
        elif self.run.state == jobs.PENDING:
            await self._launch()
        else:
            await self._watch()

    async def _launch(self) -> None:
        """Create and start the container `job-NAME-ITERATION-ID`, and commit the run as running.

        No run is launched twice, or after it was cancelled. A failure is committed as the run's
        outcome.
        """
        deps = self._deps
        run = self.run
        name = f"job-{self.job.name}-{run.iteration}-{shorten_id(run.id)}"
        error = (
            "the engine stopped or failed while starting the run"
            if self._was_launch_attempted
            else ""
        )
        if not error and not self.record.final_state:
            self._was_launch_attempted = True  # also if the outcome can't be saved
            request = codec.decode(self.spec.container_spec, CreateRequest)
            labels = {
                **(request.Labels or {}),
                f"{JOB_LABEL_PREFIX}id": run.job_id,
                f"{JOB_LABEL_PREFIX}run-id": run.id,
            }
            try:
                created = await deps.creator.create(replace(request, Labels=labels), name=name)
                await deps.starter.start(created.id)
            except SampanError as failure:
                error = failure.message
        container = deps.registry.find(name)
        identifier = container.id if container else ""
        if container is None or not container.state.started_ns:
            await self._commit_outcome(jobs.FAILED, container_id=identifier, error=error)
            return
        async with self._lock:
            run = replace(run, container_id=identifier, started_at_nano=container.state.started_ns)
            await self._commit(self.record, latest_run=replace(run, state=jobs.RUNNING))

    async def _watch(self) -> None:
        """Act on the state of the run's container: record its exit, stop it, or wait.

        A removed container fails the run. An expired timeout is committed as the final state, and
        any final state stops the container. While waiting, reports a run that delays the next one.
        """
        deps = self._deps
        identifier = ContainerId(self.run.container_id)
        container = deps.registry.find(identifier)
        timeout_ns = self.spec.timeout_seconds * NANOS
        now_ns = deps.clock.monotonic_ns()
        if self._started_monotonic_ns is None:
            self._started_monotonic_ns = now_ns - max(
                0, deps.clock.now_ns() - self.run.started_at_nano
            )
        remaining_ns = (
            self._started_monotonic_ns + timeout_ns - now_ns if timeout_ns else CLOCK_CHECK_NS
        )
        if container is None:
            await self._commit_outcome(jobs.FAILED, error="the run's container was removed")
        elif not (state := container.state).running:
            final_state = jobs.FAILED if state.exit_code else jobs.SUCCEEDED
            await self._commit_outcome(
                final_state, state.finished_ns, exit_code=RunExitCode(state.exit_code)
            )
        elif self.record.final_state:
            with suppress(NotModified, NotFound):
                await deps.stopper.stop(identifier)
        elif remaining_ns <= 0:
            await self._commit_final_state(jobs.TIMED_OUT)
        else:  # poll while restarting: a cancelled restart sends no wakeup
            self._report_overrun()
            sleep_ns = min(remaining_ns, NANOS) if state.restarting else remaining_ns
            await self._sleep(sleep_ns, deps.live.wait_for_exit(identifier))

    async def _commit_outcome(self, final_state: str, finished_ns: int = 0, **outcome: Any) -> None:
        """Commit the run's finish time (0: now) and `outcome`; an earlier final state wins.

        The run's container is then no longer needed.
        """
        async with self._lock:
            finished_ns = finished_ns or self._deps.clock.now_ns()
            run = replace(self.run, finished_at_nano=finished_ns, **outcome)
            record = replace(self.record, final_state=self.record.final_state or final_state)
            await self._commit(record, latest_run=run)

    async def _finalize_run(self) -> None:
        """Report the outcome, prune containers and runs by the spec, and commit the final state.

        A due time that passed during the run is skipped, unless the concurrency policy is `queue`.
        """
        spec = self.spec
        final_state = self.record.final_state
        self._report_outcome(final_state)
        auto_remove = {jobs.SUCCEEDED: spec.remove_on_success, jobs.FAILED: spec.remove_on_failure}
        if auto_remove.get(final_state):
            await self._deps.remove_container(self.run.container_id)
        await self._deps.delete_runs(
            self.job.id, keep=spec.run_history_limit or DEFAULT_RUN_HISTORY_LIMIT
        )
        async with self._lock:
            run = replace(self.run, state=final_state)
            due_ns = self.job.next_fire_at_nano
            is_queued = self.schedule and self.schedule.concurrency == "queue"
            if 0 < due_ns <= run.finished_at_nano and not is_queued:
                due_ns = self.find_due(run.finished_at_nano)
            await self._commit(self.record, latest_run=run, next_fire_at_nano=due_ns)
        log.info(fields("job.ended", name=self.job.name, run=run.iteration, state=final_state))

    def _report_overrun(self) -> None:
        """Report to the recorder, once, that the run in flight keeps the next one from starting.

        Reports only once the next run is more than `OVERRUN_GRACE_NS` overdue.
        """
        now_ns = self._deps.clock.now_ns()
        if (
            0 < self.job.next_fire_at_nano < now_ns - OVERRUN_GRACE_NS
            and self._overrun_run_id != self.run.id
        ):
            self._overrun_run_id = self.run.id
            age = format_rough_duration((now_ns - self.run.started_at_nano) / NANOS)
            detail = f"the previous run has been running for {age}; `sampan job cancel` stops it"
            self._report("open", what="was skipped", detail=detail)

    def _report(self, action: str, **attributes: str) -> None:
        """Send the recorder a job note, adding the job's alerts label and the run's container."""
        labels = codec.decode(self.spec.container_spec, CreateRequest).Labels
        attributes["alerts"] = read_labels({**self.spec.labels, **(labels or {})}).get(ALERTS, "")
        attributes["container"] = self.run.container_id
        self._deps.events.record_note("job", action, self.job.name, None, **attributes)

    def _report_outcome(self, final_state: str) -> None:
        """Report success or failure to the recorder; a cancelled run is not reported.

        A success closes the job's problem. A failure opens it, with the error or the exit status.
        """
        run = self.run
        attributes = {"error": run.error}
        if final_state == jobs.TIMED_OUT:
            attributes["error"] = f"it ran longer than its limit of {self.spec.timeout_seconds} s"
        elif run.exit_code and run.exit_code.value:
            attributes["status"] = str(run.exit_code.value)
        if final_state != jobs.CANCELLED:
            self._report("close" if final_state == jobs.SUCCEEDED else "open", **attributes)

    async def _delete_job(self) -> None:
        """Delete the job, its runs as requested, and the oldest histories of removed jobs.

        Also closes the job's problem, records the removal of a project's scheduled job for `undo`,
        and wakes the waiters.
        """
        deps = self._deps
        store = self._deps.store
        deps.events.record_note("job", "close", self.job.name, what="was removed")
        if self.record.removal != "keep":
            await deps.delete_runs(self.job.id, keep=int(self.record.removal != "remove"))
        for key in await deps.workers.run(store.list_expired_histories):
            await deps.delete_runs(key.rpartition("/")[2])
            await deps.workers.run(store.documents.remove, key)
        if self.schedule and (project := self.spec.labels.get(PROJECT_LABEL)):
            await deps.workers.run(store.record_unscheduled, project)  # `undo` mentions such jobs
        await deps.workers.run(store.remove, self.job.id, deps.clock.now_ns())
        self.is_removed = True
        self._wake()
