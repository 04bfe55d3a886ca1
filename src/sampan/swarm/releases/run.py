"""Run a stored release with the step runner of projects, and store its progress in the swarm.

The planner sees each service as one container: a new service or a job is created and started, and
an existing service is replaced. Cron jobs are switched last.
"""

import asyncio
import logging
from collections.abc import Callable, Sequence

from msgspec.structs import replace

from sampan.deploys.model import ChangeCancelled, ChangePlan, ChangeProgress
from sampan.deploys.runner import StepRunner
from sampan.deploys.steps import plan_steps
from sampan.errors import SampanError
from sampan.lib.concurrency.clock import Clock
from sampan.lib.log import fields
from sampan.swarm.model import Release, generate_id
from sampan.swarm.reconciler import CONFLICT_RETRY_NS, UNAVAILABLE_RETRY_NS
from sampan.swarm.releases import specs
from sampan.swarm.releases.history import is_running
from sampan.swarm.releases.record import ReleaseTarget
from sampan.swarm.store.interface import Change, ObjectMissing, OutOfDate, Store, Update
from sampan.wire.projects.deploys import DeployTarget, TargetAction, TargetContainer, TargetService
from sampan.wire.projects.replacement import JobVersion, ProjectChange
from sampan.wire.projects.stacks import ServiceAction

log = logging.getLogger(__name__)

_ACTIONS = {
    ServiceAction.CREATE: TargetAction.CREATE,
    ServiceAction.RUN: TargetAction.CREATE,
    ServiceAction.UPDATE: TargetAction.REPLACE,
}


class ReleaseLost(ChangeCancelled):
    def __init__(self) -> None:
        super().__init__("the change has ended, was deleted, or belongs to another leader")


class ReleaseRun(StepRunner[ChangePlan]):
    """One leader's run of a change. Attempts are not stored: every step can be resumed."""

    def __init__(self, store: Store, clock: Clock, release: Release) -> None:
        plan = _make_plan(release)
        status = release.status
        progress = ChangeProgress(
            done=set(status.done),
            failures=dict(status.failures),
            cancel=status.cancel,
            cancel_reason=status.cancel_reason,
        )
        super().__init__(plan, progress, plan_steps(plan))
        self.store = store
        self.clock = clock
        self._initial = release
        self._token = generate_id()
        self._write_lock = asyncio.Lock()

    async def claim(self) -> None:
        """Take the change over, so that an earlier leader's writes fail. Raises as `apply` does."""
        status = replace(self._initial.status, runner=self._token)
        await self.store.apply(Update(replace(self._initial, status=status)))

    @property
    def release(self) -> Release:
        """Return the stored release. Raises ReleaseLost unless this run may continue it."""
        release = self.store.tables.find(Release, self._initial.id)
        if release is None or not is_running(release) or release.status.runner != self._token:
            raise ReleaseLost
        return release

    async def commit(self, plan: Callable[[Release], Sequence[Change]]) -> None:
        """Write the changes that `plan` returns for the stored release, retrying store errors.

        A write that failed may still take effect, so `plan` must recognize its own result. Raises
        ReleaseLost and the errors of `plan`.
        """
        async with self._write_lock:
            while changes := plan(self.release):
                try:
                    await self.store.apply(*changes)
                except (OutOfDate, ObjectMissing):
                    await self.clock.sleep(CONFLICT_RETRY_NS)
                except SampanError as error:
                    log.warning(fields("deploy waits", stack=self.intent.key, error=error.message))
                    await self.clock.sleep(UNAVAILABLE_RETRY_NS)
                else:
                    return

    async def save(self) -> None:
        def plan(release: Release) -> list[Change]:
            done = frozenset(self.progress.done)
            status = replace(release.status, done=done, failures=dict(self.progress.failures))
            return [] if status == release.status else [Update(replace(release, status=status))]

        await self.commit(plan)


def _make_plan(release: Release) -> ChangePlan:
    target = release.target
    cron_jobs = [name for name, job in target.services.items() if specs.is_cron_job(job.Spec)]
    return ChangePlan(
        key=release.stack,
        entry=ProjectChange(Number=release.number, Time=0, Command=target.command, Replaced=[]),
        target=DeployTarget(
            Services=[
                _make_service(target, name) for name in target.services if name not in cron_jobs
            ],
            Jobs=[JobVersion(Name=name) for name in cron_jobs if name in target.planned],
            Removals=[name for name in target.planned if name not in target.services],
        ),
        stop_first=tuple(name for name, change in target.planned.items() if change.StopsFirst),
        early_removals=target.early_removals,
    )


def _make_service(target: ReleaseTarget, name: str) -> TargetService:
    change = target.planned.get(name)
    action = _ACTIONS[change.Action] if change else TargetAction.KEEP
    return TargetService(
        Name=name,
        Containers=[TargetContainer(Name=name, Action=action)],
        DependsOn=target.services[name].DependsOn,
        IsMigration=specs.runs_once(target.services[name].Spec),
    )
