"""Choose the snapshots of `rollback --with-data`: the last state before a release could write.

A change takes up to two snapshots of a location: NAME at its beginning, while the writers are
paused, and NAME-ID after the old container's clean stop. Only the second has what a program saves
at its stop, so it is preferred unless a migration came first. Without either, the last user
snapshot before the change is used. If a failed update named snapshots, only the change's own are
used, so that the printed command does only what it promised.
"""

import re
from collections.abc import Mapping, Sequence

from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.updates.data import UpdateData
from sampan.engine.updates.history.changes import COMPOSE_COMMAND
from sampan.engine.updates.history.histories import ProjectHistories
from sampan.engine.updates.outcomes import can_revert, is_failure_of
from sampan.engine.updates.project import ProjectReplicas
from sampan.engine.volumes import Volumes
from sampan.errors import Conflict, NotFound
from sampan.volumes.mount_sources import DataLocation
from sampan.volumes.snapshots import VolumeSnapshot
from sampan.wire.projects.replacement import (
    DataResult,
    DataRollbackRequest,
    ProjectChange,
)

_SNAPSHOT_HINT = "with `x-sampan.update.snapshot: true`, each update takes one"

SnapshotSelection = Mapping[DataLocation, VolumeSnapshot]


class AlreadyReverted(Conflict):
    """Restoring the snapshots again would discard later writes."""


class SnapshotChooser(ContainerOperation, kw_only=True):
    data: UpdateData
    histories: ProjectHistories
    volumes: Volumes

    async def select(
        self, project: str, targets: Sequence[Container], request: DataRollbackRequest
    ) -> SnapshotSelection:
        """Choose a snapshot for each location that has one, preferring the earliest change.

        Volumes come first. With `request.IsExact`, every location needs that change's own snapshot.
        Raises NotFound if required snapshots are missing, and AlreadyReverted.
        """
        if request.IsExact:
            return await self._select_exact_snapshots(
                project, targets, min(request.Changes.values())
            )
        attempts = {}
        named_snapshots: dict[str, str] = {}
        for container in targets:
            number = request.Changes[container.id]
            attempts[container.id] = await self.histories.list_attempts(project, number)
            change = attempts[container.id][-1]
            if request.IsLatest:
                attempts[container.id] = [change]
            # A second restore would lose later writes.
            if not request.Replaced and _is_already_reverted(container, change):
                raise AlreadyReverted(f"the data of {container.service} was already reverted")
            if container.id not in request.Replaced:
                named_snapshots |= _map_named_snapshots(container, change)
        candidates: list[tuple[DataLocation, VolumeSnapshot]] = []
        for container in targets:
            is_replaced = container.id in request.Replaced
            snapshots_by_location = await self._select_for_container(
                container, attempts[container.id], named_snapshots, is_replaced=is_replaced
            )
            candidates += snapshots_by_location.items()
        if not candidates:
            raise NotFound("found no snapshot from before the change", hint=_SNAPSHOT_HINT)
        candidates.sort(key=lambda pair: (pair[1].is_manual, pair[1].taken_ns))
        best = {location.path: (location, snapshot) for location, snapshot in reversed(candidates)}
        return dict(sorted(best.values(), key=lambda pair: not pair[0].is_volume))

    async def _select_exact_snapshots(
        self, project: str, targets: Sequence[Container], number: int
    ) -> SnapshotSelection:
        """Return one change's snapshots of all the data. Raises NotFound if any is missing."""
        entries = self.histories.list_entries(project)
        change = next(entry for entry in entries if entry.Number == number)
        snapshots_by_location = {}
        locations = await self.claims.users.list_writable_sources(
            [*targets, *self.data.list_dependencies(targets, [change])]
        )
        for location in sorted(locations, key=lambda location: not location.is_volume):
            snapshot = await self._find_last_unwritten(project, location, change, is_strict=True)
            if snapshot is None:
                message = f"{location.name} has no snapshot from the end of that release"
                raise NotFound(message, hint="roll back without --with-data, or restore a backup")
            snapshots_by_location[location] = snapshot
        return snapshots_by_location

    async def _select_for_container(
        self,
        container: Container,
        attempts: Sequence[ProjectChange],
        named_snapshots: Mapping[str, str],
        *,
        is_replaced: bool,
    ) -> SnapshotSelection:
        """Return the snapshots for a container's and its dependencies' locations.

        `named_snapshots` maps locations to the snapshots that a failed update has printed. If it is
        empty, an earlier manual snapshot is the fallback, and NotFound is raised for a named volume
        without a snapshot: a replaced container's, or a dependency's if no dependency has one.
        """
        own_locations = await self.claims.users.list_writable_sources([container])
        needed_locations = await self.claims.users.list_writable_sources(
            self.data.list_dependencies([container], attempts)
        )
        has_named = bool(named_snapshots)
        migrated = await self._list_migrated(container)
        snapshots_by_location = {}
        for location in [*own_locations, *needed_locations]:
            stored = self.data.get_snapshots(location).stored
            # A migration service writes before the snapshot that is taken at the container's stop.
            # The snapshot of a dependency's own update has nothing to do with a printed command.
            is_exact = (
                has_named
                or location in migrated
                or (location in own_locations and location in needed_locations)
            )
            snapshot = None
            for attempt in attempts:
                if is_exact:
                    name = named_snapshots.get(location.name, attempt.Snapshot)
                    snapshot = await self.workers.run(stored.find_first, re.escape(name))
                else:
                    snapshot = await self._find_last_unwritten(
                        container.project, location, attempt, is_strict=False
                    )
                if snapshot:
                    break
            if snapshot is None and not has_named:
                snapshot = await self.workers.run(stored.find_manual_before, attempts[0].Time)
            if snapshot:
                snapshots_by_location[location] = snapshot
        if is_replaced and not has_named:
            await self._reject_named_volumes(
                [location for location in own_locations if location not in snapshots_by_location]
            )
        if not has_named and snapshots_by_location.keys().isdisjoint(needed_locations):
            await self._reject_named_volumes(needed_locations)
        return snapshots_by_location

    async def _find_last_unwritten(
        self, project: str, location: DataLocation, change: ProjectChange, *, is_strict: bool
    ) -> VolumeSnapshot | None:
        """Return a change's last snapshot from before its release could write, if it has one.

        Unless `is_strict`, a snapshot from after a migration is better than none.
        """
        stored = self.data.get_snapshots(location).stored
        prefix = re.escape(change.Snapshot)
        paused = await self.workers.run(stored.find_first, prefix)
        stopped = await self.workers.run(stored.find_first, f"{prefix}-.*")
        if stopped and self._precedes_migrations(project, stopped, change):
            return stopped
        return paused if is_strict and change.HasMigrated else paused or stopped

    def _precedes_migrations(
        self, project: str, snapshot: VolumeSnapshot, change: ProjectChange
    ) -> bool:
        """Return whether it is known that no migration or hook ran before a snapshot."""
        if change.Id:
            return not change.HasMigrated or snapshot.taken_ns < change.MigratedNs
        # Docker Compose reports no migrations, and released clients report no hooks.
        replicas = ProjectReplicas(project, self.registry.list())
        return change.Command == COMPOSE_COMMAND and not any(
            map(replicas.is_awaited, replicas.replicas)
        )

    async def _list_migrated(self, container: Container) -> list[DataLocation]:
        """Return the locations that the migrations among a container's dependencies mount."""
        replicas = ProjectReplicas(container.project, self.registry.list())
        migrations = list(filter(replicas.is_awaited, self.data.list_dependencies([container])))
        return await self.claims.users.list_writable_sources(migrations)

    async def _reject_named_volumes(self, unsaved: Sequence[DataLocation]) -> None:
        """Raise NotFound if any of the locations without a snapshot is a named volume."""
        for location in unsaved:
            if location.is_volume:
                volume = await self.volumes.get_settled(location.name)
                if not volume.anonymous:
                    message = f"volume {location.name} has no snapshot from before the change"
                    raise NotFound(message, hint=_SNAPSHOT_HINT)


def _is_already_reverted(container: Container, change: ProjectChange) -> bool:
    """Return whether the snapshots that the container's failed update named have been restored.

    A failure that is still an open problem doesn't count.
    """
    failures = [failure for failure in change.Failed if is_failure_of(failure, container)]
    return change.DataReturned and any(
        can_revert(failure.Data) and not failure.IsProblem for failure in failures
    )


def _map_named_snapshots(container: Container, change: ProjectChange) -> dict[str, str]:
    """Return, by changed location, the snapshots that a container's revertible failures named."""
    snapshot_names: dict[str, str] = {}
    for failure in change.Failed:
        if is_failure_of(failure, container) and can_revert(failure.Data):
            changed = [outcome for outcome in failure.Data if outcome.Result is DataResult.CHANGED]
            snapshot_names |= {outcome.Place: outcome.Snapshot for outcome in changed}
    return snapshot_names
