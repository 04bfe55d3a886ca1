"""Perform the steps of a stack's change. Each continues from the phase that the release stores."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

from sampan.deploys.model import CancelMode, ChangeCancelled
from sampan.deploys.steps import DeployStep, StepKind
from sampan.errors import Conflict, SampanError
from sampan.swarm.control.logs import LogSource
from sampan.swarm.orchestrator.policies import JOB_MODES, get_mode
from sampan.swarm.releases import specs
from sampan.swarm.releases.cancellation import plan_cancellation
from sampan.swarm.releases.record import ServicePhase, ServiceProgress
from sampan.swarm.releases.run import ReleaseRun
from sampan.swarm.releases.waits import MAX_FIRST_STARTS, ServiceNotReady, ServiceWaits
from sampan.swarm.releases.writes import ChangedExternally, ServiceWrites
from sampan.swarm.store.interface import Change
from sampan.wire.projects.stacks import ServiceAction

_INSTALL_STEPS = frozenset({StepKind.START, StepKind.REPLACE})


class StackActions:
    def __init__(self, run: ReleaseRun, logs: LogSource) -> None:
        self._run = run
        self._target = run.release.target
        self._waits = ServiceWaits(run, logs)

    async def perform(self, run: ReleaseRun, step: DeployStep) -> None:
        """Perform a step. If another client interferes, cancel the change without a rollback."""
        try:
            await self._perform(step)
        except ChangedExternally as error:
            reason = error.message
            await run.commit(partial(plan_cancellation, mode=CancelMode.YIELD, reason=reason))
            raise ChangeCancelled(reason) from error

    async def finish_begun_steps(self) -> None:
        """Finish what an earlier leader had begun when the change failed or was cancelled."""
        run = self._run
        for step in run.steps.values():
            is_finished = step.id in run.progress.done or step.id in run.progress.failures
            has_begun = step.kind in _INSTALL_STEPS and step.service in run.release.status.services
            if has_begun and not is_finished:
                try:
                    with suppress(ChangeCancelled):
                        await self.perform(run, step)
                except SampanError as error:
                    run.record_failure(step.id, error)

    async def _perform(self, step: DeployStep) -> None:
        """Dispatch a step. CREATE has no work, because the swarm starts a service at once."""
        target = self._target
        match step.kind:
            case StepKind.AWAIT:
                await self._await_dependencies(step.service)
            case StepKind.START | StepKind.REPLACE:
                await self._install(step.service)
            case StepKind.DRAIN:
                await self._waits.await_stopped(target.services[step.service])
            case StepKind.VERIFY:
                await self._verify()
            case StepKind.SWITCH_JOBS:
                for job in self._run.target.Jobs:
                    await self._install(job.Name)
            case StepKind.REMOVE_CONFLICTS:
                await self._remove(target.early_removals)
            case StepKind.REMOVE_ORPHANS:
                await self._remove(self._run.target.Removals)

    async def _await_dependencies(self, name: str) -> None:
        """Wait for a changing service's unchanged dependencies. A rollback has no conditions."""
        target = self._target
        if name not in target.planned or target.returns_to:
            return
        unchanged = target.services.keys() - target.planned.keys()
        for dependency in target.services[name].DependsOn:
            if dependency.Required and dependency.Service in unchanged:
                await self._waits.await_available(target.services[dependency.Service])

    async def _verify(self) -> None:
        """Wait until the old tasks are gone, and check that the changed services still run."""
        for service in self._run.target.Services:
            if not service.is_unchanged:
                await self._waits.await_stopped(self._target.services[service.Name])
                await self._waits.await_available(self._target.services[service.Name])

    async def _remove(self, names: Sequence[str]) -> None:
        for name in names:
            await self._write(name, ServiceWrites.plan_removal)
        for name in names:
            await self._waits.await_stopped(self._target.previous[name])

    async def _install(self, name: str) -> None:
        """Install a service's new spec and wait for it; undo that if it fails or is discarded."""
        previous = self._target.previous.get(name)
        if previous and get_mode(previous.Spec) != get_mode(self._target.services[name].Spec):
            await self._remove([name])
        await self._write(name, ServiceWrites.plan_install)
        if self._get_progress(name).phase is ServicePhase.INSTALLING:
            await self._await_installation(name)
        if self._get_progress(name).phase is ServicePhase.REVERTING:
            await self._await_reversion(name)
        progress = self._get_progress(name)
        if progress.error:
            raise Conflict(progress.error)
        if progress.phase is not ServicePhase.READY:
            raise ChangeCancelled(self._run.release.status.cancel_reason)

    async def _await_installation(self, name: str) -> None:
        service = self._target.services[name]
        action = self._target.planned[name].Action
        max_starts = 1 if action is ServiceAction.UPDATE else MAX_FIRST_STARTS
        try:
            if action is ServiceAction.RUN or get_mode(service.Spec) not in JOB_MODES:
                revision = self._get_progress(name).revision
                await self._waits.await_ready(service, revision, max_starts)
        except ServiceNotReady as error:
            goal = "complete successfully" if specs.runs_once(service.Spec) else "become ready"
            reason = f"service {name} didn't {goal}: {error.message}"
            await self._write(name, lambda writes: writes.plan_undo(reason))
        except ChangeCancelled:
            await self._write(name, lambda writes: writes.plan_undo(""))
        else:
            await self._write(name, lambda writes: writes.plan_phase(ServicePhase.READY))

    async def _await_reversion(self, name: str) -> None:
        progress = self._get_progress(name)
        previous = self._target.previous[name]
        try:
            await self._waits.await_ready(previous, progress.revision, max_starts=1)
        except ServiceNotReady as error:
            raise Conflict(
                f"{progress.error}\nthe previous version of {name} is not ready either: "
                f"{error.message}".lstrip()
            ) from error
        await self._write(
            name, lambda writes: writes.plan_phase(ServicePhase.REVERTED, progress.error)
        )

    def _get_progress(self, name: str) -> ServiceProgress:
        return self._run.release.status.services[name]

    async def _write(self, name: str, plan: Callable[[ServiceWrites], list[Change]]) -> None:
        run = self._run
        await run.commit(
            lambda release: plan(ServiceWrites(run.store.tables, release, name, run.clock.now_ns()))
        )
