"""Convert a container's mounts to OCI runtime spec mounts.

Parent mounts come before nested mounts. /etc/resolv.conf, /etc/hostname and /etc/hosts are bound
in unless the user mounts something there.
"""

import errno
import os
import stat
import tempfile
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import ExitStack
from pathlib import Path, PurePath

from msgspec.structs import replace

from sampan.engine.containers.create.mounts import (
    NoBindSource,
    has_recursive_attributes,
    parse_tmpfs_options,
)
from sampan.engine.containers.record import Container, MountPoint
from sampan.engine.containers.spec.etc_files import EtcPaths
from sampan.errors import InvalidArgument, NotFound
from sampan.linux.beneath import make_dirs_beneath, open_beneath, resolve_beneath
from sampan.linux.mountinfo import find_mount
from sampan.linux.mounts import bind, list_locked_options, unmount
from sampan.runtime.spec.spec_builder import SpecMount

_DEFAULT_TMPFS_MODE = 0o1777


def build(
    container: Container,
    etc: EtcPaths,
    temp_dir: Path,
    stack: ExitStack,
    *,
    map_mount: Callable[[MountPoint], MountPoint] = lambda point: point,
) -> tuple[SpecMount, ...]:
    """Return the container's mounts, `--tmpfs` and `etc` files for config.json, parents first.

    The `etc` files are read-only if the rootfs is. Subpaths of volumes are mounted below `temp_dir`
    until `stack` is closed. `map_mount` may replace each mount's source (see idmapped_volumes.py).
    Blocks. Raises NotFound for a bad subpath, InvalidArgument for unsupported propagation.
    """
    mounts = [
        _to_spec_mount(map_mount(_bind_subpath(point, temp_dir, stack)))
        for point in container.mounts
    ]
    mounts += [
        SpecMount("tmpfs", "tmpfs", path, parse_tmpfs_options(options))
        for path, options in (container.host.Tmpfs or {}).items()
    ]
    mounts.sort(key=lambda mount: mount.destination.count("/"))
    destinations = {mount.destination for mount in mounts}
    access = "ro" if container.host.ReadonlyRootfs else "rw"
    files = [
        SpecMount("bind", str(source), destination, ("rbind", "rprivate", access))
        for source, destination in etc
        if destination not in destinations
    ]
    etc_mounts = [mount for mount in mounts if mount.destination == "/etc"]
    other_mounts = [mount for mount in mounts if mount.destination != "/etc"]
    return (*etc_mounts, *files, *other_mounts)


def add_tmpfs_modes(mounts: Sequence[SpecMount], rootfs: Path) -> tuple[SpecMount, ...]:
    """Give each tmpfs without a mode the mode of the directory that it covers in `rootfs`.

    Creates that directory if it is missing, and skips a tmpfs below another mount. runc copies the
    mode and crun doesn't; sshd and others refuse a world-writable /root or /run.
    """
    destinations = {f"{mount.destination}/" for mount in mounts}
    adjusted = []
    for mount in mounts:
        has_mode = any(option.startswith("mode=") for option in mount.options)
        if (
            mount.type == "tmpfs"
            and not has_mode
            and _is_on_rootfs(mount.destination, destinations)
        ):
            mode = f"mode={_ensure_covered_directory(rootfs, mount.destination):o}"
            mount = replace(mount, options=(*mount.options, mode))
        adjusted.append(mount)
    return tuple(adjusted)


def _is_on_rootfs(destination: str, destinations: Collection[str]) -> bool:
    """Return whether a destination lies below none of the mounts in `destinations`.

    Each entry of `destinations` ends with a slash.
    """
    return not any(f"{parent}/" in destinations for parent in PurePath(destination).parents)


def add_locked_options(mounts: Sequence[SpecMount]) -> tuple[SpecMount, ...]:
    """Add the options that a user namespace can't drop to each bind; runc fails without."""
    return tuple(
        replace(mount, options=(*mount.options, *list_locked_options(mount.source)))
        if mount.type == "bind"
        else mount
        for mount in mounts
    )


def _ensure_covered_directory(rootfs: Path, destination: str) -> int:
    """Return the mode of a directory in the root, creating it with mode 1777 if it is missing."""
    covered = resolve_beneath(rootfs, destination)
    if not covered.exists():
        make_dirs_beneath(rootfs, destination)
        covered.chmod(_DEFAULT_TMPFS_MODE)
    return stat.S_IMODE(covered.stat().st_mode)


def _to_spec_mount(point: MountPoint) -> SpecMount:
    """Convert a container's mount point to a mount of the OCI runtime spec.

    All but tmpfs become binds, by default recursive and rprivate. A read-only bind of a directory
    gets "rro" if `recursive_read_only` is set and the kernel supports it. Raises InvalidArgument if
    the host mount does not support the requested propagation.
    """
    access = "rw" if point.rw else "ro"
    if point.type == "tmpfs":
        return SpecMount("tmpfs", "tmpfs", point.destination, (*point.options, access))
    source = point.source
    propagation = point.propagation or "rprivate"
    _check_propagation(source, propagation)
    if not point.recursive:
        # crun treats recursive propagation as a request for a recursive bind mount.
        return SpecMount(
            "bind", source, point.destination, ("bind", propagation.removeprefix("r"), access)
        )
    # A volume or a file has no submounts. crun makes a volume recursively read-only only after
    # creating its own mounts in it, and cannot do so for a file.
    is_recursive_ro = point.type == "bind" and point.recursive_read_only and Path(source).is_dir()
    if access == "ro" and is_recursive_ro and has_recursive_attributes():
        access = "rro"
    return SpecMount("bind", source, point.destination, ("rbind", propagation, access))


def _bind_subpath(point: MountPoint, temp_dir: Path, stack: ExitStack) -> MountPoint:
    """Bind a subpath to a private mount point, so that it cannot be swapped for a symlink.

    Returns the mount with that source, or unchanged if it has no subpath. The bind lasts until
    `stack` closes. Raises NotFound if the subpath is inaccessible or resolves outside the source.
    """
    if not point.subpath:
        return point
    try:
        descriptor = open_beneath(Path(point.source), point.subpath, os.O_PATH, reject_escapes=True)
    except OSError as error:
        escapes = error.errno == errno.EXDEV
        reason = "it resolves outside the mount" if escapes else (error.strerror or "").lower()
        raise NotFound(f"cannot access path {point.source}/{point.subpath}: {reason}") from error
    try:
        mount_point = create_temp_mount_point(
            temp_dir, is_directory=stat.S_ISDIR(os.fstat(descriptor).st_mode)
        )
        stack.callback(remove_temp_mount_point, mount_point)
        bind(
            Path(f"/proc/self/fd/{descriptor}"),
            mount_point,
            recursive=point.recursive,
            propagation="private",
        )
    finally:
        os.close(descriptor)
    return replace(point, source=str(mount_point))


def _check_propagation(source: str, propagation: str) -> None:
    """Raise InvalidArgument if the source's mount on the host can't provide the propagation.

    Shared needs a shared mount; slave needs a shared or slave mount.
    """
    mode = propagation.removeprefix("r")
    if mode == "private":
        return
    mount = find_mount(Path(source))
    if not (mount.shared or (mode == "slave" and mount.slave)):
        kind = "shared" if mode == "shared" else "shared or slave"
        raise InvalidArgument(
            f"path {source} is mounted on {mount.mount_point} but it is not a {kind} mount"
        )


def list_mounted_files(container: Container) -> tuple[str, ...]:
    """Return the bind sources that are regular files now. Blocks."""
    sources = (point.source for point in container.mounts if point.type == "bind")
    return tuple(source for source in sources if Path(source).is_file())


def check_mounted_files(container: Container) -> None:
    """Raise InvalidArgument if a file that the last run has mounted is missing. Blocks.

    `-v` would create a directory there, which fails the start and obstructs restoring the file.
    """
    files = {point.source for point in container.mounts}.intersection(container.mounted_files)
    if missing := [path for path in sorted(files) if not Path(path).exists()]:
        raise InvalidArgument(
            f"can't start: the host no longer has {', '.join(missing)}, "
            f"which {container.display_name} mounts",
            hint="restore the files, or recreate the container without them",
        )


def create_bind_sources(points: Iterable[MountPoint]) -> list[str]:
    """Create the missing host directories of `-v`; raise NoBindSource for others. Blocks.

    Returns the created directories. Raises InvalidArgument if a directory cannot be created.
    """
    created = []
    for point in points:
        if point.type != "bind":
            continue
        source = Path(point.source)
        if source.exists():
            continue
        if not point.create_source:
            raise NoBindSource(point.source)
        try:
            source.mkdir(parents=True, exist_ok=True)
        except OSError as error:
            raise InvalidArgument(
                f"error while creating mount source path '{point.source}': {error}"
            ) from error
        created.append(point.source)
    return created


def create_temp_mount_point(parent: Path, *, is_directory: bool) -> Path:
    """Create a temporary mount point in `parent`; daemon startup removes leftovers.

    The mount point is an empty directory or an empty file, named `pin-*`.
    """
    if is_directory:
        return Path(tempfile.mkdtemp(prefix="pin-", dir=parent))
    descriptor, path = tempfile.mkstemp(prefix="pin-", dir=parent)
    os.close(descriptor)
    return Path(path)


def remove_temp_mount_point(mount_point: Path) -> None:
    """Unmount and remove a temporary mount point, without touching the mounted files."""
    unmount(mount_point, lazy=True)
    if mount_point.is_dir():
        mount_point.rmdir()
    else:
        mount_point.unlink()
