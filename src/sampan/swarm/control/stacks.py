"""The API's operations on atomic stacks. Any manager stores a change, and the leader runs it."""

import re
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence

from msgspec.structs import replace

from sampan.deploys.model import CancelMode
from sampan.errors import Conflict, InvalidArgument, NotFound
from sampan.lib.concurrency.clock import Clock
from sampan.lib.structs import BaseComponent
from sampan.swarm.control import image_ids
from sampan.swarm.control.nodes import ManagerStates
from sampan.swarm.model import Config, Release, Secret
from sampan.swarm.orchestrator.policies import is_job
from sampan.swarm.releases import file_names, pins, previews
from sampan.swarm.releases.admission import StackAdmission, check_size
from sampan.swarm.releases.cancellation import apply_plan, plan_cancellation
from sampan.swarm.releases.follower import ChangeFollower
from sampan.swarm.releases.history import StackHistory
from sampan.swarm.releases.record import ReleaseTarget, ServicePhase
from sampan.swarm.releases.reports import StackReports
from sampan.swarm.releases.targets import TargetPlanner
from sampan.swarm.store.interface import Change, Create, ObjectNameTaken, Remove, Store, Update
from sampan.wire.projects.commands import format_stack_rollback_command
from sampan.wire.projects.deploys import ChangeEvent, DiscardResult, ProjectHead, ReleaseView
from sampan.wire.projects.node_volumes import NodeVolumes
from sampan.wire.projects.stacks import (
    ServiceAction,
    StackChanged,
    StackDeployRequest,
    StackFile,
    StackPreview,
    StackRollbackRequest,
    StackView,
)

_CHANGE_ID = re.compile(r"[\w-]{1,64}", re.ASCII)

ManagerImages = Mapping[str, image_ids.ManagerImage | None]


class SwarmStacks(BaseComponent):
    store: Store
    clock: Clock
    managers: ManagerStates
    find_image: image_ids.FindImage

    def list(self) -> Sequence[StackView]:
        stacks = {release.stack for release in self.store.tables.all(Release)}
        return [self.inspect(stack) for stack in sorted(stacks)]

    def inspect(self, stack: str) -> StackView:
        reports = self._make_reports(stack)
        if not reports.history.entries:
            raise NotFound(f"stack {stack} was not deployed with --atomic")
        return reports.describe_stack()

    def describe_head(self, stack: str) -> ProjectHead:
        reports = self._make_reports(stack)
        return ProjectHead(Last=reports.history.last_number, Running=reports.describe_running())

    def list_releases(self, stack: str) -> Sequence[ReleaseView]:
        return self._make_reports(stack).list_releases()

    def find_change(self, stack: str, change_id: str) -> Release | None:
        return self._read_history(stack).find_change(change_id)

    def follow(self, stack: str, change_id: str) -> AsyncIterator[ChangeEvent]:
        """Yield the progress of a change and of its automatic rollback, also after their end.

        Raises Conflict if the change has failed, and Unavailable if its result is unknown.
        """
        return ChangeFollower(self.store, self.clock, self.managers, stack).follow(change_id)

    def name_file(self, file: StackFile) -> str:
        return file_names.name_file(self.store.tables, file)

    async def preview_deploy(self, stack: str, request: StackDeployRequest) -> StackPreview:
        """Return the plan and all refusals. Networks, secrets and configs need not exist yet."""
        planner, admission, target = self._admit(stack, request, await self._find_images(request))
        return previews.preview_deploy(self.store.tables, planner, target, admission.refusals)

    async def deploy(self, stack: str, request: StackDeployRequest, owner: str) -> None:
        """Store a deploy, unless it changes nothing or its `Id` is stored already.

        Raises StackChanged, or InvalidArgument with all refusals.
        """
        images = await self._find_images(request)

        def plan() -> Sequence[Change]:
            if self._is_stored(stack, request.Id, request.Last):
                return []
            planner, admission, target = self._admit(stack, request, images)
            admission.check_references(target.services)
            admission.raise_refusals()
            changes: list[Change] = [
                Update(replace(service, registry_auth=target.services[name].RegistryAuth))
                for name, service in planner.services.items()
                if name not in target.planned
                and service.registry_auth != target.services[name].RegistryAuth
            ]
            if planner.is_noop(target):
                return changes
            files = sorted(filter(self._has_file, {*target.files, *request.Files}))
            target = replace(target, change_id=request.Id, owner=owner, files=tuple(files))
            external = planner.plan_external() if target.planned else None
            for number, entry in enumerate(filter(None, (external, target)), request.Last + 1):
                changes.append(Create(planner.make_entry(entry, number)))
            return changes

        try:
            await apply_plan(self.store, plan)
        except ObjectNameTaken as error:
            raise StackChanged(stack) from error

    def preview_rollback(self, stack: str, request: StackRollbackRequest) -> StackPreview:
        """Describe a rollback. Raises NotFound, Conflict or InvalidArgument if it is impossible."""
        if undelivered := previews.find_undelivered(self._read_history(stack), request):
            return undelivered
        return previews.preview_rollback(*self._admit_rollback(stack, request))

    async def check_rollback_volumes(
        self,
        stack: str,
        request: StackRollbackRequest,
        list_node_volumes: Callable[[], Awaitable[Sequence[NodeVolumes]]],
    ) -> None:
        """Raise Conflict if a rollback would start a service on a volume that was removed."""
        if self._is_stored(stack, request.Id, request.Last):
            return
        _, target = self._admit_rollback(stack, request)
        if volume_nodes := pins.map_returning_volumes(target):
            pins.check_volumes_exist(volume_nodes, await list_node_volumes())

    async def roll_back(self, stack: str, request: StackRollbackRequest, owner: str) -> None:
        """Store a rollback as `deploy` stores a deploy. Also raises as `preview_rollback` does."""
        if self._is_stored(stack, request.Id, request.Last):
            return
        planner, target = self._admit_rollback(stack, request)
        if planner.is_noop(target):
            return
        target = replace(target, change_id=request.Id, owner=owner)
        try:
            await self.store.apply(Create(planner.make_entry(target, request.Last + 1)))
        except ObjectNameTaken as error:
            raise StackChanged(stack) from error

    async def cancel(self, stack: str, change_id: str, *, for_rollback: bool) -> None:
        """Let the running steps finish. Raises Conflict for a rollback during a migration."""

        def plan() -> Sequence[Change]:
            release = self._read_history(stack).running
            if release is None or release.target.change_id != change_id:
                return []
            if not for_rollback:
                return plan_cancellation(release, CancelMode.INTERRUPT, "the user interrupted it")
            for name in _list_installing(release):
                if release.target.planned[name].Action is ServiceAction.RUN:
                    raise Conflict(
                        f"the migration {name} is running: roll back when it has finished",
                        hint=f"to stop it: {format_stack_rollback_command(stack)} --now",
                    )
            return plan_cancellation(release, CancelMode.YIELD, "a rollback was requested")

        await apply_plan(self.store, plan)

    async def discard(self, stack: str, *, force: bool) -> DiscardResult:
        """End the running change at once; without `force`, only if that interrupts no migration."""
        result = DiscardResult()

        def plan() -> Sequence[Change]:
            nonlocal result
            release = self._read_history(stack).running
            if release is None:
                return []
            if not force and (migrating := _list_migrating(release)):
                result = DiscardResult(Migrating=migrating)
                return []
            result = DiscardResult(Number=release.number)
            return plan_cancellation(release, CancelMode.DISCARD, "`rollback --now` ended it")

        await apply_plan(self.store, plan)
        return result

    async def finish(self, stack: str, change_id: str) -> None:
        """Record that a client has received the result of a rollback."""

        def plan() -> Sequence[Change]:
            release = self.find_change(stack, change_id)
            if release is None:
                return []
            return [Update(replace(release, status=replace(release.status, is_delivered=True)))]

        await apply_plan(self.store, plan)

    async def remove_history(self, stack: str) -> None:
        """Make the stack a plain stack. A running change writes nothing afterwards."""
        await apply_plan(self.store, lambda: [*map(Remove, self._read_history(stack).entries)])

    def _read_history(self, stack: str) -> StackHistory:
        return StackHistory(self.store.tables, stack)

    def _make_reports(self, stack: str) -> StackReports:
        return StackReports(self.store.tables, stack, self.clock.now_ns())

    def _make_planner(self, stack: str) -> TargetPlanner:
        return TargetPlanner(self.store.tables, self._read_history(stack), self.clock.now_ns())

    def _has_file(self, name: str) -> bool:
        return any(self.store.tables.find_named(kind, name) for kind in (Secret, Config))

    def _is_stored(self, stack: str, change_id: str, last: int) -> bool:
        """Return whether the change is stored. Otherwise raise StackChanged unless it may begin."""
        if not _CHANGE_ID.fullmatch(change_id):
            raise InvalidArgument("a change needs an Id of 1 to 64 letters, digits and hyphens")
        history = self._read_history(stack)
        if history.find_change(change_id):
            return True
        if history.running or history.last_number != last:
            raise StackChanged(stack)
        return False

    async def _find_images(self, request: StackDeployRequest) -> ManagerImages:
        """Return this manager's image for each image name, after checking the request's size."""
        check_size(request)
        names = {image_ids.get_container(service.Spec).Image for service in request.Services}
        return {name: await self.find_image(name) for name in names}

    def _admit(
        self, stack: str, request: StackDeployRequest, images: ManagerImages
    ) -> tuple[TargetPlanner, StackAdmission, ReleaseTarget]:
        planner = self._make_planner(stack)
        admission = StackAdmission(self.store.tables, stack)
        target = planner.plan_deploy(admission.admit(request.Services, images), prune=request.Prune)
        admission.check_conflicts(target.services)
        for name, change in target.planned.items():
            job = planner.services.get(name)
            is_rerun = change.Action is ServiceAction.RUN and not planner.history.running
            if job and is_job(job) and is_rerun:
                admission.check_job_ended(name, job)
        return planner, admission, target

    def _admit_rollback(
        self, stack: str, request: StackRollbackRequest
    ) -> tuple[TargetPlanner, ReleaseTarget]:
        planner = self._make_planner(stack)
        target = planner.plan_rollback(planner.choose_release(request))
        admission = StackAdmission(self.store.tables, stack)
        admission.check_conflicts(target.services)
        admission.check_references(target.services)
        admission.raise_refusals()
        return planner, target


def _list_installing(release: Release) -> list[str]:
    return [
        name
        for name, progress in release.status.services.items()
        if progress.phase is ServicePhase.INSTALLING
    ]


def _list_migrating(release: Release) -> list[str]:
    """Return the starting jobs, and the starting services that have data or a dependency."""
    services = [release.target.services[name] for name in _list_installing(release)]
    return [
        service.Spec.Name
        for service in services
        if release.target.planned[service.Name].Action is ServiceAction.RUN
        or service.DependsOn
        or pins.has_writable_data(service.Spec)
    ]
