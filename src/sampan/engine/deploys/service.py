"""Begin, resume, cancel and finish the changes of all projects: at most one for each project.

    admit -> COMMIT the intent -> run the steps -> write the result -> delete the intent
                                                    '-> or replace it with an automatic rollback

A change belongs to the daemon, so it continues without its client. The exception is a plain `up`,
whose client runs the steps itself: that change finishes with the client's request.
"""

import asyncio
import logging
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from msgspec import field
from msgspec.structs import replace

from sampan.deploys.model import CancelMode, ChangeProgress
from sampan.engine.causes import ENGINE, caused_by, caused_by_client
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.deploys.actions import StepActions
from sampan.engine.deploys.admission import ChangeAdmission
from sampan.engine.deploys.change_run import ChangeRun
from sampan.engine.deploys.containers import ChangeContainers, wait_until
from sampan.engine.deploys.data import ChangeData
from sampan.engine.deploys.journal import ChangeJournal
from sampan.engine.deploys.model import ChangeIntent, ProjectChanged
from sampan.engine.deploys.outcome import explain_rollback_risk, needs_rollback
from sampan.engine.deploys.reports import ReleaseReports
from sampan.engine.deploys.rollbacks.choice import find_undelivered
from sampan.engine.deploys.rollbacks.planner import RollbackPlanner
from sampan.engine.deploys.running import RunningChanges, describe_running
from sampan.engine.findings import ProblemFinding
from sampan.engine.updates.data_rollback import DataRollback
from sampan.engine.updates.history.changes import find_release_before, has_effect
from sampan.engine.updates.history.histories import ProjectHistories
from sampan.engine.updates.project import get_service
from sampan.engine.updates.retention import map_rollback_images
from sampan.errors import Conflict, SampanError, SystemFailed
from sampan.lib.go import gotime
from sampan.lib.ids import ContainerId, random_id
from sampan.lib.log import fields
from sampan.lib.units import NANOS
from sampan.wire.projects.deploys import (
    ChangeDriver,
    DeployRequest,
    DeployTarget,
    DiscardResult,
    ProjectHead,
    RollbackPreview,
    RollbackRequest,
    RunningChangeView,
)
from sampan.wire.projects.replacement import ROLLBACK, ChangeState
from sampan.wire.recorder.records import Advice

log = logging.getLogger(__name__)

CLIENT_LOST = "the client disconnected"


class DeployService(ContainerOperation, kw_only=True):
    """Owns the running changes. A project is locked while its key is in `_runs` or `_admitting`."""

    journal: ChangeJournal
    admission: ChangeAdmission
    actions: StepActions
    rollbacks: RollbackPlanner
    reports: ReleaseReports
    containers: ChangeContainers
    data: ChangeData
    data_rollback: DataRollback
    histories: ProjectHistories
    running: RunningChanges
    _runs: dict[str, ChangeRun] = field(default_factory=dict)  # by history key
    _admitting: set[str] = field(default_factory=set)

    async def resume(self) -> None:
        """Resume an earlier daemon's changes, and subscribe to stop requests, which abort changes.

        Client-driven changes are cancelled instead.
        """
        self.live.stop_request_observers.append(self._cancel_for_stop)
        for run in await self.journal.load():
            run.is_resumed = True
            self.data.prepare_resumption(run)
            if run.intent.driver is ChangeDriver.CLIENT:
                await run.cancel(CancelMode.YIELD, "the engine stopped")
            self._launch(run)

    # --- reading ----------------------------------------------------------------------------------

    def find_run(self, key: str) -> ChangeRun | None:
        return self._runs.get(key)

    def is_idle(self, key: str) -> bool:
        """Return whether no change of the project is running or being admitted."""
        return key not in self._runs and key not in self._admitting

    def check_idle(self, key: str) -> None:
        """Raise ProjectChanged if a change is running or being admitted."""
        if not self.is_idle(key):
            raise ProjectChanged(key)

    async def describe_head(self, key: str) -> ProjectHead:
        """Return the last and the running change.

        Aborts a client-driven change whose project has been removed, so that a stalled client
        cannot block the project. First waits for an admission in progress.
        """
        await wait_until(lambda: key not in self._admitting)
        run = self._runs.get(key)
        if run and run.intent.driver is ChangeDriver.CLIENT and not self.journal.list_members(key):
            await run.cancel(CancelMode.ABORT, "the project was removed")
        if run is None:
            return ProjectHead(Last=self._get_last_number(key))
        entry = run.intent.entry
        running = RunningChangeView(
            Id=entry.Id,
            Number=entry.Number,
            Command=entry.Command,
            Owner=entry.Owner,
            Seconds=max(0, gotime.now_ns() // NANOS - entry.Time),
            Activity=run.describe_activity(),
            Services=list(entry.Versions),
        )
        return ProjectHead(Last=self._get_last_number(key), Running=running)

    def _get_last_number(self, key: str) -> int:
        """Return the number of the project's last history entry, or 0 if it has none."""
        entries = self.histories.list_entries(key)
        return entries[-1].Number if entries else 0

    async def list_problems(self, *, is_automatic: bool) -> list[ProblemFinding]:
        """Return the projects between two releases, once automatic rollbacks are decided."""
        await wait_until(lambda: not any(run.has_ended for run in self._runs.values()))
        return await self.reports.list_problems(is_automatic=is_automatic)

    async def list_outages(self) -> list[ProblemFinding]:
        return list(filter(None, map(self.running.find_outage, self._runs.values())))

    async def list_advice(self) -> list[Advice]:
        return [describe_running(run) for run in self._runs.values() if not run.has_ended]

    def map_image_ages(self) -> dict[str, int]:
        """Map the images that prunes must keep to their age in releases.

        Besides the rollback images, those of running changes are included, with age 0.
        """
        ages = map_rollback_images(self.histories)
        for run in list(self._runs.values()):
            hooks = [hook for service in run.target.Services for hook in service.Hooks.PreStart]
            for member in [*run.target.containers, *hooks]:
                if template := member.Template:
                    mounts = template.Config.HostConfig.Mounts or ()
                    mounted = [mount.Source for mount in mounts if mount.Type == "image"]
                    ages |= dict.fromkeys([template.ImageId, *mounted], 0)
        return ages

    def is_changing(self, container: Container) -> bool:
        """Return whether a running change has the container's service in its target."""
        run = self._runs.get(container.history_key)
        if run is None or not container.kind.is_updated:
            return False
        return any(service.Name == get_service(container) for service in run.target.Services)

    # --- beginning --------------------------------------------------------------------------------

    def make_request(self, key: str, command: str, target: DeployTarget) -> DeployRequest:
        """Return a request for a target that was computed from the project's current state."""
        seen = [str(member.id) for member in self.journal.list_members(key)]
        return DeployRequest(
            Id=random_id(),
            Command=command,
            Target=target,
            Last=self._get_last_number(key),
            Seen=seen,
        )

    @contextmanager
    def _reserve(self, key: str) -> Iterator[None]:
        """Block other changes of the project during admission. Raises ProjectChanged if busy."""
        self.check_idle(key)
        self._admitting.add(key)
        try:
            yield
        finally:
            self._admitting.discard(key)

    async def deploy(
        self, key: str, request: DeployRequest, *, repository: str = "", digest: str = ""
    ) -> ChangeRun:
        """Store and begin a change. An automatic update names its `repository` and `digest`.

        Warnings become events of the run. A repeated request returns the running change. Raises
        ProjectChanged and the errors of `ChangeAdmission.admit`, with nothing changed.
        """
        if (run := self._runs.get(key)) and run.intent.entry.Id == request.Id:
            return run
        with self._reserve(key):
            intent, warnings = await self.admission.admit(key, request)
            entry = replace(intent.entry, Repository=repository)
            run = await self._commit(replace(intent, entry=entry, digest=digest))
        for warning in warnings:
            run.warn(warning)
        return run

    async def prepare_client_steps(self, run: ChangeRun) -> None:
        """Await the drains that a client's `stop` would cut short, and take the snapshots."""
        outgoing = [member.Id for member in run.target.containers if member.is_new and member.Id]
        for container in filter(None, map(self.registry.find, outgoing + run.target.Removals)):
            await self.containers.await_predecessors(run, container)
        await self.data.take_snapshots(run)

    async def record_change(self, key: str, request: DeployRequest) -> None:
        """Add a finished change that replaced nothing to the history, if it makes a new release.

        That includes a change that repairs a failure, or accepts what an unrecorded command did.
        Nothing is added while another change runs.
        """
        intent, _ = await self.admission.admit(key, request)
        progress = ChangeProgress(failures={"client": request.Error} if request.Error else {})
        run = ChangeRun(intent, progress, self.journal.save)
        has_new_job = any(job.Name not in intent.entry.JobImages for job in request.Target.Jobs)
        is_new = intent.entry.Versions or has_effect(intent.entry) or has_new_job
        is_accepted = run.is_complete and (
            self.journal.is_repair(run) or self.journal.adopts_modified(run)
        )
        if key not in self._runs and (is_new or is_accepted):
            await self.journal.record_result(run)

    async def preview_rollback(self, key: str, request: RollbackRequest) -> RollbackPreview:
        """Return what a rollback would do. Raises the errors that would prevent it.

        If the same rollback finished without its client, the preview says only that
        (`Undelivered`).
        """
        self.rollbacks.check_no_running_migration(key)
        self.check_idle(key)
        if undelivered := find_undelivered(self.histories.list_entries(key), request):
            summary = (
                f"The previous rollback (change {undelivered.Number}) finished after its client "
                "disconnected. Nothing was changed now."
            )
            return RollbackPreview(Summary=summary, Undelivered=undelivered.Id)
        self.data_rollback.check_no_update(key)
        plan = await self.rollbacks.plan(key, request)
        if plan.data is None:
            return plan.preview
        return replace(plan.preview, Data=await self.data.preview_restore(key, plan.data))

    async def roll_back(self, key: str, request: RollbackRequest) -> ChangeRun:
        """Store and begin the rollback that `preview_rollback` has described.

        Raises ProjectChanged if the project has changed since, and the errors of
        `RollbackPlanner.plan`.
        """
        with self._reserve(key):
            if request.Last != self._get_last_number(key):
                raise ProjectChanged(key)
            return await self._commit(await self._admit_rollback(key, request))

    async def _admit_rollback(
        self, key: str, request: RollbackRequest, *, is_automatic: bool = False
    ) -> ChangeIntent:
        """Plan a rollback and return its intent, which is attributed to the current cause.

        Raises the errors of `RollbackPlanner.plan` and `ChangeAdmission.admit`.
        """
        plan = await self.rollbacks.plan(key, request)
        intent, _ = await self.admission.admit(key, self.make_request(key, ROLLBACK, plan.target))
        record = replace(plan.record, IsAutomatic=is_automatic)
        entry = replace(intent.entry, Id=request.Id or intent.entry.Id, Rollback=record)
        return replace(intent, entry=entry, data=plan.data)

    async def _commit(self, intent: ChangeIntent) -> ChangeRun:
        """Store the intent, add the history entry and run the change in the background.

        Returns the run. A failure to add the entry is ignored here, because the run tries again.
        """
        run = ChangeRun(intent, ChangeProgress(), self.journal.save)
        await self.journal.commit(run)
        with suppress(SampanError, OSError):  # `_run_steps` tries again
            await self.journal.begin_entry(intent)
        self._launch(run)
        return run

    # --- running ----------------------------------------------------------------------------------

    def _launch(self, run: ChangeRun) -> None:
        """Register the run as its project's running change, and run it in the background."""
        self._runs[run.intent.key] = run
        self.background.spawn(self._run_change(run), what=f"change of {run.intent.key}")

    async def _run_change(self, run: ChangeRun) -> None:
        """Run a change to completion, store its result, and delete its intent.

        If a failed atomic change is rolled back automatically, relays the rollback's events. Closes
        the run once its old containers have been removed. An incomplete change gets the project's
        state appended to its `summary`.
        """
        key = run.intent.key
        try:
            with caused_by_client(lambda: run.intent.cause):
                await self._run_steps(run)
                run.has_ended = True
                await self.journal.record_result(run)
                log.info(fields("change.ended", project=key, complete=run.is_complete))
                rollback = await self._roll_back_failure(run)
                if rollback is None:
                    with suppress(SampanError, OSError):  # the next daemon finds it finished
                        await self.journal.discard(key)
                    del self._runs[key]
                else:
                    await self._follow_rollback(run, rollback)
                if not run.is_complete:
                    run.summary += self.reports.describe_state(key)
                    run.summary += await self._advise_on_data(run)
                run.finished.set()
                await asyncio.gather(*run.drain_tasks)
                _report_rolled_back(run, rollback or run)
        finally:
            if self._runs.get(key) is run:
                del self._runs[key]
            run.close()

    async def _advise_on_data(self, run: ChangeRun) -> str:
        """After a failed rollback, return a line that advises `--with-data` if that is possible."""
        key = run.intent.key
        if not run.intent.entry.Rollback or run.intent.data or run.progress.cancel or key[0] == "/":
            return ""
        try:
            preview = await self.preview_rollback(key, RollbackRequest(WithData=True))
        except (SampanError, OSError):
            return ""
        command = f"sampan compose -p {key} rollback --with-data"
        advice = (
            f"\nIf the previous version can't use the current data, restore that too: {command}"
        )
        return advice if preview.Data.Snapshots else ""

    async def _run_steps(self, run: ChangeRun) -> None:
        """Ensure the history entry; then run the steps, or wait for the client that runs them.

        Unfinished replacements are cleaned up afterwards. Does nothing if the entry already has a
        result. An error in writing the entry is recorded as the run's failure.
        """
        entry = self.journal.find_entry(run.intent.key, run.intent.entry.Id)
        if entry and entry.State is not ChangeState.RUNNING:
            return
        try:
            await self.journal.begin_entry(run.intent)
        except (SampanError, OSError) as error:
            run.record_failure(
                "history", SystemFailed(error) if isinstance(error, OSError) else error
            )
            return
        if run.intent.driver is ChangeDriver.ENGINE:
            await run.run_steps(self.actions.perform)
            await self.actions.clean_up_replacements(run)
        elif not run.progress.cancel:
            await run.client_done.wait()

    async def _roll_back_failure(self, run: ChangeRun) -> ChangeRun | None:
        """Begin the automatic rollback of a failed atomic change, or return None.

        If a rollback is needed but unsafe or impossible, sets `run.summary` to the reason. A
        project's first deploy is never rolled back.
        """
        key = run.intent.key
        entries = self.histories.list_entries(key)
        if run.intent.entry.IsFirst or not needs_rollback(run, entries):
            return None
        hooks = {service.Name: service.Hooks for service in run.target.Services}
        if not (reason := explain_rollback_risk(entries)):
            try:
                request = RollbackRequest(Hooks=hooks)
                with caused_by(ENGINE):  # the client of the failed change didn't ask for this
                    intent = await self._admit_rollback(key, request, is_automatic=True)
                return await self._commit(intent)
            except (SampanError, OSError) as error:
                reason = str(error)
        run.summary = f"{key} was not rolled back automatically: {reason}\n"
        return None

    async def _follow_rollback(self, run: ChangeRun, rollback: ChangeRun) -> None:
        """Relay an automatic rollback's events to `run`, and put its result in `run.summary`."""
        key = run.intent.key
        number = run.intent.entry.Number
        release = find_release_before(self.histories.list_entries(key), number)
        run.warn(f"release {number} did not finish: rolling back to release {release}")
        async for event in rollback.follow():
            run.publish(event)
        if rollback.is_complete:
            run.summary = f"{key} is back at release {release}"
        else:
            reasons = "; ".join(rollback.progress.failures.values()) or "it was interrupted"
            run.summary = f"the automatic rollback did not finish either: {reasons}\n"

    # --- ending -----------------------------------------------------------------------------------

    async def cancel(self, key: str, identifier: str, *, for_rollback: bool) -> None:
        """Cancel a change if it is still running; an atomic change then rolls back.

        With `for_rollback`, no automatic rollback follows, a client-driven change is left running,
        and Conflict is raised if a migration is running.
        """
        await wait_until(lambda: key not in self._admitting)
        run = self._runs.get(key)
        if run is None or run.intent.entry.Id != identifier:
            return
        if for_rollback and run.intent.driver is ChangeDriver.CLIENT:
            return  # its client would continue, so the rollback waits until the client finishes
        if for_rollback:
            self.rollbacks.check_no_running_migration(key, run.migrations)
            await run.cancel(CancelMode.YIELD, "a rollback was requested")
        else:
            await run.cancel(CancelMode.INTERRUPT, "the user interrupted it")

    async def discard(self, key: str, *, force: bool) -> DiscardResult:
        """End the project's change at once, and wait until its updates have been undone."""
        await wait_until(lambda: key not in self._admitting)
        run = self._runs.get(key)
        result = await self.running.discard(key, run, force=force)
        if result.Number and run is None:  # a client can wait only for a stored change
            await wait_until(lambda: not self.data_rollback.find_update(key))
        return result

    async def finish(self, key: str, identifier: str, error: str) -> str:
        """Accept the result of a client-driven change, and wait until the change has finished.

        Returns the summary of a failure, or "". If the change is no longer running, only records
        that the client has received its result. A nonempty `error` is recorded as the change's
        failure.
        """
        run = self._runs.get(key)
        if run is None or run.intent.entry.Id != identifier:
            await self.journal.record_delivered(key, identifier)
            return ""
        if error:
            run.record_failure("client", Conflict(error))
        run.client_done.set()
        await run.await_closed()
        return run.summary

    async def _cancel_for_stop(self, identifier: ContainerId) -> None:
        """Abort an engine-driven change when a user stops or removes one of its containers.

        Then wait briefly for the change's running starts.
        """
        container = self.registry.find(identifier)
        if container is None or not self.is_changing(container):
            return
        run = self._runs[container.history_key]
        if run.intent.driver is ChangeDriver.ENGINE:  # else its own client stops containers
            await run.cancel(CancelMode.ABORT, f"{container.name} was stopped or removed")
            await run.await_starts()


def _report_rolled_back(run: ChangeRun, rollback: ChangeRun) -> None:
    """If `rollback` is a complete rollback, publish its containers' last events to `run`."""
    record = rollback.intent.entry.Rollback
    # The followers of an automatic rollback get these events from the change that failed.
    if record and rollback.is_complete and not (record.IsAutomatic and run is rollback):
        for service in rollback.target.Services:
            for member in service.Containers:
                if member.is_new and not service.IsMigration:
                    run.report(member.Name, "Rolled back", "done")
