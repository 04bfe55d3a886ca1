"""The file system of a step: a mounted, writable snapshot over a state, which can become a layer.

    async with workspaces.writable(state) as work:
        ... change things below work.path ...
        layer = await work.commit()      # None when nothing changed

Exiting the context without `commit` removes the mount and the snapshot. `commit` unmounts,
writes the layer's blob, and makes the snapshot a committed layer; blob and snapshot are held by the
build's lease until an image refers to them.
"""

import os
import shutil
import stat
import tempfile
import threading
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    asynccontextmanager,
    suppress,
)
from functools import partial
from pathlib import Path

from msgspec import field
from msgspec.structs import replace

from sampan.builder.exporters import NewLayer, extend_chain
from sampan.builder.files.directory import DirectoryTree
from sampan.builder.files.new_directories import NewDirectories
from sampan.builder.files.trees import FileTree
from sampan.builder.results import ImageState, SourceFiles, VertexResult, require_state
from sampan.lib.concurrency.cleanup import run_shielded
from sampan.lib.ids import random_id
from sampan.lib.structs import BaseComponent
from sampan.linux import mounts
from sampan.linux.beneath import open_target_beneath, resolve_beneath
from sampan.linux.file_owner import act_as
from sampan.linux.idmap import IdMap
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import ChainId
from sampan.oci.mediatypes import DOCKER_LAYER
from sampan.runtime.placeholders import replace_kernel_mount_points
from sampan.store.image_records import LocalLayer
from sampan.store.leases import Lease
from sampan.store.snapshots import SnapshotKey, SnapshotNotFound, Usage
from sampan.store.storage import StoreUser
from sampan.store.trees.diff import write_layer


def make_snapshot_key() -> SnapshotKey:
    return SnapshotKey(f"build-{random_id()}")


class Workspace(BaseComponent):
    """One mounted snapshot. Methods without `async` block."""

    owner: "Workspaces"
    state: ImageState
    path: Path
    key: SnapshotKey = field(default_factory=make_snapshot_key)
    id_map: IdMap | None = None  # the user namespace of the processes that use the files
    _committed: bool = False
    _extra_lowers: tuple[str, ...] = ()
    _stubs: list[str] = field(default_factory=list)

    async def commit(self, deferred: NewDirectories | None = None) -> NewLayer | None:
        """Unmount the snapshot and commit it as a layer; return None if nothing changed.

        The deferred directories in `deferred` are filled while the layer is written.
        """
        return await self.owner.workers.run(self._commit, deferred)

    def detach(self) -> None:
        """Unmount and retain the snapshot; the caller becomes responsible for removing it."""
        mounts.unmount(self.path, lazy=True)
        self._committed = True

    def open(self, extra_lowers: tuple[str, ...]) -> None:
        """Prepare and mount the snapshot, with `extra_lowers` as the lowest layers."""
        self.owner.snapshots.prepare(self.key, self.state.chain_id)
        self._mount(extra_lowers)

    def open_as_root(self, scaffold: Path) -> None:
        """Prepare and mount the snapshot as a container's root file system.

        A symlink at /dev, /proc or /sys is hidden by a directory, which `commit` removes again.
        """
        self.open((str(scaffold),))
        with self.acting_as_root():
            self._stubs += replace_kernel_mount_points(self.path)

    def acting_as_root(self) -> AbstractContextManager[None]:
        """Return a context in which the calling thread creates files as the step's root user."""
        return act_as(self.id_map.root if self.id_map else None)

    def add_mount_points(self, points: Sequence[tuple[str, bool]]) -> None:
        """Create the missing mount points, given as (path, is_directory), before anything runs.

        They are created below the image's layers, which remounts the snapshot. If a layer hides a
        mount point there, it is created in the step's layer, and `commit` removes it if it is still
        empty.
        """
        with self.acting_as_root():
            self._add_mount_points(points)

    def _add_mount_points(self, points: Sequence[tuple[str, bool]]) -> None:
        """Do the work of `add_mount_points` as the current user; may remount the snapshot."""
        missing = [point for point in points if not _exists(self.path, point[0])]
        if not missing:
            return
        directory = self.owner.make_directory("stubs-")
        for path, is_directory in missing:
            resolved = "/" + str(resolve_beneath(self.path, path).relative_to(self.path))
            _make_stub(directory, resolved, is_directory=is_directory)
        mounts.unmount(self.path, lazy=True)
        self._mount((str(directory), *self._extra_lowers))
        for path, is_directory in missing:
            if not _exists(self.path, path):
                self._stubs += _make_stub(self.path, path, is_directory=is_directory)

    def _mount(self, extra_lowers: tuple[str, ...]) -> None:
        """Mount the snapshot, with `extra_lowers` as additional lowest overlay layers."""
        self._extra_lowers = extra_lowers
        # Volatile is safe: a crashed build's snapshot is deleted, and a committed layer is synced.
        snapshots = self.owner.snapshots
        snapshot_mounts = snapshots.mounts(self.key, volatile=True, shifted=self.id_map is not None)
        if extra_lowers:
            # Provide the runtime's mount points from below the image's layers, so that they do not
            # end up in the step's layer.
            snapshot_mounts = [
                replace(mount, lowers=(*mount.lowers, *extra_lowers))
                if mount.fstype == "overlay"
                else mount
                for mount in snapshot_mounts
            ]
        mounts.mount_all(snapshot_mounts, self.path)

    def close(self) -> None:
        """Unmount the snapshot, and remove it unless it was committed or detached."""
        mounts.unmount(self.path, lazy=True)
        if not self._committed:
            self.owner.snapshots.remove(self.key)

    def _commit(self, deferred: NewDirectories | None) -> NewLayer | None:
        """Unmount the snapshot and store its changes as a layer; None if it has none.

        Empty mount point stubs are removed first. The blob is an uncompressed tar; the build's
        lease holds it and the committed snapshot.
        """
        mounts.unmount(self.path, lazy=True)  # a backup may have a file open
        snapshots = self.owner.snapshots
        content = self.owner.content
        upper = snapshots.get_upper_dir(self.key)
        _remove_stubs(upper, self._stubs)
        if not any(upper.iterdir()):
            return None
        fill = (
            partial(deferred.fill, upper, snapshots.early_sync.record_write) if deferred else None
        )
        with content.writer() as writer:
            epoch_ns = self.owner.epoch_ns
            usage = Usage(
                *write_layer(upper, writer, max_mtime_ns=epoch_ns, is_static=True, fill=fill)
            )
            digest = writer.digest
            # Lease first, so that garbage collection can't delete the blob once it is visible.
            self.owner.lease.add_content(digest)
            info = writer.commit()
        chain_id = extend_chain(self.state, digest)
        self.owner.lease.add_snapshot(SnapshotKey(chain_id))
        snapshots.commit(self.key, chain_id, usage)
        self._committed = True
        blob = Descriptor(mediaType=DOCKER_LAYER, digest=digest, size=info.size_bytes)
        return NewLayer(digest, blob, usage.size_bytes)


def _exists(root: Path, path: str) -> bool:
    return os.path.lexists(resolve_beneath(root, path))


def _make_stub(root: Path, path: str, *, is_directory: bool) -> list[str]:
    """Make a mount point; return the relative paths that were made, outermost first."""
    parts = resolve_beneath(root, path).relative_to(root).parts
    paths = ["/".join(parts[: length + 1]) for length in range(len(parts))]
    created = [candidate for candidate in paths if not os.path.lexists(root / candidate)]
    os.close(open_target_beneath(root, path, directory=is_directory))
    return created


def _remove_stubs(upper: Path, created: Sequence[str]) -> None:
    """Remove the mount points that are still empty, innermost first.

    Symlinks are not followed: the step may have swapped them in for directories (CVE-2024-23652).
    """
    for path in reversed(created):
        directory, _, name = path.rpartition("/")
        try:
            parent = _open_directory(upper, directory)
        except OSError:
            continue
        try:
            file_stat = os.stat(name, dir_fd=parent, follow_symlinks=False)
            if stat.S_ISDIR(file_stat.st_mode):
                os.rmdir(name, dir_fd=parent)
            elif stat.S_ISREG(file_stat.st_mode) and file_stat.st_size == 0:
                os.unlink(name, dir_fd=parent)
        except OSError:
            continue  # already removed, or the step put files in it
        finally:
            os.close(parent)


def _open_directory(root: Path, path: str) -> int:
    """Open a directory below `root` without following links; return its descriptor."""
    flags = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
    current = os.open(root, flags)
    for part in filter(None, path.split("/")):
        try:
            child = os.open(part, flags, dir_fd=current)
        finally:
            os.close(current)
        current = child
    return current


class Workspaces(StoreUser, kw_only=True):
    """Makes the workspaces of one build, below `scratch`.

    File times in layers are clamped to `epoch_ns`. `retain_snapshot` takes ownership of the
    snapshots of failed steps; if it is None, they are removed.
    """

    lease: Lease
    scratch: Path
    epoch_ns: int | None = None
    keep: Callable[[SnapshotKey], None] | None = None
    _scaffold: Path | None = None
    _scaffold_lock: threading.Lock = field(default_factory=threading.Lock)

    @property
    def id_map(self) -> IdMap | None:
        """The id mapping of the user namespace that steps run in, if there is one."""
        return self.snapshots.shifted_ids

    @asynccontextmanager
    async def writable(
        self, state: ImageState, *, as_rootfs: bool = False, for_container: bool = False
    ) -> AsyncIterator[Workspace]:
        """Mount a new writable snapshot over `state`; remove it on exit unless committed.

        Set `as_rootfs` for a container's root, and `for_container` for another mount in a
        container.
        """
        path = Path(await self.workers.run(tempfile.mkdtemp, prefix="rootfs-", dir=self.scratch))
        work = Workspace(
            self, state, path, id_map=self.id_map if as_rootfs or for_container else None
        )
        try:
            if as_rootfs:
                scaffold = await self.workers.run(self._ensure_scaffold)
                await self.workers.run(work.open_as_root, scaffold)
            else:
                await self.workers.run(work.open, ())
            yield work
        finally:
            await self._clean_up(path, work.close)

    @asynccontextmanager
    async def stacked(self, state: ImageState) -> AsyncIterator[Workspace]:
        """Yield an unmounted, empty workspace for a layer on top of `state`.

        Its path is the snapshot's upper directory. It is removed on exit unless committed.
        """
        key = make_snapshot_key()
        try:
            await self.workers.run(self.snapshots.prepare, key, state.chain_id)
            path = await self.workers.run(self.snapshots.get_upper_dir, key)
            yield Workspace(self, state, path, key=key)
        finally:
            await run_shielded(
                lambda: self.workers.run(self._remove_snapshot, key), what="build workspace"
            )

    def _remove_snapshot(self, key: SnapshotKey) -> None:
        """Remove a snapshot, unless it was committed under another name."""
        with suppress(SnapshotNotFound):
            self.snapshots.remove(key)

    def adopt(self, key: SnapshotKey, path: Path) -> None:
        """Move files of the scratch directory into a new snapshot, at /files. Blocks."""
        self.snapshots.prepare(key, None)
        shutil.move(path, self.snapshots.get_upper_dir(key) / "files")

    async def restack(self, state: ImageState, layer: LocalLayer) -> NewLayer:
        """Put a finished layer over `state`. Raises NotFound if its blob is gone."""
        return await self.workers.run(self._restack, state, layer)

    def _restack(self, state: ImageState, layer: LocalLayer) -> NewLayer:
        """Lease and unpack an existing layer on top of `state`, and return it with its size."""
        self.lease.add_content(layer.blob.digest)
        diff_ids = (*state.spec.rootfs.diff_ids, layer.diff_id)
        self.unpacker.ensure_unpacked(diff_ids, (*state.layers, layer.blob), lease=self.lease)
        size_bytes = self.snapshots.get_usage(extend_chain(state, layer.diff_id)).size_bytes
        return NewLayer(layer.diff_id, layer.blob, size_bytes)

    def readable(
        self, state: ImageState, *, for_container: bool = False
    ) -> AbstractAsyncContextManager[DirectoryTree]:
        """Mount a finished state read-only; `for_container` applies the user namespace mapping."""
        return self.readable_chain(state.chain_id, for_container=for_container)

    @asynccontextmanager
    async def open_tree(self, source: VertexResult) -> AsyncIterator[FileTree]:
        """Yield the files of an input: a context directly, or a state mounted read-only."""
        if isinstance(source, SourceFiles):
            yield source.tree
            return
        async with self.readable(require_state(source)) as tree:
            yield tree

    @asynccontextmanager
    async def readable_chain(
        self, chain_id: ChainId | None, *, for_container: bool = False
    ) -> AsyncIterator[DirectoryTree]:
        """Mount a chain of layers read-only; None gives an empty directory."""
        path = Path(await self.workers.run(tempfile.mkdtemp, prefix="source-", dir=self.scratch))
        try:
            if chain_id is not None:
                get_mounts = partial(self.snapshots.mounts, chain_id, shifted=for_container)
                snapshot_mounts = await self.workers.run(get_mounts)
                await self.workers.run(mounts.mount_all, snapshot_mounts, path)
            yield DirectoryTree(path)
        finally:
            await self._clean_up(path, lambda: mounts.unmount(path, lazy=True))

    async def _clean_up(self, path: Path, close: Callable[[], None]) -> None:
        """Call `close` and remove the empty directory `path`, even if cancelled."""

        def work() -> None:
            close()
            path.rmdir()

        await run_shielded(lambda: self.workers.run(work), what="build workspace")

    def make_directory(self, prefix: str) -> Path:
        """Make a directory in the build's scratch directory. Blocks."""
        path = Path(tempfile.mkdtemp(prefix=prefix, dir=self.scratch))
        path.chmod(0o755)
        return path

    def _ensure_scaffold(self) -> Path:
        """Return the lowest-layer directory of runtime mount points, creating it on first use."""
        with self._scaffold_lock:
            if self._scaffold is None:
                with act_as(self.id_map.root if self.id_map else None):
                    self._scaffold = self._make_scaffold()
            return self._scaffold

    def _make_scaffold(self) -> Path:
        """Create a directory with the mount points that every container needs, and return it.

        They are /dev, /proc, /sys, /.dockerenv, and hostname, hosts and resolv.conf in /etc.
        """
        root = self.scratch / "scaffold"
        for directory in ("dev", "etc", "proc", "sys"):
            (root / directory).mkdir(parents=True, mode=0o755)
        for name in ("hostname", "hosts", "resolv.conf"):
            (root / "etc" / name).touch(mode=0o644)
        (root / ".dockerenv").touch(mode=0o755)
        return root
