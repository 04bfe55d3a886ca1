"""Find stale mounts: those that no longer show what is at their source path on the host.

A mount stays attached to its directory when that is renamed, deleted or mounted over. The container
then uses files that neither a backup nor a restore can reach by the path.
"""

import os
import re
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

from msgspec import Struct

from sampan.engine.backups.sources import (
    DataUser,
    EngineData,
    find_bound_directory,
    is_system_path,
    is_within,
)
from sampan.engine.definitions.model import ResolvedMount
from sampan.linux.beneath import open_beneath
from sampan.linux.mounts import list_mounts_below


class StaleMount(Struct, frozen=True):
    """A mount through which a container sees other files than the host has at `path`.

    `holds_data`: the container can write to a directory there, or has written to a replaced file.
    """

    container: str
    path: str
    holds_data: bool
    is_directory: bool = True

    @property
    def reason(self) -> str:
        kind = "directory" if self.is_directory else "file"
        return f"{self.container} uses a different {kind} than the one now at {self.path}"


def list_stale_mounts(engine: EngineData, within: list[str]) -> list[StaleMount]:
    """Return the running containers' stale mounts whose sources are `within` these resolved paths.

    Skips system paths, volumes that mount another disk, and containers that can't be inspected.
    """
    directories = {volume.Name: find_bound_directory(volume.Options) for volume in engine.volumes}
    stale: list[StaleMount] = []
    for user in engine.users:
        for mount in user.mounts if user.pid else ():
            if mount.Type not in {"bind", "volume"} or directories.get(mount.Name, "") is None:
                continue
            source = directories.get(mount.Name) or mount.Source
            path = os.path.realpath(f"{source}/{mount.Subpath}")
            if source and is_within(path, within) and not is_system_path(path):
                with suppress(OSError):  # it has exited, or its runtime hides its files
                    stale += list(_find_stale_paths(user, mount, path))
    return stale


def _find_stale_paths(user: DataUser, mount: ResolvedMount, path: str) -> Iterator[StaleMount]:
    """Yield the paths of a mount at which the container sees other files than the host.

    These are the mount itself, or else non-empty directories in it over which the host has mounted
    a disk. Yields nothing if the process has changed its root.
    """
    with ExitStack() as stack:

        def pin(fd: int) -> Path:
            stack.callback(os.close, fd)
            return Path(f"/proc/self/fd/{fd}")

        root = pin(os.open(f"/proc/{user.pid}/root", os.O_PATH))
        in_container = pin(open_beneath(root, mount.Destination, os.O_PATH))
        if _read_mount_id(in_container) == _read_mount_id(root):  # the process has changed its root
            return
        if not in_container.samefile(path):
            is_directory = in_container.is_dir()
            holds_data = mount.RW and (
                is_directory or _has_later_writes(user, in_container, Path(path))
            )
            yield StaleMount(user.name, path, holds_data, is_directory)
            return
        others = [other.Destination for other in user.mounts if other != mount]
        inner = [other for other in others if is_within(other, [mount.Destination])]
        for disk in set(list_mounts_below(Path(path))) - {path}:  # it may have been mounted later
            suffix = disk.removeprefix(path)
            if not is_within(mount.Destination + suffix, inner):
                with suppress(OSError):
                    covered = pin(open_beneath(in_container, suffix, os.O_PATH | os.O_DIRECTORY))
                    if not covered.samefile(disk) and any(covered.iterdir()):
                        yield StaleMount(user.name, disk, mount.RW)


def _has_later_writes(user: DataUser, in_container: Path, on_host: Path) -> bool:
    """Return whether the container wrote the file in this run, after the host's last changed."""
    return in_container.stat().st_mtime_ns > max(user.started_ns, on_host.stat().st_ctime_ns)


def _read_mount_id(fd_path: Path) -> list[str]:
    """Return the mount ID of a /proc/self/fd path, as a one-item list."""
    return re.findall(r"mnt_id:\s*(\d+)", Path("/proc/self/fdinfo", fd_path.name).read_text())
