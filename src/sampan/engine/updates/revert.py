"""Revert a failed update's writes, where it is *known* that no other writes would be lost.

    a volume       is reverted if no other container could write to it since the update began
    a bind mount   is reverted only with `snapshot: true`, by which the user asserts that the host
                   doesn't write there: the kernel can't identify writers

Neither is reverted while another process has a file open in it, and each is reverted completely or
not at all. Data that remains changed is reported with the command that reverts it (outcomes.py).
"""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from sampan.engine.containers.claims.claims import DataClaimed, DataInUse
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.containers.update_policy import read_policy
from sampan.engine.updates.data import UpdateData
from sampan.engine.updates.outcomes import can_revert, map_volume_titles
from sampan.errors import NotFound, SystemFailed
from sampan.lib.concurrency.failpoints import StoppingPoint, pass_point
from sampan.lib.units import NANOS
from sampan.volumes.location_snapshots import RevertFailed
from sampan.volumes.mount_sources import DataLocation
from sampan.volumes.snapshots import BEFORE_UPDATE_PREFIX, REPLACED_PREFIX, VolumeSnapshot
from sampan.wire.projects.replacement import AUTO_UPDATE, DataOutcome, DataResult, ProjectChange

CLAIM_TIMEOUT_S = 30.0  # wait for a backup or copy of the data, while the service is down
CHANGE_SCAN_TIMEOUT_S = 2.0  # timeout for finding changes in data that has no snapshot


class DataReverter(ContainerOperation, kw_only=True):
    data: UpdateData

    async def run(self, new: Container, change: ProjectChange | None = None) -> list[DataOutcome]:
        """Revert a stopped successor's writes where that is safe.

        Safe to repeat. Returns an outcome for each volume or bind mount, except those known to be
        unchanged. The data of dependencies and migrations is reported, but not reverted.
        """
        locations = await self.claims.users.list_writable_sources([new])
        results = [await self._revert_if_safe(new, location) for location in locations]
        outcomes = {outcome.Place: outcome for outcome in results if outcome}
        dependencies = self.data.list_dependencies([new], [change] if change else [])
        if new.state.started_ns:
            own_paths = {location.path for location in locations}
            for location in await self.claims.users.list_writable_sources(dependencies):
                if location.path not in own_paths:
                    is_unwritten = not await self._may_be_written(new, location)
                    fallback = await self._make_change_snapshot_outcome(new, location, reason="")
                    outcomes[location.name] = replace(
                        fallback, Result=DataResult.DEPENDENCY, IsUnwritten=is_unwritten
                    )
        migrations = {  # with the containers whose data each could reach
            migration.name: [migration, *self.data.list_dependencies([migration])]
            for migration in (self._list_migrations(new, dependencies, change) if change else ())
        }
        if new.replacement_state.is_prepared:
            migrations["a pre_start hook"] = [new, *dependencies]
        for migration, reachable in migrations.items():
            for location in await self.claims.users.list_writable_sources(reachable):
                previous = outcomes.get(location.name)
                outcomes[location.name] = await self._evaluate_migrated(
                    new, location, migration, previous
                )
        titles = map_volume_titles([new, *dependencies])
        return [replace(outcome, Title=titles.get(name, "")) for name, outcome in outcomes.items()]

    async def _may_be_written(self, new: Container, location: DataLocation) -> bool:
        """Return whether a file may have changed since a started successor was created."""
        since_ns = min(new.created_ns, new.state.started_ns)
        is_written = await self.data.is_written_since(
            location, since_ns, timeout_s=CHANGE_SCAN_TIMEOUT_S
        )
        return is_written is not False

    def _list_migrations(
        self, new: Container, dependencies: Sequence[Container], change: ProjectChange
    ) -> list[Container]:
        """Return the dependencies that are newer than the old version, and have exited.

        Automatic updates keep track of their migrations themselves, and a dependency that is in an
        update of its own has its data handled by that update.
        """
        old = self.registry.find(new.replacement_state.other)
        if old is None or change.Command == AUTO_UPDATE:
            return []
        updated = self.claims.users.list_updating(include_draining=True)
        return [
            container
            for container in dependencies
            if container.created_ns > old.created_ns
            and container.state.started_ns // NANOS >= change.Time
            and not container.state.running
            and container.id not in updated
        ]

    async def _evaluate_migrated(
        self, new: Container, location: DataLocation, migration: str, previous: DataOutcome | None
    ) -> DataOutcome:
        """Return the outcome for data that a migration could reach before the update began.

        Keeps `previous`, with the reason appended, if only that outcome has a snapshot to revert
        to.
        """
        reason = f"{migration} ran before the update"
        if previous and previous.Result is DataResult.REVERTED:
            reason += f"; only later writes were reverted, and are kept as {previous.Snapshot}"
        outcome = await self._make_change_snapshot_outcome(new, location, reason)
        is_previous_better = previous and can_revert([previous]) and not can_revert([outcome])
        return (
            replace(previous, Why=f"{previous.Why}; {reason}")
            if previous and is_previous_better
            else outcome
        )

    async def _make_change_snapshot_outcome(
        self, new: Container, location: DataLocation, reason: str
    ) -> DataOutcome:
        """Return CHANGED with the change-wide snapshot (`snapshot: true`), or else UNKNOWN."""
        name = new.replacement_state.snapshot.rpartition("-")[0]
        stored = self.data.get_snapshots(location).stored
        snapshot = await self.workers.run(stored.find, name)
        if name and snapshot:
            return DataOutcome(
                Place=location.name, Result=DataResult.CHANGED, Why=reason, Snapshot=name
            )
        return DataOutcome(Place=location.name, Result=DataResult.UNKNOWN, Why=reason)

    async def drop_snapshots(self, new: Container, outcomes: Sequence[DataOutcome]) -> None:
        """Delete an undone update's snapshots of the data that is unchanged or was reverted."""
        unreverted = {
            outcome.Place for outcome in outcomes if outcome.Result is not DataResult.REVERTED
        }
        for location in await self.claims.users.list_writable_sources([new]):
            if new.replacement_state.snapshot and location.name not in unreverted:
                stored = self.data.get_snapshots(location).stored
                scratch = self.data.store.make_scratch_path()
                with suppress(NotFound):
                    await self.workers.run(stored.remove, new.replacement_state.snapshot, scratch)

    async def _revert_if_safe(self, new: Container, location: DataLocation) -> DataOutcome | None:
        """Revert one volume or bind mount if that is safe; return None if it is unchanged.

        An unsafe or failed revert yields CHANGED with the reason. The replaced content is retained
        as a snapshot. Without a snapshot to revert to, the data is only classified.
        """
        snapshots = self.data.get_snapshots(location)
        name = new.replacement_state.snapshot  # "" in the records of the first releases
        snapshot = await self.workers.run(snapshots.stored.find, name) if name else None
        if snapshot is None:
            return await self._evaluate_unsaved(new, location)
        undo_name = name.replace(BEFORE_UPDATE_PREFIX, REPLACED_PREFIX)
        undo_snapshot = await self.workers.run(snapshots.stored.find, undo_name)  # left by a crash
        was_interrupted = False
        try:
            if await self.workers.run(snapshots.equals, snapshot):
                return _make_reverted_outcome(location, undo_snapshot) if undo_snapshot else None
            was_interrupted = undo_snapshot is not None and not await self.workers.run(
                snapshots.equals, undo_snapshot
            )
            update_ids = (new.id, new.replacement_state.other)
            async with self.claims.claim_exclusive(
                [location],
                "reverted",
                excluded_ids=update_ids,
                swaps_directories=False,
                timeout_s=CLAIM_TIMEOUT_S,
            ):
                reason = await self._find_unsafe_reason(new, location)
                if not reason:
                    await pass_point(StoppingPoint.REVERTING)
                    undo_snapshot = await self.workers.run(
                        snapshots.restore_snapshot, snapshot, undo_name
                    )
                    return _make_reverted_outcome(location, undo_snapshot)
        except DataInUse as error:
            reason = f"{error.names} may also write to it"
        except DataClaimed as error:
            reason = error.reason
        except RevertFailed as error:
            reason = f"THE REVERT WAS INTERRUPTED HALFWAY: {SystemFailed(error).message}"
        except OSError as error:
            reason = f"the revert failed: {SystemFailed(error).message}"
        if was_interrupted:
            reason = f"THE REVERT WAS INTERRUPTED HALFWAY when the engine stopped, and {reason}"
        return DataOutcome(
            Place=location.name, Result=DataResult.CHANGED, Why=reason, Snapshot=name
        )

    async def _find_unsafe_reason(self, new: Container, location: DataLocation) -> str:
        """Return why a revert could lose writes by others, or "" if it is safe.

        Reasons: untracked or other writers, a bind mount without `snapshot: true`, an open file.
        """
        current = self.registry.find(new.id)  # the current record tracks the other writers
        writers = current.replacement_state.other_writers if current else None
        if writers is None:
            return "writes by other containers weren't tracked"
        if location.name in writers:
            return f"{writers[location.name]} may have written there too"
        if not location.is_volume and read_policy(new.control_labels).snapshot != "true":
            return "a bind mount is reverted automatically only with snapshot: true"
        find = partial(
            self.data.get_snapshots(location).find_holder, writers_only=location.is_volume
        )
        holder = await self.workers.run(find)
        return f"{holder} has a file open there" if holder else ""

    async def _evaluate_unsaved(self, new: Container, location: DataLocation) -> DataOutcome | None:
        """Return the outcome for a location without a snapshot; None if known to be unchanged.

        The result is UNKNOWN, or CHANGED if a stop-first update has a change-wide snapshot.
        """
        if not (new.state.started_ns and await self._may_be_written(new, location)):
            return None
        update_ids = (new.id, new.replacement_state.other)
        writers = await self.claims.users.list_users([location], excluded_ids=update_ids)
        reason = (
            f"{writers[0].display_name} may also write to it" if writers else "it has no snapshot"
        )
        if new.replacement_state.is_start_first:
            return DataOutcome(Place=location.name, Result=DataResult.UNKNOWN, Why=reason)
        return await self._make_change_snapshot_outcome(new, location, reason)


def _make_reverted_outcome(location: DataLocation, undo_snapshot: VolumeSnapshot) -> DataOutcome:
    """Return a REVERTED outcome with the undo snapshot's name, or its path for a bind mount."""
    snapshot_ref = undo_snapshot.name if location.is_volume else str(undo_snapshot.directory)
    return DataOutcome(Place=location.name, Result=DataResult.REVERTED, Snapshot=snapshot_ref)
