"""Perform the steps of a change (steps.py) on the engine's containers.

A crash can interrupt any step, so each step first checks what is already done. A migration or a
hook that may have begun, and whose result is unknown, fails the change instead of running twice.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable

from sampan.deploys.references import map_units
from sampan.deploys.steps import DeployStep, StepKind, list_started
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.containers.run.rename import Renamer
from sampan.engine.containers.run.run_resources import gather_all
from sampan.engine.containers.run.stop import Stopper
from sampan.engine.deploys.change_run import ChangeRun
from sampan.engine.deploys.conditions import RUNNING_OR_HEALTHY, ChangeConditions
from sampan.engine.deploys.containers import ChangeContainers, get_template, wait_until
from sampan.engine.deploys.data import ChangeData
from sampan.engine.deploys.hooks import ChangeHooks
from sampan.engine.deploys.jobs import ChangeJobs
from sampan.engine.deploys.journal import ChangeJournal
from sampan.engine.deploys.outcome import DATA_OVERWRITTEN
from sampan.engine.deploys.replacement import ServiceReplacement
from sampan.engine.deploys.resources import ChangeResources
from sampan.engine.deploys.scale_up import ScaleUp
from sampan.engine.deploys.throttle import ReplacementThrottle
from sampan.engine.deploys.units import SharingUnit
from sampan.engine.readiness.excerpts import FailureExcerpts, format_log_lines
from sampan.engine.trash.rules import removing_for
from sampan.engine.updates.project import COMPLETED_CONDITION, get_service
from sampan.engine.updates.readiness import (
    NO_BASELINE,
    ReadinessWatch,
)
from sampan.engine.updates.replacer import Replacer
from sampan.errors import Conflict, SampanError
from sampan.wire.extensions.labels import COMPOSE_PREFIX
from sampan.wire.projects.deploys import TargetAction, TargetContainer, TargetService

MIN_UPTIME_S = 0.5  # for `up --wait`, a container that exits this early doesn't count as running


class ResultUnknown(Conflict):
    """The daemon stopped as a migration or hook began, so it may or may not have run."""

    def __init__(self, operation: str) -> None:
        super().__init__(f"the engine stopped as {operation} began, so it was not run again")


class StepActions(ContainerOperation, kw_only=True):
    """Maps each kind of step to its action. All state of a change is in its `ChangeRun`."""

    containers: ChangeContainers
    conditions: ChangeConditions
    renamer: Renamer
    journal: ChangeJournal
    throttle: ReplacementThrottle
    data: ChangeData
    excerpts: FailureExcerpts
    hooks: ChangeHooks
    replacer: Replacer
    resources: ChangeResources
    scale_up: ScaleUp
    stopper: Stopper
    watch: ReadinessWatch
    jobs: ChangeJobs

    async def perform(self, run: ChangeRun, step: DeployStep) -> None:
        """Run one step. Never returns if the engine is shutting down: the next daemon resumes."""
        actions: dict[StepKind, Callable[[ChangeRun, DeployStep], Awaitable[None]]] = {
            StepKind.SNAPSHOT: lambda *_: self.data.take_snapshots(run),
            StepKind.RESTORE_DATA: self.data.restore,
            StepKind.RENAME: lambda *_: self.resources.rename_containers(run),
            StepKind.REPLACE_RESOURCES: lambda *_: self.resources.replace_all(run),
            StepKind.REMOVE_CONFLICTS: self._remove,
            StepKind.STOP: self._stop,
            StepKind.CREATE: self._create,
            StepKind.AWAIT: self._await_dependencies,
            StepKind.PRE_START: self._run_pre_start,
            StepKind.START: self._start,
            StepKind.POST_START: self._run_post_start,
            StepKind.REPLACE: lambda *_: self._make_replacement(run, step).replace_all(),
            StepKind.SCALE_UP: self.scale_up.start_replicas,
            StepKind.RESTART: self._restart,
            StepKind.DRAIN: self._await_drained,
            StepKind.CHECK: self._check,
            StepKind.VERIFY: self._verify,
            StepKind.SWITCH_JOBS: lambda *_: self.jobs.switch(run),
            StepKind.REMOVE_ORPHANS: self._remove,
        }
        await self._block_if_shutting_down(run)
        try:
            await actions[step.kind](run, step)
        except SampanError:
            await self._block_if_shutting_down(run)
            raise
        if step.kind.only_waits:  # a migration that the shutdown has stopped may exit with status 0
            await self._block_if_shutting_down(run)

    async def _block_if_shutting_down(self, run: ChangeRun) -> None:
        """If the engine is stopping all containers, close the run and block until the daemon exits.

        The next daemon resumes the change.
        """
        members = [
            member for member in self.registry.list_all() if member.history_key == run.intent.key
        ]
        if any(self.replacer.is_stopping_for_shutdown(member.id) for member in members):
            run.close()
            await asyncio.Future()

    async def clean_up_replacements(self, run: ChangeRun) -> None:
        """Clean up after replacements that did not finish; record errors in `run`."""
        for step in run.steps.values():
            if step.id in run.progress.done:
                continue
            try:
                if step.kind is StepKind.REPLACE and step.id in run.progress.attempts:
                    await self._make_replacement(run, step).recover()
                elif step.kind is StepKind.SCALE_UP:
                    await self.scale_up.remove_unready(run, step)
            except SampanError as error:
                run.record_failure(f"undo {step.service}", error)

    def _make_replacement(self, run: ChangeRun, step: DeployStep) -> ServiceReplacement:
        service = run.get_service(step.service)
        unit = SharingUnit(
            run,
            service,
            self.containers,
            self.conditions,
            self.renamer,
            self.hooks,
            self.watch,
            self.excerpts,
        )
        return ServiceReplacement(unit, self.replacer, self.journal, self.throttle)

    def _list_current(
        self, run: ChangeRun, step: DeployStep, actions: Iterable[TargetAction]
    ) -> list[Container]:
        """Return the current containers of the step's service that have one of the `actions`."""
        return list(
            map(
                self.containers.get_current,
                run.get_service(step.service).list_containers_with(*actions),
            )
        )

    # --- creating and removing --------------------------------------------------------------------

    async def _remove(self, run: ChangeRun, step: DeployStep) -> None:
        """Concurrently stop and remove the step's containers: the conflicting ones or the orphans.

        Reports progress, skips missing containers, and uses the trash as the change's client would.
        """
        services = {service.Name: service for service in run.target.Services}

        async def remove(container: Container) -> None:
            with run.reporting(container.name, "Stopping", "Stopped"):
                await self.containers.stop(run, container, services.get(get_service(container)))
            await self.containers.await_predecessors(run, container)
            with (
                run.reporting(container.name, "Removing", "Removed"),
                removing_for(run.intent.trash_client),
            ):
                await self.containers.remove(container)

        is_early = step.kind is StepKind.REMOVE_CONFLICTS
        ids = run.intent.early_removals if is_early else run.target.Removals
        await gather_all(*map(remove, filter(None, map(self.registry.find, ids))))

    async def _stop(self, run: ChangeRun, step: DeployStep) -> None:
        """Stop each `SUSPEND` container of the service, with its hooks, and report progress."""
        for container in self._list_current(run, step, [TargetAction.SUSPEND]):
            with run.reporting(container.name, "Stopping", "Stopped"):
                await self.containers.stop(run, container, run.get_service(step.service))

    async def _create(self, run: ChangeRun, step: DeployStep) -> None:
        """Concurrently create or recreate the service's containers, without starting them."""
        service = run.get_service(step.service)
        members = service.list_containers_with(TargetAction.CREATE, TargetAction.RECREATE)
        await gather_all(*(self._create_replica(run, service, member) for member in members))

    async def _create_replica(
        self, run: ChangeRun, service: TargetService, member: TargetContainer
    ) -> None:
        """Create or recreate one container and copy its files into it, without starting it.

        Waits for an earlier update, reports progress, and raises if the change is cancelled. A
        resumed change reuses an existing container. A rolled-back migration gets a warning that it
        was not run.
        """
        containers = self.containers
        template = get_template(member)
        await containers.await_earlier_update(member)
        run.check_not_cancelled()
        if old := containers.find_old(member):
            with run.reporting(member.Name, "Recreate", "Recreated"):
                await self._recreate(run, service, member, old)
        elif not (run.is_resumed and self.registry.is_taken(member.Name)):
            with run.reporting(member.Name, "Creating", "Created"):
                await containers.create(
                    member.Name, template, containers.resolve_request(run, template)
                )
        await containers.copy_files(containers.get_installed(member), template)
        if service.IsMigration and run.intent.entry.Rollback:
            run.report(
                member.Name, "Not run:", "warning", "the next `start` runs this previous version"
            )

    async def _recreate(
        self, run: ChangeRun, service: TargetService, member: TargetContainer, old: Container
    ) -> None:
        """Stop `old` and replace it with a new container that is not started yet.

        Runs the `pre_stop` hooks first. If the replacement fails, restarts `old` if it was running,
        unless the change restores data or is aborted. Records a failure in `run` if `old` has run
        on the restored data.
        """
        containers = self.containers
        old = await self.stopper.get_after_start(old.id)
        if self.data.has_run_on_data(run, old):
            text = (
                f"another command has started {old.name} meanwhile: "
                "the newer version may have changed the restored data"
            )
            run.record_failure(DATA_OVERWRITTEN, Conflict(text, hint="run the same rollback again"))
        if run.is_resumed:
            await self.journal.record_retry(run.intent, old)
        if old.state.status == "running":  # first: a hook may fail or need the PID sharers
            await self.hooks.run(run, old, service.Hooks.PreStop)
        await self._stop_pid_sharers(run, old)
        await containers.stop(run, old)
        run.check_not_aborted()
        template = get_template(member)
        options = containers.make_options(run, template)
        try:
            if service.WantsSnapshot and old.state.running:
                await self.data.snapshot_stopped(run, old)
            await self.replacer.replace(old.id, containers.resolve_request(run, template), options)
        except (SampanError, OSError):
            run.check_not_aborted()
            if old.state.running and not run.intent.data:
                await containers.start(old)
            raise

    async def _stop_pid_sharers(self, run: ChangeRun, owner: Container) -> None:
        """Stop the outdated containers in a PID namespace, before the kernel kills them.

        Recurses into their own sharers first, and runs the `pre_stop` hooks.
        """
        for service in run.target.Services:
            for sharer in map(
                self.containers.find_old, service.list_containers_with(TargetAction.RECREATE)
            ):
                if sharer and sharer.host.PidMode == f"container:{owner.id}":
                    await self._stop_pid_sharers(run, sharer)
                    await self.containers.stop(run, sharer, service)

    # --- starting ---------------------------------------------------------------------------------

    async def _await_dependencies(self, run: ChangeRun, step: DeployStep) -> None:
        """Wait for the `depends_on` conditions of the step's service and the rest of its unit.

        Skips a dependency if neither service changes.
        """
        units = map_units(run.target)
        unit = {step.service, *(name for name, owner in units.items() if owner == step.service)}
        changed = {service.Name for service in run.target.Services if not service.is_unchanged}
        for service in map(run.get_service, sorted(unit)):
            for dependency in service.DependsOn:
                if dependency.Service not in unit and changed & {service.Name, dependency.Service}:
                    await self.conditions.await_dependency(run, service.Name, dependency)

    async def _run_pre_start(self, run: ChangeRun, step: DeployStep) -> None:
        """Run each pending `pre_start` hook in its own container, and save the progress.

        A hook that was already attempted is only awaited. A successful hook's container is removed
        with its anonymous volumes; a failed hook's remains for inspection. Raises Conflict or
        ResultUnknown.
        """
        for index, hook in enumerate(run.get_service(step.service).Hooks.PreStart):
            progress_key = f"{step.id} {index}"
            title = f"{step.service} pre_start[{index}] hook"
            if progress_key not in run.progress.done:
                with run.reporting(hook.Name, "Running", "Exited"):
                    if progress_key not in run.progress.attempts:
                        await self._start_hook(run, hook, progress_key)
                    async with run.interruptible():
                        await self._await_hook(hook, title)
                await self._block_if_shutting_down(run)
                run.progress.done.add(progress_key)
                await run.save()
            if finished := self.registry.find(hook.Name):
                await self.containers.remove(finished, volumes=True)

    async def _start_hook(self, run: ChangeRun, hook: TargetContainer, progress_key: str) -> None:
        """Remove any leftover hook container, create a new one, save the attempt, and start it."""
        run.check_not_cancelled()
        leftover = self.registry.find(hook.Name)
        if (
            leftover
            and leftover.project == run.intent.key
            and f"{COMPOSE_PREFIX}hook" in leftover.explicit_labels
        ):
            await self.containers.remove(leftover)
        template = get_template(hook)
        request = self.containers.resolve_request(run, template)
        container = await self.containers.create(hook.Name, template, request)
        await self.containers.copy_files(container, template)
        # Save the attempt before the start, so that a crash cannot make the hook run twice.
        run.progress.attempts[progress_key] = 1
        await run.save()
        await self.containers.start(container)

    async def _await_hook(self, hook: TargetContainer, title: str) -> None:
        """Wait for a hook to exit.

        `title` names the hook in these errors. Raises Conflict, with its last log lines, if it
        failed, and ResultUnknown if it never started.
        """
        await wait_until(lambda: not self.registry.get(hook.Name).state.running)
        container = self.registry.get(hook.Name)
        if not container.state.started_ns:
            raise ResultUnknown(f"the {title}")
        if status := container.state.exit_code:
            log = format_log_lines(await self.excerpts.read_last_lines(container))
            raise Conflict(f"{title} exited with status {status}{log}")

    def _was_started(self, run: ChangeRun, container: Container) -> bool:
        """Return whether a container has started since the change began."""
        return container.state.started_ns != run.intent.starts_ns.get(container.id, 0)

    async def _start(self, run: ChangeRun, step: DeployStep) -> None:
        """Start the service's containers concurrently, and report progress.

        A repeated step skips those that have started. Raises if the change is cancelled, and
        ResultUnknown if a repeated step would start a migration.
        """
        is_migration = run.get_service(step.service).IsMigration

        async def start(container: Container) -> None:
            if run.is_repeated(step) and self._was_started(run, container):
                return
            if run.is_repeated(step) and is_migration:
                raise ResultUnknown(f"the migration {container.name}")
            run.check_not_cancelled()
            if is_migration and run.intent.digest:
                self.live.register_attached(container.id)  # its failure is reported as the update's
            with run.reporting(container.name, "Starting", "Started"):
                await self.containers.start(container)

        members = list_started(run.get_service(step.service))
        await gather_all(*map(start, list(map(self.containers.get_current, members))))

    async def _run_post_start(self, run: ChangeRun, step: DeployStep) -> None:
        """Run the service's `post_start` hooks. Raises ResultUnknown if the step is repeated."""
        service = run.get_service(step.service)
        if run.is_repeated(step):
            raise ResultUnknown(f"a post_start hook of {service.Name}")
        for member in list_started(service):
            container = self.containers.get_current(member)
            is_first = member.Action in {TargetAction.CREATE, TargetAction.START}
            await self.hooks.run(run, container, service.Hooks.PostStart, is_first_start=is_first)

    async def _restart(self, run: ChangeRun, step: DeployStep) -> None:
        """Stop and start the service's containers, with their `pre_stop` and `post_start` hooks.

        Handles the `RESTART` containers one at a time, and reports progress. Raises before a start
        if the change is aborted.
        """
        service = run.get_service(step.service)
        for container in self._list_current(run, step, [TargetAction.RESTART]):
            with run.reporting(container.name, "Stopping", "Stopped"):
                await self.containers.stop(run, container, service)
            run.check_not_aborted()
            with run.reporting(container.name, "Starting", "Started"):
                await self.containers.start(container)
                await self.hooks.run(run, container, service.Hooks.PostStart)

    # --- checking ---------------------------------------------------------------------------------

    async def _await_drained(self, run: ChangeRun, step: DeployStep) -> None:
        """Wait until the service's replaced containers have been removed."""
        replaced = run.get_service(step.service).list_containers_with(TargetAction.REPLACE)
        await wait_until(lambda: not any(member.Id in self.registry for member in replaced))

    async def _check(self, run: ChangeRun, step: DeployStep) -> None:
        """Run the readiness checks of the started containers concurrently."""

        async def check(member: TargetContainer) -> None:
            baseline = run.intent.baselines.get(member.Name, NO_BASELINE)
            await self.conditions.await_ready(run, self.containers.get_current(member), baseline)

        await gather_all(*map(check, list_started(run.get_service(step.service))))

    async def _verify(self, run: ChangeRun, _step: DeployStep) -> None:
        """Raise Conflict unless the whole target is installed and no updated container has died.

        With `up --wait`, also waits until each container is running or healthy, or has completed. A
        new container that has a readiness check is checked again if it has no process, or if a
        resumed change updated its unit.
        """
        units = map_units(run.target)
        if run.target.Wait:
            await asyncio.sleep(MIN_UPTIME_S)
        for service in run.target.Services:
            for member in service.Containers:
                if run.target.Wait:
                    condition = COMPLETED_CONDITION if service.IsMigration else RUNNING_OR_HEALTHY
                    await self.conditions.await_condition(
                        run, self.containers.get_current(member), condition
                    )
                if not member.is_new:
                    continue
                container = self.containers.get_installed(member)
                is_checked = service.IsChecked or member.Action is TargetAction.REPLACE
                # After a crash, the owner of a unit commits without a check of its sharers.
                needs_check = not container.state.pid or (run.is_resumed and service.Name in units)
                if is_checked and needs_check and not service.IsMigration:
                    await self.watch.await_first_ready(container.id)
