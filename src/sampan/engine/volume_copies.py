"""The use cases that copy volumes: snapshot, rollback, clone, export, import.

Each holds a claim on its volume (containers/claims), which can't be removed or renamed meanwhile.
"""

import asyncio
import shutil
import threading
from collections.abc import AsyncIterator, Callable, Coroutine, Sequence
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

from sampan.engine.containers.run.pause import Pauser
from sampan.engine.containers.verb import ContainerVerb
from sampan.engine.trash.sweeper import TrashSweeper
from sampan.engine.volumes import Volumes
from sampan.errors import Cancelled, Conflict, NotFound, Unsupported
from sampan.lib.concurrency.thread_streams import stream_from_thread, stream_to_thread
from sampan.lib.concurrency.workers import finish
from sampan.lib.go import gotime
from sampan.lib.units import human_size
from sampan.linux.sync import sync_folder
from sampan.store.disk import measure_allocated, measure_files
from sampan.store.metadata import Documents
from sampan.store.trees.members import NoSpace
from sampan.store.trees.tree_copy import TreeCopy
from sampan.volumes.folders import can_clone, remove_folder
from sampan.volumes.model import LocalVolume, check_name
from sampan.volumes.mount_sources import DataPlace
from sampan.volumes.snapshots import DATA, VolumeSnapshots, read_archive, write_archive
from sampan.wire.progress import Progress
from sampan.wire.volumes import VolumeSnapshotView

_TICK_S = 0.2


class CopyState:
    """The state of one copy, shared by its thread and by the stream that reports it."""

    def __init__(self) -> None:
        self.total_bytes = self.done_bytes = 0
        self.warnings: list[str] = []
        self.abandoned = threading.Event()

    def count(self, size_bytes: int) -> None:
        """Add copied bytes. Raises Cancelled if the copy was cancelled."""
        if self.abandoned.is_set():
            raise Cancelled("the copy was abandoned")
        self.done_bytes += size_bytes


async def report(
    work: Callable[[CopyState], Coroutine[Any, Any, str]],
) -> AsyncIterator[Progress]:
    """Run a copy and yield its progress, then its result; closing the stream cancels it."""
    progress = CopyState()
    task = asyncio.ensure_future(work(progress))
    try:
        while not (await asyncio.wait([task], timeout=_TICK_S))[0]:
            if progress.total_bytes:
                detail = {"current": progress.done_bytes, "total": progress.total_bytes}
                yield {"id": "Copying", "status": "", "progressDetail": detail}
        yield {"aux": {"Name": task.result(), "Warnings": progress.warnings}}
    finally:
        progress.abandoned.set()
        await finish(asyncio.gather(task, return_exceptions=True))


class VolumeCopier(ContainerVerb, kw_only=True):
    volumes: Volumes
    pauser: Pauser
    paused: Documents
    sweeper: TrashSweeper

    async def resume_paused(self) -> None:
        """Unpause the containers that an earlier version paused for a copy. Call at startup."""
        for identifier, _ in await self.workers.run(self.paused.all):
            with suppress(Conflict, NotFound):
                await self.pauser.unpause(identifier)
            await self.workers.run(self.paused.remove, identifier)

    async def list_snapshots(
        self, name: str, *, automatic: bool = False
    ) -> list[VolumeSnapshotView]:
        """List a volume's snapshots with their sizes.

        `automatic` snapshots are opt-in, because older clients would treat them as a user's.
        """
        return await self.workers.run(self._list_snapshots, name, automatic)

    def _list_snapshots(self, name: str, automatic: bool) -> list[VolumeSnapshotView]:
        return [
            VolumeSnapshotView(
                Name=snapshot.name,
                CreatedAt=gotime.format_ns(snapshot.taken_ns),
                Size=measure_allocated(snapshot.folder / DATA, below_only=True),
            )
            for snapshot in VolumeSnapshots(self.volumes.store.get(name)).list_all()
            if automatic or not snapshot.is_automatic
        ]

    async def list_all_snapshots(self) -> dict[str, list[VolumeSnapshotView]]:
        """Return the snapshots of each volume that has some, without walking them for sizes."""

        def read(volume: LocalVolume) -> list[VolumeSnapshotView]:
            return [
                VolumeSnapshotView(
                    Name=snapshot.name, CreatedAt=gotime.format_ns(snapshot.taken_ns)
                )
                for snapshot in VolumeSnapshots(volume).list_all()
            ]

        def read_all() -> dict[str, list[VolumeSnapshotView]]:
            listed = {volume.name: read(volume) for volume in self.volumes.store.list()}
            return {name: snapshots for name, snapshots in listed.items() if snapshots}

        return await self.workers.run(read_all)

    async def snapshot(self, name: str, asked: str, progress: CopyState, *, pause: bool) -> str:
        """Take a snapshot, publish its event, and return its name. `pause` pauses the writers."""
        async with self._copying(name) as (volume, place), self._drafting() as draft:
            snapshots = VolumeSnapshots(volume)
            chosen = await self.workers.run(snapshots.choose_name, asked)
            await self._copy_volume(place, draft, progress, pause=pause)
            await self.workers.run(snapshots.add, chosen, draft)
        self.events.publish("volume", "snapshot", name, {"snapshot": chosen})
        return chosen

    async def remove_snapshot(self, name: str, asked: str) -> None:
        async with self._copying(name) as (volume, _):
            scratch = self.volumes.store.name_scratch()
            await self.workers.run(VolumeSnapshots(volume).remove, asked, scratch)

    async def rollback(self, name: str, asked: str, progress: CopyState) -> str:
        """Restore a snapshot and return its name; keep the replaced data as `before-rollback`.

        Raises NotFound, or an error from the claims if the volume is in use.
        """
        async with self._holding(name) as (volume, place):
            await self.workers.run(VolumeSnapshots(volume).get, asked)
            async with self.claims.be_alone([place], "rolled back"):
                await self.claims.check_closed([place])
                return await self.swap_in(name, asked, progress)

    async def swap_in(self, name: str, asked: str, progress: CopyState) -> str:
        """Roll back a volume to which the caller has exclusive access; return the snapshot name."""
        async with self._holding(name) as (volume, _), self._drafting() as draft:
            snapshots = VolumeSnapshots(volume)
            snapshot = await self.workers.run(snapshots.get, asked)
            await self._copy(snapshot.folder / DATA, draft, progress)
            await self.workers.run(snapshots.roll_back, snapshot.name, draft)
        self.events.publish("volume", "rollback", name, {"snapshot": snapshot.name})
        return snapshot.name

    async def clone(
        self, name: str, new: str, progress: CopyState, *, pause: bool, snapshot: str
    ) -> str:
        """Make a new volume with the content of a volume, or of one of its snapshots."""
        check_name(new)
        await self.workers.run(self.volumes.store.check_free, new)
        async with self._copying(name) as (volume, place), self._drafting() as draft:
            if snapshot:
                source_snapshot = await self.workers.run(VolumeSnapshots(volume).get, snapshot)
                await self._copy(source_snapshot.folder / DATA, draft, progress)
            else:
                await self._copy_volume(place, draft, progress, pause=pause)
            await self._create(new, draft)
        return new

    async def export(self, name: str, *, pause: bool) -> AsyncIterator[bytes]:
        """Yield a volume's content as a tar; with `pause` from a copy, as a client may be slow."""
        async with self._copying(name) as (volume, place), AsyncExitStack() as held:
            folder = volume.mountpoint.parent
            if pause and await self.claims.users.list_users([place]):
                folder = await held.enter_async_context(self._drafting())
                await self._copy_volume(place, folder, CopyState(), pause=True)
            async with aclosing(stream_from_thread(partial(write_archive, folder))) as chunks:
                async for chunk in chunks:
                    yield chunk

    async def import_archive(self, name: str, archive: AsyncIterator[bytes]) -> None:
        """Fill a new or empty volume from a tar, atomically. Raises Conflict if it isn't empty."""
        check_name(name)
        async with self._drafting() as draft, AsyncExitStack() as held:
            volume = None
            if await self.workers.run(self.volumes.store.find, name):
                volume, place = await held.enter_async_context(self._holding(name))
                await self._check_empty(volume)
                await self.claims.check_unused([place])  # no claim yet: the client may be slow
            await stream_to_thread(archive, partial(read_archive, draft))
            await self.workers.run(sync_folder, draft)
            if volume is None:
                await self._create(name, draft)
            else:
                async with self.claims.be_alone([place], "filled"):
                    await self._check_empty(volume)
                    await self.workers.run(VolumeSnapshots(volume).exchange, draft)

    async def _check_empty(self, volume: LocalVolume) -> None:
        if await self.workers.run(lambda: any(volume.mountpoint.iterdir())):
            raise Conflict(
                f"volume {volume.name} isn't empty", hint="remove it, or specify a new volume"
            )

    async def _create(self, name: str, draft: Path) -> None:
        mountpoint = self.volumes.store.mountpoint(name)
        await self.volumes.adopt(LocalVolume(name, "local", mountpoint, gotime.now_ns()), draft)

    @asynccontextmanager
    async def _holding(self, name: str) -> AsyncIterator[tuple[LocalVolume, DataPlace]]:
        """Keep a volume from being removed or renamed. Raises NoSuchVolume and Unsupported."""
        with self.volumes.held(name):
            volume = await self.volumes.get_settled(name)
            place = await self.claims.users.locate(volume=name)
            if place is None or not place.is_volume:
                raise Unsupported(f"the data of volume {name} is outside the engine's directory")
            yield volume, place

    @asynccontextmanager
    async def _copying(self, name: str) -> AsyncIterator[tuple[LocalVolume, DataPlace]]:
        """Hold a volume for one copy. Raises NoSuchVolume, DataClaimed and Unsupported."""
        async with self._holding(name) as (volume, place), self.claims.copy(place):
            yield volume, place

    @asynccontextmanager
    async def _drafting(self) -> AsyncIterator[Path]:
        """Yield a directory with an empty `_data`; delete it unless the block has moved it."""
        draft = await self.workers.run(self.volumes.store.make_draft)
        try:
            yield draft
        finally:
            await self.workers.run(remove_folder, draft)

    async def _copy_volume(
        self, place: DataPlace, draft: Path, progress: CopyState, *, pause: bool
    ) -> None:
        """Copy a volume's content into a draft, and sync the draft.

        Without `pause`, adds a warning to `progress` if containers could write meanwhile.
        """
        writers = await self.claims.users.list_users([place])
        names = ", ".join(writer.known_name for writer in writers if not writer.state.paused)
        if names and not pause:
            progress.warnings.append(f"{names} could write during the copy; --pause prevents that")
        await self._copy(place.path, draft, progress, [place] if pause else ())

    async def _copy(
        self, source: Path, draft: Path, progress: CopyState, still: Sequence[DataPlace] = ()
    ) -> None:
        """Copy a tree into a draft while the writers of `locations_to_pause` are paused; sync it.

        Raises NoSpace.
        """
        progress.total_bytes = await self.workers.run(self._check_room, source, draft)
        async with self.claims.hold_intact(still):
            await self.sweeper.run_with_room(_copy_tree, source, draft, progress)
        await self.workers.run(sync_folder, draft)
        # Raises Cancelled, so that the caller doesn't commit a cancelled copy.
        progress.count(0)

    def _check_room(self, source: Path, draft: Path) -> int:
        """Return a tree's size. Raises NoSpace if a copy wouldn't fit even with an empty trash."""
        size_bytes = measure_files(source)[0]
        free_bytes = shutil.disk_usage(draft).free
        if size_bytes > free_bytes and not can_clone(draft, draft):
            trash = self.sweeper.trash
            free_bytes += sum(trash.measure(trash.list_entries()).values())
            if (needed_bytes := measure_allocated(source)) > free_bytes:
                raise NoSpace(f"a copy of {human_size(needed_bytes)}")
        return size_bytes


def _copy_tree(source: Path, draft: Path, progress: CopyState) -> None:
    progress.done_bytes = 0
    TreeCopy(source, draft / DATA, progress.count).run()
