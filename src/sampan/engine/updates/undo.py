"""Undo an update whose new container didn't take over.

    stop it -> revert its data -> COMMIT (role `undone`) -> start the old one -> wait until that
    is ready -> notify the history and the recorder -> remove the new one

Until the commit the old container can't be started. The next daemon repeats any step.
"""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from msgspec import Struct
from msgspec.structs import replace

from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import ROLE_REVERTED, ROLE_STOP_FIRST, Container
from sampan.engine.containers.registry import NoSuchContainer
from sampan.engine.containers.run.remove import RemovalInProgress, Remover
from sampan.engine.containers.run.stop import Stopper
from sampan.engine.containers.update_policy import read_policy
from sampan.engine.readiness.excerpts import FailureExcerpts, format_diagnosis, format_log_lines
from sampan.engine.updates.changed_data import ChangedData, UnresolvedData
from sampan.engine.updates.gate import UpdateGate
from sampan.engine.updates.history.histories import ProjectHistories
from sampan.engine.updates.outcomes import (
    add_served_clients_warning,
    can_revert,
    carry_dependency_writes,
    describe_outcomes,
    get_history_name,
    has_dependency_snapshot,
    list_unresolved,
    list_written_dependencies,
    make_version_key,
    merge_outcomes,
)
from sampan.engine.updates.readiness import ReadinessWatch, UpdateCancelled, check_not_cancelled
from sampan.engine.updates.revert import DataReverter
from sampan.errors import Conflict, NotFound, NotModified, SampanError, SystemFailed
from sampan.lib.concurrency.failpoints import StoppingPoint, pass_point
from sampan.wire.projects.replacement import DataOutcome, DataResult, FailedUpdate
from sampan.wire.recorder.records import Diagnosis

_INTERRUPTED_REASON = "the engine stopped during the update"


class DataReport(Struct, frozen=True):
    """The data outcomes and their description. Earlier versions stored only the description."""

    outcomes: Sequence[DataOutcome] = ()
    text: str = ""
    command: str = ""  # reverts the data that remains changed
    is_problem: bool = False
    is_rollback: bool = False  # the deploy that it undoes may have a snapshot

    @property
    def has_residual_changes(self) -> bool:
        """Return whether the data may differ from its state before the update."""
        if not self.outcomes:
            return bool(self.text)
        return any(outcome.Result is not DataResult.REVERTED for outcome in self.outcomes)

    @property
    def alert_text(self) -> str:
        """Return the text for the recorder, with the restore command if no data is CHANGED.

        Changed data gets a separate alert.
        """
        if self.command and not can_revert(self.outcomes):
            advice = "if needed, this restores the data from before the update"
            return f"{self.text}; {advice}: {self.command}"
        return self.text

    def format_paragraph(self) -> str:
        """Return the "Data:" paragraph of an error message, or "" without `text`.

        It starts with a newline, and ends with the revert command or a hint about backups, if any.
        """
        if not self.text:
            return ""
        text = self.alert_text
        if can_revert(self.outcomes):
            text += f"; to revert it, run: {self.command}"
        if self.command:
            text += "\nThat command also reverts what anyone else has written since the snapshot."
        elif not self.is_rollback and list_written_dependencies(self.outcomes):
            text += "; without `snapshot: true`, only a backup can restore that data"
        return f"\nData: {text}"


class ReplaceFailed(Conflict):
    """An update failed and was undone. `down_reason` says why the old version isn't serving."""

    def __init__(
        self,
        name: str,
        reason: str,
        log_lines: list[str],
        data: DataReport,
        down_reason: str,
        *,
        diagnosis: Diagnosis | None = None,
    ) -> None:
        result = (
            f"failed, and THE SERVICE IS DOWN, as {down_reason}" if down_reason else "was undone"
        )
        details = (
            f"{format_log_lines(log_lines)}{data.format_paragraph()}{format_diagnosis(diagnosis)}"
        )
        super().__init__(f"the update of {name} {result}: {reason}{details}")
        self.reason = reason
        self.log_lines = log_lines
        self.data = data
        self.is_down = bool(down_reason)


class UpdateUndo(ContainerOperation, kw_only=True):
    stopper: Stopper
    remover: Remover
    excerpts: FailureExcerpts
    watch: ReadinessWatch
    data_reverter: DataReverter
    changed_data: ChangedData
    histories: ProjectHistories
    gate: UpdateGate

    async def undo(
        self, new: Container, reason: str | None, *, is_cancelled: bool = False
    ) -> ReplaceFailed | UpdateCancelled:
        """Remove a successor, revert its data, restart the old container, and return the error.

        The caller raises that error. The failure is recorded in the history and reported to the
        recorder. `reason` says how the new version failed; None if an earlier daemon exited during
        the update. With `is_cancelled`, `reason` says why the update was cancelled, and no alert is
        sent unless the service is down.
        """
        lines = await self.excerpts.read_last_lines(new)
        cancel_reason = reason if reason and is_cancelled else self._find_cancel_reason(new)
        is_release_bad = reason is not None and not cancel_reason
        diagnosis = await self.excerpts.diagnose(new) if is_release_bad else None
        is_discarded = (self.registry.find(new.id) or new).replacement_state.is_discarded
        with suppress(NotModified, NotFound):
            await self.stopper.stop(new.id, 0 if is_discarded else None)
        await pass_point(StoppingPoint.UNDOING)
        data = DataReport()
        down_reason = ""
        if old := self.registry.find(new.replacement_state.other):
            data = await self._revert_data(old, new, is_interrupted=reason is None)
            await pass_point(StoppingPoint.REVERTED)
            if new.replacement_state.role in {ROLE_STOP_FIRST, ROLE_REVERTED}:
                down_reason = await self._restart_old(self.registry.find(new.id) or new)
            # It may have migrated a shared database.
            elif is_release_bad and new.replacement_state.is_start_first:
                outage = await self.watch.find_outage(old, self.registry.find(new.id) or new)
                down_reason = outage and f"the old container {outage}"
        is_interrupted = reason is None
        reason = reason or _INTERRUPTED_REASON
        if old := self.registry.find(new.replacement_state.other):
            # The problem of a service that its owner has stopped during the undo would never close.
            is_stopped = (self.registry.find(new.id) or new).replacement_state.is_cancelled
            if down_reason or (is_release_bad and not is_stopped):
                details = {"image": new.image_name, "image_id": new.image_id, "new": new.id}
                details |= {
                    "reason": reason,
                    "data": data.alert_text,
                    "down": down_reason and "true",
                    "rollback": "true" if self.histories.is_rolled_back(old) else "",
                }
                self.events.record_failure(old, "update_failed", diagnosis, **details)
            failure = _make_failure_record(old, cancel_reason or reason, data)
            await self.histories.record_failure(
                old, new, replace(failure, IsInterrupted=is_interrupted)
            )
        old_exists = new.replacement_state.other in self.registry  # protects inherited volumes
        with suppress(NotFound, RemovalInProgress):
            await self.remover.remove(new.id, force=True, volumes=old_exists)
        self.events.hidden_ids.discard(new.id)
        self.gate.forget(new.id)
        await self.changed_data.expire_snapshots()
        name = new.display_name
        if cancel_reason:
            return UpdateCancelled(
                f"the update of {name} was undone: {cancel_reason}{data.format_paragraph()}"
            )
        return ReplaceFailed(name, reason, lines, data, down_reason, diagnosis=diagnosis)

    def _find_cancel_reason(self, new: Container) -> str:
        """Return why a user's action has cancelled the update, or ""."""
        try:
            check_not_cancelled(new.id, self.registry)
        except UpdateCancelled as error:
            return error.message
        return ""

    async def _revert_data(
        self, old: Container, new: Container, *, is_interrupted: bool
    ) -> DataReport:
        """Revert a stopped successor's data once, where safe, and return a report.

        Marks a stop-first successor as undone, and deletes the snapshots that equal the data. The
        report includes the unresolved outcomes of earlier failures.
        """
        current = self.registry.find(new.id)  # a user may have removed it
        new = current or new
        outcomes: Sequence[DataOutcome] | None = new.replacement_state.outcomes
        change = self.histories.find_change(old)
        if new.replacement_state.role != ROLE_REVERTED:
            # A daemon may have exited between starting the container and recording the start.
            may_have_run = new.state.started_ns or is_interrupted or current is None
            outcomes = await self.data_reverter.run(new, change) if may_have_run else []
            if await self.gate.may_have_served(new):
                outcomes = add_served_clients_warning(outcomes)
        if outcomes is None:
            return DataReport(text=new.replacement_state.report)
        if new.replacement_state.role == ROLE_STOP_FIRST:
            with suppress(NoSuchContainer):
                await self.registry.update_best_effort(
                    new.id, partial(_mark_undone, outcomes=outcomes)
                )
        await self.data_reverter.drop_snapshots(new, outcomes)
        earlier = await self.changed_data.find_unresolved(old)
        is_problem = bool(earlier.outcomes) or _is_problem(new, outcomes)
        outcomes = merge_outcomes(earlier.outcomes, outcomes)
        last_two_changes = self.histories.list_entries(old.history_key)[-2:]
        outcomes = carry_dependency_writes(last_two_changes, outcomes)
        unresolved = UnresolvedData(outcomes, change.Number if change else 0)
        command = ""
        if can_revert(outcomes) or has_dependency_snapshot(outcomes):
            command = await self.changed_data.make_rollback_command(old, unresolved)
        return DataReport(
            outcomes,
            describe_outcomes(outcomes),
            command,
            is_problem,
            self.histories.is_rolled_back(old),
        )

    async def _restart_old(self, new: Container) -> str:
        """Start the old container unless a user stopped it; return why it isn't ready, or "".

        Opens its gate and waits for readiness. If a user requests a stop meanwhile, stops it again.
        """
        try:
            old = self.registry.get(new.replacement_state.other)
            await self.gate.open(old)  # the update may have failed while requests were finishing
            # A killed daemon may have left its stop unfinished.
            if not new.replacement_state.is_cancelled and (
                old.state.manually_stopped or not old.state.pid
            ):
                await self.stopper.restart(old.id)
            await self.watch.await_ready(self.registry.get(old.id), new)
        except (UpdateCancelled, NoSuchContainer):
            if (self.registry.find(new.id) or new).replacement_state.is_cancelled:
                with suppress(NotModified, NotFound):
                    await self.stopper.stop(new.replacement_state.other)
        except SampanError as error:
            return f"the old container {error.message}"
        except OSError as error:
            return f"the old container can't be checked: {SystemFailed(error).message}"
        return ""


def _is_problem(new: Container, outcomes: Sequence[DataOutcome]) -> bool:
    """Return whether unreverted data needs the user's decision.

    Always False with the policy `share-volumes: true` or `snapshot: false`.
    """
    policy = read_policy(new.control_labels)
    has_decided = policy.share_volumes or policy.snapshot == "false"
    return bool(list_unresolved(outcomes)) and not has_decided


def _make_failure_record(old: Container, reason: str, data: DataReport) -> FailedUpdate:
    return FailedUpdate(
        Service=get_history_name(old),
        Version=make_version_key(old),
        Reason=reason,
        LeftTraces=data.has_residual_changes,
        Data=list(data.outcomes),
        IsProblem=data.is_problem,
    )


def _mark_undone(new: Container, *, outcomes: Sequence[DataOutcome]) -> Container:
    return replace(
        new,
        replacement=replace(new.replacement_state, role=ROLE_REVERTED, outcomes=tuple(outcomes)),
    )
