"""Start the replicas that a deploy adds to a service which it also updates.

They start after the existing replicas have switched. Each gets its DNS aliases, ports and domains
only when it serves as those replicas do. A replica that never got that far is removed.
"""

from sampan.deploys.steps import DeployStep
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.run.run_resources import gather_all
from sampan.engine.deploys.change_run import ChangeRun
from sampan.engine.deploys.conditions import ChangeConditions
from sampan.engine.deploys.containers import ChangeContainers
from sampan.engine.deploys.hooks import ChangeHooks
from sampan.engine.updates.cutover import ContainerCutover
from sampan.engine.updates.readiness import (
    ReadinessWatch,
)
from sampan.wire.projects.deploys import TargetAction, TargetContainer


class ScaleUp(ContainerOperation, kw_only=True):
    containers: ChangeContainers
    conditions: ChangeConditions
    cutover: ContainerCutover
    hooks: ChangeHooks
    watch: ReadinessWatch

    async def start_replicas(self, run: ChangeRun, step: DeployStep) -> None:
        """Start the additional replicas concurrently. Raises Conflict if one is not ready."""
        service = run.get_service(step.service)
        updated = self.containers.get_current(service.list_containers_with(TargetAction.REPLACE)[0])
        baseline = await self.watch.observe(updated, is_rollback=bool(run.intent.entry.Rollback))

        async def start(member: TargetContainer) -> None:
            new = self.containers.get_installed(member)
            await self.containers.stop(run, new)  # an earlier daemon may have started it
            run.check_not_cancelled()
            with self.cutover.withhold(new.id):
                with run.reporting(new.name, "Starting", "Started"):
                    await self.containers.start(new)
                    run.check_not_aborted()
                    await self.hooks.run(run, new, service.Hooks.PostStart)
                await self.conditions.await_ready(run, new, baseline)
                await self.cutover.admit(new.id)
            run.progress.done.add(_make_progress_key(step, member))
            await run.save()

        await gather_all(*map(start, _list_pending(run, step)))

    async def remove_unready(self, run: ChangeRun, step: DeployStep) -> None:
        """Remove the additional replicas that the change created and that never got traffic."""
        members = {
            container.name: container
            for container in self.registry.list()
            if container.history_key == run.intent.key and container.id not in run.intent.starts_ns
        }
        for member in _list_pending(run, step):
            if new := members.get(member.Name):
                with run.reporting(new.name, "Removing", "Removed"):
                    await self.containers.withdraw(run, new)


def _make_progress_key(step: DeployStep, member: TargetContainer) -> str:
    return f"{step.id} {member.Name}"


def _list_pending(run: ChangeRun, step: DeployStep) -> list[TargetContainer]:
    replicas = run.get_service(step.service).extra_replicas
    return [
        member for member in replicas if _make_progress_key(step, member) not in run.progress.done
    ]
