"""The last changes of each project or lone container, and what it takes to make them again.

A history's key is `Container.history_key`, so it follows a container through `rename`.

A client notes a change before it begins, so that no crash loses it. A noted container counts as
replaced once it is gone. One that still exists is dropped when its client has failed, or by a later
note of it: other changes of the project may run side by side. Only a change that has run a
migration keeps its containers: the next `up` goes on with it, since its snapshots are the last ones
that fit the old code. A history ends with its project's last container: a rollback after `down` and
`up` would go to some much older version.
"""

import asyncio
from collections.abc import Collection, Sequence
from contextlib import suppress
from functools import partial
from itertools import pairwise

import msgspec
from msgspec import field
from msgspec.structs import replace

from sampan.engine.auto_updates.project import ProjectReplicas
from sampan.engine.containers.kinds import PROJECT_LABEL
from sampan.engine.containers.record import RETIRED, Container
from sampan.engine.containers.verb import ContainerVerb
from sampan.engine.definitions.containers import ContainerDefinitions
from sampan.engine.events import EngineEvent
from sampan.engine.updates.changes import (
    begin_change,
    close_problems,
    find_noted,
    get_service,
    is_deploy,
    is_retried,
    keep_last,
    list_images,
    list_problems,
    name_resumed,
)
from sampan.engine.updates.data import UpdateData
from sampan.engine.updates.differences import describe_differences, describe_known_differences
from sampan.errors import NotFound, SampanError
from sampan.lib.go import gotime
from sampan.lib.units import NANOS
from sampan.store.metadata import Documents
from sampan.volumes.snapshots import KEPT_NS
from sampan.wire.replacement import AUTO_UPDATE, FailedUpdate, ProjectChange, ReplacedContainer

KIND = "project-history"  # of the documents
IMAGES_KEPT_S = 30 * 86400  # but for those of the last change
UNDERWAY_S = 86400  # for which a change may still come to its containers


class ProjectHistories(ContainerVerb, kw_only=True):
    """The histories of all projects. Call `load` before anything else."""

    documents: Documents
    data: UpdateData
    definitions: ContainerDefinitions
    _changes: dict[str, Sequence[ProjectChange]] = field(default_factory=dict)
    _writing: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def load(self) -> None:
        """Read the histories, unless that is done already."""
        if self._observe in self.events.observers:
            return
        for key, body in await self.workers.run(self.documents.all):
            self._changes[key] = msgspec.json.decode(body, type=list[ProjectChange])
            await self._give_lineage(key)
        self.forget_gone(list(self._changes))
        self.events.observers.append(self._observe)

    async def _give_lineage(self, key: str) -> None:
        """Tie a history that an earlier version kept as `/NAME` to the container of that name.

        Only automatic updates made such histories, so a container without that label is a stranger.
        """
        containers = self.registry.list_all()
        if not key.startswith("/") or any(other.history_key == key for other in containers):
            return
        for container in containers:
            is_heir = container.request and not (container.project or container.lineage)
            if is_heir and f"/{container.known_name}" == key:
                with suppress(NotFound):
                    await self.registry.update_anyway(container.id, partial(replace, lineage=key))

    def _observe(self, event: EngineEvent) -> None:
        if (event.type, event.action) == ("container", "destroy"):
            project = event.attributes.get(PROJECT_LABEL)
            self.forget_gone([key for key in self._changes if key == project or key[0] == "/"])

    def forget_gone(self, keys: Collection[str]) -> None:
        """Delete those of the histories that no container has.

        Failures that have left a project's data changed stay for a while, since `down` ends nothing
        of that.
        """
        used = {container.history_key for container in self.registry.list_all()} if keys else ()
        since_s = (gotime.now_ns() - KEPT_NS) // NANOS
        for key in keys:
            if key in used:
                continue
            troubled = [
                replace(change, Replaced=[])
                for change in self._changes.pop(key)
                if list_problems([change]) and change.Time > since_s and not key.startswith("/")
            ]
            if troubled:
                self._changes[key] = troubled
            self.background.spawn(self._write_out(key), what=f"forget the history of {key}")

    async def _write_out(self, project: str) -> None:
        async with self._writing:
            if changes := self._changes.get(project):
                await self.workers.run(self.documents.put, project, msgspec.json.encode(changes))
            else:
                await self.workers.run(self.documents.remove, project)

    # --- reading ----------------------------------------------------------------------------------

    def list_changes(self, project: str, *, failed: bool = False) -> list[ProjectChange]:
        """Return the last changes that replaced a container, or also `failed`, oldest first."""
        listed = []
        for change in self._changes.get(project, ()):
            replaced = [former for former in change.Replaced if self._is_replaced(former.Id)]
            if replaced or (failed and change.Failed):
                listed.append(replace(change, Replaced=replaced))
        return keep_last(listed)

    def list_troubled(self) -> dict[str, list[FailedUpdate]]:
        """Return, by history, the failures whose data may still wait for the owner."""
        troubled = {key: list_problems(changes) for key, changes in self._changes.items()}
        return {key: failures for key, failures in troubled.items() if failures}

    def has_changes(self, project: str) -> bool:
        return project in self._changes

    def find_half_done(self, project: str) -> ProjectChange | None:
        """Return the deploy that has run a migration, and hasn't come to all of its containers."""
        for change in reversed(self._changes.get(project, ())):
            is_behind = any(self._was_spared(former.Id) for former in change.Replaced)
            if is_behind and is_deploy(change.Command) and self.list_migrated(project, change):
                return change
        return None

    def list_migrated(self, project: str, change: ProjectChange) -> list[Container]:
        """Return the migrations that a change has put in place, if they have been started."""
        replicas = ProjectReplicas(project, self.registry.list())
        services = self.list_updated_by(project, change.Number)
        new = [replica for service in services for replica in replicas.list_service(service)]
        return [
            replica for replica in new if replica.state.started_ns and replicas.is_awaited(replica)
        ]

    def find_change(self, old: Container) -> ProjectChange | None:
        """Return the change that is replacing a container."""
        return find_noted(self._changes.get(old.history_key, ()), old.id)

    def list_updated_by(self, project: str, number: int) -> list[str]:
        """Return the services that a change has replaced, and no later one."""
        last: dict[str, int] = {}
        for change in self.list_changes(project):
            last |= dict.fromkeys(map(get_service, change.Replaced), change.Number)
        return [service for service in last if last[service] == number]

    def list_told_binds(self, project: str) -> list[str]:
        """Return the bind mounts of which an `up` has said that they go back only on request."""
        changes = self._changes.get(project, ())
        return max((change.ToldBinds for change in changes), key=len, default=[])

    async def describe_changes(self, project: str, *, failed: bool) -> list[ProjectChange]:
        """List the changes, with each container's differences from the one that replaced it."""

        def name_line(version: ReplacedContainer) -> str:
            return "" if project.startswith("/") else version.Name  # a lone one may be renamed

        later = {}
        for container in self.registry.list():
            if container.history_key == project:
                version = await self._describe(container)
                later[name_line(version)] = version
        changes: list[ProjectChange] = []
        for change in reversed(self.list_changes(project, failed=failed)):
            described = []
            # Only the first release named no snapshot.
            describe = describe_differences if change.Snapshot else describe_known_differences
            for former in change.Replaced:
                heir = later.get(name_line(former), former)
                described.append(replace(former, Differences=describe(former, heir)))
            later |= {name_line(former): former for former in described}
            changes.insert(0, replace(change, Replaced=described))
        for index, (earlier, change) in enumerate(pairwise(list(changes)), 1):
            changes[index] = replace(change, IsRetry=is_retried(earlier, change))
        return changes

    async def _describe(self, container: Container) -> ReplacedContainer:
        definition = await self.definitions.export(container)
        mounted = [mount.ImageId for mount in definition.Mounts if mount.ImageId]
        binds = [mount for mount in container.mounts if mount.type == "bind"]
        return ReplacedContainer(
            Id=definition.Id,
            Name=definition.Name,
            Images=[definition.ImageId, *mounted],
            Config=definition.Request,
            Files=definition.Files,
            Binds={mount.destination: mount.source for mount in binds if not mount.asked_source},
            MountedFiles=list(container.mounted_files),
        )

    async def list_attempts(self, project: str, number: int) -> list[ProjectChange]:
        """Return a change, after the equal attempts that failed just before it."""
        changes = await self.describe_changes(project, failed=True)
        changes = [change for change in changes if change.Number <= number]
        if not changes or changes[-1].Number != number:
            raise NotFound(f"project {project} has no change {number}")
        attempts = [changes.pop()]
        while attempts[0].IsRetry:
            attempts.insert(0, changes.pop())
        return attempts

    def name_snapshot(self, old: Container) -> str:
        """Return how the names of the snapshots begin for the change that replaces a container."""
        changes = self._changes.get(old.history_key, ())
        return (find_noted(changes, old.id) or begin_change(changes, "")).Snapshot

    def list_last_snapshots(self) -> set[str]:
        """Return the snapshots of each history's last change, and of its attempts, for a week."""
        since_s = (gotime.now_ns() - KEPT_NS) // NANOS
        names = set()
        for changes in self._changes.values():
            attempts = list(changes[-1:])
            for earlier in reversed(changes[:-1]):
                if not is_retried(earlier, attempts[-1]):
                    break
                attempts.append(earlier)
            names |= {change.Snapshot for change in attempts if change.Time > since_s}
        return names

    def map_images(self) -> dict[str, int]:
        """Map the images that a rollback may need to how many changes ago they were replaced."""
        since_s = gotime.now_ns() // NANOS - IMAGES_KEPT_S
        ages: dict[str, int] = {}
        for noted in self._changes.values():
            for age, change in self._rank_changes(noted):
                if age == 0 or change.Time > since_s:
                    for image in list_images(change):
                        ages[image] = min(age, ages.get(image, age))
        return ages

    def _rank_changes(self, noted: Sequence[ProjectChange]) -> list[tuple[int, ProjectChange]]:
        """Return the done changes with the count of later ones; also the one that may be going."""
        done = [
            change
            for change in noted
            if any(self._is_replaced(former.Id) for former in change.Replaced)
        ]
        return [*enumerate(reversed(done)), *enumerate(noted[-1:])]

    def _was_spared(self, identifier: str) -> bool:
        """Return whether a noted container is still there, and no update is at work on it."""
        container = self.registry.find(identifier)
        if container is None or container.succession:
            return False
        return not (self._is_underway(container) or self.registry.list_counterparts(container.id))

    def _is_underway(self, container: Container) -> bool:
        """Return whether a noted change has begun to replace a container."""
        is_updated = container.id in self.claims.users.list_updated()
        return is_updated and self.find_change(container) is not None

    def _is_replaced(self, identifier: str) -> bool:
        container = self.registry.find(identifier)
        return container is None or bool(container.succession and container.part.role == RETIRED)

    # --- writing ----------------------------------------------------------------------------------

    async def note_change(
        self,
        project: str,
        command: str,
        containers: Sequence[str],
        snapshot: Sequence[str] = (),
        *,
        joining: str = "",
    ) -> None:
        """Note containers that are about to be replaced, if any. Raises NoSuchContainer.

        With `joining`, they are added to the change that has noted that container. Then save the
        data of the containers in `snapshot`, and of their dependencies. A deploy that comes to what
        a half-done one has left is part of that one; what was written since gets a snapshot too.
        """
        saved_again: Sequence[str] = ()
        async with self._writing:
            named = list(map(self.registry.get, containers))
            half_done = self.find_half_done(project) if is_deploy(command) else None
            known = {former.Name for former in half_done.Replaced} if half_done else set()
            if half_done and any(container.name in known for container in named):
                joining = half_done.Replaced[0].Id
                saved_again = snapshot
                named = [container for container in named if container.name not in known]
                snapshot = [container.id for container in named if container.id in snapshot]
            changes = keep_last(self._drop_spared(project, named, is_last_word=not containers))
            # One that is being updated stays with its change, whose name its snapshots have.
            going = [container for container in named if not self._is_underway(container)]
            change = find_noted(changes, joining)
            if change is not None:
                added = [await self._describe(container) for container in going]
                joined = replace(change, Replaced=[*change.Replaced, *added])
                changes[changes.index(change)] = joined
            elif going:
                change = await self._begin_replacing(project, changes, command, going)
                changes.append(change)
            await self._store(project, changes)
        if change is not None and snapshot:
            await self.data.save_all(list(map(self.registry.get, snapshot)), change.Snapshot)
        if saved_again:
            name = name_resumed()
            await self.data.save_all(list(map(self.registry.get, saved_again)), name)

    def _drop_spared(
        self, project: str, going: Sequence[Container], *, is_last_word: bool
    ) -> list[ProjectChange]:
        """Return the stored changes without the containers that they will never come to."""
        half_done = self.find_half_done(project)
        noted_again = {container.id for container in going}
        since_s = gotime.now_ns() // NANOS - UNDERWAY_S
        changes: list[ProjectChange] = []
        for change in self._changes.get(project, ()):
            is_old = change.Time < since_s and change is not half_done
            is_over = is_old or (is_last_word and change.Command != AUTO_UPDATE)
            replaced = [
                former
                for former in change.Replaced
                if not ((is_over or former.Id in noted_again) and self._was_spared(former.Id))
            ]
            if replaced or change.Failed:
                changes.append(replace(change, Replaced=replaced))
        return changes

    async def _begin_replacing(
        self,
        project: str,
        earlier: Sequence[ProjectChange],
        command: str,
        going: Sequence[Container],
    ) -> ProjectChange:
        change = begin_change(earlier, command)
        # A change that has just given way to this one may still be taking its snapshot.
        for stored in self._changes.get(project, ()):
            if stored.Snapshot.rstrip("x") == change.Snapshot.rstrip("x"):
                change = replace(change, Snapshot=f"{stored.Snapshot}x")
        told = set(self.list_told_binds(project))
        if command == "up":
            places = await self.claims.users.list_written(going)
            told |= {place.name for place in places if not place.is_volume}
        replaced = [await self._describe(container) for container in going]
        return replace(change, Replaced=replaced, ToldBinds=sorted(told))

    async def note_failure(self, old: Container, new: Container, failure: FailedUpdate) -> None:
        """Enter an update that was undone."""
        differences = describe_differences(await self._describe(old), await self._describe(new))
        async with self._writing:
            changes = list(self._changes.get(old.history_key, ()))
            if failure.IsProblem:  # it has taken over what earlier failures left
                changes = [close_problems(change, [old]) for change in changes]
            change = find_noted(changes, old.id)
            if change is None:
                change = begin_change(changes, "update")
                change = replace(change, Snapshot=new.part.snapshot.rpartition("-")[0])
                changes.append(change)
            changes[changes.index(change)] = replace(
                change,
                Replaced=[former for former in change.Replaced if former.Id != old.id],
                Failed=[*change.Failed, replace(failure, Differences=differences)],
            )
            try:
                await self._store(old.history_key, changes)
            except (SampanError, OSError):  # a full disk is no reason to stop an undo
                self._changes[old.history_key] = changes

    async def note_error(self, project: str, error: str, *, has_migrated: bool = False) -> None:
        """Enter why a client's last change ended before it came to the containers that are left.

        If an automatic update `has_migrated` data, its last change is meant, and all of its
        services have traces for `rollback --with-data`.
        """
        async with self._writing:
            changes = list(self._changes.get(project, ()))
            meant = [
                change for change in changes if (change.Command == AUTO_UPDATE) == has_migrated
            ]
            if not meant or (meant[-1].Failed and not has_migrated):
                return
            last = meant[-1]
            failed = {failure.Service: replace(failure, LeftTraces=True) for failure in last.Failed}
            for former in last.Replaced:
                if self._was_spared(former.Id):
                    service = get_service(former)
                    failed.setdefault(service, FailedUpdate(Service=service, Reason=error))
            if failed:
                changes[changes.index(last)] = replace(last, Failed=list(failed.values()))
                await self._store(project, changes)

    async def note_data_returned(
        self, project: str, numbers: Collection[int], containers: Sequence[Container]
    ) -> None:
        async with self._writing:
            changes = []
            for change in self._changes.get(project, ()):
                is_returned = change.DataReturned or change.Number in numbers
                changes.append(
                    replace(close_problems(change, containers), DataReturned=is_returned)
                )
            await self._store(project, changes)

    async def note_stopped(self, project: str, number: int, names: Collection[str]) -> None:
        """Note the containers that are stopped from now on, so that a change's data can return."""
        async with self._writing:
            changes = list(self._changes.get(project, ()))
            for index, change in enumerate(changes):
                if change.Number == number:
                    stopped = sorted({*change.Stopped, *names})
                    changes[index] = replace(change, Stopped=stopped, StoppedNs=gotime.now_ns())
            await self._store(project, changes)

    async def find_left_stopped(
        self, project: str, containers: Sequence[Container]
    ) -> tuple[list[Container], int]:
        """Return the containers that a return of data has stopped, and when it last did so.

        Forget those that have run since, or that it never came to.
        """
        left = []
        since_ns = 0
        async with self._writing:
            changes = list(self._changes.get(project, ()))
            for index, change in enumerate(changes):
                waiting = [
                    container
                    for container in containers
                    if container.name in change.Stopped
                    and container.state.started_ns < change.StoppedNs
                    and (not container.state.running or self.claims.is_barred(container))
                ]
                changes[index] = replace(change, Stopped=sorted(kept.name for kept in waiting))
                left += [container for container in waiting if not container.state.running]
                since_ns = max(since_ns, change.StoppedNs)
            await self._store(project, changes)
        return left, since_ns

    async def end_problems(self, old: Container) -> None:
        """Note that a container whose updates had failed is replaced by another version."""
        async with self._writing:
            changes = self._changes.get(old.history_key, ())
            with suppress(SampanError, OSError):  # its version tells the same
                await self._store(
                    old.history_key, [close_problems(change, [old]) for change in changes]
                )

    async def _store(self, project: str, changes: list[ProjectChange]) -> None:
        if changes != self._changes.get(project, []):
            await self.workers.run(self.documents.put, project, msgspec.json.encode(changes))
            self._changes[project] = changes
