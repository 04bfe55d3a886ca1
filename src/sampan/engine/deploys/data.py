"""The steps of a change that snapshot and restore data."""

from msgspec.structs import replace

from sampan.deploys.steps import DeployStep, StepKind
from sampan.engine.containers.create.create import Creator
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.deploys.change_run import ChangeRun
from sampan.engine.deploys.containers import ChangeContainers, plan_member
from sampan.engine.updates.data import UpdateData
from sampan.engine.updates.data_rollback import DataRollback
from sampan.wire.projects.deploys import TargetAction
from sampan.wire.projects.replacement import DataRollbackRequest, DataRollbackResult


class ChangeData(ContainerOperation, kw_only=True):
    containers: ChangeContainers
    creator: Creator
    snapshots: UpdateData
    rollback: DataRollback

    async def take_snapshots(self, run: ChangeRun) -> None:
        """Snapshot the data of both versions of the services that request it, with dependencies."""
        containers: list[Container] = []
        for service in run.target.Services:
            if service.WantsSnapshot:
                for member in service.list_containers_with(
                    TargetAction.RECREATE, TargetAction.REPLACE
                ):
                    containers.append(self.containers.get_current(member))
                    if member.Template:
                        containers.append(await plan_member(self.creator, run.target, member))
        if containers:
            await self.snapshots.snapshot_all(
                containers, run.intent.entry, lambda _: run.check_not_discarded()
            )

    async def snapshot_stopped(self, run: ChangeRun, old: Container) -> None:
        """Snapshot what a container has saved at its stop, before it is recreated."""
        await self.snapshots.snapshot_stopped(old, run.intent.entry)

    async def preview_restore(self, key: str, request: DataRollbackRequest) -> DataRollbackResult:
        """Return what `restore` would do. Raises the errors that would prevent it."""
        return await self.rollback.roll_back(key, replace(self._resolve_ids(request), DryRun=True))

    def prepare_resumption(self, run: ChangeRun) -> None:
        """Mark the data restore as not done if a rolled-back container has run on the data since.

        A restart policy can start that container while the change is interrupted.
        """
        replaced = [member for member in run.target.containers if member.is_new]
        for old in filter(None, map(self.containers.find_old, replaced)):
            if old.state.running or self.has_run_on_data(run, old):
                run.progress.done.discard(StepKind.RESTORE_DATA)

    def _resolve_ids(self, data: DataRollbackRequest) -> DataRollbackRequest:
        """Return the request with the current IDs of the containers that it names."""
        return replace(
            data,
            Changes={self.registry.get(name).id: number for name, number in data.Changes.items()},
            Replaced=[self.registry.get(name).id for name in data.Replaced],
        )

    async def restore(self, run: ChangeRun, step: DeployStep) -> None:
        """Wait for earlier updates, save the old containers' start times, then restore the data.

        In a repeated step, data that is already reverted is not an error.
        """
        assert run.intent.data is not None
        for member in run.target.containers:
            await self.containers.await_earlier_update(member)
        request = self._resolve_ids(run.intent.data)
        stopped = map(self.registry.get, request.Replaced)
        run.progress.data_starts_ns = {old.id: old.state.started_ns for old in stopped}
        await run.save()
        await self.rollback.roll_back(run.intent.key, request, is_retry=run.is_repeated(step))

    def has_run_on_data(self, run: ChangeRun, old: Container) -> bool:
        """Return whether a container has started since the change restored its data.

        A stopped container with a restart count was only crash-looping, and doesn't count.
        """
        started_ns = run.progress.data_starts_ns.get(old.id, old.state.started_ns)
        was_looping = old.restart_count and not old.state.running  # until the restore stopped it
        return old.state.started_ns != started_ns and not was_looping
