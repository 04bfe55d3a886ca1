"""Run backup jobs, on request and by the schedule.

The work itself is done by a child process (backup_worker/job.py), one at a time, so that neither
restic nor a remote server can block the daemon. Nothing runs on an engine without a repository.
A job is killed when its client disconnects, except for a restore (restore_runner.py).
"""

import asyncio
import logging
import socket
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing, asynccontextmanager, suppress
from functools import partial
from pathlib import Path

from sampan.engine.backups.job_process import parse_outcome, run_job
from sampan.engine.backups.model import READ_ONLY_JOBS, BackupRequest, JobKind, JobOutcome
from sampan.engine.backups.restore_problems import RestoreProblems
from sampan.engine.backups.restore_runner import RestoreRunner
from sampan.engine.backups.restore_store import RestoreStore
from sampan.engine.backups.results import BackupResults
from sampan.engine.causes import BACKUP, caused_by
from sampan.errors import Conflict
from sampan.lib.concurrency.clock import CLOCK_CHECK_NS, correct_due_time, is_in_future
from sampan.lib.go.gotime import now_ns
from sampan.lib.units import NANOS

log = logging.getLogger(__name__)

_HOUR_NS = 3600 * NANOS
_TEST_INTERVAL_NS = 164 * _HOUR_NS  # a week, less the time that a backup and its test may take
_UNATTENDED_REQUEST = BackupRequest()

ServeApi = Callable[[socket.socket], Awaitable[None]]


class BackupService:
    """Runs backup jobs, which reach the Engine API through a dedicated socket at `address`."""

    def __init__(self, results: BackupResults, store: RestoreStore, address: Path) -> None:
        self._results = results
        self._directory = results.directory
        self._address = address
        self._spawn = partial(run_job, results.directory, address)
        self.restores = RestoreRunner(
            results=results,
            store=store,
            exclude_other_jobs=partial(self._exclude_other_jobs, "restore"),
            run_job=partial(self._spawn, "restore"),
        )
        self._job_lock = asyncio.Lock()
        self._wake = asyncio.Event()
        self._is_active = self._is_cleaning = False

    async def start(self, listen: ServeApi) -> None:
        """Resume the last daemon's restore or fail its other job, and start the schedule.

        `listen` serves the Engine API on a socket. Does nothing more if the backup directory
        doesn't exist. An unknown last backup is read from the repository in the background.
        Failures are logged, not raised.
        """
        self._listen = listen
        results = self._results
        if not await results.workers.run(self._directory.exists):
            results.state.is_read_from_repository = True  # there is no backup to read
            return
        try:
            await results.load()
            await self.restores.store.load()
            interrupted = self.restores.store.find_running()
            if interrupted:
                results.state.running = ""
            elif results.state.running:
                await results.record_outcome(JobOutcome(error="the engine was stopped"))
            await self._activate()
            if interrupted:
                self.restores.start(interrupted.request)
            if (
                await results.read_settings()
            ).repository and not results.state.is_last_backup_known:
                results.background.spawn(self._load_last_backup(), what="recall of the last backup")
        except Exception:  # the engine must start regardless
            log.exception("backups not started")

    async def _load_last_backup(self) -> None:
        """Read the last backup's results from the repository, and store them."""
        async for line in self._spawn("recall", _UNATTENDED_REQUEST):
            if outcome := parse_outcome(line):
                await self._results.record_last_backup(outcome)

    async def begin(self, kind: JobKind, request: BackupRequest) -> AsyncGenerator[bytes, None]:
        """Return the lines of a job, which runs while they are read.

        A restore runs regardless, and the same request attaches to it again. Read-only jobs run
        alongside others; any other job raises Conflict if one is running. The first job activates
        the schedule. The job itself validates the request.
        """
        await self._activate()
        if kind == "restore":
            if not self.restores.is_running_request(request):
                self._check_idle()
                self.restores.start(request)
            return self.restores.follow(request)
        return self._spawn(kind, request) if kind in READ_ONLY_JOBS else self._run(kind, request)

    async def _activate(self) -> None:
        """Serve the jobs' API socket, register problem reports, and start the schedule, once."""
        if not self._is_active:
            self._directory.mkdir(mode=0o700, exist_ok=True)
            self._address.unlink(missing_ok=True)
            listener = socket.socket(socket.AF_UNIX)
            listener.bind(str(self._address))
            self._address.chmod(0o600)
            listener.listen()
            self._is_active = True
            problems = RestoreProblems(self.restores)
            self._results.events.watches.append(problems.watch)
            self._results.events.advice_sources.append(problems.list_advice)
            with caused_by(BACKUP, persistent=True):
                await self._listen(listener)
            self._results.background.spawn(self._run_schedule(), what="backup schedule")

    def _is_busy(self) -> bool:
        return self._job_lock.locked() or self.restores.is_running

    def _check_idle(self) -> None:
        """Raise Conflict if a restore or another exclusive job, except cleanup, is running."""
        if self.restores.is_running:
            hint = "to give it up, run `sampan restore --abort`"
            raise Conflict("a restore is running: wait for it to finish", hint=hint)
        if self._job_lock.locked() and not self._is_cleaning:
            raise Conflict("a backup, restore or restore test is running: wait for it to finish")

    @asynccontextmanager
    async def _exclude_other_jobs(self, kind: JobKind) -> AsyncIterator[None]:
        """Wait until no other job runs, and record this job as running.

        First records an abandoned job as cancelled, and refreshes the restores' starts. Afterwards
        wakes the schedule, except after `clean`.
        """
        async with self._job_lock:
            try:
                await self._record_cancelled()
                self._results.state.running = kind
                await self._results.store()
                await self.restores.store.refresh_starts()  # the job reads the records
                yield
            finally:
                if kind != "clean":
                    self._wake.set()

    async def _run(self, kind: JobKind, request: BackupRequest) -> AsyncGenerator[bytes, None]:
        """Yield the lines of a job that must run alone; record its outcome and the next due time.

        Raises Conflict, and OSError if the process can't be started.
        """
        self._check_idle()
        results = self._results
        is_user_request = request is not _UNATTENDED_REQUEST
        async with self._exclude_other_jobs(kind):
            try:
                async with aclosing(self._spawn(kind, request)) as lines:
                    async for line in lines:
                        if outcome := parse_outcome(line):
                            await results.record_outcome(outcome, is_user_request=is_user_request)
                            await self._update_due_time()
                        yield line
            except OSError as error:  # no process could be started
                await results.record_outcome(JobOutcome(error=str(error)))
                raise

    async def _record_cancelled(self) -> None:
        """Clear the kind of an abandoned job, and record a backup or test as cancelled.

        A job is abandoned when its client disconnects. No job may be running.
        """
        kind, self._results.state.running = self._results.state.running, ""
        if kind in {"save", "test"}:
            await self._results.record_run(kind, "cancelled")
        elif kind:
            await self._results.store()

    async def _run_unattended(self, *kinds: JobKind) -> None:
        """Run the jobs in order without a client, discarding their output.

        Raises as `_run` does.
        """
        for kind in kinds:
            async for _ in self._run(kind, _UNATTENDED_REQUEST):
                pass

    async def _run_schedule(self) -> None:
        """Check the schedule when due, after jobs and periodically; log errors and continue."""
        while True:
            self._wake.clear()
            try:
                await self._check_schedule()
            except Exception:  # keep the task alive: the next check may succeed
                log.exception("backup schedule failed")
            remaining_ns = self._results.state.due_ns - now_ns()
            with suppress(TimeoutError):  # the clock may be set, and the machine may sleep
                async with asyncio.timeout(
                    (remaining_ns if 0 < remaining_ns < CLOCK_CHECK_NS else CLOCK_CHECK_NS) / NANOS
                ):
                    await self._wake.wait()

    async def _update_due_time(self, *, force: bool = False) -> None:
        """Store the next due time if the schedule or the clock has changed, or with `force`.

        Without a repository or schedule it is 0, and that change closes an open backup problem.
        """
        from sampan.lib.cron import parse_schedule  # only engines with backups load it

        settings = await self._results.read_settings()
        state = self._results.state
        schedule = ""
        due_ns = 0
        if settings.repository and settings.schedule != "off":
            schedule = f"{settings.schedule} {settings.timezone}"
            find_next = parse_schedule(settings.schedule, settings.timezone).find_next_after
            if force or schedule != state.schedule:
                due_ns = find_next(now_ns()) or 0
            else:
                due_ns = correct_due_time(state.due_ns, now_ns(), find_next)
        if (schedule, due_ns) != (state.schedule, state.due_ns):
            if not schedule:
                self._results.events.close_problem("the backup", "was switched off")
            state.schedule = schedule
            state.due_ns = due_ns
            await self._results.store()

    async def _check_schedule(self) -> None:
        """Clean up after a killed job, report a missed backup, and start a due one.

        A backup counts as missed when it is over an hour late, but still starts if no job runs.
        About once a week, a restore test follows the backup.
        """
        state = self._results.state
        if not self._is_busy():
            await self._record_cancelled()
        if not self._is_busy() and (self._directory / "work").exists():
            self._is_cleaning = True  # jobs wait for that
            try:
                await self._run_unattended("clean")
            finally:
                self._is_cleaning = False
        await self._update_due_time()
        late_ns = now_ns() - state.due_ns
        is_missed = late_ns > _HOUR_NS
        if not state.due_ns or late_ns < 0 or (self._is_busy() and not is_missed):
            return
        await self._update_due_time(force=True)
        if is_missed:
            reason = "another job is still running" if self._is_busy() else "the engine was down"
            await self._results.record_run("save", "missed", reason=reason)
        if not self._is_busy():
            is_old = now_ns() - state.tested_ns > _TEST_INTERVAL_NS
            is_test_due = is_old or is_in_future(state.tested_ns, now_ns())
            kinds: list[JobKind] = ["save", "test"] if is_test_due else ["save"]
            self._results.background.spawn(self._run_unattended(*kinds), what="scheduled backup")
