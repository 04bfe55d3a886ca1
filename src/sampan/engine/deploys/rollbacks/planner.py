"""Build the target of a rollback from the history. Changes nothing.

Each service gets the definition that the first later change replaced. The volumes are retained, and
so is the number of replicas, unless a failed change has altered it.

A migration service gets its previous container, but is not run.
"""

import re
from collections.abc import Iterator, Sequence
from graphlib import CycleError, TopologicalSorter

from msgspec import Struct
from msgspec.structs import replace

from sampan.deploys.references import list_dependencies, list_shared, rewrite_shared
from sampan.engine.containers.create.network_plan import find_network
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.containers.update_policy import read_policy
from sampan.engine.deploys.containers import CONFIG_HASH_LABEL
from sampan.engine.deploys.jobs import ChangeJobs, replace_image
from sampan.engine.deploys.journal import ChangeJournal
from sampan.engine.deploys.outcome import list_partially_applied
from sampan.engine.deploys.rollbacks.choice import (
    History,
    choose_rollback,
    complete_history,
)
from sampan.engine.deploys.rollbacks.draft import RollbackDraft, build_preview
from sampan.engine.updates.differences import UNCHANGED, describe_differences
from sampan.engine.updates.history import changes
from sampan.engine.updates.history.histories import ProjectHistories
from sampan.engine.updates.project import (
    get_service,
    list_awaited,
    list_running_migrations,
    parse_dependencies,
)
from sampan.errors import Conflict, NotFound
from sampan.network.model import BRIDGE
from sampan.network.service import NodeNetworking
from sampan.oci.digest import Digest
from sampan.store.images import ImageStore
from sampan.volumes.store import VolumeStore
from sampan.wire.containers import NetworkingRequest
from sampan.wire.extensions.labels import COMPOSE_PREFIX, read_labels
from sampan.wire.projects.commands import format_discard_command
from sampan.wire.projects.deploys import (
    ContainerTemplate,
    DeployTarget,
    RollbackPreview,
    RollbackRequest,
    ServiceHooks,
    TargetAction,
    TargetContainer,
    TargetDependency,
    TargetService,
)
from sampan.wire.projects.replacement import (
    ChangeState,
    DataRollbackRequest,
    JobVersion,
    ProjectChange,
    ReplacedContainer,
    RollbackRecord,
)

_CONTAINER_NUMBER_LABEL = f"{COMPOSE_PREFIX}container-number"
_ANONYMOUS_VOLUME = re.compile("[0-9a-f]{64}")


class RollbackPlan(Struct, frozen=True):
    target: DeployTarget
    record: RollbackRecord
    data: DataRollbackRequest | None
    preview: RollbackPreview


class RollbackPlanner(ContainerOperation, kw_only=True):
    journal: ChangeJournal
    histories: ProjectHistories
    images: ImageStore
    jobs: ChangeJobs
    networking: NodeNetworking
    volumes: VolumeStore

    def read_history(self, key: str) -> list[ProjectChange]:
        """Return the history, with only the containers that were really replaced.

        Also completes the entries of older clients. Nothing is written. An entry without a state,
        whose containers were not all replaced, becomes CANCELLED. Outside a project, failures lose
        their service name.
        """
        entries = []
        for entry in self.histories.list_entries(key):
            replaced = [old for old in entry.Replaced if self.histories.is_replaced(old.Id)]
            if not entry.State and replaced != entry.Replaced:
                entry = replace(entry, State=ChangeState.CANCELLED)
            if key.startswith("/"):  # such a container has no service, and its name may change
                entry = replace(
                    entry, Failed=[replace(failure, Service="") for failure in entry.Failed]
                )
            entries.append(entry)
        return [
            replace(
                entry,
                Replaced=[old for old in entry.Replaced if self.histories.is_replaced(old.Id)],
            )
            for entry in complete_history(entries)
        ]

    def check_no_running_migration(self, key: str, new_migrations: Sequence[str] = ()) -> None:
        """Raise Conflict while a migration or a hook runs, which a rollback would interrupt."""
        for container in list_running_migrations(key, self.registry.list(), new_migrations):
            raise Conflict(
                f"{container.name} is still running, and a service is waiting for it to "
                "complete: try again after it exits",
                hint=f"if it hangs: {format_discard_command(key)}",
            )

    async def plan(self, key: str, request: RollbackRequest) -> RollbackPlan:
        """Return the target, history record, data request and preview of a rollback.

        Raises NotFound if there is nothing to roll back to or an image is gone, and Conflict if a
        migration is running or the requested release never worked.
        """
        entries = self.read_history(key)
        members = self.journal.list_members(key)
        awaited = {get_service(member): list_awaited(member.explicit_labels) for member in members}
        choice = choose_rollback(entries, request, awaited)
        self.check_no_running_migration(key)
        draft = RollbackDraft(
            key, request, choice, entries, members, set().union(*awaited.values())
        )
        releases = choice.record.Releases
        for service in releases:
            for previous in _find_previous_versions(draft.list_undone(service), service) or ():
                draft.migrations |= list_awaited(previous.Config.Labels or {})
        for service in sorted(releases):
            await self._plan_service(draft, service)
        target = DeployTarget(
            Services=_sort_by_dependencies(draft.services),
            Removals=[container.id for container in draft.removals],
            Jobs=await self._plan_jobs(draft),
        )
        data = _plan_data(draft) if choice.restores_data else None
        is_noop = all(service.is_unchanged for service in target.Services)
        is_noop &= not (target.Removals or target.Jobs or data or list_partially_applied(entries))
        if is_noop and request.To is None and not request.Cancelled:
            release = max(releases.values(), default=0)
            raise NotFound(
                f"nothing to roll back: release {release} is running already",
                hint="select an earlier release from `sampan compose history` with --to",
            )
        preview = replace(build_preview(draft, target), IsNoop=is_noop)
        return RollbackPlan(target, choice.record, data, preview)

    async def _plan_service(self, draft: RollbackDraft, service: str) -> None:
        """Add the rollback of one service to `draft`: a target service, removals or a warning.

        A service that the undone changes added is removed. One without a previous version is at
        most started again. `pre_start` hooks are dropped. Raises NotFound if an image is gone.
        """
        undone = draft.list_undone(service)
        failed = list_partially_applied(undone)
        replicas = [member for member in draft.members if get_service(member) == service]
        added = [replica for replica in replicas if _was_added(replica.name, failed)]
        draft.removals += added
        replicas = [replica for replica in replicas if replica not in added]
        versions = _find_previous_versions(undone, service)
        if versions is None:
            _plan_without_previous(draft, service, replicas)
            return
        if not versions:
            draft.removals += replicas
            return
        await self._check_images(f"service {service or versions[0].Name}", versions[0].Images)
        await self._check_resources(versions[0])
        if replicas:
            containers = [
                await self._plan_replica(draft, versions[0], old, replicas) for old in replicas
            ]
            surplus = {
                old.Name: old
                for entry in reversed(failed)
                for old in entry.Removed
                if changes.get_service(old) == service
            }
            missing = [
                old
                for name, old in surplus.items()
                if not (self.registry.is_taken(name) or _was_added(name, failed))
            ]
            if missing:
                containers += _plan_removed(draft, service, missing)
        else:
            containers = list(_plan_removed(draft, service, versions))
        dependencies = parse_dependencies(versions[0].Config.Labels or {})
        draft.services.append(
            TargetService(
                Name=service,
                Containers=containers,
                DependsOn=[
                    TargetDependency(Service=dependency.service) for dependency in dependencies
                ],
                Hooks=replace(draft.request.Hooks.get(service, ServiceHooks()), PreStart=[]),
                IsMigration=service in draft.migrations,
                IsChecked=bool(service),
            )
        )

    async def _check_images(self, title: str, images: Sequence[str]) -> None:
        """Raise NotFound if one of the images has been removed."""
        try:
            for image in images:
                await self.workers.run(self.images.get, Digest(image))
        except NotFound as error:
            raise NotFound(f"the previous image of {title} has been removed") from error

    async def _check_resources(self, previous: ReplacedContainer) -> None:
        """Raise NotFound if a named volume or a network of a previous container was removed."""
        missing = [
            ("volume", name)
            for name in previous.Volumes.values()
            if not _ANONYMOUS_VOLUME.fullmatch(name)
            and not await self.workers.run(self.volumes.find, name)
        ]
        current = self.registry.find(previous.Name)
        # A swarm's network exists on this node only while a container uses it.
        networks = set(previous.Config.NetworkingConfig.EndpointsConfig or ()) - set(
            current.networks if current else [BRIDGE]
        )
        missing += [
            ("network", name)
            for name in sorted(networks)
            if not await find_network(self.networking, name)
        ]
        for kind, name in missing:
            raise NotFound(
                f"nothing was rolled back: the previous version of {previous.Name} needs "
                f"the {kind} {name}, which was removed",
                hint=f"restore the {kind} from the trash or a backup, or start with a new one: "
                f"sampan {kind} create {name}",
            )

    async def _plan_replica(
        self,
        draft: RollbackDraft,
        previous: ReplacedContainer,
        old: Container,
        replicas: Sequence[Container],
    ) -> TargetContainer:
        """Choose the action for one replica; record it in `draft.previous` if it is replaced.

        It is kept or started if it still has this definition, or has it again. A running one gets
        REPLACE, unless it is a migration, data is restored, or replicas share data without
        `share_volumes`. All others get RECREATE.
        """
        service = get_service(old)
        current = await self.histories.describe(old)
        template = self._adapt_template(draft, previous, current)
        is_migration = service in draft.migrations
        service_changes = [
            entry for entry in draft.entries if service in changes.list_touched(entry)
        ]
        # After a deploy, an equal definition is still recreated: its mounted files may differ.
        was_replaced = any(
            replaced.Name == old.name
            for entry in draft.list_undone(service)
            for replaced in entry.Replaced
        )
        if (service_changes[-1].Rollback or (service and not was_replaced)) and _is_same_definition(
            replace(previous, Config=template.Config), current
        ):
            action = TargetAction.KEEP if old.state.running or is_migration else TargetAction.START
            return TargetContainer(Name=old.name, Id=old.id, Action=action)
        is_rolling = old.state.running and not (is_migration or draft.choice.restores_data)
        if is_rolling and not read_policy(read_labels(previous.Config.Labels)).share_volumes:
            for replica in replicas:
                if replica is not old and await self.claims.users.has_shared_data(old, replica):
                    is_rolling = False  # two versions would write to one volume
        draft.previous[old.name] = previous
        action = TargetAction.REPLACE if is_rolling else TargetAction.RECREATE
        return TargetContainer(Name=old.name, Id=old.id, Action=action, Template=template)

    def _adapt_template(
        self, draft: RollbackDraft, previous: ReplacedContainer, current: ReplacedContainer
    ) -> ContainerTemplate:
        """Adapt a previous definition to a replica, which keeps its number, name and volumes.

        A shared container that no longer exists is replaced with the replica's current owner.
        Without recorded files, the request's archives are used.
        """
        config = previous.Config
        removed_names = {old.Name for entry in draft.entries for old in entry.Removed}
        owners = sorted(list_shared(current.Config.HostConfig))

        def find_owner(name: str) -> str:
            will_exist = name in removed_names or self.registry.find(name)
            return owners[0] if not will_exist and len(owners) == 1 else name  # it was renamed

        mounts = [
            replace(mount, Source="") if _ANONYMOUS_VOLUME.fullmatch(mount.Source) else mount
            for mount in config.HostConfig.Mounts or ()
        ]
        endpoints = {}
        for network, endpoint in (config.NetworkingConfig.EndpointsConfig or {}).items():
            aliases = endpoint.Aliases and [
                current.Name if alias == previous.Name else alias for alias in endpoint.Aliases
            ]
            endpoints[network] = replace(endpoint, Aliases=aliases)
        labels = dict(config.Labels or {})
        if number := (current.Config.Labels or {}).get(_CONTAINER_NUMBER_LABEL):
            labels[_CONTAINER_NUMBER_LABEL] = number
        host = rewrite_shared(config.HostConfig, find_owner)
        config = replace(
            config,
            Labels=labels,
            HostConfig=replace(host, Mounts=mounts) if number else host,
            NetworkingConfig=NetworkingRequest(EndpointsConfig=endpoints),
        )
        # Sampan's first release didn't record copied files, so use the current files.
        archives = (
            [] if previous.Files else draft.request.Archives.get(changes.get_service(previous), [])
        )
        return ContainerTemplate(
            Config=config, ImageId=previous.Images[0], Files=previous.Files, Archives=archives
        )

    async def _plan_jobs(self, draft: RollbackDraft) -> list[JobVersion]:
        """Return the previous versions of the jobs that differ now; a new job has no `Spec`.

        A job is pinned to its image if its tag has moved. Raises NotFound if that image is gone.
        """
        jobs: dict[str, JobVersion] = {}
        for entry in reversed(draft.entries):
            for job in entry.Jobs:
                release = draft.choice.record.Releases.get(
                    changes.format_job_name(job.Name), entry.Number
                )
                if release < entry.Number:
                    jobs[job.Name] = job
        current = await self.jobs.load_current(draft.key) if jobs else {}
        planned = []
        for job in jobs.values():
            if job.ImageId and await self.jobs.resolve_image(job) != job.ImageId:
                await self._check_images(f"job {job.Name}", [job.ImageId])
                job = replace_image(job, job.ImageId)
            if job != current.get(job.Name, JobVersion(Name=job.Name)):
                planned.append(job)
        return planned


def _was_added(name: str, failed: History) -> bool:
    """Return whether a container of this name exists only because of these failed changes."""
    for entry in failed:
        if any(old.Name == name for old in entry.Replaced + entry.Removed):
            return False
        if name in entry.NewContainers:
            return True
    return False


def _plan_without_previous(
    draft: RollbackDraft, service: str, replicas: Sequence[Container]
) -> None:
    """Add to `draft` what can be done for a service that no undone change has replaced.

    The new version of a pruned migration is removed, so that `start` doesn't run it again.
    """
    undone = draft.list_undone(service)
    if any(service in entry.Suspended for entry in list_partially_applied(undone)):
        _plan_start(draft, service, replicas)
    created = [entry for entry in undone if service in entry.Created]
    if not (created and replicas):
        return
    if service not in draft.migrations:
        draft.warnings.append(
            f"{service} is not rolled back: it had no container before the change"
        )
    elif created[0].HasMigrated:
        draft.removals += replicas


def _find_previous_versions(undone: History, service: str) -> list[ReplacedContainer] | None:
    """Return a service's containers before these changes: [] if it is new, None if unknown."""
    for entry in undone:
        versions = [
            old for old in entry.Replaced + entry.Removed if changes.get_service(old) == service
        ]
        if versions or service in entry.Added:
            return versions
        if service in entry.Created:
            break
    return None


def _is_same_definition(previous: ReplacedContainer, current: ReplacedContainer) -> bool:
    """Return whether both have the same config hash, and no described differences."""
    hashes = {
        (version.Config.Labels or {}).get(CONFIG_HASH_LABEL) for version in (previous, current)
    }
    return len(hashes) == 1 and describe_differences(previous, current) == UNCHANGED


def _plan_start(draft: RollbackDraft, service: str, replicas: Sequence[Container]) -> None:
    """Add to `draft` the start of an unchanged service that a failed change left stopped.

    Adds nothing if all replicas are running. `pre_start` hooks are dropped.
    """
    stopped = [replica for replica in replicas if not replica.state.running]
    if not stopped:
        return
    dependencies = parse_dependencies(stopped[0].explicit_labels)
    draft.services.append(
        TargetService(
            Name=service,
            Containers=[
                TargetContainer(Name=old.name, Id=old.id, Action=TargetAction.START)
                for old in stopped
            ],
            DependsOn=[TargetDependency(Service=dependency.service) for dependency in dependencies],
            Hooks=replace(draft.request.Hooks.get(service, ServiceHooks()), PreStart=[]),
            IsChecked=True,
        )
    )


def _plan_removed(
    draft: RollbackDraft, service: str, versions: Sequence[ReplacedContainer]
) -> Iterator[TargetContainer]:
    """Yield the containers of a service that has none now, with their previous volumes.

    Records them in `draft.previous`. Raises NotFound unless a change removed the service or it is a
    migration.
    """
    was_removed = any(
        changes.get_service(old) == service
        for entry in draft.list_undone(service)
        for old in entry.Removed
    )
    if not (was_removed or service in draft.migrations):  # a prune removes exited migrations
        create = f"sampan compose -p {draft.key} create --no-recreate {service}"
        raise NotFound(
            f"nothing was rolled back: service {service} has no container",
            hint=f"run `{create}` in the project directory, then retry the rollback",
        )
    for previous in versions:
        draft.previous[previous.Name] = previous
        template = ContainerTemplate(
            Config=previous.Config,
            ImageId=previous.Images[0],
            Files=previous.Files,
            Volumes=previous.Volumes,
        )
        yield TargetContainer(Name=previous.Name, Action=TargetAction.CREATE, Template=template)


def _sort_by_dependencies(services: list[TargetService]) -> list[TargetService]:
    """Return the services with dependencies first, or unsorted if they form a cycle."""
    target = DeployTarget(Services=services)
    by_name = {service.Name: service for service in services}
    graph = {service.Name: sorted(list_dependencies(target, service)) for service in services}
    try:
        return [by_name[name] for name in TopologicalSorter(graph).static_order()]
    except CycleError:  # the definitions come from different releases
        return services


def _plan_data(draft: RollbackDraft) -> DataRollbackRequest:
    """Return the request to restore the data. Raises NotFound if no container has a snapshot."""
    numbers = draft.choice.record.DataChanges
    recorded = {entry.Number for entry in draft.entries if entry.Replaced or entry.Failed}
    users = {
        member.name: numbers[get_service(member)]
        for member in draft.members
        if numbers.get(get_service(member)) in recorded and member not in draft.removals
    }
    if not users:
        raise NotFound("found no snapshot from before the change")
    return DataRollbackRequest(
        Changes=users,
        Replaced=[name for name in users if name in draft.previous],
        Leaving=[container.id for container in draft.removals],
        IsExact=draft.request.To is not None,
        IsLatest=draft.request.LatestSnapshot,
    )
