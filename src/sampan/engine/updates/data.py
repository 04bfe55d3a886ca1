"""Find the data that an update may change, save them, and set them back after a failure.

Before a stop-first update, the places that only this service may write get a snapshot, and a
failure returns to it. Places that other containers may write, such as a dependency's volume, get
one only on request, and only `rollback --with-data` returns to that (data_rollback.py).
"""

import asyncio
import logging
from collections.abc import Callable, Iterable, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from functools import partial
from pathlib import Path

from sampan.engine.containers.record import Container, MountPoint
from sampan.engine.containers.run.dependencies import map_dependencies
from sampan.engine.containers.verb import ContainerVerb
from sampan.engine.updates.policy import read_policy
from sampan.errors import Conflict, NotFound, SystemFailed
from sampan.lib.concurrency.workers import shield
from sampan.lib.go import gotime
from sampan.lib.labels import COMPOSE
from sampan.lib.log import fields
from sampan.lib.units import NANOS
from sampan.store.trees.tree_copy import Progress
from sampan.volumes.folders import remove_folder
from sampan.volumes.places import NO_ROOM, DataPlace, expire_snapshots, find_place
from sampan.volumes.snapshots import BEFORE_UPDATE, REPLACED
from sampan.volumes.store import VolumeStore

log = logging.getLogger(__name__)

ANSWER_S = 2.0  # for another container's disk, before its path is taken as written
SWEEP_S = 3600.0
MAY_BE_CHANGED = "may have been changed"
Stillness = AbstractAsyncContextManager[object]  # in which nobody writes


class UpdateData(ContainerVerb, kw_only=True):
    store: VolumeStore

    async def list_places(
        self,
        containers: Iterable[Container],
        *,
        writable: bool = True,
        limit_s: float | None = None,
    ) -> list[DataPlace]:
        """Return the volumes and bind mounts that the containers may write, or that they mount."""
        points = [one for each in containers for one in each.mounts if one.rw or not writable]
        found = [await self._find_place(one, limit_s) for one in points]
        return list({one.name: one for one in found if one}.values())

    async def _find_place(self, point: MountPoint, limit_s: float | None) -> DataPlace | None:
        """Look a mount up; one on a disk that fails or doesn't answer counts as remote."""
        looking = asyncio.ensure_future(
            self.workers.run(find_place, self.store, point.name, point.source)
        )
        with suppress(OSError):  # TimeoutError too
            async with asyncio.timeout(limit_s):
                return await shield(looking)
        return DataPlace(point.name or point.source, Path(point.source), self.store, is_remote=True)

    async def list_users(
        self, place: DataPlace, *, writable: bool = True, since_ns: int = 0
    ) -> list[Container]:
        """Return the containers that use a place and run, or have run since a moment."""
        return [
            one
            for one in self.registry.list_all()
            if one.mounts
            and (
                one.state.running
                or one.id in self.live.starts
                or (since_ns and one.state.finished_ns > since_ns)
            )
            for theirs in [await self.list_places([one], writable=writable, limit_s=ANSWER_S)]
            if any(place.overlaps(other.path) for other in theirs)
        ]

    def list_needed(self, containers: Sequence[Container]) -> list[Container]:
        """Return the containers that these depend on, directly or not."""
        uses = map_dependencies(self.registry.list_all(), self.registry.find)
        found = [one.id for one in containers]
        for identifier in found:
            found += uses.get(identifier, set()).difference(found)
        return list(map(self.registry.get, found[len(containers) :]))

    async def has_written(self, container: Container, span_s: float) -> bool:
        """Return whether the data of a stop-first update have changed within this time."""
        if container.succession is None or container.succession.is_beside:
            return False
        since_ns = gotime.now_ns() - int(span_s * NANOS)
        places = await self.list_places([container])
        return await self.workers.run(lambda: any(one.is_written_since(since_ns) for one in places))

    async def plan(self, container: Container, setting: str) -> dict[DataPlace, str]:
        """Return the places of a container's service, each with why it gets no snapshot, or ""."""
        return {
            place: "snapshots are switched off"
            if setting == "false"
            else await self._find_writer(place, container)
            or await self._find_obstacle(place, container, is_limited=setting == "auto")
            for place in await self.list_places([container])
        }

    async def _find_writer(self, place: DataPlace, own: Container, since_ns: int = 0) -> str:
        halves = {own.id, own.succession and own.succession.other}
        users = await self.list_users(place, since_ns=since_ns)
        return next((f"{one.name} may write it too" for one in users if one.id not in halves), "")

    async def _find_obstacle(self, place: DataPlace, own: Container, *, is_limited: bool) -> str:
        project = own.own_labels.get(f"{COMPOSE}project.working_dir")
        if project and Path(project).is_relative_to(place.path):
            return "it holds the project's files"
        try:
            return await self.workers.run(partial(place.find_obstacle, is_limited=is_limited))
        except OSError as error:
            return SystemFailed(error).message

    async def save_own(self, new: Container, stopped: Stillness, progress: Progress) -> None:
        """Take the snapshots of a stop-first update; entering `stopped` stops the old container.

        A copy that fails is left out, unless the settings ask for it: then Conflict is raised.
        """
        setting = read_policy(new.own_labels).snapshot
        places = [one for one, why in (await self.plan(new, setting)).items() if not why]
        await self._save(places, new.part.snapshot, stopped, progress, is_needed=setting == "true")

    async def save_all(self, containers: Sequence[Container], name: str) -> None:
        """Take snapshots of one moment of the containers' data, and of their dependencies'."""
        places, writers = [], set[str]()
        for place in await self.list_places([*containers, *self.list_needed(containers)]):
            if not (why := await self._find_obstacle(place, containers[0], is_limited=False)):
                places.append(place)
                writers.update(one.id for one in await self.list_users(place, since_ns=-1))
            elif why == NO_ROOM:
                raise Conflict(f"no snapshot of {place.name} can be taken: {why}")
        paused = self.live.freezes.hold_intact(self.registry, lambda one: one.id in writers)
        await self._save(places, name, paused, lambda _: None, is_needed=True)

    async def _save(
        self,
        places: list[DataPlace],
        name: str,
        still: Stillness,
        progress: Progress,
        *,
        is_needed: bool,
    ) -> None:
        """Copy most of the places, then the rest within `still`, and keep that as snapshots."""
        drafts = {place: await self.workers.run(self.store.make_draft) for place in places}

        async def run(step: Callable[[DataPlace, Path, Progress], None]) -> None:
            for place, draft in list(drafts.items()):
                try:
                    await self.workers.run(step, place, draft, progress)
                except OSError as error:
                    if is_needed:
                        why = SystemFailed(error).message
                        raise Conflict(f"no snapshot of {place.name} was taken: {why}") from error
                    log.warning(fields("update.no_snapshot", of=place.name, why=error))
                    await self.workers.run(remove_folder, drafts.pop(place))

        try:
            await run(DataPlace.begin_copy)
            async with still:
                await run(DataPlace.finish_copy)
            await run(lambda place, draft, _: place.keep(name, draft))
        finally:
            for draft in drafts.values():
                await self.workers.run(remove_folder, draft)

    async def set_back(self, new: Container) -> str:
        """Undo what a stopped successor wrote, where that is safe; return a sentence about it."""
        name, said = new.part.snapshot, []
        kept = name.replace(BEFORE_UPDATE, REPLACED)
        places = await self.list_places([new])
        for place in places:
            why = await self._find_writer(place, new, new.created_ns)
            try:
                if not why and await self.workers.run(place.set_back, name, kept):
                    where = kept if place.is_volume else place.snapshots.get(kept).folder
                    said.append(
                        f"{place.name} was set back, and what it replaced is kept as {where}"
                    )
            except OSError as error:
                why = f"the way back to {name} failed: {SystemFailed(error).message}"
            except NotFound as error:
                why = error.message
            if why and new.state.started_ns:
                said.append(f"{place.name} {MAY_BE_CHANGED} ({why})")
        needed = await self.list_places(self.list_needed([new]))
        if new.state.started_ns and (names := [one.name for one in needed if one not in places]):
            said.append(f"{', '.join(names)} of its dependencies {MAY_BE_CHANGED}")
        return "; ".join(said)

    async def drop_snapshots(self, new: Container, report: str) -> None:
        """Delete the snapshots of an undone update that its data have returned to."""
        for place in await self.list_places([new]):
            if new.part.snapshot and f"{place.name} {MAY_BE_CHANGED}" not in report:
                with suppress(NotFound):
                    scratch = self.store.name_scratch()
                    await self.workers.run(place.snapshots.remove, new.part.snapshot, scratch)

    async def expire(self) -> None:
        """Delete the snapshots whose time is up."""
        try:
            await self.workers.run(expire_snapshots, self.store)
        except (OSError, NotFound) as error:
            log.warning(fields("update.snapshots_not_expired", why=error))

    async def keep_expiring(self) -> None:
        while True:
            await asyncio.sleep(SWEEP_S)
            await self.expire()
