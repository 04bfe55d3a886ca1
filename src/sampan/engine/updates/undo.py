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

from sampan.engine.containers.io.logs import LogReading, LogSelection
from sampan.engine.containers.record import AFTER, UNDONE, Container
from sampan.engine.containers.registry import NoSuchContainer
from sampan.engine.containers.run.remove import RemovalInProgress, Remover
from sampan.engine.containers.run.stop import Stopper
from sampan.engine.containers.symptoms import SymptomKind, find_symptom
from sampan.engine.containers.verb import ContainerVerb
from sampan.engine.updates.changed_data import ChangedData, UnsettledData
from sampan.engine.updates.gate import UpdateGate
from sampan.engine.updates.history import ProjectHistories
from sampan.engine.updates.outcomes import (
    carry_over,
    describe_outcomes,
    has_dependency_snapshot,
    has_way_back,
    list_unsettled,
    name_in_history,
    name_version,
    note_served_clients,
)
from sampan.engine.updates.policy import read_policy
from sampan.engine.updates.readiness import ReadinessWatch, UpdateCalledOff, check_wanted
from sampan.engine.updates.set_back import SetBack
from sampan.errors import Conflict, NotFound, NotModified, SampanError, SystemFailed
from sampan.lib.concurrency.failpoints import StoppingPoint, pass_point
from sampan.wire.projects.replacement import DataOutcome, DataResult, FailedUpdate
from sampan.wire.recorder.records import Diagnosis

LOG_LINES = 20
_INTERRUPTED = "the engine stopped during the update"


class DataReport(Struct, frozen=True):
    """The data outcomes and their description. Earlier versions stored only the description."""

    outcomes: Sequence[DataOutcome] = ()
    text: str = ""
    command: str = ""  # reverts the data that remains changed
    is_problem: bool = False

    @property
    def has_traces(self) -> bool:
        """Return whether the data may differ from its state before the update."""
        if not self.outcomes:
            return bool(self.text)
        return any(outcome.Result is not DataResult.SET_BACK for outcome in self.outcomes)

    @property
    def alert_text(self) -> str:
        """Return the text for the recorder. Changed data gets a separate alert."""
        if self.command and not has_way_back(self.outcomes):
            advice = "if needed, this restores the data from before the update"
            return f"{self.text}; {advice}: {self.command}"
        return self.text

    def quote(self) -> str:
        """Return the "Data:" paragraph of an error message, or ""."""
        if not self.text:
            return ""
        text = self.alert_text
        if has_way_back(self.outcomes):
            text += f"; to revert it, run: {self.command}"
        if self.command:
            text += "\nThat command also reverts what anyone else has written since the snapshot."
        elif any(outcome.Result is DataResult.OF_DEPENDENCY for outcome in self.outcomes):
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
        down: str,
        *,
        diagnosis: Diagnosis | None = None,
    ) -> None:
        result = f"failed, and THE SERVICE IS DOWN, as {down}" if down else "was undone"
        details = f"{quote_log(log_lines)}{data.quote()}{quote_diagnosis(diagnosis)}"
        super().__init__(f"the update of {name} {result}: {reason}{details}")
        self.reason = reason
        self.log_lines = log_lines
        self.data = data
        self.is_down = bool(down)


def quote_log(lines: list[str]) -> str:
    return "\n  ".join(["; its last log lines:", *lines]) if lines else ""


def quote_diagnosis(diagnosis: Diagnosis | None) -> str:
    return f"\n{diagnosis.text}" if diagnosis else ""


class UpdateUndo(ContainerVerb, kw_only=True):
    stopper: Stopper
    remover: Remover
    logs: LogReading
    watch: ReadinessWatch
    set_back: SetBack
    changed_data: ChangedData
    histories: ProjectHistories
    gate: UpdateGate

    async def read_last_lines(self, container: Container) -> list[str]:
        lines: list[str] = []
        with suppress(SampanError, OSError):  # its log driver can't be read
            async for batch in self.logs.records(container, LogSelection(tail=LOG_LINES)):
                lines += [entry.log.rstrip()[:500] for entry in batch]
        return lines

    async def diagnose(self, container: Container) -> Diagnosis | None:
        """Return why a container has failed or has not become ready, if that is known."""
        container = self.registry.find(container.id) or container
        symptom = find_symptom(container.state, SymptomKind.NOT_READY)
        return await self.live.diagnose(container, symptom) if symptom else None

    async def undo(
        self, new: Container, reason: str | None, *, is_called_off: bool = False
    ) -> ReplaceFailed | UpdateCalledOff:
        """Remove a successor, revert its data, restart the old container, and return the error.

        The caller raises that error. The failure is recorded in the history and reported to the
        recorder. `reason` says how the new version failed; None if an earlier daemon exited during
        the update. With `is_cancelled`, `reason` says why the update was cancelled, and no alert is
        sent unless the service is down.
        """
        lines = await self.read_last_lines(new)
        called_off = reason if reason and is_called_off else self._find_call_off(new)
        is_release_bad = reason is not None and not called_off
        diagnosis = await self.diagnose(new) if is_release_bad else None
        with suppress(NotModified, NotFound):
            await self.stopper.stop(new.id)
        await pass_point(StoppingPoint.UNDOING)
        data = DataReport()
        down = ""
        if old := self.registry.find(new.part.other):
            data = await self._settle_data(old, new, is_interrupted=reason is None)
            await pass_point(StoppingPoint.SET_BACK)
            if new.part.role in {AFTER, UNDONE}:
                down = await self._bring_back(self.registry.find(new.id) or new)
            elif is_release_bad and new.part.is_beside:  # it may have migrated a shared database
                outage = await self.watch.find_outage(old, self.registry.find(new.id) or new)
                down = outage and f"the old container {outage}"
        is_interrupted = reason is None
        reason = reason or _INTERRUPTED
        if old := self.registry.find(new.part.other):
            # The problem of a service that its owner has stopped during the undo would never close.
            is_stopped = (self.registry.find(new.id) or new).part.called_off
            if down or (is_release_bad and not is_stopped):
                facts = {"image": new.image_name, "image_id": new.image_id, "new": new.id}
                facts |= {"reason": reason, "data": data.alert_text, "down": down and "true"}
                self.events.note_failure(old, "update_failed", diagnosis, **facts)
            failure = _describe_failure(old, called_off or reason, data)
            await self.histories.note_failure(
                old, new, replace(failure, IsInterrupted=is_interrupted)
            )
        is_used = new.part.other in self.registry  # protects inherited volumes
        with suppress(NotFound, RemovalInProgress):
            await self.remover.remove(new.id, force=True, volumes=is_used)
        self.events.hidden.discard(new.id)
        self.gate.forget(new.id)
        await self.changed_data.expire_snapshots()
        name = new.known_name
        if called_off:
            return UpdateCalledOff(f"the update of {name} was undone: {called_off}{data.quote()}")
        return ReplaceFailed(name, reason, lines, data, down, diagnosis=diagnosis)

    def _find_call_off(self, new: Container) -> str:
        """Return why a user's action has cancelled the update, or ""."""
        try:
            check_wanted(new.id, self.registry)
        except UpdateCalledOff as error:
            return error.message
        return ""

    async def _settle_data(
        self, old: Container, new: Container, *, is_interrupted: bool
    ) -> DataReport:
        """Revert a stopped successor's data once, where safe, and return a report.

        Marks a stop-first successor as undone, and deletes the snapshots that equal the data.
        """
        present = self.registry.find(new.id)  # a user may have removed it
        new = present or new
        outcomes: Sequence[DataOutcome] | None = new.part.outcomes
        change = self.histories.find_change(old)
        if new.part.role != UNDONE:
            # A daemon may have exited between starting the container and recording the start.
            may_have_run = new.state.started_ns or is_interrupted or present is None
            outcomes = await self.set_back.run(new, change) if may_have_run else []
            if await self.gate.may_have_served(new):
                outcomes = note_served_clients(outcomes)
        if outcomes is None:
            return DataReport(text=new.part.report)
        if new.part.role == AFTER:
            with suppress(NoSuchContainer):
                await self.registry.update_anyway(new.id, partial(_mark_undone, outcomes=outcomes))
        await self.set_back.drop_snapshots(new, outcomes)
        earlier = await self.changed_data.find_unsettled(old)
        is_problem = bool(earlier.outcomes) or _is_problem(new, outcomes)
        outcomes = carry_over(earlier.outcomes, outcomes)
        unsettled = UnsettledData(outcomes, change.Number if change else 0)
        command = ""
        if has_way_back(outcomes) or has_dependency_snapshot(outcomes):
            command = await self.changed_data.make_command(old, unsettled)
        return DataReport(outcomes, describe_outcomes(outcomes), command, is_problem)

    async def _bring_back(self, new: Container) -> str:
        """Start the old container unless a user stopped it; return why it isn't ready, or ""."""
        try:
            old = self.registry.get(new.part.other)
            await self.gate.open(old)  # the update may have failed while requests were finishing
            # A killed daemon may have left its stop unfinished.
            if not new.part.called_off and (old.state.manually_stopped or not old.state.pid):
                await self.stopper.restart(old.id)
            await self.watch.await_ready(self.registry.get(old.id), new)
        except (UpdateCalledOff, NoSuchContainer):
            if (self.registry.find(new.id) or new).part.called_off:
                with suppress(NotModified, NotFound):
                    await self.stopper.stop(new.part.other)
        except SampanError as error:
            return f"the old container {error.message}"
        except OSError as error:
            return f"the old container can't be checked: {SystemFailed(error).message}"
        return ""


def _is_problem(new: Container, outcomes: Sequence[DataOutcome]) -> bool:
    """Return whether changed data needs a decision; `share-volumes` or no snapshots opts out."""
    policy = read_policy(new.own_labels)
    has_decided = policy.share_volumes or policy.snapshot == "false"
    return bool(list_unsettled(outcomes)) and not has_decided


def _describe_failure(old: Container, reason: str, data: DataReport) -> FailedUpdate:
    return FailedUpdate(
        Service=name_in_history(old),
        Version=name_version(old),
        Reason=reason,
        LeftTraces=data.has_traces,
        Data=list(data.outcomes),
        IsProblem=data.is_problem,
    )


def _mark_undone(new: Container, *, outcomes: Sequence[DataOutcome]) -> Container:
    return replace(new, succession=replace(new.part, role=UNDONE, outcomes=tuple(outcomes)))
