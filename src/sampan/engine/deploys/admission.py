"""Validate a target against the engine and build the intent of a change. Changes no container."""

import asyncio
from collections import defaultdict
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from sampan.deploys.references import (
    collect_reachable,
    drop_future_references,
    list_shared,
    map_units,
)
from sampan.engine.causes import get_current_cause
from sampan.engine.containers.create.create import Creator
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.deploys.containers import get_template, plan_member
from sampan.engine.deploys.jobs import ChangeJobs
from sampan.engine.deploys.journal import ChangeJournal
from sampan.engine.deploys.model import ChangeIntent, ProjectChanged
from sampan.engine.deploys.outcome import explain_rollback_risk
from sampan.engine.trash.rules import find_client
from sampan.engine.updates.history.changes import find_job_images, is_release
from sampan.engine.updates.history.histories import ProjectHistories
from sampan.engine.updates.history.installed import (
    map_expected,
)
from sampan.engine.updates.lost_devices import check_devices
from sampan.engine.updates.lost_sources import check_sources
from sampan.engine.updates.outcomes import format_version_key
from sampan.engine.updates.project import get_service, list_dependencies
from sampan.engine.updates.readiness import (
    ReadinessWatch,
)
from sampan.engine.updates.replacer import ReplaceOptions, Replacer
from sampan.errors import InvalidArgument
from sampan.network.model import HOST
from sampan.wire.extensions.labels import DOMAIN
from sampan.wire.projects.deploys import (
    ChangeDriver,
    DeployRequest,
    DeployTarget,
    TargetAction,
    TargetContainer,
)
from sampan.wire.projects.replacement import (
    AUTO_UPDATE,
    ROLLBACK,
    ChangeState,
    JobVersion,
    ProjectChange,
)


class ChangeAdmission(ContainerOperation, kw_only=True):
    journal: ChangeJournal
    replacer: Replacer
    creator: Creator
    histories: ProjectHistories
    jobs: ChangeJobs
    watch: ReadinessWatch

    async def admit(self, key: str, request: DeployRequest) -> tuple[ChangeIntent, list[str]]:
        """Return the intent and any warnings.

        Unless the request is a rollback, may first mark the last failed change as done if its
        target now works. Raises ProjectChanged if the plan is out of date, and the errors of
        creating a container.
        """
        if request.Command != ROLLBACK:
            await self.journal.accept_recovered_change(key)
        entries = self.histories.list_entries(key)
        target = request.Target
        members = self.journal.list_members(key)
        if request.Driver is ChangeDriver.NONE:
            members = [member for member in members if member.id in request.Seen]
        else:
            self._check_plan_is_current(key, request, entries, members)
        warnings: list[str] = []
        stop_first: list[str] = []
        conflicts: list[str] = []
        if request.Driver is ChangeDriver.ENGINE:
            target = await self._pin_images(request, warnings)
            stop_first = await self._list_stop_first(target)
            conflicts = await self._list_conflicts(target, stop_first)
        cause = get_current_cause()
        entry = await self._build_entry(key, request, entries, members)
        entry = replace(entry, Owner=await self.workers.run(cause.describe))
        if warning := explain_earlier_attempt(entries, entry):
            warnings.append(warning)
        has_release = any(map(is_release, entries)) or not any(
            earlier.IsFirst for earlier in [*entries, entry]
        )
        intent = ChangeIntent(
            key=key,
            entry=entry,
            target=target,
            driver=request.Driver,
            cause=cause,
            trash_client=find_client({}),
            stop_first=tuple(stop_first),
            early_removals=tuple(conflicts),
            can_roll_back=target.IsAtomic and has_release and not explain_rollback_risk(entries),
            starts_ns={member.id: member.state.started_ns for member in members},
        )
        if request.Driver is ChangeDriver.ENGINE:
            intent = await self._add_previous_state(
                intent, entries, members, has_release=has_release
            )
        return intent, warnings

    async def _add_previous_state(
        self,
        intent: ChangeIntent,
        entries: Sequence[ProjectChange],
        members: Sequence[Container],
        *,
        has_release: bool,
    ) -> ChangeIntent:
        """Return the intent with what the engine needs to check its steps and to undo them."""
        target = intent.target
        entry = intent.entry
        is_rollback = entry.Command == ROLLBACK
        reinstated = _list_reinstated(target, map_expected(entries, members))
        if has_release and not is_rollback:
            services = {service.Name for service in target.Services}
            surplus = [
                await self.histories.describe(member)
                for member in members
                if member.id in target.Removals and get_service(member) in services
            ]
            created = {
                member.Name: service.Name
                for service in target.Services
                for member in service.list_containers_with(TargetAction.CREATE)
                if member.Name not in reinstated
            }
            entry = replace(entry, Removed=entry.Removed + surplus, NewContainers=created)
        recreated = [
            member
            for service in target.Services
            if service.IsChecked
            for member in service.list_containers_with(TargetAction.RECREATE)
        ]
        baselines = await asyncio.gather(
            *(
                self.watch.observe(self.registry.get(member.Id), is_rollback=is_rollback)
                for member in recreated
            )
        )
        return replace(
            intent,
            entry=entry,
            reinstated=tuple(reinstated),
            baselines=dict(zip((member.Name for member in recreated), baselines, strict=True)),
            renames={
                member.Id: member.Name
                for member in target.containers
                if member.Id and self.registry.get(member.Id).name != member.Name
            },
        )

    def _check_plan_is_current(
        self,
        key: str,
        request: DeployRequest,
        entries: Sequence[ProjectChange],
        members: Sequence[Container],
    ) -> None:
        """Raise ProjectChanged if the history or the containers changed since the plan."""
        target_ids = [member.Id for member in request.Target.containers if member.Id]
        last_number = entries[-1].Number if entries else 0
        has_unseen = {member.id for member in members} - set(request.Seen)
        if (
            last_number != request.Last
            or has_unseen
            or any(map(self.histories.is_replaced, target_ids))
        ):
            raise ProjectChanged(key)

    # --- the new containers -----------------------------------------------------------------------

    async def _pin_images(self, request: DeployRequest, warnings: list[str]) -> DeployTarget:
        """Return the target with every new container and `pre_start` hook validated and pinned.

        Image IDs are pinned because tags can move during a change. Appends to `warnings`.
        """
        services = []
        for service in request.Target.Services:
            containers = [
                await self._pin_image(request, member, warnings) if member.is_new else member
                for member in service.Containers
            ]
            hooks = [await self._pin_image(request, hook, []) for hook in service.Hooks.PreStart]
            services.append(
                replace(
                    service, Containers=containers, Hooks=replace(service.Hooks, PreStart=hooks)
                )
            )
        return replace(request.Target, Services=services)

    async def _pin_image(
        self, request: DeployRequest, member: TargetContainer, warnings: list[str]
    ) -> TargetContainer:
        """Validate a new container and return it with its image ID pinned.

        Rollbacks and automatic updates keep the template's ID. A rolling replacement also has its
        mount sources and devices checked; for others of a deploy, the plan's warnings are appended
        to `warnings`. Raises InvalidArgument if the member has no template.
        """
        if (template := member.Template) is None:
            raise InvalidArgument(f"the target has no template for the new container {member.Name}")
        config = drop_future_references(template.Config, request.Target)
        is_exact = request.Command in {ROLLBACK, AUTO_UPDATE}
        if is_exact:
            config = replace(config, Image=template.ImageId)
        planned = await self.creator.plan(config, platform=template.Platform or None)
        new = planned.container
        if member.Action is TargetAction.REPLACE:
            old = self.registry.get(member.Id)
            mounts = [plan.point for plan in planned.mounts]
            await self.workers.run(check_sources, old, mounts, with_directories=False)
            await self.workers.run(check_devices, old, new)
        elif not is_exact:
            warnings += planned.warnings
        # A service keeps the newer tag that an automatic update gave it (retained_tags.py).
        if is_exact or (template.ImageId and new.image_name == config.Image):
            return member
        config = replace(template.Config, Image=new.image_name)
        return replace(member, Template=replace(template, Config=config, ImageId=new.image_id))

    async def _list_stop_first(self, target: DeployTarget) -> list[str]:
        """Return, sorted, the services whose old containers must stop before the new ones start.

        These are the owners of units, and those whose first replacement is planned as stop-first.
        """
        services = set(map_units(target).values())
        for service in target.Services:
            for member in service.list_containers_with(TargetAction.REPLACE)[:1]:
                template = get_template(member)
                config = drop_future_references(template.Config, target)
                options = ReplaceOptions(template.Platform or None, template.ImageId)
                _, reason = await self.replacer.plan(self.registry.get(member.Id), config, options)
                if reason:
                    services.add(service.Name)
        return sorted(services)

    async def _list_conflicts(self, target: DeployTarget, stop_first: Sequence[str]) -> list[str]:
        """Return the IDs of the containers to remove first, to avoid collisions with new ones.

        Of the target's removals, these are holders of a needed name, users of another container's
        namespaces or volumes, and those that have data or a kind of exclusive resource in common
        with a starting container. A surplus replica of a service with a rolling update collides
        only over host ports, so that a failure leaves the previous scale.
        """
        if target.Networks or target.Volumes:
            return list(target.Removals)
        remaining = {service.Name for service in target.Services if service.Containers}
        stopping = set(stop_first) | {
            service.Name
            for service in target.Services
            if service.list_containers_with(TargetAction.RECREATE)
        }
        removed = list(filter(None, map(self.registry.find, target.Removals)))
        starting = []
        for member in target.containers if removed else ():
            if member.is_new:
                starting.append(await plan_member(self.creator, target, member))
            elif member.Action is TargetAction.START:
                starting.append(self.registry.get(member.Id))
        conflicts: list[str] = []
        for old in removed:
            is_named = any(member.Name == old.name for member in target.containers)
            collisions = [
                _list_exclusive_resources(old) & _list_exclusive_resources(new)
                or await self.claims.users.has_shared_data(old, new)
                for new in starting
            ]
            if get_service(old) in remaining:
                collisions = [
                    get_service(old) in stopping,
                    any((old.host.PortBindings or {}).values()),
                ]
            if is_named or list_shared(old.host) or any(collisions):
                conflicts.append(old.id)
        return conflicts

    # --- the history entry ------------------------------------------------------------------------

    async def _build_entry(
        self,
        key: str,
        request: DeployRequest,
        entries: Sequence[ProjectChange],
        members: Sequence[Container],
    ) -> ProjectChange:
        """Return the history entry, with everything that the change plans to do.

        The entry is in the state RUNNING, and is not stored yet.
        """
        target = request.Target
        previous = next((entry for entry in reversed(entries) if entry.Id), None)
        replaced = [
            self.registry.get(member.Id)
            for member in target.containers
            if member.is_new and member.Id
        ]
        entry = await self.histories.make_change(key, entries, request.Command, replaced)
        desired = {service.Name for service in target.Services}
        orphans = [
            member
            for member in members
            if member.id in target.Removals and get_service(member) not in desired
        ]
        existing = set(map(get_service, members))
        created = {service.Name for service in target.Services if service.has_new} - existing
        # Without a previous record, a missing container may just have been removed by hand.
        recorded = set(previous.Members or ()) if previous else created
        job_images = find_job_images(entries)
        return replace(
            entry,
            Id=request.Id,
            State=ChangeState.RUNNING,
            IsFirst=not members,
            Members=sorted((recorded | existing | desired) - set(map(get_service, orphans))),
            Created=sorted(created),
            Added=sorted(created - recorded),
            Removed=[await self.histories.describe(orphan) for orphan in orphans],
            Jobs=await self._list_previous_jobs(key, target, job_images) if members else [],
            JobImages=job_images,
            DataDependencies=_map_data_dependencies(target, members),
            Versions={
                service.Name: service.Version for service in target.Services if service.has_new
            },
        )

    async def _list_previous_jobs(
        self, key: str, target: DeployTarget, images: dict[str, str]
    ) -> list[JobVersion]:
        """Return the previous versions of the jobs whose definition or image changes.

        A new job has only a name. `images` has the recorded image IDs, by job name.
        """
        jobs = self.jobs
        current = await jobs.load_current(key) if target.Jobs else {}
        changed = []
        for job in target.Jobs:
            previous = current.get(job.Name, JobVersion(Name=job.Name))
            if previous.Spec:
                previous = replace(previous, ImageId=images.get(job.Name, previous.ImageId))
            if previous != replace(job, ImageId=job.ImageId or await jobs.resolve_image(job)):
                changed.append(previous)
        return changed


def _list_reinstated(target: DeployTarget, expected: Mapping[str, list[str]]) -> list[str]:
    """Return the names of the new containers that only stand in for missing, equal ones."""
    names = []
    for service in target.Services:
        versions = expected.get(service.Name, [])
        missing_count = max(
            0, len(versions) - sum(bool(member.Id) for member in service.Containers)
        )
        for member in service.list_containers_with(TargetAction.CREATE)[:missing_count]:
            template = get_template(member)
            if format_version_key(template.ImageId, template.Config.Labels) in versions:
                names.append(member.Name)
    return names


def _map_data_dependencies(
    target: DeployTarget, members: Sequence[Container]
) -> dict[str, list[str]]:
    """Return each changing service's transitive dependencies, in either version of the project."""
    graph: defaultdict[str, set[str]] = defaultdict(set)
    for service in target.Services:
        graph[service.Name].update(dependency.Service for dependency in service.DependsOn)
    for member in members:
        graph[get_service(member)].update(entry.service for entry in list_dependencies(member))
    return {
        service.Name: sorted(collect_reachable(graph[service.Name], graph.__getitem__))
        for service in target.Services
        if service.has_new and graph[service.Name]
    }


def _list_exclusive_resources(container: Container) -> set[str]:
    """Return which of "host ports", "devices", "domains" and "fixed addresses" a container has.

    Host network mode counts as host ports.
    """
    host = container.host
    resources = {
        "host ports": host.PortBindings or host.NetworkMode == HOST,
        "devices": host.Devices,
        "domains": DOMAIN in container.control_labels,
        "fixed addresses": any(
            membership.requested.IPAMConfig for membership in container.networks.values()
        ),
    }
    return {kind for kind, is_used in resources.items() if is_used}


def explain_earlier_attempt(entries: Sequence[ProjectChange], entry: ProjectChange) -> str:
    """Return a warning if the last deploy of these versions failed or was rolled back, or ""."""
    versions = {(service, version) for service, version in entry.Versions.items() if version}
    attempts = [earlier for earlier in entries if versions and versions <= earlier.Versions.items()]
    if not attempts:
        return ""
    last = attempts[-1]
    if last.State is ChangeState.FAILED:
        return f"this version has failed before, in change {last.Number}"
    for later in entries:
        if (
            later.Rollback
            and is_release(later)
            and last.Number in later.Rollback.DataChanges.values()
        ):
            return f"this version was rolled back before, as release {last.Number}"
    return ""
