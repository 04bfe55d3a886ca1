"""Install a new image: build the target of a change, and have engine/deploys apply it.

The target has the migrations first, then each running container with the new image, one at a time.
Dependents with `restart: true` and the jobs that use the old image follow.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress

from msgspec import Struct
from msgspec.structs import replace

from sampan.engine.auto_updates.watched import WatchedContainer
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.containers.update_policy import read_policy
from sampan.engine.definitions.containers import ContainerDefinitions
from sampan.engine.definitions.model import ContainerDefinition
from sampan.engine.definitions.order import sort_for_start
from sampan.engine.deploys.change_run import ChangeRun
from sampan.engine.deploys.conditions import MigrationExited
from sampan.engine.deploys.containers import wait_until
from sampan.engine.deploys.jobs import replace_image
from sampan.engine.deploys.service import DeployService
from sampan.engine.updates.lost_sources import check_sources
from sampan.engine.updates.project import COMPLETED_CONDITION, ProjectReplicas, get_service
from sampan.engine.updates.replacer import ReplaceOptions, Replacer
from sampan.errors import Conflict, SampanError, Unavailable
from sampan.oci.digest import Digest
from sampan.oci.reference import parse_reference
from sampan.wire.containers import parse_container_mode
from sampan.wire.extensions.labels import COMPOSE_PREFIX, UPDATE_SETTING
from sampan.wire.projects.deploys import (
    ContainerTemplate,
    DeployTarget,
    TargetAction,
    TargetContainer,
    TargetDependency,
    TargetService,
)
from sampan.wire.projects.replacement import AUTO_UPDATE

MIGRATION_TIMEOUT_S = 3600.0  # the update then fails, but the migration is never killed


class MigrationFailed(Conflict):
    def __init__(self, migration: Container) -> None:
        status = migration.state.exit_code
        super().__init__(f"its migration {migration.name} exited with status {status}")


class PulledRelease(Struct, frozen=True, kw_only=True):
    """A pulled image. `on_switch` is awaited once a container with that image has taken over."""

    tag: str
    digest: Digest
    image_id: Digest
    on_switch: Callable[[], Awaitable[None]]


class ReleaseInstaller(ContainerOperation, kw_only=True):
    replacer: Replacer
    definitions: ContainerDefinitions
    deploys: DeployService

    def read_project(self, container: Container) -> ProjectReplicas:
        return ProjectReplicas(container.project, self.definitions.list_persistent())

    def is_changing(self, container: Container) -> bool:
        """Return whether a deploy or an update is changing the container."""
        return self.deploys.is_changing(container) or bool(
            self.registry.list_counterparts(container.id)
        )

    async def install(self, subjects: Sequence[WatchedContainer], release: PulledRelease) -> None:
        """Update the running containers of one group, after any other change of their project.

        Does nothing if none is still serving. Raises ReplaceFailed or MigrationFailed if the
        release is bad; a failed migration's container is reverted. Raises Unavailable or Conflict
        if a paused container, a running migration or a stopped dependency prevents the update.
        """
        first = subjects[0]
        key = first.container.history_key
        await wait_until(lambda: self._is_idle(key))
        current = [self.registry.find(watched.container.id) for watched in subjects]
        members = [member for member in current if member and _is_serving(member)]
        if not members:
            return
        request = self.deploys.make_request(key, AUTO_UPDATE, DeployTarget())
        project = self.read_project(first.container)
        migrations = project.list_migrations(members, first.tracks_image)
        _check_migrations(project, migrations)
        for member in members:
            await self.workers.run(check_sources, member, member.mounts, with_directories=True)
        old_definitions = [await self.definitions.export(old) for old in [*migrations, *members]]
        target = await self._make_target(first, project, sort_for_start(old_definitions), release)
        repository = first.reference.without_tag().familiar
        run = await self.deploys.deploy(
            key, replace(request, Target=target), repository=repository, digest=release.digest
        )
        try:
            await self._wait_for_change(run, members, release)
        except MigrationExited as error:
            raise await self._revert_migration(
                error.migration, old_definitions, members[0]
            ) from error

    def _is_idle(self, key: str) -> bool:
        """Return whether no change runs. Raises Unavailable if a paused container blocks one."""
        if self.deploys.is_idle(key):
            return True
        for container in self.registry.list_all():
            if container.history_key == key and container.state.paused:
                name = container.display_name
                raise Unavailable(f"{name} is paused during its update, which must finish first")
        return False

    async def _wait_for_change(
        self, run: ChangeRun, members: Sequence[Container], release: PulledRelease
    ) -> None:
        """Wait for the change, and raise its error if it fails.

        Calls `release.on_switch` at the first switch, because an `up` may be next, and ignores its
        errors.
        """
        is_switched = False
        async for _ in run.follow():
            current = [self.registry.find(member.name) for member in members]
            if not is_switched and any(new and new.image_id == release.image_id for new in current):
                is_switched = True
                with suppress(SampanError):  # the next check tries again
                    await release.on_switch()
        await run.await_success()

    # --- the target -------------------------------------------------------------------------------

    async def _make_target(
        self,
        first: WatchedContainer,
        project: ProjectReplicas,
        old_definitions: Sequence[ContainerDefinition],
        release: PulledRelease,
    ) -> DeployTarget:
        """Return the target: the services in start order, then restarted dependents, and jobs.

        Each service depends on all earlier ones. The target is atomic if an updated container has
        `on-failure=rollback`.
        """
        replicas: dict[str, list[ContainerDefinition]] = {}
        for old_definition in old_definitions:
            replicas.setdefault(get_service(self.registry.get(old_definition.Id)), []).append(
                old_definition
            )
        services: list[TargetService] = []
        for definitions in replicas.values():
            service = await self._make_service(project, definitions, release)
            services.append(replace(service, DependsOn=list(map(_make_dependency, services))))
        updated = [
            self.registry.get(old_definition.Id)
            for old_definition in old_definitions
            if old_definition.Running
        ]
        restarted: dict[str, list[TargetContainer]] = {}
        for dependent in list_dependents_to_restart(project, updated):
            member = TargetContainer(
                Name=dependent.name, Id=dependent.id, Action=TargetAction.RESTART
            )
            restarted.setdefault(get_service(dependent), []).append(member)
        dependencies = list(map(_make_dependency, services))
        services += [
            TargetService(Name=name, Containers=containers, DependsOn=dependencies)
            for name, containers in restarted.items()
            if name not in replicas
        ]
        image = first.reference.with_tag(release.tag).familiar
        jobs = await self.deploys.journal.jobs.load_current(first.container.history_key)
        return DeployTarget(
            Services=services,
            Jobs=[
                replace(replace_image(job, image), ImageId=release.image_id)
                for job in jobs.values()
                if job.ImageId == first.container.image_id
            ],
            IsAtomic=any(
                old.control_labels.get(f"{UPDATE_SETTING}on-failure") == "rollback"
                for old in updated
            ),
            WaitTimeout=MIGRATION_TIMEOUT_S,
        )

    async def _make_service(
        self,
        project: ProjectReplicas,
        old_definitions: Sequence[ContainerDefinition],
        release: PulledRelease,
    ) -> TargetService:
        """Return the target of one service's replicas, each with a template for the release.

        A replica with another image is replaced, or recreated if it is a migration. One with the
        release's image is kept, or started if it failed or never ran.
        """
        replicas = [self.registry.get(old_definition.Id) for old_definition in old_definitions]
        policy = read_policy(replicas[0].control_labels)
        is_migration = project.is_awaited(replicas[0])
        containers = []
        for old_definition, old in zip(old_definitions, replicas, strict=True):
            if old.image_id != release.image_id:
                action = TargetAction.RECREATE if is_migration else TargetAction.REPLACE
            elif old.state.exit_code or not old.state.started_ns:  # an earlier attempt's migration
                action = TargetAction.START
            else:
                action = TargetAction.KEEP
            template = await self._make_template(old_definition, release)
            containers.append(
                TargetContainer(Name=old.name, Id=old.id, Action=action, Template=template)
            )
        shares_data = len(replicas) > 1 and await self.claims.users.has_shared_data(*replicas[:2])
        return TargetService(
            Name=get_service(replicas[0]),
            Containers=containers,
            Version=release.image_id,
            IsMigration=is_migration,
            IsExclusive=shares_data and not policy.share_volumes,
            WantsSnapshot=policy.snapshot == "true",
        )

    async def _make_template(
        self, old_definition: ContainerDefinition, release: PulledRelease
    ) -> ContainerTemplate:
        """Return the container's definition as a template that uses the release's image and tag.

        Keeps the volumes that only the old image declares. Compose's image label is updated only if
        the tag is still that of the Compose file.
        """
        request = old_definition.Request
        image = await self.workers.run(self.replacer.creator.images.get, release.image_id)
        declared = image.spec.config.Volumes or {}
        mounted = self.registry.get(old_definition.Id).config.Volumes or {}
        # Keep the volumes that only the old image declares.
        if old_volumes := {path: value for path, value in mounted.items() if path not in declared}:
            request = replace(request, Volumes=old_volumes | (request.Volumes or {}))
        labels = dict(request.Labels or {})
        reference = parse_reference(request.Image).with_default_tag()
        if release.tag != reference.tag:
            request = replace(request, Image=reference.with_tag(release.tag).familiar)
        # Still the tag in Compose's file.
        elif labels.get(f"{COMPOSE_PREFIX}image") == old_definition.ImageId:
            request = replace(request, Labels=labels | {f"{COMPOSE_PREFIX}image": release.image_id})
        return ContainerTemplate(
            Config=request, ImageId=release.image_id, Files=old_definition.Files
        )

    # --- afterwards -------------------------------------------------------------------------------

    async def _revert_migration(
        self,
        migration: Container,
        old_definitions: Sequence[ContainerDefinition],
        dependent: Container,
    ) -> MigrationFailed:
        """Recreate a failed migration with its old image, so that `up` doesn't run the new one.

        Records an `update_failed` note on `dependent`, and returns the error to raise.
        """
        failure = MigrationFailed(migration)
        attributes = {"image": migration.image_name, "image_id": migration.image_id}
        attributes |= {"reason": failure.message, "data": "may have been changed by the migration"}
        self.record_note(dependent, "update_failed", new=migration.id, **attributes)
        for old_definition in old_definitions:
            if (
                old_definition.Name == migration.name
                and old_definition.ImageId != migration.image_id
            ):
                options = ReplaceOptions(
                    image_id=old_definition.ImageId, files=old_definition.Files
                )
                await self.replacer.replace(migration.id, old_definition.Request, options)
        return failure


def list_dependents_to_restart(
    project: ProjectReplicas, updated: Sequence[Container]
) -> list[Container]:
    """Return the running dependents with `restart: true`, unless they reconnect anyway."""
    dependents = {}
    for container in updated:
        for dependent in project.list_restarted_with(container):
            reconnects = dependent.share and (
                parse_container_mode(dependent.host.NetworkMode)
                or container.name in dependent.share.owner_names
            )
            if _is_serving(dependent) and not reconnects:
                dependents[dependent.id] = dependent
    return list(dependents.values())


def _is_serving(container: Container) -> bool:
    """Return whether the container is running, not paused, and not part of a replacement."""
    return container.state.running and not (container.state.paused or container.replacement)


def _make_dependency(service: TargetService) -> TargetDependency:
    """Return a dependency on the service; for a migration, on its completion."""
    dependency = TargetDependency(Service=service.Name)
    return replace(dependency, Condition=COMPLETED_CONDITION) if service.IsMigration else dependency


def _check_migrations(project: ProjectReplicas, migrations: Sequence[Container]) -> None:
    """Raise Unavailable if a migration still runs, or Conflict if its dependency is stopped.

    A dependency that is expected to run to completion may be stopped.
    """
    for migration in migrations:
        if migration.state.running:
            raise Unavailable(f"the migration {migration.name} is still running")
        for required, dependency in project.list_needed(migration):
            if not dependency.is_awaited and not required.state.running:
                raise Conflict(f"{required.name}, which a migration needs, isn't running")
