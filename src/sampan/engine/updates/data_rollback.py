"""`rollback --with-data`: restore services' and their dependencies' data from before a change.

Each volume or bind mount is restored from the change's snapshot, or else from the last user
snapshot before the change. If a failed update named snapshots, only the change's own are used, so
that the printed command does only what it promised. After a crash the step is repeated, and the
content replaced by the first attempt is retained.
"""

import re
import time
from collections.abc import Collection, Mapping, Sequence
from contextlib import AsyncExitStack, suppress
from functools import partial
from math import inf

from msgspec.structs import replace

from sampan.engine.containers.claims.users import affects_sources
from sampan.engine.containers.kinds import PROJECT_LABEL
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.containers.run.dependencies import group_in_stop_order
from sampan.engine.containers.spec.mounts import check_mounted_files
from sampan.engine.updates.data import UpdateData
from sampan.engine.updates.outcomes import can_revert, is_failure_of
from sampan.engine.updates.project import ProjectReplicas
from sampan.engine.updates.replacer import Replacer
from sampan.engine.volume_copies import CopyState, VolumeCopier
from sampan.errors import Conflict, NotFound, NotModified, SampanError
from sampan.lib.concurrency.failpoints import StoppingPoint, pass_point
from sampan.lib.go import gotime
from sampan.lib.units import NANOS
from sampan.volumes.location_snapshots import LocationReplaced
from sampan.volumes.mount_sources import DataLocation
from sampan.volumes.snapshots import VolumeSnapshot, make_replaced_name
from sampan.wire.projects.replacement import (
    DataResult,
    DataRollbackRequest,
    DataRollbackResult,
    ProjectChange,
)

BACKUP_WAIT_TIMEOUT_S = 900.0
REPLACEMENT_START_TIMEOUT_S = 30.0  # for the client to replace the stopped containers
_SNAPSHOT_HINT = "with `x-sampan.update.snapshot: true`, each update takes one"

SnapshotSelection = Mapping[DataLocation, VolumeSnapshot]


class _AlreadyReverted(Conflict):
    """Restoring the snapshots again would discard later writes."""


class DataRollback(ContainerOperation, kw_only=True):
    data: UpdateData
    copier: VolumeCopier
    replacer: Replacer

    async def roll_back(
        self, project: str, request: DataRollbackRequest, *, is_retry: bool = False
    ) -> DataRollbackResult:
        """Stop the users of the data, restore them, and start those that aren't to be replaced.

        Raises NotFound for missing snapshots, and Conflict for other users or a running update,
        before any change. Cancelling the caller does not interrupt the restore. With `is_retry`
        (after a crash), data that is already reverted is not an error. A dry run only returns the
        result.
        """
        targets = list(map(self.registry.get, request.Changes))
        self.check_no_update(project)
        members = [*targets, *self.data.list_dependencies(targets)]
        try:
            snapshots_by_location = await self._select_snapshots(project, targets, request)
        except _AlreadyReverted:
            if is_retry:
                return DataRollbackResult(Snapshots={})
            raise
        replicas = ProjectReplicas(project, self.registry.list())
        # If no service is replaced, include the data's other users, so that the command printed for
        # a problem works without preparation.
        if all(replicas.is_awaited(target) for target in targets if target.id in request.Replaced):
            other_users = await self.claims.users.list_users(
                snapshots_by_location, include_readers=True
            )
            members += [
                other
                for other in other_users
                if other.history_key == project and other.kind.is_updated and other not in members
            ]
        leaving = filter(None, map(self.registry.find, request.Leaving))
        members += [container for container in leaving if container not in members]
        request = replace(request, Replaced=request.Replaced + request.Leaving)
        users = [
            member
            for member in members
            if member in targets
            or affects_sources(
                snapshots_by_location,
                await self.claims.users.list_mounts(member),
                include_readers=True,
            )
        ]
        await self._check_restorable(snapshots_by_location, members, users, request)
        if not request.DryRun:
            restore = self._restore_holding_requests(snapshots_by_location, users, project, request)
            await self.background.run_to_completion(restore, what=f"return the data of {project}")
        return await self._make_result(project, members, snapshots_by_location)

    async def _check_restorable(
        self,
        snapshots_by_location: SnapshotSelection,
        members: Sequence[Container],
        users: Sequence[Container],
        request: DataRollbackRequest,
    ) -> None:
        """Raise an error if the data can't be restored now, or its users couldn't start again.

        Rejects a member that is being updated, a missing mounted file, a data user outside `users`,
        and a location that a symlink has replaced.
        """
        for member in members:
            if self.registry.list_counterparts(member.id):
                raise Conflict(f"container {member.name} is being updated: try again afterwards")
        for user in users:
            if user.state.running and user.id not in request.Replaced:  # it must start again
                await self.workers.run(check_mounted_files, user)
        user_ids = [user.id for user in users]
        for location in snapshots_by_location:
            await self.claims.check_unused(
                [location], excluded_ids=user_ids, swaps_directories=location.is_volume
            )
            try:  # now, since a restart after a failure would follow such a symlink
                await self.workers.run(self.data.get_snapshots(location).check_not_replaced)
            except LocationReplaced as error:
                raise Conflict(
                    f"nothing was reverted: {error}", hint="remove that symlink"
                ) from error

    async def _make_result(
        self, project: str, members: Sequence[Container], snapshots_by_location: SnapshotSelection
    ) -> DataRollbackResult:
        """Return the snapshot name for each of the project's data locations; "" for none.

        Also reports the snapshots' ages in seconds, and the project's volumes that no member writes
        to.
        """
        names = {
            location.name: "" for location in await self.claims.users.list_writable_sources(members)
        }
        names |= {
            location.name: snapshot.name for location, snapshot in snapshots_by_location.items()
        }
        unrelated = sorted(await self._list_volumes(project) - names.keys())
        return DataRollbackResult(
            Snapshots=names | dict.fromkeys(unrelated, ""),
            Unrelated=unrelated,
            Ages={
                location.name: (gotime.now_ns() - snapshot.taken_ns) // NANOS
                for location, snapshot in snapshots_by_location.items()
            },
        )

    async def _list_volumes(self, project: str) -> set[str]:
        """Return the volumes that a project has created, or that its containers mount."""
        volumes = await self.workers.run(self.data.store.list)
        names = {volume.name for volume in volumes if volume.labels.get(PROJECT_LABEL) == project}
        for container in self.registry.list():
            if container.history_key == project:
                names.update(mount.name for mount in container.mounts if mount.type == "volume")
        return names

    def check_no_update(self, project: str) -> None:
        """Raise Conflict if a container of the project is being updated, unless it only drains.

        The update would install its own version after the rollback.
        """
        for identifier in self.claims.users.list_updating():
            container = self.registry.find(identifier)
            is_draining = self.replacer.histories.is_replaced(identifier)
            if container and container.history_key == project and not is_draining:
                name = container.display_name
                raise Conflict(f"container {name} is being updated: try again afterwards")

    # --- snapshot choice --------------------------------------------------------------------------

    async def _select_snapshots(
        self, project: str, targets: Sequence[Container], request: DataRollbackRequest
    ) -> SnapshotSelection:
        """Choose a snapshot for each location that has one, preferring the earliest change.

        Volumes come first. With `request.IsExact`, every location needs that change's own snapshot.
        Raises NotFound if required snapshots are missing, and _AlreadyReverted.
        """
        if request.IsExact:
            return await self._select_exact_snapshots(
                project, targets, min(request.Changes.values())
            )
        attempts = {}
        named_snapshots: dict[str, str] = {}
        for container in targets:
            number = request.Changes[container.id]
            attempts[container.id] = await self.replacer.histories.list_attempts(project, number)
            change = attempts[container.id][-1]
            # A second restore would lose later writes.
            if not request.Replaced and _is_already_reverted(container, change):
                raise _AlreadyReverted(f"the data of {container.service} was already reverted")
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
        entries = self.replacer.histories.list_entries(project)
        change = next(entry for entry in entries if entry.Number == number)
        # The snapshot of a single container is taken after the migration.
        pattern = re.escape(change.Snapshot) + ("" if change.HasMigrated else "(-.*)?")
        snapshots_by_location = {}
        locations = await self.claims.users.list_writable_sources(
            [*targets, *self.data.list_dependencies(targets)]
        )
        for location in sorted(locations, key=lambda location: not location.is_volume):
            stored = self.data.get_snapshots(location).stored
            snapshot = await self.workers.run(stored.find_first, pattern)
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
            self.data.list_dependencies([container])
        )
        has_named = bool(named_snapshots)
        migrated = await self._list_migrated(container)
        change_pattern = "|".join(re.escape(attempt.Snapshot) for attempt in attempts)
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
            pattern = change_pattern if is_exact else f"({change_pattern})(-.*)?"
            if location.name in named_snapshots:
                pattern = re.escape(named_snapshots[location.name])
            snapshot = await self.workers.run(stored.find_first, pattern)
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

    async def _list_migrated(self, container: Container) -> list[DataLocation]:
        """Return the locations that the migrations among a container's dependencies mount."""
        replicas = ProjectReplicas(container.project, self.registry.list())
        migrations = list(filter(replicas.is_awaited, self.data.list_dependencies([container])))
        return await self.claims.users.list_writable_sources(migrations)

    async def _reject_named_volumes(self, unsaved: Sequence[DataLocation]) -> None:
        """Raise NotFound if any of the locations without a snapshot is a named volume."""
        for location in unsaved:
            if location.is_volume:
                volume = await self.copier.volumes.get_settled(location.name)
                if not volume.anonymous:
                    message = f"volume {location.name} has no snapshot from before the change"
                    raise NotFound(message, hint=_SNAPSHOT_HINT)

    # --- restoring --------------------------------------------------------------------------------

    async def _restore_holding_requests(
        self,
        snapshots_by_location: SnapshotSelection,
        users: list[Container],
        project: str,
        request: DataRollbackRequest,
    ) -> None:
        """Restore the data, while requests to the users' domains wait instead of failing.

        For the containers in `request.Replaced`, requests wait up to 30 s longer.
        """
        expected_restarts = self.live.expected_restarts
        expected_restarts.update((user.id, inf) for user in users if user.state.running)
        try:
            await self._restore(snapshots_by_location, users, project, request)
        finally:
            for user in users:
                expected_restarts.pop(user.id, None)
        deadline = time.monotonic() + REPLACEMENT_START_TIMEOUT_S
        for identifier in [key for key in expected_restarts if key not in self.registry]:
            del expected_restarts[identifier]
        expected_restarts.update(
            (user.id, deadline) for user in users if user.id in request.Replaced
        )

    async def _restore(
        self,
        snapshots_by_location: SnapshotSelection,
        users: list[Container],
        project: str,
        request: DataRollbackRequest,
    ) -> None:
        """Stop the users, restore all snapshots, and start the users that won't be replaced.

        If a restore fails, all data is reverted and the users are restarted. Otherwise the history
        marks the data as restored. Raises Conflict if a user then fails to start.
        """
        users = [user for group in group_in_stop_order(users, self.registry.find) for user in group]
        claim = partial(
            self.claims.claim_exclusive,
            purpose="rolled back",
            excluded_ids=[user.id for user in users],
            timeout_s=BACKUP_WAIT_TIMEOUT_S,
        )
        volumes = [location for location in snapshots_by_location if location.is_volume]
        binds = [location for location in snapshots_by_location if not location.is_volume]
        async with AsyncExitStack() as restarts:
            async with claim(volumes), claim(binds, swaps_directories=False):
                await self._record_stopping(project, users, request)
                for user in users:
                    with suppress(NotModified):
                        await self.replacer.stopper.stop(user.id)
                        restarts.push_async_callback(self._start, user)
                await self.claims.check_no_host_writers(snapshots_by_location)
                await pass_point(StoppingPoint.REVERTING)
                await self._restore_snapshots(snapshots_by_location)
            # The data is restored: cancel the restarts that were registered for a failure.
            restarts.pop_all()
        retained = [user for user in reversed(users) if user.id not in request.Replaced]
        replicas = ProjectReplicas(project, self.registry.list())
        # Migrations must not run again.
        long_running = [user for user in retained if not replicas.is_awaited(user)]
        failures = await self._start_all(long_running, target_ids=request.Changes)
        targets = [user for user in users if user.id in request.Changes]
        await self.replacer.histories.record_data_restored(
            project, request.Changes.values(), targets
        )
        if failures:
            raise Conflict(f"the data was restored, but {'; '.join(failures)}")

    async def _record_stopping(
        self, project: str, users: Sequence[Container], request: DataRollbackRequest
    ) -> None:
        """Record the running users, except migrations, so that a crash is reported as a problem."""
        replicas = ProjectReplicas(project, self.registry.list())
        names = [
            user.name
            for user in users
            if self.registry.get(user.id).state.running and not replicas.is_awaited(user)
        ]
        if names:
            await self.replacer.histories.record_stopped(
                project, max(request.Changes.values()), names
            )

    async def _start_all(
        self, users: Sequence[Container], target_ids: Collection[str]
    ) -> list[str]:
        """Start the users that were stopped, also by a killed daemon; return the failures.

        The containers in `target_ids` are also started if they have exited on the changed data.
        Waits for each started container to become ready.
        """
        failures = []
        for user in users:
            try:
                state = self.registry.get(user.id).state
                if state.manually_stopped or (user.id in target_ids and not state.running):
                    await self._start(user)
                    await self.replacer.await_first_ready(user.id)
            except SampanError as error:
                failures.append(error.message)
        return failures

    async def _restore_snapshots(self, snapshots_by_location: SnapshotSelection) -> None:
        """Restore each snapshot; if one fails, revert those already restored.

        The replaced content is retained as a snapshot. A bind mount that equals its snapshot is
        skipped.
        """
        undo_name = make_replaced_name()
        async with AsyncExitStack() as undo:
            for location, snapshot in snapshots_by_location.items():
                snapshots = self.data.get_snapshots(location)
                if location.is_volume:
                    await self.copier.swap_in(location.name, snapshot.name, progress=CopyState())
                    undo.push_async_callback(self.workers.run, snapshots.stored.undo_roll_back)
                elif not await self.workers.run(snapshots.equals, snapshot):
                    undo_snapshot = await self.workers.run(
                        snapshots.restore_snapshot, snapshot, undo_name
                    )
                    revert = partial(
                        snapshots.restore_snapshot, undo_snapshot, make_replaced_name()
                    )
                    undo.push_async_callback(self.workers.run, revert)
            undo.pop_all()

    async def _start(self, container: Container) -> None:
        """Start the container; do nothing if it is already running."""
        with suppress(NotModified):  # a user has already started it
            await self.replacer.starter.start(container.id)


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
