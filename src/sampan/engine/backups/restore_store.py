"""Own the records of unfinished restores. Each change is on disk before it takes effect.

The running restore is the last record. Its job reports each step here and waits for the response,
so no step happens without its stored mark.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress

from msgspec.structs import replace

from sampan.engine.backups import restore_record
from sampan.engine.backups.model import BackupRequest
from sampan.engine.backups.restore_record import (
    RestorePlan,
    RestoreRecord,
    RestoreState,
    StagedItem,
)
from sampan.engine.backups.results import BackupResults
from sampan.engine.backups.unrestored import block_unrestored
from sampan.engine.containers.record import Container
from sampan.engine.jobs.store import JobStore
from sampan.errors import Conflict, SystemFailed
from sampan.lib.concurrency.failpoints import StoppingPoint, pass_point

_Change = Callable[[], list[RestoreRecord]]


class RestoreStore:
    """The methods that change a record raise OSError if the record can't be written."""

    def __init__(self, results: BackupResults, jobs: JobStore) -> None:
        self._results = results
        self._jobs = jobs
        self._write_lock = asyncio.Lock()
        self._refresh_lock = asyncio.Lock()  # an older list of jobs would show a new job as removed
        self.records: list[RestoreRecord] = []

    async def load(self) -> None:
        """Read the records, and migrate the restores that an earlier release left unfinished.

        Publishes `restore-failed` for a migrated restore that was interrupted.
        """
        results = self._results
        self.records = await results.workers.run(restore_record.read_restores, results.directory)
        if converted := restore_record.convert_legacy_state(results.state):
            existing = {record.backup for record in self.records}
            added = [record for record in converted if record.backup not in existing]
            await self._commit(lambda: added + self.records)
            results.state.legacy_starts = {}
            results.state.legacy_start_backups = {}
            await results.store()
            for record in added:
                if record.unreported_error:  # the event reopens a dismissed problem
                    results.events.publish("backup", "restore-failed", record.backup)

    def find_running(self) -> RestoreRecord | None:
        return next((record for record in self.records if record.state == "running"), None)

    def get_running(self) -> RestoreRecord:
        """Return the running restore. Raises Conflict if there is none."""
        if running := self.find_running():
            return running
        raise Conflict("no restore is running")

    def list_ended(self) -> list[RestoreRecord]:
        return [record for record in self.records if record.state != "running"]

    def is_awaiting_start(self, container: Container) -> bool:
        """Return whether a restore has yet to start the container, so prune must skip it."""
        known_ids = {record.starts.get(container.name) for record in self.records}
        return bool(known_ids & {"", container.id}) and not container.state.started_ns

    async def begin(self, request: BackupRequest) -> None:
        """Store a new restore, or count one more attempt of the interrupted restore."""
        if self.find_running():
            await self._change_running(lambda record: replace(record, resumes=record.resumes + 1))
        else:
            await self._commit_step(lambda: [*self.records, RestoreRecord(request=request)])

    async def add_plan(self, plan: RestorePlan) -> None:
        await self._change_running(lambda record: restore_record.add_plan(record, plan))

    async def mark_staged(self, staged: StagedItem) -> None:
        await self._change_running(lambda record: restore_record.mark_staged(record, staged))

    async def mark_done(self, names: Sequence[str]) -> None:
        """Mark data as restored, also for earlier restores. Raises Conflict if none is running."""

        def change() -> list[RestoreRecord]:
            records = [*self.list_ended(), self.get_running()]
            return [restore_record.mark_done(record, names) for record in records]

        await self._commit_step(change)

    async def finish(self, *, is_aborted: bool = False, unreported_error: str = "") -> None:
        """Finish the running restore.

        Its record remains only if something is outstanding. Earlier records lose the work that this
        restore took over. Raises Conflict if no restore is running.
        """
        state: RestoreState = "aborted" if is_aborted else "failed"

        def change() -> list[RestoreRecord]:
            ended = restore_record.mark_ended(self.get_running(), state, unreported_error)
            earlier = [
                restore_record.remove_superseded(record, ended) for record in self.list_ended()
            ]
            return [*earlier, ended]

        await self._commit_step(change)

    def fail_in_memory(self, error: OSError) -> None:
        """Fail the running restore in memory only. Its data remains blocked, as it is on disk."""
        if running := self.find_running():
            failed = restore_record.mark_ended(running, "failed", SystemFailed(error).message)
            self.records = [*self.list_ended(), failed]

    async def abort_failed(self) -> None:
        """Mark all failed restores as aborted, which unblocks their data."""

        def abort(record: RestoreRecord) -> RestoreRecord:
            is_failed = record.state == "failed"
            return restore_record.mark_ended(record, "aborted") if is_failed else record

        await self._commit(lambda: list(map(abort, self.records)))

    async def forget_unblocked(self) -> None:
        """Forget the ended restores that keep no container from starting."""
        await self._commit(
            lambda: [
                record for record in self.records if record.state == "running" or record.blocked
            ]
        )

    async def refresh_starts(self) -> None:
        """Forget the containers and jobs that a restore no longer has to start; ignore OSError."""
        if not any(record.starts for record in self.records):
            return
        async with self._refresh_lock:
            stored_jobs = await self._results.workers.run(self._jobs.load)
            jobs = [stored.job for stored in stored_jobs]
            unstarted = {f"job {job.name}": job.id if job.paused else None for job in jobs}
            for container in self._results.registry.list():
                unstarted[container.name] = None if container.state.started_ns else container.id

            def change() -> list[RestoreRecord]:
                return [restore_record.update_starts(record, unstarted) for record in self.records]

            # A full disk mustn't hide the problem; the next refresh retries.
            with suppress(OSError):
                await self._commit(change)

    async def _change_running(self, change: Callable[[RestoreRecord], RestoreRecord]) -> None:
        """Commit a change to the running restore's record. Raises Conflict if none is running."""
        await self._commit_step(lambda: [*self.list_ended(), change(self.get_running())])

    async def _commit_step(self, change: _Change) -> None:
        """Commit the change between two stopping points, at which tests can interrupt it."""
        await pass_point(StoppingPoint.RESTORE_COMMITTING)
        await self._commit(change)
        await pass_point(StoppingPoint.RESTORE_COMMITTED)

    async def _commit(self, change: _Change) -> None:
        """Store the records that `change` returns under the lock, even if cancelled."""
        await self._results.background.run_to_completion(
            self._write(change), what="record of a restore"
        )

    async def _write(self, change: _Change) -> None:
        """Store the records that remain open, and update which data blocks container starts."""
        results = self._results
        async with self._write_lock:
            records = [record for record in change() if record.is_open]
            if records != self.records:
                await results.workers.run(restore_record.write_restores, results.directory, records)
                await block_unrestored(results.claims, records)
                self.records = records
