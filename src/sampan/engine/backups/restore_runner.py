"""Run a restore in a task of the daemon, which clients only follow.

A new restore and a resumed one take the same path: store the attempt, run the job, store the
result. The job reads the record, and skips what is done (backup_worker/restoring/progress.py).
"""

import asyncio
from collections.abc import AsyncGenerator, Callable
from contextlib import AbstractAsyncContextManager, aclosing

from msgspec import Struct, field
from msgspec.structs import replace

from sampan.engine.backups.job_process import NO_OUTCOME, encode_line, parse_outcome
from sampan.engine.backups.model import BackupRequest, JobOutcome
from sampan.engine.backups.restore_output import RestoreOutput
from sampan.engine.backups.restore_record import RestoreRecord
from sampan.engine.backups.restore_store import RestoreStore
from sampan.engine.backups.results import BackupResults
from sampan.errors import SystemFailed
from sampan.lib.structs import BaseComponent

_MAX_ATTEMPTS = 3  # without progress: the restore itself may be what brings the engine down
_BLOCKED_HINT = (
    "containers can't start on the data that wasn't restored: run the restore again, or give it up "
    "with `sampan restore --abort`"
)


class AbortedRestore(Struct, frozen=True):
    """The data and the containers that an aborted restore has left incomplete."""

    backup: str
    unrestored: list[str]
    unstarted: list[str]


class AbortReport(Struct, frozen=True):
    restores: list[AbortedRestore]
    is_problem_open: bool


class _Attempt(Struct):
    request: BackupRequest
    output: RestoreOutput = field(default_factory=RestoreOutput)
    outcome: JobOutcome = NO_OUTCOME
    task: asyncio.Task[None] | None = None
    job: asyncio.Task[None] | None = None
    is_aborted: bool = False
    aborted: AbortedRestore | None = None  # once the abort is stored


class RestoreRunner(BaseComponent, kw_only=True):
    results: BackupResults
    store: RestoreStore
    exclude_other_jobs: Callable[[], AbstractAsyncContextManager[None]]
    run_job: Callable[[BackupRequest], AsyncGenerator[bytes, None]]
    _attempt: _Attempt | None = None

    @property
    def is_running(self) -> bool:
        return self._attempt is not None

    @property
    def has_client(self) -> bool:
        return self._attempt is not None and self._attempt.output.has_client

    def is_running_request(self, request: BackupRequest) -> bool:
        """Return whether the running restore was started by the same command."""
        attempt = self._attempt
        return attempt is not None and attempt.request == replace(request, progress=True)

    def start(self, request: BackupRequest) -> None:
        """Start a restore, or resume the stored one. No restore may be running."""
        attempt = self._attempt = _Attempt(replace(request, progress=True))
        attempt.task = self.results.background.spawn(self._run(attempt), what="restore")

    def follow(self, request: BackupRequest) -> AsyncGenerator[bytes, None]:
        """Return the lines of the running restore."""
        assert self._attempt is not None
        return self._attempt.output.follow(with_progress=request.progress)

    async def abort(self, request: BackupRequest | None) -> AbortReport:
        """Abort all unfinished restores, or only the running one that `request` has started.

        Kills the job and unblocks the data, even if cancelled. Without `request`, publishes
        `restore-failed` for each restore that remains open.
        """
        return await self.results.background.run_to_completion(
            self._abort(request), what="abort of a restore"
        )

    async def suspend(self) -> None:
        """Stop the job and leave its record, so that the next daemon resumes the restore."""
        if attempt := self._attempt:
            tasks = [task for task in (attempt.task, attempt.job) if task]
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)

    async def _abort(self, request: BackupRequest | None) -> AbortReport:
        """Cancel the running job and wait for it; without `request`, abort failed restores too.

        In that case, publishes `restore-failed` for each restore that remains open.
        """
        aborted = []
        attempt = self._attempt
        if attempt and attempt.task and (request is None or self.is_running_request(request)):
            if attempt.job and not attempt.is_aborted:
                attempt.job.cancel()
            attempt.is_aborted = True
            await asyncio.wait([attempt.task])
            if attempt.aborted:
                aborted.append(attempt.aborted)
        if request is None:
            await self.store.refresh_starts()
            ended = list(map(_describe_aborted, self.store.list_ended()))
            await self.store.abort_failed()
            aborted += [restore for restore in ended if restore not in aborted]
            for record in self.store.list_ended():  # the event reopens a dismissed problem
                self.results.events.publish("backup", "restore-failed", record.backup)
        return AbortReport(aborted, any(record.state == "aborted" for record in self.store.records))

    async def _run(self, attempt: _Attempt) -> None:
        """Run one attempt while no other job runs, and always send an outcome to the clients.

        Stores the attempt and its result, and reports the outcome. If the record can't be written,
        the restore fails in memory. Cancellation leaves the record for the next daemon.
        """
        outcome = NO_OUTCOME
        try:
            async with self.exclude_other_jobs():
                try:
                    await self.store.begin(attempt.request)
                    await self._await_job(attempt)
                    outcome = await self._finish(attempt)
                except OSError as error:
                    self.store.fail_in_memory(error)
                    outcome = JobOutcome(error=SystemFailed(error).message)
                await self.results.record_outcome(outcome, is_user_request=True)
        except asyncio.CancelledError:
            hint = "it resumes the restore when it starts" if self.store.find_running() else ""
            outcome = JobOutcome(error="the engine is stopping", hint=hint)
            raise
        finally:
            self._attempt = None
            attempt.output.send(encode_line(outcome=outcome))

    async def _await_job(self, attempt: _Attempt) -> None:
        """Run the job, unless the restore is aborted or was resumed too often without progress.

        The latter sets an error as the attempt's outcome.
        """
        if self.store.get_running().resumes >= _MAX_ATTEMPTS:
            error = f"the engine stopped {_MAX_ATTEMPTS} times during the same step"
            attempt.outcome = JobOutcome(error=error)
        elif not attempt.is_aborted:
            attempt.job = self.results.background.spawn(self._read_job(attempt), what="restore job")
            await asyncio.wait([attempt.job])

    async def _read_job(self, attempt: _Attempt) -> None:
        """Run the job, forward its lines to the clients, and store its outcome in `attempt`."""
        try:
            async with aclosing(self.run_job(attempt.request)) as lines:
                async for line in lines:
                    if outcome := parse_outcome(line):
                        attempt.outcome = outcome
                    else:
                        attempt.output.send(line)
        except OSError as error:  # no process could be started
            attempt.outcome = JobOutcome(error=SystemFailed(error).message)

    async def _finish(self, attempt: _Attempt) -> JobOutcome:
        """Store the result of the restore, and return its outcome as checked against the record.

        An abort or outstanding work makes the outcome an error. An error that no client receives is
        stored as unseen.
        """
        await self.store.refresh_starts()
        record = self.store.get_running()
        outcome = replace(attempt.outcome, backup=attempt.outcome.backup or record.backup)
        if attempt.is_aborted:
            await self.store.finish(is_aborted=True)
            attempt.aborted = _describe_aborted(record)
            return JobOutcome(backup=record.backup, error="the restore was aborted")
        if not outcome.error and (outstanding := record.describe_outstanding()):
            hint = "" if record.pending else "start the containers that it kept, or remove them"
            outcome = replace(outcome, error=f"the restore {outstanding}", hint=hint)
        await self.store.finish(unreported_error="" if attempt.output.has_client else outcome.error)
        if record.pending and any(ended.blocked for ended in self.store.records):
            outcome = replace(outcome, hint=outcome.hint or _BLOCKED_HINT)
        return outcome


def _describe_aborted(record: RestoreRecord) -> AbortedRestore:
    unrestored = [item.title for item in record.pending]
    return AbortedRestore(record.backup, unrestored, sorted(record.starts))
