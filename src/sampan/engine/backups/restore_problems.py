"""Report unfinished restores in `status` and in alerts."""

from sampan.engine.backups.restore_record import RestoreRecord
from sampan.engine.backups.restore_runner import RestoreRunner
from sampan.engine.findings import ProblemFinding, ProblemWatch
from sampan.wire.recorder.records import Advice

_SUBJECT = "the restore"


class RestoreProblems:
    """A restore is a problem once it has failed, was aborted, or has lost its client."""

    def __init__(self, runner: RestoreRunner) -> None:
        self._runner = runner
        self._store = runner.store
        self._is_reported = False  # a client that attaches again doesn't resolve the problem
        self.watch = ProblemWatch(
            "restore", self._list_findings, "has nothing left to do", self._dismiss
        )

    async def list_advice(self) -> list[Advice]:
        """Return a notice of the data still to come, while a client follows a running restore."""
        running = self._store.find_running()
        if not (running and running.blocked and self._runner.has_client):
            return []
        titles = ", ".join(item.title for item in running.blocked)
        return [Advice(f"Backup {running.backup} is being restored; still to come: {titles}")]

    async def _list_findings(self) -> list[ProblemFinding]:
        """Update the records' pending starts, then return at most one finding.

        It describes all failed and aborted restores, or else a running restore that has lost its
        client, even if a client has attached since.
        """
        await self._store.refresh_starts()
        running = self._store.find_running()
        findings = []
        if ended := self._store.list_ended():
            detail = "; ".join([*map(_describe_ended, ended), _suggest_fix(ended)])
            findings = [ProblemFinding(_SUBJECT, "was left unfinished", detail)]
        elif running and (self._is_reported or not self._runner.has_client):
            detail = (
                f"{running.title} is still running; repeat the command to follow it, or give it "
                "up with `sampan restore --abort`"
            )
            findings = [ProblemFinding(_SUBJECT, "continued after an interruption", detail)]
        self._is_reported = bool(findings)
        return findings

    async def _dismiss(self, _subject: str) -> None:
        """Forget the ended restores that block no container."""
        await self._store.forget_unblocked()


def _describe_ended(record: RestoreRecord) -> str:
    """Say that the restore failed or was aborted, with its unseen error and outstanding work."""
    text = f"{record.title} {'was aborted' if record.state == 'aborted' else 'failed'}"
    if record.unreported_error:
        text += f" ({record.unreported_error})"
    outstanding = record.describe_outstanding()
    return f"{text}: it {outstanding}" if outstanding else text


def _suggest_fix(records: list[RestoreRecord]) -> str:
    """Return advice to run the restore again, with an alternative.

    That is to abort if data is blocked, to dismiss the alert if data is pending or an error is
    unseen, and otherwise to start or remove the containers.
    """
    if any(record.blocked for record in records):
        return "run the restore again, or give it up with `sampan restore --abort`"
    if any(record.pending or record.unreported_error for record in records):
        return "run the restore again, or accept the data with `sampan alerts dismiss restore`"
    return "run the restore again, or start or remove them"
