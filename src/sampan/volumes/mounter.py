"""Make volumes ready for containers: mount those with options, and fill empty ones from an image.

All methods block. They hold only the volume's own lock, because its file server may be
unresponsive.
"""

import os
from collections import defaultdict
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack
from pathlib import Path

from sampan.errors import Internal
from sampan.linux.beneath import open_beneath
from sampan.linux.idmap import IdMap
from sampan.linux.mounts import KernelMount, list_mounts_below, mount_all, unmount
from sampan.volumes.copyup import copy_tree
from sampan.volumes.drivers import is_host_bind, parse_mount_options
from sampan.volumes.model import LocalVolume


class VolumeMounter:
    def __init__(self, get_lock: Callable[[str], AbstractContextManager[object]]) -> None:
        self._get_lock = get_lock
        # By name, for volumes with options.
        self._users: defaultdict[str, set[str]] = defaultdict(set)

    def acquire(self, volume: LocalVolume, user: str) -> None:
        """Mount a volume with options, until its last user's `release`; ignore other volumes.

        Raises Internal for a device that can't be mounted, and InvalidArgument for an unknown host.
        """
        if volume.options:
            with self._get_lock(volume.name):
                self._mount(volume)
                self._users[volume.name].add(user)

    def release(self, volume: LocalVolume, user: str, *, is_used: bool = False) -> None:
        """Undo `acquire`, and unmount the volume after its last user. Idempotent.

        `is_used` keeps the mount for a container that an earlier daemon started.
        """
        if volume.options:
            with self._get_lock(volume.name):
                self._users[volume.name].discard(user)
                if not self._users[volume.name]:
                    del self._users[volume.name]
                    if not is_used:
                        self.unmount(volume)

    def copy_up(
        self, volume: LocalVolume, source: Path, *, subpath: str = "", ids: IdMap | None = None
    ) -> bool:
        """Fill an empty volume from the directory `source`; return whether anything was done.

        This includes volumes backed by a host directory or a network share, which are mounted
        temporarily. With `subpath`, only that directory is checked and filled. Does nothing if
        `source` or `subpath` is missing. `ids` is the ID map of the container's user namespace, and
        is applied to host directories.
        """
        if not source.is_dir():
            return False
        with self._get_lock(volume.name), ExitStack() as stack:
            if self._mount(volume):
                stack.callback(self.unmount, volume)
            target = volume.mountpoint
            if subpath:
                try:
                    flags = os.O_RDONLY | os.O_DIRECTORY
                    fd = open_beneath(target, subpath, flags, reject_escapes=True)
                except OSError:  # starting the container reports the error
                    return False
                stack.callback(os.close, fd)
                target = Path(f"/proc/self/fd/{fd}")
            if any(target.iterdir()):
                return False
            copy_tree(source, target, ids if is_host_bind(volume.options) else None)
            return True

    def _mount(self, volume: LocalVolume) -> bool:
        """Mount a volume with options unless it is mounted; return whether it did."""
        kernel_mount = parse_mount_options(volume.options)
        if kernel_mount is None or _is_mounted(volume):
            return False
        _mount_device(kernel_mount, volume.mountpoint)
        return True

    def unmount(self, volume: LocalVolume) -> None:
        """Lazily unmount a volume with options if it is mounted. The caller holds its lock."""
        if volume.options and _is_mounted(volume):
            unmount(volume.mountpoint, lazy=True)


def _is_mounted(volume: LocalVolume) -> bool:
    return str(volume.mountpoint) in map(str, list_mounts_below(volume.mountpoint))


def _mount_device(kernel_mount: KernelMount, target: Path) -> None:
    """Perform the mount at `target`. Raises Internal, with Docker's message."""
    try:
        mount_all([kernel_mount], target)
    except OSError as error:  # omit the options, which may contain passwords
        raise Internal(
            f"error while mounting volume '{target}': failed to mount local volume: "
            f"mount {kernel_mount.source}:{target}: {(error.strerror or str(error)).lower()}"
        ) from error
