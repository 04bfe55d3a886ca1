"""Find the data that an update may change, and snapshot it.

Before a stop-first update, each volume or bind mount that no other running container can write gets
a snapshot; set_back.py decides whether a failure reverts to it. With `snapshot: true`, shared data
and the dependencies' data get one too, for `rollback --with-data` (data_rollback.py).
"""

import logging
from collections.abc import Callable, Collection, Sequence
from contextlib import AbstractAsyncContextManager
from functools import partial
from pathlib import Path

from sampan.engine.containers.record import Container
from sampan.engine.containers.run.dependencies import map_dependencies
from sampan.engine.containers.verb import ContainerVerb
from sampan.engine.updates.policy import read_policy
from sampan.errors import Conflict, NotFound, SystemFailed
from sampan.lib.go import gotime
from sampan.lib.labels import COMPOSE
from sampan.lib.log import fields
from sampan.lib.units import NANOS
from sampan.store.trees.tree_copy import Progress
from sampan.volumes.folders import remove_folder
from sampan.volumes.mount_sources import DataPlace
from sampan.volumes.place_snapshots import PlaceSnapshots, SnapshotObstacle, expire_snapshots
from sampan.volumes.store import VolumeStore

log = logging.getLogger(__name__)

Stillness = AbstractAsyncContextManager[object]  # no container writes inside this context
CopyStep = Callable[[PlaceSnapshots, Path, Progress], None]


class UpdateData(ContainerVerb, kw_only=True):
    store: VolumeStore

    def get_snapshots(self, place: DataPlace) -> PlaceSnapshots:
        return PlaceSnapshots(self.store, place)

    def list_needed(self, containers: Sequence[Container]) -> list[Container]:
        """Return the containers that these depend on, directly or not."""
        needs = map_dependencies(self.registry.list_all(), self.registry.find)
        reached = [container.id for container in containers]
        for identifier in reached:
            reached += needs.get(identifier, set()).difference(reached)
        return list(map(self.registry.get, reached[len(containers) :]))

    async def has_changed(self, container: Container, span_s: float) -> bool:
        """Return whether a container's or its dependencies' data changed within this time."""
        since_ns = gotime.now_ns() - int(span_s * NANOS)
        members = [container, *self.list_needed([container])]
        for place in await self.claims.users.list_written(members):
            if await self.is_written_since(place, since_ns, limit_s=span_s):
                return True
        return False

    async def is_written_since(
        self, place: DataPlace, moment_ns: int, *, limit_s: float
    ) -> bool | None:
        """Return whether a file has changed since `moment_ns`; None on a timeout or an error."""
        look = self.get_snapshots(place).is_written_since
        try:
            return await self.workers.run_within(limit_s, look, moment_ns, key=f"age {place.name}")
        except OSError:  # TimeoutError too
            return None

    # --- choosing what to snapshot ----------------------------------------------------------------

    async def plan(
        self, container: Container, setting: str, own: Collection[str]
    ) -> dict[DataPlace, str]:
        """Map a container's writable data to the reason why it gets no snapshot, or to "".

        `own_ids` are the IDs of the update's two containers.
        """
        places = await self.claims.users.list_written([container])
        if setting == "false":
            return dict.fromkeys(places, "snapshots are switched off")
        reasons = {}
        for place in places:
            if writers := await self.claims.users.list_users([place], but=own):
                reasons[place] = f"{writers[0].known_name} may also write to it"
            else:
                obstacle = await self._find_obstacle(place, container, is_limited=setting == "auto")
                reasons[place] = obstacle.reason if obstacle else ""
        return reasons

    async def can_save(self, place: DataPlace, container: Container) -> bool:
        """Return whether `save_all` would snapshot this volume or bind mount."""
        return await self._find_obstacle(place, container, is_limited=False) is None

    async def _find_obstacle(
        self, place: DataPlace, container: Container, *, is_limited: bool
    ) -> SnapshotObstacle | None:
        """Return why the data can't be snapshotted safely, or None if it can."""
        if folder := container.own_labels.get(f"{COMPOSE}project.working_dir"):
            project = await self.claims.users.locate(path=folder)
            if project and place.holds(project.path):
                return SnapshotObstacle("it holds the project's files")
        for link in place.links:  # replacing a symlink would redirect a revert to any directory
            way = DataPlace(str(link.parent), link.parent)
            for writer in await self.claims.users.list_possible_writers([way]):
                uses = self.claims.users.recall(writer)
                if any(use.is_writable and use.place.holds(link) for use in uses):
                    return SnapshotObstacle(f"{writer.known_name} can change the symlink {link}")
        try:
            find = partial(self.get_snapshots(place).find_obstacle, is_limited=is_limited)
            return await self.workers.run(find)
        except OSError as error:
            return SnapshotObstacle(SystemFailed(error).message)

    # --- taking snapshots -------------------------------------------------------------------------

    async def save_own(self, new: Container, stopped: Stillness, progress: Progress) -> None:
        """Take the snapshots of a stop-first update; entering `stopped` stops the old container.

        A failed copy is logged and skipped, but raises Conflict with `snapshot: true`.
        """
        setting = read_policy(new.own_labels).snapshot
        reasons = await self.plan(new, setting, own=(new.id, new.part.other))
        places = [place for place, reason in reasons.items() if not reason]
        await self._save(places, new.part.snapshot, stopped, progress, is_needed=setting == "true")

    async def save_all(self, containers: Sequence[Container], name: str) -> None:
        """Take consistent snapshots of the containers' and their dependencies' data.

        Writers are paused for the final pass. Data that is ineligible for a snapshot is skipped.
        Raises Conflict if disk space is short or a copy fails.
        """
        members = [*containers, *self.list_needed(containers)]
        places = []
        for place in await self.claims.users.list_written(members):
            if await self.workers.run(self.get_snapshots(place).stored.find, name):
                continue  # an earlier container of this change has it too
            obstacle = await self._find_obstacle(place, containers[0], is_limited=False)
            if obstacle is None:
                places.append(place)
            elif obstacle.is_lack_of_room:
                raise Conflict(f"no snapshot of {place.name} can be taken: {obstacle.reason}")
        # Under Docker Compose a dependency's successor may exist, and wait for this very call.
        unbegun = set()
        for half in self.registry.list_halves():
            if not half.state.started_ns:
                unbegun |= {half.id, half.part.other}
        still = self.claims.hold_intact(places, despite=unbegun)
        await self._save(places, name, still, _ignore, is_needed=True)

    async def _save(
        self,
        places: list[DataPlace],
        name: str,
        still: Stillness,
        progress: Progress,
        *,
        is_needed: bool,
    ) -> None:
        """Pre-copy the data, finish the copies inside `quiesced`, and store them as snapshots.

        A failed copy raises Conflict if `is_needed`; otherwise it is logged and skipped.
        """
        drafts: dict[DataPlace, Path] = {}

        async def run(step: CopyStep) -> None:
            for place, draft in list(drafts.items()):
                try:
                    await self.workers.run(step, self.get_snapshots(place), draft, progress)
                except OSError as error:
                    if is_needed:
                        why = SystemFailed(error).message
                        raise Conflict(f"no snapshot of {place.name} was taken: {why}") from error
                    log.warning(fields("update.no_snapshot", of=place.name, why=error))
                    await self.workers.run(remove_folder, drafts.pop(place))

        try:
            async with self.claims.read(places):
                for place in places:
                    drafts[place] = await self.workers.run(self.store.make_draft)
                await run(PlaceSnapshots.begin_copy)
                async with still:
                    await run(PlaceSnapshots.finish_copy)
                await run(lambda snapshots, draft, _: snapshots.keep(name, draft))
        finally:
            for draft in drafts.values():
                await self.workers.run(remove_folder, draft)

    async def expire(self, spared: Collection[str]) -> None:
        """Delete expired snapshots except those named in `retained`. Errors are only logged."""
        try:
            await self.workers.run(expire_snapshots, self.store, spared)
        except (OSError, NotFound) as error:
            log.warning(fields("update.snapshots_not_expired", why=error))


def _ignore(_size_bytes: int) -> None:
    return
