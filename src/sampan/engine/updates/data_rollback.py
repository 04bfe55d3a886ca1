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

from sampan.engine.containers.claims.users import is_touched
from sampan.engine.containers.kinds import PROJECT_LABEL
from sampan.engine.containers.record import Container
from sampan.engine.containers.run.dependencies import group_to_stop
from sampan.engine.containers.spec.mounts import check_mounted_files
from sampan.engine.containers.verb import ContainerVerb
from sampan.engine.updates.data import UpdateData
from sampan.engine.updates.outcomes import has_way_back, is_failure_of
from sampan.engine.updates.project import ProjectReplicas
from sampan.engine.updates.replacer import Replacer
from sampan.engine.volume_copies import CopyState, VolumeCopier
from sampan.errors import Conflict, NotFound, NotModified, SampanError
from sampan.lib.concurrency.failpoints import StoppingPoint, pass_point
from sampan.lib.go import gotime
from sampan.lib.units import NANOS
from sampan.volumes.mount_sources import DataPlace
from sampan.volumes.place_snapshots import PlaceMoved
from sampan.volumes.snapshots import VolumeSnapshot, name_replaced
from sampan.wire.projects.replacement import (
    DataResult,
    DataRollbackRequest,
    DataRollbackResult,
    ProjectChange,
)

BACKUP_ENDS_S = 900.0
REPLACEMENT_BEGINS_S = 30.0  # for the client to replace the stopped containers
_HINT = "with `x-sampan.update.snapshot: true`, each update takes one"

Chosen = Mapping[DataPlace, VolumeSnapshot]


class _AlreadyReverted(Conflict):
    """Restoring the snapshots again would discard later writes."""


class DataRollback(ContainerVerb, kw_only=True):
    data: UpdateData
    copier: VolumeCopier
    replacer: Replacer

    async def roll_back(
        self, project: str, asked: DataRollbackRequest, *, is_repeated: bool = False
    ) -> DataRollbackResult:
        """Stop the users of the data, restore them, and start those that aren't to be replaced.

        Raises NotFound for missing snapshots and Conflict for other users, before any change.
        With `is_retry` (after a crash), data that is already reverted is not an error. A dry run
        only returns the result.
        """
        own = list(map(self.registry.get, asked.Changes))
        self.check_no_update(project)
        members = [*own, *self.data.list_needed(own)]
        try:
            chosen = await self._choose_all(project, own, asked)
        except _AlreadyReverted:
            if is_repeated:
                return DataRollbackResult(Snapshots={})
            raise
        replicas = ProjectReplicas(project, self.registry.list())
        # If no service is replaced, include the data's other users, so that the command printed for
        # a problem works without preparation.
        if all(replicas.is_awaited(going) for going in own if going.id in asked.Replaced):
            fellows = await self.claims.users.list_users(chosen, by_readers=True)
            members += [
                fellow
                for fellow in fellows
                if fellow.history_key == project
                and fellow.kind.is_updated
                and fellow not in members
            ]
        leaving = filter(None, map(self.registry.find, asked.Leaving))
        members += [container for container in leaving if container not in members]
        asked = replace(asked, Replaced=asked.Replaced + asked.Leaving)
        users = [
            member
            for member in members
            if member in own
            or is_touched(chosen, await self.claims.users.list_uses(member), by_readers=True)
        ]
        for member in members:
            if self.registry.list_counterparts(member.id):
                raise Conflict(f"container {member.name} is being updated: try again afterwards")
        for user in users:
            if user.state.running and user.id not in asked.Replaced:  # it must start again
                await self.workers.run(check_mounted_files, user)
        stopped = [user.id for user in users]
        for place in chosen:
            await self.claims.check_unused([place], own=stopped, swaps=place.is_volume)
            try:  # now, since a restart after a failure would follow such a symlink
                await self.workers.run(self.data.get_snapshots(place).check_unmoved)
            except PlaceMoved as error:
                raise Conflict(
                    f"nothing was reverted: {error}", hint="remove that symlink"
                ) from error
        if not asked.DryRun:
            work = self._restore_holding_requests(chosen, users, project, asked)
            await self.background.finish(work, what=f"return the data of {project}")
        return await self._describe(project, members, chosen)

    async def _describe(
        self, project: str, members: Sequence[Container], chosen: Chosen
    ) -> DataRollbackResult:
        """Return the snapshot name for each of the project's data locations; "" for none."""
        names = {place.name: "" for place in await self.claims.users.list_written(members)}
        names |= {place.name: snapshot.name for place, snapshot in chosen.items()}
        unrelated = sorted(await self._list_volumes(project) - names.keys())
        return DataRollbackResult(
            Snapshots=names | dict.fromkeys(unrelated, ""),
            Unrelated=unrelated,
            Ages={
                place.name: (gotime.now_ns() - snapshot.taken_ns) // NANOS
                for place, snapshot in chosen.items()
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
        """Raise Conflict during an update, which would install its own version afterwards."""
        for identifier in self.claims.users.list_updated():
            container = self.registry.find(identifier)
            is_draining = self.replacer.histories.is_replaced(identifier)
            if container and container.history_key == project and not is_draining:
                name = container.known_name
                raise Conflict(f"container {name} is being updated: try again afterwards")

    # --- snapshot choice --------------------------------------------------------------------------

    async def _choose_all(
        self, project: str, own: Sequence[Container], asked: DataRollbackRequest
    ) -> Chosen:
        """Choose a snapshot for each location that has one, preferring the earliest change.

        Raises NotFound if required snapshots are missing, and _AlreadyReverted.
        """
        if asked.IsExact:
            return await self._choose_exact(project, own, min(asked.Changes.values()))
        attempts = {}
        named: dict[str, str] = {}
        for container in own:
            number = asked.Changes[container.id]
            attempts[container.id] = await self.replacer.histories.list_attempts(project, number)
            change = attempts[container.id][-1]
            if not asked.Replaced and _is_set_back(container, change):  # would lose later writes
                raise _AlreadyReverted(f"the data of {container.service} was already reverted")
            if container.id not in asked.Replaced:
                named |= _map_named_snapshots(container, change)
        candidates: list[tuple[DataPlace, VolumeSnapshot]] = []
        for container in own:
            is_replaced = container.id in asked.Replaced
            chosen = await self._choose(
                container, attempts[container.id], named, is_replaced=is_replaced
            )
            candidates += chosen.items()
        if not candidates:
            raise NotFound("found no snapshot from before the change", hint=_HINT)
        candidates.sort(key=lambda pair: (pair[1].is_users, pair[1].taken_ns))
        best = {place.path: (place, snapshot) for place, snapshot in reversed(candidates)}
        return dict(sorted(best.values(), key=lambda pair: not pair[0].is_volume))

    async def _choose_exact(self, project: str, own: Sequence[Container], number: int) -> Chosen:
        """Return one change's snapshots of all the data. Raises NotFound if any is missing."""
        entries = self.replacer.histories.list_entries(project)
        change = next(entry for entry in entries if entry.Number == number)
        # The snapshot of a single container is taken after the migration.
        pattern = re.escape(change.Snapshot) + ("" if change.HasMigrated else "(-.*)?")
        chosen = {}
        places = await self.claims.users.list_written([*own, *self.data.list_needed(own)])
        for place in sorted(places, key=lambda place: not place.is_volume):
            stored = self.data.get_snapshots(place).stored
            snapshot = await self.workers.run(stored.find_first, pattern)
            if snapshot is None:
                message = f"{place.name} has no snapshot from the end of that release"
                raise NotFound(message, hint="roll back without --with-data, or restore a backup")
            chosen[place] = snapshot
        return chosen

    async def _choose(
        self,
        container: Container,
        attempts: Sequence[ProjectChange],
        named: Mapping[str, str],
        *,
        is_replaced: bool,
    ) -> Chosen:
        """Return the snapshots for a container's and its dependencies' locations. Raises NotFound.

        `named_snapshots` maps locations to the snapshots that a failed update has printed.
        """
        own = await self.claims.users.list_written([container])
        needed = await self.claims.users.list_written(self.data.list_needed([container]))
        is_named = bool(named)
        migrated = await self._list_migrated(container)
        of_change = "|".join(re.escape(attempt.Snapshot) for attempt in attempts)
        chosen = {}
        for place in [*own, *needed]:
            stored = self.data.get_snapshots(place).stored
            # A migration service writes before the snapshot that is taken at the container's stop.
            # The snapshot of a dependency's own update has nothing to do with a printed command.
            is_exact = is_named or place in migrated or (place in own and place in needed)
            pattern = of_change if is_exact else f"({of_change})(-.*)?"
            if place.name in named:
                pattern = re.escape(named[place.name])
            snapshot = await self.workers.run(stored.find_first, pattern)
            if snapshot is None and not is_named:
                snapshot = await self.workers.run(stored.find_users_before, attempts[0].Time)
            if snapshot:
                chosen[place] = snapshot
        if is_replaced and not is_named:
            await self._refuse_named_volumes([place for place in own if place not in chosen])
        if not is_named and chosen.keys().isdisjoint(needed):
            await self._refuse_named_volumes(needed)
        return chosen

    async def _list_migrated(self, container: Container) -> list[DataPlace]:
        """Return the locations that the migrations among a container's dependencies mount."""
        replicas = ProjectReplicas(container.project, self.registry.list())
        migrations = list(filter(replicas.is_awaited, self.data.list_needed([container])))
        return await self.claims.users.list_written(migrations)

    async def _refuse_named_volumes(self, unsaved: Sequence[DataPlace]) -> None:
        """Raise NotFound if any of the locations without a snapshot is a named volume."""
        for place in unsaved:
            if place.is_volume:
                volume = await self.copier.volumes.get_settled(place.name)
                if not volume.anonymous:
                    message = f"volume {place.name} has no snapshot from before the change"
                    raise NotFound(message, hint=_HINT)

    # --- restoring --------------------------------------------------------------------------------

    async def _restore_holding_requests(
        self, chosen: Chosen, users: list[Container], project: str, asked: DataRollbackRequest
    ) -> None:
        """Restore the data, while requests to the users' domains wait instead of failing."""
        returning = self.live.returning
        returning.update((user.id, inf) for user in users if user.state.running)
        try:
            await self._restore(chosen, users, project, asked)
        finally:
            for user in users:
                returning.pop(user.id, None)
        deadline = time.monotonic() + REPLACEMENT_BEGINS_S
        for identifier in [key for key in returning if key not in self.registry]:
            del returning[identifier]
        returning.update((user.id, deadline) for user in users if user.id in asked.Replaced)

    async def _restore(
        self, chosen: Chosen, users: list[Container], project: str, asked: DataRollbackRequest
    ) -> None:
        """Stop the users, restore all snapshots, and start the users that won't be replaced.

        If a restore fails, all data is reverted and the users are restarted. Otherwise the history
        marks the data as restored. Raises Conflict if a user then fails to start.
        """
        users = [user for group in group_to_stop(users, self.registry.find) for user in group]
        be_alone = partial(
            self.claims.be_alone,
            purpose="rolled back",
            own=[user.id for user in users],
            patience_s=BACKUP_ENDS_S,
        )
        volumes = [place for place in chosen if place.is_volume]
        binds = [place for place in chosen if not place.is_volume]
        async with AsyncExitStack() as restarts:
            async with be_alone(volumes), be_alone(binds, swaps=False):
                await self._note_stopping(project, users, asked)
                for user in users:
                    with suppress(NotModified):
                        await self.replacer.stopper.stop(user.id)
                        restarts.push_async_callback(self._start, user)
                await self.claims.check_closed(chosen)
                await pass_point(StoppingPoint.SETTING_BACK)
                await self._restore_places(chosen)
            # The data is restored: cancel the restarts that were registered for a failure.
            restarts.pop_all()
        staying = [user for user in reversed(users) if user.id not in asked.Replaced]
        replicas = ProjectReplicas(project, self.registry.list())
        lasting = [user for user in staying if not replicas.is_awaited(user)]  # not migrations
        failures = await self._start_all(lasting, own=asked.Changes)
        own = [user for user in users if user.id in asked.Changes]
        await self.replacer.histories.note_data_returned(project, asked.Changes.values(), own)
        if failures:
            raise Conflict(f"the data was restored, but {'; '.join(failures)}")

    async def _note_stopping(
        self, project: str, users: Sequence[Container], asked: DataRollbackRequest
    ) -> None:
        """Record the containers to restart later, so that a crash is reported as a problem."""
        replicas = ProjectReplicas(project, self.registry.list())
        names = [
            user.name
            for user in users
            if self.registry.get(user.id).state.running and not replicas.is_awaited(user)
        ]
        if names:
            await self.replacer.histories.note_stopped(project, max(asked.Changes.values()), names)

    async def _start_all(self, users: Sequence[Container], own: Collection[str]) -> list[str]:
        """Start the users that were stopped, also by a killed daemon; return the failures.

        The containers in `target_ids` are also started if they have exited on the changed data.
        """
        failures = []
        for user in users:
            try:
                state = self.registry.get(user.id).state
                if state.manually_stopped or (user.id in own and not state.running):
                    await self._start(user)
                    await self.replacer.check_first(user.id)
            except SampanError as error:
                failures.append(error.message)
        return failures

    async def _restore_places(self, chosen: Chosen) -> None:
        """Restore each snapshot; if one fails, revert those already restored."""
        kept_name = name_replaced()
        async with AsyncExitStack() as undo:
            for place, snapshot in chosen.items():
                snapshots = self.data.get_snapshots(place)
                if place.is_volume:
                    await self.copier.swap_in(place.name, snapshot.name, progress=CopyState())
                    undo.push_async_callback(self.workers.run, snapshots.stored.undo_roll_back)
                elif not await self.workers.run(snapshots.equals, snapshot):
                    kept = await self.workers.run(snapshots.set_back, snapshot, kept_name)
                    return_to_kept = partial(snapshots.set_back, kept, name_replaced())
                    undo.push_async_callback(self.workers.run, return_to_kept)
            undo.pop_all()

    async def _start(self, container: Container) -> None:
        with suppress(NotModified):  # a user has already started it
            await self.replacer.starter.start(container.id)


def _is_set_back(container: Container, change: ProjectChange) -> bool:
    """Return whether the snapshots that a failed update named have been restored."""
    own = [failure for failure in change.Failed if is_failure_of(failure, container)]
    return change.DataReturned and any(
        has_way_back(failure.Data) and not failure.IsProblem for failure in own
    )


def _map_named_snapshots(container: Container, change: ProjectChange) -> dict[str, str]:
    """Return by location the snapshots that a container's failed update has named."""
    named: dict[str, str] = {}
    for failure in change.Failed:
        if is_failure_of(failure, container) and has_way_back(failure.Data):
            changed = [outcome for outcome in failure.Data if outcome.Result is DataResult.CHANGED]
            named |= {outcome.Place: outcome.Snapshot for outcome in changed}
    return named
