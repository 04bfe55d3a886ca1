"""Store the results of backups and restore tests, and report each as an event.

Failures also go to the log. The recorder sends these events to the backups' webhook.

An event's action is `save` or `test` only for a complete backup or a passed test. Its attribute
`result` has the `RunResult`, and `error` the reason of a failure.
"""

import asyncio
import logging
from contextlib import suppress
from pathlib import Path

import msgspec

from sampan.engine.backups.model import (
    BackupRun,
    BackupSettings,
    BackupState,
    JobOutcome,
    RunResult,
    read_record,
    write_record,
)
from sampan.engine.containers.operation import ContainerOperation
from sampan.lib.go.gotime import now_ns
from sampan.lib.log import fields

log = logging.getLogger(__name__)

_MAX_RETAINED_RUNS = 200
_NOUNS = {"save": "backup", "test": "restore test"}


class BackupResults(ContainerOperation, kw_only=True):
    """The owner of `state`, which it keeps in `directory`."""

    directory: Path
    state: BackupState = msgspec.field(default_factory=BackupState)
    _write_lock: asyncio.Lock = msgspec.field(default_factory=asyncio.Lock)

    async def load(self) -> None:
        self.state = await self.workers.run(read_record, self.directory / "state.json", BackupState)

    async def store(self) -> None:
        """Write `state` to disk, ignoring write errors."""
        async with self._write_lock:
            state = msgspec.to_builtins(self.state)
            with suppress(OSError):  # a full disk mustn't keep a failure from being reported
                await self.workers.run(write_record, self.directory / "state.json", state)

    async def read_settings(self) -> BackupSettings:
        return await self.workers.run(read_record, self.directory / "settings.json", BackupSettings)

    async def record_outcome(self, outcome: JobOutcome, *, is_user_request: bool = False) -> None:
        """Store the running job's outcome in `state`, clear `running`, and publish its event.

        A backup or test is added to the runs; a complete backup with an error also publishes
        `prune-failed`. A restore that chose a backup publishes `restore` or `restore-failed`. Other
        jobs and invalid user requests only log their error.
        """
        state = self.state
        backup = outcome.backup
        error = outcome.error
        kind, state.running = state.running, ""
        if kind not in _NOUNS or (outcome.is_rejected and is_user_request):
            await self.store()
            if error:
                log.warning(fields("backup.job_failed", kind=kind, reason=error))
            if kind == "restore" and backup:  # a failed one may have restored a part
                self.events.publish("backup", "restore-failed" if error else kind, backup)
        elif kind == "test":
            if backup:
                state.tested_ns = now_ns()
                suffix = f", {len(outcome.unverified)} not verified" if outcome.unverified else ""
                suffix += f", {len(outcome.untested)} not tested" if outcome.untested else ""
                state.tests[backup] = f"failed: {error}" if error else f"passed{suffix}"
                state.tests = dict(list(state.tests.items())[-_MAX_RETAINED_RUNS:])
                verified = {*state.verified_services, *outcome.verified_services}
                state.verified_services = sorted(verified)
            await self.record_run(kind, "failed" if error else "passed", backup, error)
        else:
            state.failure = "" if outcome.is_complete else error
            if backup:
                state.saved = outcome.saved
                state.unsaved = outcome.unsaved
                state.emptied = outcome.emptied
                state.dropped = outcome.dropped
            if not outcome.is_complete:
                await self.record_run(kind, "incomplete" if backup else "failed", backup, error)
                return
            await self.record_run(kind, "complete", backup)
            if error:
                await self._report_failure("prune-failed", backup, {"error": error})

    async def record_last_backup(self, outcome: JobOutcome) -> None:
        """Store what the repository reports about the last backup, unless one is already known.

        An outcome with an error is only logged.
        """
        if outcome.error:
            log.warning(fields("backup.not_recalled", reason=outcome.error))
        elif not self.state.is_last_backup_known:
            self.state.saved = outcome.saved
            self.state.last_good = outcome.last_good
            self.state.is_read_from_repository = True
            await self.store()

    async def record_run(
        self, kind: str, result: RunResult, backup: str = "", reason: str = ""
    ) -> None:
        """Store a finished backup or test among the last 200 runs, and publish its event.

        A complete backup becomes `last_good`. The action is `KIND` or `KIND-cancelled`; with a
        `reason` it is `KIND-failed` or `missed`, and the failure is logged too.
        """
        run = BackupRun(kind, result, now_ns(), backup, reason)
        self.state.runs = [*self.state.runs, run][-_MAX_RETAINED_RUNS:]
        if result == "complete":
            self.state.last_good = run
        await self.store()
        if not reason:
            action = f"{kind}-cancelled" if result == "cancelled" else kind
            self.events.publish("backup", action, backup, {"result": result})
            return
        verb = {"missed": "was missed", "incomplete": "is incomplete"}.get(result, "failed")
        attributes = {
            "result": result,
            "error": f"the {_NOUNS[kind]} {verb}: {reason}",
            "reason": reason,
        }
        await self._report_failure(
            "missed" if result == "missed" else f"{kind}-failed", backup, attributes
        )

    async def _report_failure(self, action: str, backup: str, attributes: dict[str, str]) -> None:
        """Report a failure in the log and as an event."""
        log.error(fields(f"backup {action}", reason=attributes["error"]))
        self.events.publish("backup", action, backup, attributes)
