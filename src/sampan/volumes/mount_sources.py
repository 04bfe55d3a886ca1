"""Resolve a mount to the real location of its data on this host. All functions block."""

import os
import stat
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from sampan.linux.beneath import follow_links
from sampan.volumes.drivers import is_host_bind
from sampan.volumes.store import VolumeStore

_KERNEL_PATHS = ("/dev", "/proc", "/run", "/sys")


class DataLocation(Struct, frozen=True):
    """A volume, or a host directory, file or device, with all symlinks resolved."""

    name: str  # the volume's name, or else the path
    path: Path
    is_volume: bool = False  # a plain volume in the data root
    is_remote: bool = False  # on a file server (volume options), or on an unresponsive disk
    has_files: bool = True  # False for devices, kernel file systems and missing paths
    links: tuple[Path, ...] = ()  # the symlinks that lead to `path`

    def contains(self, path: Path) -> bool:
        """Return whether the path is this location or inside it."""
        return path.is_relative_to(self.path)

    def overlaps(self, other: "DataLocation") -> bool:
        """Return whether a write to either location may change the other."""
        return self.contains(other.path) or other.contains(self.path)


def resolve_location(store: VolumeStore, volume_name: str, source: str) -> DataLocation | None:
    """Resolve a volume, or else a host path; return None for a socket or an empty path.

    A volume that binds a host directory, or whose directory is a symlink or mount point, resolves
    as a host path. Other volumes with options are remote, and an unknown volume has no files.
    """
    if not volume_name:
        return _resolve_host_location(source) if source else None
    volume = store.find(volume_name)
    directory = store.mountpoint(volume_name)
    if volume is None:  # a container that is being planned will create it
        return DataLocation(volume_name, directory.resolve(), is_volume=True, has_files=False)
    if is_host_bind(volume.options):
        return _resolve_host_location(volume.options["device"])
    if volume.options:
        is_tmpfs = volume.options.get("type") == "tmpfs"
        path = directory.parent.resolve() / directory.name
        return DataLocation(volume_name, path, is_remote=True, has_files=not is_tmpfs)
    if any(path.is_symlink() or path.is_mount() for path in (directory.parent, directory)):
        return _resolve_host_location(str(directory))
    return DataLocation(volume_name, directory.resolve(), is_volume=True)


def _resolve_host_location(source: str) -> DataLocation | None:
    """Resolve a host path's symlinks and classify it; return None for a socket.

    A missing path that ends in `.sock` counts as a socket.
    """
    links = []

    def read_link(parts: list[str]) -> str | None:
        link = Path("/", *parts)
        with suppress(OSError):  # not a symlink, or missing
            target = os.readlink(link)  # noqa: PTH115 - a Path would drop a "." or a trailing slash
            links.append(link)
            return target
        return None

    path = Path("/", *follow_links(source, read_link))
    try:
        mode = path.stat().st_mode
    except (FileNotFoundError, NotADirectoryError):
        mode = stat.S_IFSOCK if source.endswith(".sock") else 0  # its server may be restarting
    if stat.S_ISSOCK(mode):
        return None
    is_kernel_path = any(map(path.is_relative_to, _KERNEL_PATHS))
    has_files = (stat.S_ISDIR(mode) or stat.S_ISREG(mode)) and not is_kernel_path
    return DataLocation(str(path), path, has_files=has_files, links=tuple(links))
