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

from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.run.pause import Pauser
from sampan.engine.trash.sweeper import TrashSweeper
from sampan.engine.volumes import Volumes
from sampan.errors import Cancelled, Conflict, NotFound, Unsupported
from sampan.lib.concurrency.thread_streams import stream_from_thread, stream_to_thread
from sampan.lib.concurrency.workers import await_completion
from sampan.lib.go import gotime
from sampan.lib.units import format_human_size
from sampan.linux.sync import sync_file_system
from sampan.store.disk import measure_allocated, measure_files
from sampan.store.metadata import Documents
from sampan.store.trees.members import NoSpace
from sampan.store.trees.tree_copy import TreeCopy
from sampan.volumes.directories import can_clone, remove_directory
from sampan.volumes.model import LocalVolume, check_name
from sampan.volumes.mount_sources import DataLocation
from sampan.volumes.snapshots import DATA_DIRECTORY, VolumeSnapshots, read_archive, write_archive
from sampan.wire.progress import Progress
from sampan.wire.volumes import VolumeSnapshotView

_PROGRESS_INTERVAL_S = 0.2


class CopyState:
    """The state of one copy, shared by its thread and by the stream that reports it."""

    def __init__(self) -> None:
        self.total_bytes = self.done_bytes = 0
        self.warnings: list[str] = []
        self.cancelled = threading.Event()

    def add_bytes(self, size_bytes: int) -> None:
        """Add copied bytes. Raises Cancelled if the copy was cancelled."""
        if self.cancelled.is_set():
            raise Cancelled("the copy was abandoned")
        self.done_bytes += size_bytes


async def stream_copy_progress(
    work: Callable[[CopyState], Coroutine[Any, Any, str]],
) -> AsyncIterator[Progress]:
    """Run a copy and yield its progress, then its result; closing the stream cancels it.

    Progress is yielded every 0.2 s once the total is known. The last message is `{"aux": {"Name":
    ..., "Warnings": [...]}}`.
    """
    progress = CopyState()
    task = asyncio.ensure_future(work(progress))
    try:
        while not (await asyncio.wait([task], timeout=_PROGRESS_INTERVAL_S))[0]:
            if progress.total_bytes:
                detail = {"current": progress.done_bytes, "total": progress.total_bytes}
                yield {"id": "Copying", "status": "", "progressDetail": detail}
        yield {"aux": {"Name": task.result(), "Warnings": progress.warnings}}
    finally:
        progress.cancelled.set()
        await await_completion(asyncio.gather(task, return_exceptions=True))


class VolumeCopier(ContainerOperation, kw_only=True):
    volumes: Volumes
    pauser: Pauser
    # IDs of the containers that an earlier version paused for a copy.
    paused: Documents
    sweeper: TrashSweeper

    async def resume_paused(self) -> None:
        """Unpause the containers that an earlier version paused for a copy. Call at startup.

        Deletes their records, even if a container is gone or not paused.
        """
        for identifier, _ in await self.workers.run(self.paused.list_all):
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
                Size=measure_allocated(snapshot.directory / DATA_DIRECTORY, below_only=True),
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
            by_volume = {volume.name: read(volume) for volume in self.volumes.store.list()}
            return {name: snapshots for name, snapshots in by_volume.items() if snapshots}

        return await self.workers.run(read_all)

    async def snapshot(
        self, name: str, requested_name: str, progress: CopyState, *, pause: bool
    ) -> str:
        """Take a snapshot, publish its event, and return its name, which is generated if empty.

        `pause` pauses the writers; otherwise running writers add a warning to `progress`. Raises
        NoSuchVolume, DataClaimed, NoSpace and Cancelled, or an error for a bad or taken name.
        """
        async with self._claim_for_copy(name) as (volume, location), self._make_draft() as draft:
            snapshots = VolumeSnapshots(volume)
            snapshot_name = await self.workers.run(snapshots.choose_name, requested_name)
            await self._copy_volume(location, draft, progress, pause=pause)
            await self.workers.run(snapshots.add, snapshot_name, draft)
        self.events.publish("volume", "snapshot", name, {"snapshot": snapshot_name})
        return snapshot_name

    async def remove_snapshot(self, name: str, snapshot_name: str) -> None:
        """Delete a snapshot, without an event. Raises NotFound, DataClaimed and Unsupported."""
        async with self._claim_for_copy(name) as (volume, _):
            scratch = self.volumes.store.make_scratch_path()
            await self.workers.run(VolumeSnapshots(volume).remove, snapshot_name, scratch)

    async def rollback(self, name: str, snapshot_name: str, progress: CopyState) -> str:
        """Restore a snapshot and return its name; keep the replaced data as `before-rollback`.

        Publishes a `rollback` event. Raises NotFound, or an error from the claims if the volume is
        in use.
        """
        async with self._hold_volume(name) as (volume, location):
            await self.workers.run(VolumeSnapshots(volume).get, snapshot_name)
            async with self.claims.claim_exclusive([location], "rolled back"):
                await self.claims.check_no_host_writers([location])
                return await self.swap_in(name, snapshot_name, progress)

    async def swap_in(self, name: str, snapshot_name: str, progress: CopyState) -> str:
        """Roll back a volume to which the caller has exclusive access; return the snapshot name.

        Publishes a `rollback` event.
        """
        async with self._hold_volume(name) as (volume, _), self._make_draft() as draft:
            snapshots = VolumeSnapshots(volume)
            snapshot = await self.workers.run(snapshots.get, snapshot_name)
            await self._copy(snapshot.directory / DATA_DIRECTORY, draft, progress)
            await self.workers.run(snapshots.roll_back, snapshot.name, draft)
        self.events.publish("volume", "rollback", name, {"snapshot": snapshot.name})
        return snapshot.name

    async def clone(
        self, name: str, new_name: str, progress: CopyState, *, pause: bool, snapshot: str
    ) -> str:
        """Copy a volume, or one of its snapshots, to a new volume and return `new_name`.

        Labels aren't copied. `pause` pauses the writers. Fails before copying if the name is
        invalid or taken.
        """
        check_name(new_name)
        await self.workers.run(self.volumes.store.check_name_available, new_name)
        async with self._claim_for_copy(name) as (volume, location), self._make_draft() as draft:
            if snapshot:
                source_snapshot = await self.workers.run(VolumeSnapshots(volume).get, snapshot)
                await self._copy(source_snapshot.directory / DATA_DIRECTORY, draft, progress)
            else:
                await self._copy_volume(location, draft, progress, pause=pause)
            await self._create(new_name, draft)
        return new_name

    async def export(self, name: str, *, pause: bool) -> AsyncIterator[bytes]:
        """Yield a volume's content as a tar archive, holding a claim on the volume.

        With `pause`, writers are paused for a temporary copy, which is then streamed: a client may
        be slow.
        """
        async with self._claim_for_copy(name) as (volume, location), AsyncExitStack() as stack:
            directory = volume.mountpoint.parent
            if pause and await self.claims.users.list_users([location]):
                directory = await stack.enter_async_context(self._make_draft())
                await self._copy_volume(location, directory, CopyState(), pause=True)
            async with aclosing(stream_from_thread(partial(write_archive, directory))) as chunks:
                async for chunk in chunks:
                    yield chunk

    async def import_archive(self, name: str, archive: AsyncIterator[bytes]) -> None:
        """Fill a new or empty volume from a tar, atomically.

        A missing volume is created, with a `create` event. Raises Conflict if the volume isn't
        empty, or an error from the claims if it is in use.
        """
        check_name(name)
        async with self._make_draft() as draft, AsyncExitStack() as stack:
            volume = None
            if await self.workers.run(self.volumes.store.find, name):
                volume, location = await stack.enter_async_context(self._hold_volume(name))
                await self._check_empty(volume)
                await self.claims.check_unused([location])  # no claim yet: the client may be slow
            await stream_to_thread(archive, partial(read_archive, draft))
            await self.workers.run(sync_file_system, draft)
            if volume is None:
                await self._create(name, draft)
            else:
                async with self.claims.claim_exclusive([location], "filled"):
                    await self._check_empty(volume)
                    await self.workers.run(VolumeSnapshots(volume).exchange, draft)

    async def _check_empty(self, volume: LocalVolume) -> None:
        """Raise Conflict if the volume contains any entry."""
        if await self.workers.run(lambda: any(volume.mountpoint.iterdir())):
            raise Conflict(
                f"volume {volume.name} isn't empty", hint="remove it, or specify a new volume"
            )

    async def _create(self, name: str, draft: Path) -> None:
        """Turn a draft into a new local volume without labels, and publish `create`."""
        mountpoint = self.volumes.store.mountpoint(name)
        await self.volumes.adopt(LocalVolume(name, "local", mountpoint, gotime.now_ns()), draft)

    @asynccontextmanager
    async def _hold_volume(self, name: str) -> AsyncIterator[tuple[LocalVolume, DataLocation]]:
        """Keep a volume from being removed or renamed. Raises NoSuchVolume and Unsupported."""
        with self.volumes.hold(name):
            volume = await self.volumes.get_settled(name)
            location = await self.claims.users.resolve_source(volume=name)
            if location is None or not location.is_volume:
                raise Unsupported(f"the data of volume {name} is outside the engine's directory")
            yield volume, location

    @asynccontextmanager
    async def _claim_for_copy(self, name: str) -> AsyncIterator[tuple[LocalVolume, DataLocation]]:
        """Hold a volume for one copy. Raises NoSuchVolume, DataClaimed and Unsupported."""
        async with self._hold_volume(name) as (volume, location), self.claims.claim_copy(location):
            yield volume, location

    @asynccontextmanager
    async def _make_draft(self) -> AsyncIterator[Path]:
        """Yield a directory with an empty `_data`; delete it unless the block has moved it."""
        draft = await self.workers.run(self.volumes.store.create_draft)
        try:
            yield draft
        finally:
            await self.workers.run(remove_directory, draft)

    async def _copy_volume(
        self, location: DataLocation, draft: Path, progress: CopyState, *, pause: bool
    ) -> None:
        """Copy a volume's content into a draft, and sync the draft.

        Without `pause`, adds a warning to `progress` if containers could write meanwhile.
        """
        writers = await self.claims.users.list_users([location])
        names = ", ".join(writer.display_name for writer in writers if not writer.state.paused)
        if names and not pause:
            progress.warnings.append(f"{names} could write during the copy; --pause prevents that")
        await self._copy(location.path, draft, progress, [location] if pause else ())

    async def _copy(
        self,
        source: Path,
        draft: Path,
        progress: CopyState,
        locations_to_pause: Sequence[DataLocation] = (),
    ) -> None:
        """Copy a tree into a draft while the writers of `locations_to_pause` are paused; sync it.

        Updates `progress`, and evicts trash entries if the disk fills. Raises NoSpace and
        Cancelled.
        """
        progress.total_bytes = await self.workers.run(self._check_free_space, source, draft)
        async with self.claims.freeze_writers_checked(locations_to_pause):
            await self.sweeper.run_with_eviction(_copy_tree, source, draft, progress)
        await self.workers.run(sync_file_system, draft)
        # Raises Cancelled, so that the caller doesn't commit a cancelled copy.
        progress.add_bytes(0)

    def _check_free_space(self, source: Path, draft: Path) -> int:
        """Return a tree's size.

        Raises NoSpace if a copy wouldn't fit even with an empty trash. A file system with reflinks
        is assumed to have enough space.
        """
        size_bytes = measure_files(source)[0]
        free_bytes = shutil.disk_usage(draft).free
        if size_bytes > free_bytes and not can_clone(draft, draft):
            trash = self.sweeper.trash
            free_bytes += sum(trash.measure(trash.list_entries()).values())
            if (needed_bytes := measure_allocated(source)) > free_bytes:
                raise NoSpace(f"a copy of {format_human_size(needed_bytes)}")
        return size_bytes


def _copy_tree(source: Path, draft: Path, progress: CopyState) -> None:
    """Copy `source` into the draft's `_data`, counting progress from zero. Blocks."""
    progress.done_bytes = 0
    TreeCopy(source, draft / DATA_DIRECTORY, progress.add_bytes).run()
