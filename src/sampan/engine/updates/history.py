"""The last changes of each project or lone container, and what it takes to make them again.

A client notes a change before it begins, so that no crash loses it. A noted container counts as
replaced once it is gone; the next note drops those that still exist. A history ends with its
project's last container: a rollback after `down` and `up` would go to some much older version.
"""

import asyncio
from collections.abc import Collection, Sequence
from contextlib import suppress
from functools import partial
from operator import attrgetter

import msgspec
from msgspec import field
from msgspec.structs import replace

from sampan.engine.containers.kinds import PROJECT_LABEL, SERVICE_LABEL
from sampan.engine.containers.record import RETIRED, Container
from sampan.engine.containers.verb import ContainerVerb
from sampan.engine.definitions.containers import ContainerDefinitions
from sampan.engine.events import EngineEvent
from sampan.engine.updates.data import MAY_BE_CHANGED, UpdateData
from sampan.engine.updates.differences import describe_differences
from sampan.errors import NotFound, SampanError
from sampan.lib.go import gotime
from sampan.lib.units import NANOS
from sampan.store.metadata import Documents
from sampan.volumes.snapshots import BEFORE_UPDATE, format_time
from sampan.wire.replacement import FailedUpdate, ProjectChange, ReplacedContainer

KIND = "project-history"  # of the documents
KEPT = 10
IMAGES_KEPT_S = 30 * 86400  # but for those of the last change
RETRY_S = 3600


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
        self._forget_gone(list(self._changes))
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
            self._forget_gone([key for key in self._changes if key == project or key[0] == "/"])

    def _forget_gone(self, keys: Collection[str]) -> None:
        """Delete those of the histories that no container has."""
        used = {container.history_key for container in self.registry.list_all()} if keys else ()
        for key in keys:
            if key not in used:
                del self._changes[key]
                self.background.spawn(self._erase(key), what=f"forget the history of {key}")

    async def _erase(self, project: str) -> None:
        async with self._writing:
            await self.workers.run(self.documents.remove, project)

    def list_changes(self, project: str, *, failed: bool = False) -> list[ProjectChange]:
        """Return the last changes that replaced a container, or also `failed`, oldest first."""
        found = [
            replace(change, Replaced=[one for one in change.Replaced if self._is_replaced(one.Id)])
            for change in self._changes.get(project, ())
        ]
        return _keep_last([one for one in found if one.Replaced or (failed and one.Failed)])

    async def describe_changes(self, project: str, *, failed: bool) -> list[ProjectChange]:
        """List the changes, with each container's differences from the one that replaced it."""
        present = (one for one in self.registry.list_all() if one.history_key == project)
        later = {one.name: await self._describe(one) for one in present}
        found: list[ProjectChange] = []
        for change in reversed(self.list_changes(project, failed=failed)):
            described = [
                replace(one, Differences=describe_differences(one, later.get(one.Name, one)))
                for one in change.Replaced
            ]
            later |= {one.Name: one for one in described}
            found.insert(0, replace(change, Replaced=described))
        return found

    async def _describe(self, container: Container) -> ReplacedContainer:
        found = await self.definitions.export(container)
        images = [found.ImageId, *(one.ImageId for one in found.Mounts if one.ImageId)]
        return ReplacedContainer(
            Id=found.Id, Name=found.Name, Images=images, Config=found.Request, Files=found.Files
        )

    async def get_first_attempt(self, project: str, number: int) -> ProjectChange:
        """Return a change, or the first of the equal attempts that failed just before it."""
        changes = await self.describe_changes(project, failed=True)
        changes = [one for one in changes if one.Number <= number]
        if not changes or changes[-1].Number != number:
            raise NotFound(f"project {project} has no change {number}")
        found = changes.pop()
        while changes and _is_retried(changes[-1], found):
            found = changes.pop()
        return found

    async def note_data_returned(self, project: str, numbers: Collection[int]) -> None:
        async with self._writing:
            changes = self._changes.get(project, ())
            marked = [
                replace(one, DataReturned=True) if one.Number in numbers else one for one in changes
            ]
            await self._store(project, marked)

    async def note_change(
        self, project: str, command: str, containers: Sequence[str], snapshot: Sequence[str] = ()
    ) -> None:
        """Note containers that are about to be replaced, if any. Raises NoSuchContainer.

        Then save the data of the containers in `snapshot`, and of their dependencies.
        """
        async with self._writing:
            changes = [
                replace(change, Replaced=left)
                for change in self._changes.get(project, ())
                for left in [[one for one in change.Replaced if not self._was_spared(one.Id)]]
                if left or change.Failed
            ]
            changes = _keep_last(changes)
            if containers:
                noted = [await self._describe(self.registry.get(one)) for one in containers]
                change = replace(_begin_change(changes, command), Replaced=noted)
                # A change that has just given way to this one may still be taking its snapshot.
                for one in self._changes.get(project, ()):
                    if one.Snapshot.rstrip("x") == change.Snapshot:
                        change = replace(change, Snapshot=f"{one.Snapshot}x")
                changes.append(change)
            await self._store(project, changes)
        if containers and snapshot:
            await self.data.save_all(list(map(self.registry.get, snapshot)), changes[-1].Snapshot)

    def name_snapshot(self, old: Container) -> str:
        """Return how the names of the snapshots begin for the change that replaces a container."""
        changes = self._changes.get(old.history_key, ())
        return (_find_noted(changes, old.id) or _begin_change(changes, "")).Snapshot

    async def note_failure(self, old: Container, new: Container, reason: str, report: str) -> None:
        """Enter an update that was undone; `report` is about its data."""
        failure = FailedUpdate(
            Service=old.own_labels.get(SERVICE_LABEL, old.name),
            Differences=describe_differences(await self._describe(old), await self._describe(new)),
            Reason=reason,
            LeftTraces=MAY_BE_CHANGED in report,
        )
        async with self._writing:
            changes = list(self._changes.get(project := old.history_key, ()))
            if (change := _find_noted(changes, old.id)) is None:
                changes.append(change := _begin_change(changes, "update"))
            left = [one for one in change.Replaced if one.Id != old.id]
            ended = replace(change, Replaced=left, Failed=[*change.Failed, failure])
            with suppress(SampanError, OSError):  # a full disk is no reason to stop an undo
                await self._store(project, [ended if one is change else one for one in changes])

    async def note_error(self, project: str, error: str) -> None:
        """Enter why the last change ended before it came to the containers that are left."""
        async with self._writing:
            *changes, last = self._changes.get(project) or [_begin_change((), "")]
            left = [one.Config.Labels or {} for one in last.Replaced if self._was_spared(one.Id)]
            if left and not last.Failed:
                services = dict.fromkeys(labels.get(SERVICE_LABEL, "") for labels in left)
                failed = [FailedUpdate(Service=one, Reason=error) for one in services]
                await self._store(project, [*changes, replace(last, Failed=failed)])

    async def _store(self, project: str, changes: list[ProjectChange]) -> None:
        if changes != self._changes.get(project, []):
            await self.workers.run(self.documents.put, project, msgspec.json.encode(changes))
            self._changes[project] = changes

    def map_images(self) -> dict[str, int]:
        """Map the images that a rollback may need to how many changes ago they were replaced."""
        since_s = gotime.now_ns() // NANOS - IMAGES_KEPT_S
        found = [
            (ago, image)
            for noted in self._changes.values()
            for done in [[c for c in noted if any(self._is_replaced(one.Id) for one in c.Replaced)]]
            for ago, change in [*enumerate(reversed(done)), *enumerate(noted[-1:])]
            if not ago or change.Time > since_s
            for replaced in change.Replaced
            for image in replaced.Images
        ]
        return {image: ago for ago, image in sorted(found, reverse=True)}

    def _was_spared(self, identifier: str) -> bool:
        """Return whether a noted container is still there, and no update is at work on it."""
        found = self.registry.find(identifier)
        return bool(
            found and not found.succession and not self.registry.list_counterparts(found.id)
        )

    def _is_replaced(self, identifier: str) -> bool:
        found = self.registry.find(identifier)
        return found is None or bool(found.succession and found.succession.role == RETIRED)


def _begin_change(earlier: Sequence[ProjectChange], command: str) -> ProjectChange:
    number, now_ns = earlier[-1].Number + 1 if earlier else 1, gotime.now_ns()
    name = f"{BEFORE_UPDATE}{format_time(now_ns)}.{number}"
    time_s = now_ns // NANOS
    return ProjectChange(Number=number, Time=time_s, Command=command, Replaced=[], Snapshot=name)


def _find_noted(changes: Sequence[ProjectChange], identifier: str) -> ProjectChange | None:
    noted = (one for one in reversed(changes) if any(identifier == c.Id for c in one.Replaced))
    return next(noted, None)


def _keep_last(changes: list[ProjectChange]) -> list[ProjectChange]:
    """Return the last changes; failed ones displace none that a rollback can undo."""
    done, failed = (
        [one for one in changes if bool(one.Replaced) is is_done] for is_done in (True, False)
    )
    return sorted(done[-KEPT:] + failed[-KEPT:], key=attrgetter("Number"))


def _is_retried(failed: ProjectChange, later: ProjectChange) -> bool:
    """Return whether a change repeated a failed one at once, on the data which that one left."""
    tried = [one.Differences for one in later.Replaced] + [one.Differences for one in later.Failed]
    is_same = any(one.LeftTraces and one.Differences in tried for one in failed.Failed)
    return is_same and not failed.DataReturned and later.Time - failed.Time < RETRY_S
