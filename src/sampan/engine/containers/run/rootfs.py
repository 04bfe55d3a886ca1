"""Reference-counted mounts of container root file systems, each an active snapshot.

A running container holds a reference, as do `cp`, `export` and `commit` on a stopped container. The
last `release` unmounts. Counts are in memory; `adopt` restores them after a daemon restart.

Readers get a read-only mount, because unmounting a writable one flushes all dirty data of the
underlying file system. The first writer makes the mount writable.

An AutoRemove (`--rm`) container runs on a volatile mount. It is removed after a power failure, so
its syncs need not reach the disk. A container with a user namespace always has an ID-mapped mount.
"""

import logging
import os
import shutil
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from errno import EBUSY, EROFS
from pathlib import Path

from msgspec import field
from msgspec.structs import replace

from sampan.engine.containers.operation import ContainerOperation
from sampan.errors import NotFound
from sampan.lib.concurrency.locks import KeyedLocks
from sampan.lib.ids import ContainerId
from sampan.lib.log import fields
from sampan.linux.mounts import make_writable, mount_all, unmount, unmount_below
from sampan.oci.digest import ChainId
from sampan.store.snapshots import SnapshotKey, Snapshotter

log = logging.getLogger(__name__)

# Symlinks to the container directories. They are relative, because tools in containers see the
# host's files under another path.
_DOCKER_COMPAT_SYMLINKS = {
    "image/overlay2/layerdb/mounts": "../../../containers",
    "overlay2": "containers",
}


def _remove_mount_point(target: Path) -> None:
    """Remove a mount point and its empty subdirectories, but no files below it.

    After an incomplete unmount, such files would be user data.
    """
    if not target.is_dir():  # the mount point of a single file
        target.unlink()
        return
    for directory, _, _ in os.walk(target, topdown=False):
        os.rmdir(directory)  # noqa: PTH106 - os.walk gives text


class RootFilesystems(ContainerOperation, kw_only=True):
    """Reference-counted root mounts by container.

    Operations run in worker threads, one at a time for each container.
    """

    snapshots: Snapshotter
    group: int  # host gid of the remapped root, which needs access to the mounts
    is_id_mapped: Callable[[ContainerId], bool]
    _ref_counts: dict[ContainerId, int] = field(default_factory=dict)
    # Containers whose root is mounted read-only.
    _read_only: set[ContainerId] = field(default_factory=set)
    _locks: KeyedLocks = field(default_factory=KeyedLocks)

    def prepare(self, chains: Mapping[ContainerId, ChainId | None]) -> None:
        """Create the writable snapshots, all or none. Blocks."""
        self.snapshots.prepare_all(
            {SnapshotKey(identifier): chain for identifier, chain in chains.items()}
        )

    async def acquire(self, identifier: ContainerId, *, volatile: bool = False) -> Path:
        """Take a reference to a container's root, mounted writable, and return its path.

        `volatile` skips syncs, and applies only if this call mounts the root.
        """
        async with self._locks.hold(identifier):
            return await self._acquire(identifier, volatile)

    async def _acquire(
        self, identifier: ContainerId, volatile: bool, *, writing: bool = True
    ) -> Path:
        """Take a reference; mount the root if needed, or make it writable.

        The lock must be held.
        """
        if not self._ref_counts.get(identifier):
            await self.workers.run(self._mount, identifier, volatile, writing)
        elif writing and identifier in self._read_only:
            await self.workers.run(self._make_writable, identifier)
        self._ref_counts[identifier] = self._ref_counts.get(identifier, 0) + 1
        return self.paths.rootfs(identifier)

    async def release(self, identifier: ContainerId) -> None:
        """Release one reference, if there is any; the last release unmounts the root."""
        async with self._locks.hold(identifier):
            await self._release(identifier)

    async def _release(self, identifier: ContainerId) -> None:
        """Drop a reference, and unmount the root after the last one. The lock must be held."""
        remaining = self._ref_counts.get(identifier, 0) - 1
        if remaining > 0:
            self._ref_counts[identifier] = remaining
        elif remaining == 0:
            del self._ref_counts[identifier]
            await self.workers.run(self._unmount, identifier)

    def adopt(self, identifier: ContainerId) -> None:
        """Count a running container as the user of the mount that an earlier daemon made."""
        self._ref_counts[identifier] = 1

    @asynccontextmanager
    async def mounted(self, identifier: ContainerId) -> AsyncIterator[Path]:
        """Keep the root file system mounted, writable, for the block, and yield its path."""
        path = await self.acquire(identifier)
        try:
            yield path
        finally:
            await self.release(identifier)

    @asynccontextmanager
    async def open_view(
        self, identifier: ContainerId, create_view: Callable[[Path], Path], *, writing: bool = True
    ) -> AsyncIterator[Path]:
        """Mount the root, call `create_view` on its path in a worker thread, and yield the result.

        The container cannot be removed between the mount and the call. Without `writing`, the mount
        is read-only; if `create_view` fails with EROFS, it is retried on a writable mount.
        """
        async with self._locks.hold(identifier):
            root = await self._acquire(identifier, volatile=False, writing=writing)
            try:
                view_path = await self.workers.run(self._create_view, identifier, create_view, root)
            except BaseException:
                await self._release(identifier)
                raise
        try:
            yield view_path
        finally:
            await self.release(identifier)

    async def remove(self, identifier: ContainerId) -> None:
        """Unmount even if in use, and delete the container's snapshot and directory. Idempotent."""
        async with self._locks.hold(identifier):
            mounted = self._ref_counts.pop(identifier, 0) > 0
            await self.workers.run(self._remove, identifier, mounted)

    async def force_unmount(self, identifier: ContainerId) -> None:
        """Unmount even if in use, but retain the writable layer."""
        async with self._locks.hold(identifier):
            if self._ref_counts.pop(identifier, 0) > 0:
                await self.workers.run(self._unmount, identifier)

    def remove_leftovers(self, running: set[ContainerId]) -> None:
        """Unmount the roots of stopped containers at daemon startup. Blocks.

        Also restricts access to the mount directory, and creates the Docker-compatible symlinks.
        """
        # Deny access to other host users, because images contain setuid programs.
        self.paths.rootfs_mounts.mkdir(parents=True, exist_ok=True, mode=0o700)
        os.chown(self.paths.rootfs_mounts, 0, self.group)
        self.paths.rootfs_mounts.chmod(0o710 if self.group else 0o700)
        for target in self.paths.rootfs_mounts.iterdir():
            if target.name not in running:
                try:
                    unmount_below(target)
                    _remove_mount_point(target)
                except OSError as error:  # harmless, because ids are never reused
                    log.warning(fields("mount not removed", path=target, reason=error))
        for identifier in running:
            self._create_docker_compat_files(identifier)
        for name, link_target in _DOCKER_COMPAT_SYMLINKS.items():
            with suppress(OSError):  # it exists, or the disk is full
                (self.paths.data_root / name).parent.mkdir(parents=True, exist_ok=True)
                (self.paths.data_root / name).symlink_to(link_target)

    def _create_docker_compat_files(self, identifier: ContainerId) -> None:
        """Create the `mount-id` and `diff` entries that cAdvisor needs; ignore failures."""
        home = self.paths.container_dir(identifier)
        if not os.path.lexists(home / "diff"):
            with suppress(OSError, NotFound):  # not required for a start
                (home / "mount-id").write_text(identifier)
                (home / "diff").symlink_to(
                    os.path.relpath(self.snapshots.get_upper_dir(identifier), home)
                )

    def measure_size_bytes(self, identifier: ContainerId) -> int:
        """Return the size of the container's writable layer. Blocks."""
        return self.snapshots.get_usage(identifier).size_bytes

    def _create_view(
        self, identifier: ContainerId, create_view: Callable[[Path], Path], root: Path
    ) -> Path:
        """Call `create_view` on the root; after EROFS, make the mount writable and retry."""
        try:
            return create_view(root)
        except OSError as error:
            if error.errno != EROFS or identifier not in self._read_only:
                raise
        self._make_writable(identifier)
        return create_view(root)

    def _mount(self, identifier: ContainerId, volatile: bool, writing: bool) -> None:
        """Mount the root, read-only unless `writing`, and create the files that cAdvisor needs.

        Blocks. Raises NotFound if the snapshot was removed.
        """
        target = self.paths.rootfs(identifier)
        mounts = self.snapshots.mounts(  # NotFound: it was removed
            identifier, volatile=volatile, shifted=self.is_id_mapped(identifier)
        )
        if not writing:
            mounts = [replace(mount, options=(*mount.options, "ro")) for mount in mounts]
        target.mkdir(parents=True, exist_ok=True, mode=0o755)
        mount_all(mounts, target)
        self._create_docker_compat_files(identifier)
        if not writing:
            self._read_only.add(identifier)

    def _make_writable(self, identifier: ContainerId) -> None:
        """Remount a read-only root as writable, and record that. Blocks."""
        make_writable(self.paths.rootfs(identifier))
        self._read_only.discard(identifier)

    def _unmount(self, identifier: ContainerId) -> None:
        """Unmount the root, lazily if it is busy, and remove the mount point."""
        self._read_only.discard(identifier)
        target = self.paths.rootfs(identifier)
        try:
            unmount(target)
        except OSError as error:
            if error.errno != EBUSY:  # EBUSY: a host process is using the mount
                raise
            unmount(target, lazy=True)
        with suppress(FileNotFoundError):
            target.rmdir()

    def _remove(self, identifier: ContainerId, mounted: bool) -> None:
        """Unmount the root if `mounted`, and delete the snapshot and the container's directory."""
        if mounted:
            self._unmount(identifier)
        self.snapshots.remove(identifier)
        shutil.rmtree(self.paths.container_dir(identifier), ignore_errors=True)
