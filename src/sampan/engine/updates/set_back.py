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
from sampan.engine.containers.record import Container
from sampan.engine.containers.verb import ContainerVerb
from sampan.engine.updates.data import UpdateData
from sampan.engine.updates.outcomes import has_way_back
from sampan.engine.updates.policy import read_policy
from sampan.errors import NotFound, SystemFailed
from sampan.lib.concurrency.failpoints import StoppingPoint, pass_point
from sampan.lib.units import NANOS
from sampan.volumes.mount_sources import DataPlace
from sampan.volumes.place_snapshots import LeftHalfway
from sampan.volumes.snapshots import BEFORE_UPDATE, REPLACED, VolumeSnapshot
from sampan.wire.projects.replacement import AUTO_UPDATE, DataOutcome, DataResult, ProjectChange

CLAIM_WAITS_S = 30.0  # wait for a backup or copy of the data, while the service is down
LOOK_S = 2.0  # timeout for finding changes in data that has no snapshot


class SetBack(ContainerVerb, kw_only=True):
    data: UpdateData

    async def run(self, new: Container, change: ProjectChange | None = None) -> list[DataOutcome]:
        """Revert a stopped successor's writes where that is safe. Safe to repeat.

        Returns an outcome for each volume or bind mount, except those known to be unchanged.
        """
        places = await self.claims.users.list_written([new])
        settled = [await self._settle(new, place) for place in places]
        outcomes = {outcome.Place: outcome for outcome in settled if outcome}
        needed = self.data.list_needed([new])
        if new.state.started_ns:
            own = {place.path for place in places}
            for place in await self.claims.users.list_written(needed):
                if place.path not in own:
                    offered = await self._offer_snapshot_of_change(new, place, why="")
                    outcomes[place.name] = replace(offered, Result=DataResult.OF_DEPENDENCY)
        migrations = {  # with the containers whose data each could reach
            migration.name: [migration, *self.data.list_needed([migration])]
            for migration in (self._list_migrations(new, needed, change) if change else ())
        }
        if new.part.is_prepared:
            migrations["a pre_start hook"] = [new, *needed]
        for migration, reached in migrations.items():
            for place in await self.claims.users.list_written(reached):
                before = outcomes.get(place.name)
                outcomes[place.name] = await self._judge_migrated(new, place, migration, before)
        return list(outcomes.values())

    def _list_migrations(
        self, new: Container, needed: Sequence[Container], change: ProjectChange
    ) -> list[Container]:
        """Return the dependencies that are newer than the old version, and have exited.

        Automatic updates keep track of their migrations themselves, and a dependency that is in an
        update of its own has its data handled by that update.
        """
        old = self.registry.find(new.part.other)
        if old is None or change.Command == AUTO_UPDATE:
            return []
        updated = self.claims.users.list_updated(with_drain=True)
        return [
            container
            for container in needed
            if container.created_ns > old.created_ns
            and container.state.started_ns // NANOS >= change.Time
            and not container.state.running
            and container.id not in updated
        ]

    async def _judge_migrated(
        self, new: Container, place: DataPlace, migration: str, before: DataOutcome | None
    ) -> DataOutcome:
        """Return the outcome for data that a migration could reach before the update began."""
        why = f"{migration} ran before the update"
        if before and before.Result is DataResult.SET_BACK:
            why += f"; only later writes were reverted, and are kept as {before.Snapshot}"
        outcome = await self._offer_snapshot_of_change(new, place, why)
        has_only_way_back = before and has_way_back([before]) and not has_way_back([outcome])
        return (
            replace(before, Why=f"{before.Why}; {why}") if before and has_only_way_back else outcome
        )

    async def _offer_snapshot_of_change(
        self, new: Container, place: DataPlace, why: str
    ) -> DataOutcome:
        """Return an outcome that names the change-wide snapshot (`snapshot: true`), if any."""
        name = new.part.snapshot.rpartition("-")[0]
        stored = self.data.get_snapshots(place).stored
        snapshot = await self.workers.run(stored.find, name)
        if name and snapshot:
            return DataOutcome(Place=place.name, Result=DataResult.CHANGED, Why=why, Snapshot=name)
        return DataOutcome(Place=place.name, Result=DataResult.UNKNOWN, Why=why)

    async def drop_snapshots(self, new: Container, outcomes: Sequence[DataOutcome]) -> None:
        """Delete those snapshots of an undone update that equal the data."""
        left = {outcome.Place for outcome in outcomes if outcome.Result is not DataResult.SET_BACK}
        for place in await self.claims.users.list_written([new]):
            if new.part.snapshot and place.name not in left:
                stored = self.data.get_snapshots(place).stored
                scratch = self.data.store.name_scratch()
                with suppress(NotFound):
                    await self.workers.run(stored.remove, new.part.snapshot, scratch)

    async def _settle(self, new: Container, place: DataPlace) -> DataOutcome | None:
        """Revert one volume or bind mount if that is safe; return None if it is unchanged.

        A failed revert is reported in the outcome.
        """
        snapshots = self.data.get_snapshots(place)
        name = new.part.snapshot  # "" in the records of the first releases
        snapshot = await self.workers.run(snapshots.stored.find, name) if name else None
        if snapshot is None:
            return await self._judge_unsaved(new, place)
        kept_name = name.replace(BEFORE_UPDATE, REPLACED)
        kept = await self.workers.run(snapshots.stored.find, kept_name)  # left by a crash
        was_begun = False
        try:
            if await self.workers.run(snapshots.equals, snapshot):
                return _note_set_back(place, kept) if kept else None
            was_begun = kept is not None and not await self.workers.run(snapshots.equals, kept)
            own = (new.id, new.part.other)
            async with self.claims.be_alone(
                [place], "reverted", own=own, swaps=False, patience_s=CLAIM_WAITS_S
            ):
                why = await self._find_doubt(new, place)
                if not why:
                    await pass_point(StoppingPoint.SETTING_BACK)
                    kept = await self.workers.run(snapshots.set_back, snapshot, kept_name)
                    return _note_set_back(place, kept)
        except DataInUse as error:
            why = f"{error.names} may also write to it"
        except DataClaimed as error:
            why = error.reason
        except LeftHalfway as error:
            why = f"THE REVERT WAS INTERRUPTED HALFWAY: {SystemFailed(error).message}"
        except OSError as error:
            why = f"the revert failed: {SystemFailed(error).message}"
        if was_begun:
            why = f"THE REVERT WAS INTERRUPTED HALFWAY when the engine stopped, and {why}"
        return DataOutcome(Place=place.name, Result=DataResult.CHANGED, Why=why, Snapshot=name)

    async def _find_doubt(self, new: Container, place: DataPlace) -> str:
        """Return why the data may contain writes by others, or "" if it can't."""
        present = self.registry.find(new.id)  # the current record tracks the other writers
        writers = present.part.other_writers if present else None
        if writers is None:
            return "writes by other containers weren't tracked"
        if place.name in writers:
            return f"{writers[place.name]} may have written there too"
        if not place.is_volume and read_policy(new.own_labels).snapshot != "true":
            return "a bind mount is reverted automatically only with snapshot: true"
        find = partial(self.data.get_snapshots(place).find_holder, writers_only=place.is_volume)
        holder = await self.workers.run(find)
        return f"{holder} has a file open there" if holder else ""

    async def _judge_unsaved(self, new: Container, place: DataPlace) -> DataOutcome | None:
        """Return the outcome for a location that this update has no snapshot of."""
        if not new.state.started_ns:
            return None
        since_ns = min(new.created_ns, new.state.started_ns)
        if await self.data.is_written_since(place, since_ns, limit_s=LOOK_S) is False:
            return None
        own = (new.id, new.part.other)
        writers = await self.claims.users.list_users([place], but=own)
        why = f"{writers[0].known_name} may also write to it" if writers else "it has no snapshot"
        if new.part.is_beside:
            return DataOutcome(Place=place.name, Result=DataResult.UNKNOWN, Why=why)
        return await self._offer_snapshot_of_change(new, place, why)


def _note_set_back(place: DataPlace, kept: VolumeSnapshot) -> DataOutcome:
    where = kept.name if place.is_volume else str(kept.folder)
    return DataOutcome(Place=place.name, Result=DataResult.SET_BACK, Snapshot=where)
