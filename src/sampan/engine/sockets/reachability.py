"""Reject a container with a restricted socket if it can reach a full socket otherwise.

Directories are compared by device and inode, so symlinks, bind mounts and volumes that bind a
directory are all recognised. The check is made at creation and before each start, since these can
change.
"""

import os
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

from sampan.engine.containers.record import MountPoint
from sampan.errors import InvalidArgument
from sampan.linux.mounts import list_mounts_below
from sampan.wire.containers import HostSettings
from sampan.wire.extensions.labels import SOCKET

PAYLOADS_DIRECTORY = "payloads"  # in the exec root
# Each gives access to host files without a mount: through the kernel, a disk or a file handle.
_DANGEROUS_CAPABILITIES = ("ALL", "SYS_ADMIN", "SYS_MODULE", "SYS_RAWIO", "DAC_READ_SEARCH")


class FullSocketReachable(InvalidArgument):
    def __init__(self, route: str) -> None:
        super().__init__(
            f"label {SOCKET} can't restrict a container that could reach the full socket through "
            f"{route}",
            hint="remove that option or the label",
        )
        self.route = route


def check_unreachable(
    host: HostSettings, sources: Iterable[str], sockets: Sequence[Path], exec_root: Path
) -> None:
    """Raise FullSocketReachable if the settings or the mounts' `sources` lead to a socket. Blocks.

    Refused are `--privileged`, any `--pid`, `_DANGEROUS_CAPABILITIES`, and /proc with SYS_PTRACE.
    The whole exec root is protected: it has the sockets of backups, monitors and other containers.
    """
    added = {name.upper().removeprefix("CAP_") for name in host.CapAdd or ()}
    if host.Privileged:
        raise FullSocketReachable("--privileged")
    if host.PidMode:
        raise FullSocketReachable("the processes that --pid shares")
    if dangerous := [name for name in _DANGEROUS_CAPABILITIES if name in added]:
        raise FullSocketReachable(f"--cap-add {dangerous[0]}")
    protected = [*sockets, Path("/proc")] if "SYS_PTRACE" in added else sockets
    if source := find_exposing_mount(sources, protected, exec_root):
        raise FullSocketReachable(f"its mount of {source}")


def find_exposing_mount(sources: Iterable[str], sockets: Sequence[Path], exec_root: Path) -> str:
    """Return the first source that leads to a socket or into the exec root, or "". Blocks."""
    protected = [*sockets, exec_root]
    ancestor_ids = _read_inode_ids(
        ancestor for path in map(Path.resolve, protected) for ancestor in (path, *path.parents)
    )
    for source in sources:
        resolved = Path(os.path.realpath(source))
        if resolved.parent.parent == exec_root.resolve() / PAYLOADS_DIRECTORY:
            continue  # a plain file with a task's secret or config
        is_inside = resolved.is_relative_to(exec_root.resolve())
        if is_inside or ancestor_ids & _read_inode_ids(
            map(Path, (source, *list_mounts_below(Path(source))))
        ):
            return source
    return ""


def select_sockets(points: Sequence[MountPoint], sockets: Sequence[Path]) -> list[MountPoint]:
    """Return the binds of these sockets, and those where Sampan's replaces dockerd's. Blocks."""
    paths = {os.path.realpath(path) for path in sockets}
    return [
        point
        for point in points
        if point.type == "bind"
        and (point.requested_source or os.path.realpath(point.source) in paths)
    ]


def _read_inode_ids(paths: Iterable[Path]) -> set[tuple[int, int]]:
    """Return device and inode of the paths that exist."""
    identities = set()
    for path in paths:
        with suppress(OSError):  # no container can access what root can't
            status = path.stat()
            identities.add((status.st_dev, status.st_ino))
    return identities
