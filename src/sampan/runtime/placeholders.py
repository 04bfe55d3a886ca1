"""The mount points and marker files that every container's root file system gets.

Before it mounts /proc or binds /etc/hosts, the OCI runtime creates the directory or an empty file
if the image has none. `create_placeholders` creates some of them itself, with Docker's modes, and
two that programs look for: /.dockerenv (am I in a container?) and /etc/mtab (what is mounted?). All
of them end up in the container's writable layer, where they would show in `diff` and in images made
from it. Docker keeps them in a separate init layer; we list them here, and readers of a writable
layer exclude them.

/dev, /proc and /sys must be real directories. crun before 1.28 follows a symlink at /dev from the
host's root and creates its devices there (CVE-2026-47766); it refuses one at /proc or /sys.
"""

import errno
import os
import stat
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from sampan.linux.beneath import make_dirs_beneath, open_beneath
from sampan.linux.privileges import read_privileges

ETC_BIND_MOUNTS = ("hosts", "hostname", "resolv.conf")  # in /etc
PLACEHOLDER_FILES = (
    *(f"etc/{name}" for name in ETC_BIND_MOUNTS),
    ".dockerenv",
    "sbin/docker-init",
    "dev/console",
)
MTAB = "etc/mtab"
MTAB_TARGET = "/proc/mounts"
KERNEL_MOUNT_POINTS = ("dev", "proc", "sys")
PLACEHOLDER_DIRECTORIES = (
    "dev/pts",
    "dev/shm",
    "dev/mqueue",
    "dev",
    "proc",
    "sys/fs/cgroup",
    "sys/fs",
    "sys",
    "etc",
    "sbin",
)


def create_placeholders(root: Path) -> None:
    """Create /.dockerenv, /etc/mtab and the mount points in /etc if they are missing.

    Also calls `replace_kernel_mount_points`, and raises its errors. Raises OSError (EROFS) if
    something is missing in a read-only mount. Other errors, such as /etc being a file, are ignored.
    """
    replace_kernel_mount_points(root)
    try:
        _create_files(root)
    except OSError as error:
        if error.errno == errno.EROFS:
            raise


def replace_kernel_mount_points(root: Path) -> list[str]:
    """Replace a symlink or file at /dev, /proc or /sys with an empty directory.

    Returns the replaced names. Raises OSError; the root must not be run then.
    """
    replaced = []
    for name in KERNEL_MOUNT_POINTS:
        path = root / name
        file_stat = _lstat(path)
        if file_stat is not None and not stat.S_ISDIR(file_stat.st_mode):
            path.unlink()
            path.mkdir(mode=0o755)
            replaced.append(name)
    return replaced


def _create_files(root: Path) -> None:
    """Create /.dockerenv, the mount points in /etc and the link /etc/mtab below `root`."""
    flags = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC
    with _closing(os.open(root, flags)) as root_fd:
        _touch(".dockerenv", root_fd)
        make_dirs_beneath(root, "etc")
        with _closing(open_beneath(root_fd, "etc", flags)) as etc_fd:
            for name in ETC_BIND_MOUNTS:
                _touch(name, etc_fd)
            with suppress(FileExistsError):
                os.symlink(MTAB_TARGET, "mtab", dir_fd=etc_fd)


@contextmanager
def _closing(fd: int) -> Iterator[int]:
    try:
        yield fd
    finally:
        os.close(fd)


def _touch(name: str, directory: int) -> None:
    """Create an empty file with mode 0755 in the open directory, unless the name exists."""
    flags = os.O_CREAT | os.O_EXCL | os.O_WRONLY | os.O_NOFOLLOW | os.O_CLOEXEC
    with suppress(FileExistsError), _closing(os.open(name, flags, dir_fd=directory)) as fd:
        os.fchmod(fd, 0o755)


def find_placeholders(upper: Path, lowers: Sequence[Path]) -> frozenset[str]:
    """Return the paths in `upper`, relative to it, that are only mount points or lead to one.

    A file qualifies if it is empty (or is our /etc/mtab) and is in no lower layer. A directory
    qualifies if it contains only placeholders, and is either in no lower layer or unchanged from
    it. The user's changes are never included.
    """
    placeholders: set[str] = set()
    for path in PLACEHOLDER_FILES:
        upper_stat = _lstat(upper / path)
        empty = (
            upper_stat is not None and stat.S_ISREG(upper_stat.st_mode) and upper_stat.st_size == 0
        )
        if empty and _find_in_lowers(lowers, path) is None:
            placeholders.add(path)
    if _is_our_mtab(upper / MTAB) and _find_in_lowers(lowers, MTAB) is None:
        placeholders.add(MTAB)
    for path in PLACEHOLDER_DIRECTORIES:
        if _is_placeholder_directory(upper, lowers, path, placeholders):
            placeholders.add(path)
    return frozenset(placeholders)


def _is_placeholder_directory(
    upper: Path, lowers: Sequence[Path], path: str, placeholders: set[str]
) -> bool:
    """Return whether an upper directory exists only as a mount point or for `placeholders`.

    It must contain nothing else. If it is new, /etc and /sbin also need a placeholder inside. If a
    lower layer has it, it must have the same mode and owner and not be opaque, unless it replaces a
    non-directory at /dev, /proc or /sys.
    """
    upper_stat = _lstat(upper / path)
    if upper_stat is None or not stat.S_ISDIR(upper_stat.st_mode):
        return False
    if any(f"{path}/{entry.name}" not in placeholders for entry in (upper / path).iterdir()):
        return False
    lower_stat = _find_in_lowers(lowers, path)
    if lower_stat is None:
        return path not in {"etc", "sbin"} or any(
            placeholder.startswith(f"{path}/") for placeholder in placeholders
        )
    if path in KERNEL_MOUNT_POINTS and not stat.S_ISDIR(lower_stat.st_mode):
        return True
    if f"{read_privileges().overlay_xattrs}opaque" in os.listxattr(upper / path):
        return False
    return (upper_stat.st_mode, upper_stat.st_uid, upper_stat.st_gid) == (
        lower_stat.st_mode,
        lower_stat.st_uid,
        lower_stat.st_gid,
    )


def _is_our_mtab(path: Path) -> bool:
    """Return whether `path` is a symlink to /proc/mounts."""
    try:
        return path.readlink() == Path(MTAB_TARGET)
    except OSError:
        return False


def _find_in_lowers(lowers: Sequence[Path], path: str) -> os.stat_result | None:
    """Return the path's status in the uppermost lower layer that has it."""
    return next(filter(None, (_lstat(lower / path) for lower in lowers)), None)


def _lstat(path: Path) -> os.stat_result | None:
    """Return the path's lstat, or None if it or a parent directory is missing."""
    try:
        return path.lstat()
    except (FileNotFoundError, NotADirectoryError):
        return None
