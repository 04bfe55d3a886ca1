"""Describe mounts, parse their options, and mount or unmount them.

A `KernelMount` says what to mount but not where: snapshotters, volumes and the spec builder pass
them around, and `mount_all` mounts them at a target. Options are those of fstab and OCI ("ro",
"nosuid", "rbind", "rslave", "size=64m"); options that aren't flags go to the file system as data.

Overlay mounts list their lower directories in `lowers` (uppermost first), not as an option:
mount(2) data is limited to one page, which a hundred layers fill. Longer lists are passed
individually through fsconfig("lowerdir+") (Linux 6.7) or, on older kernels, as paths relative to
their common directory, in a thread with its own working directory.
"""

import errno
import os
import re
import threading
from collections.abc import Iterable, Sequence
from pathlib import Path

from msgspec import Struct

from sampan.linux import libc
from sampan.linux.file_owner import act_as

_PAGE_BYTES = 4096  # mount(2) copies one page of data; the last byte is its NUL

_SET_FLAGS = {
    "ro": libc.MS_RDONLY,
    "nosuid": libc.MS_NOSUID,
    "nodev": libc.MS_NODEV,
    "noexec": libc.MS_NOEXEC,
    "sync": libc.MS_SYNCHRONOUS,
    "mand": libc.MS_MANDLOCK,
    "dirsync": libc.MS_DIRSYNC,
    "nosymfollow": libc.MS_NOSYMFOLLOW,
    "noatime": libc.MS_NOATIME,
    "nodiratime": libc.MS_NODIRATIME,
    "relatime": libc.MS_RELATIME,
    "strictatime": libc.MS_STRICTATIME,
    "lazytime": libc.MS_LAZYTIME,
    "remount": libc.MS_REMOUNT,
    "bind": libc.MS_BIND,
    "rbind": libc.MS_BIND | libc.MS_REC,
}
_CLEAR_FLAGS = {
    "rw": libc.MS_RDONLY,
    "suid": libc.MS_NOSUID,
    "dev": libc.MS_NODEV,
    "exec": libc.MS_NOEXEC,
    "async": libc.MS_SYNCHRONOUS,
    "nomand": libc.MS_MANDLOCK,
    "atime": libc.MS_NOATIME,
    "diratime": libc.MS_NODIRATIME,
    "norelatime": libc.MS_RELATIME,
    "nostrictatime": libc.MS_STRICTATIME,
    "nolazytime": libc.MS_LAZYTIME,
    "defaults": 0,
}
_PROPAGATION_FLAGS = {
    "private": libc.MS_PRIVATE,
    "shared": libc.MS_SHARED,
    "slave": libc.MS_SLAVE,
    "unbindable": libc.MS_UNBINDABLE,
    "rprivate": libc.MS_PRIVATE | libc.MS_REC,
    "rshared": libc.MS_SHARED | libc.MS_REC,
    "rslave": libc.MS_SLAVE | libc.MS_REC,
    "runbindable": libc.MS_UNBINDABLE | libc.MS_REC,
}


_LOCKED_FLAGS = {
    "ro": os.ST_RDONLY,
    "nosuid": os.ST_NOSUID,
    "nodev": os.ST_NODEV,
    "noexec": os.ST_NOEXEC,
    "noatime": os.ST_NOATIME,
    "nodiratime": os.ST_NODIRATIME,
    "relatime": os.ST_RELATIME,
}


class KernelMount(Struct, frozen=True):
    """A mount without a target.

    The `source` of a bind mount is a path. Only overlays have `lowers` and `owner`, which owns the
    files that overlayfs creates for itself (see file_owner.py).
    """

    fstype: str
    source: str
    options: tuple[str, ...] = ()
    lowers: tuple[str, ...] = ()
    owner: tuple[int, int] | None = None


class ParsedOptions(Struct, frozen=True):
    flags: int
    propagation: int
    data: tuple[str, ...]


def describe_overlay(
    lowers: Sequence[Path],
    *,
    upper: Path | None = None,
    work: Path | None = None,
    options: tuple[str, ...] = (),
    owner: tuple[int, int] | None = None,
) -> KernelMount:
    """Describe an overlay mount; `lowers` are ordered uppermost first.

    Without `upper` the overlay is read-only and needs at least two lower directories.
    """
    if upper is not None:
        options = (f"upperdir={upper}", f"workdir={work}", *options)
    return KernelMount("overlay", "overlay", options, tuple(str(lower) for lower in lowers), owner)


def parse_options(options: Iterable[str]) -> ParsedOptions:
    """Split fstab-style options into mount flags, propagation and file system data."""
    flags = propagation = 0
    data = []
    for option in options:
        if option in _SET_FLAGS:
            flags |= _SET_FLAGS[option]
        elif option in _CLEAR_FLAGS:
            flags &= ~_CLEAR_FLAGS[option]
        elif option in _PROPAGATION_FLAGS:
            propagation = _PROPAGATION_FLAGS[option]
        else:
            data.append(option)
    return ParsedOptions(flags, propagation, tuple(data))


def mount_all(mounts: Sequence[KernelMount], target: Path) -> None:
    """Stack the mounts at `target`, in order; on failure, unmount them again."""
    for mounted_count, mount in enumerate(mounts):
        try:
            mount_one(mount, target)
        except BaseException:
            for _ in range(mounted_count):
                unmount(target, lazy=True)
            raise


def mount_one(mount: KernelMount, target: Path) -> None:
    """Make a bind, overlay or ordinary mount at `target`, and set its propagation.

    An overlay is mounted as `mount.owner`. Raises OSError.
    """
    parsed = parse_options(mount.options)
    if mount.fstype == "bind" or parsed.flags & libc.MS_BIND:
        _bind(mount.source, target, parsed)
    elif mount.lowers:
        with act_as(mount.owner):
            _mount_overlay(mount, parsed, target)
    else:
        libc.mount(mount.source, target, mount.fstype, parsed.flags, ",".join(parsed.data))
    if parsed.propagation and mount.fstype != "bind":
        libc.mount("", target, "", parsed.propagation)


def bind(
    source: Path,
    target: Path,
    *,
    readonly: bool = False,
    recursive: bool = True,
    propagation: str = "",
) -> None:
    """Bind `source` at `target`; read-only covers the mounts below as well when recursive."""
    options = ("rbind" if recursive else "bind", "ro" if readonly else "rw", propagation)
    _bind(str(source), target, parse_options(filter(None, options)))


def _bind(source: str, target: Path, parsed: ParsedOptions) -> None:
    """Bind-mount `source`; its attributes are set first, so that it's never seen writable.

    Applies only ro, nosuid, nodev, noexec and the propagation.
    """
    recursive = libc.AT_RECURSIVE if parsed.flags & libc.MS_REC else 0
    with libc.clone_tree(source, recursive) as tree:
        attributes = _convert_flags(parsed.flags)
        if attributes:
            libc.mount_setattr(tree, "", libc.AT_EMPTY_PATH | recursive, set_=attributes)
        libc.move_mount(tree, "", libc.AT_FDCWD, target, libc.MOVE_MOUNT_F_EMPTY_PATH)
    if parsed.propagation:
        libc.mount("", target, "", parsed.propagation)


def list_locked_options(source: str) -> tuple[str, ...]:
    """Return the options of `source`'s mount that a bind mount in a user namespace must keep.

    Returns () if `source` is missing or inaccessible.
    """
    try:
        flags = os.statvfs(source).f_flag
    except OSError:
        return ()
    return tuple(option for option, flag in _LOCKED_FLAGS.items() if flags & flag)


def _convert_flags(flags: int) -> int:
    """Return ro, nosuid, nodev and noexec of `flags` as MOUNT_ATTR bits (the same values)."""
    mask = libc.MS_RDONLY | libc.MS_NOSUID | libc.MS_NODEV | libc.MS_NOEXEC
    return flags & mask


def _escape(path: str) -> str:
    """Escape backslashes, colons and commas in a path for overlayfs's mount options."""
    return re.sub(r"([\\:,])", r"\\\1", path)


def _format_overlay_data(lowers: Iterable[str], data: Iterable[str]) -> str:
    """Return overlayfs's mount data: `lowerdir=` with the escaped `lowers`, then `data`."""
    return ",".join(("lowerdir=" + ":".join(map(_escape, lowers)), *data))


def _mount_overlay(mount: KernelMount, parsed: ParsedOptions, target: Path) -> None:
    """Mount an overlay, with fallbacks if its options exceed mount(2)'s one-page limit."""
    data = _format_overlay_data(mount.lowers, parsed.data)
    if len(os.fsencode(data)) < _PAGE_BYTES:
        libc.mount(mount.source, target, "overlay", parsed.flags, data)
        return
    try:
        _mount_overlay_fsconfig(mount, parsed, target)
    except OSError as error:
        if error.errno not in {errno.EINVAL, errno.ENOSYS}:
            raise
        _mount_overlay_relative(mount, parsed, target)


def _mount_overlay_fsconfig(mount: KernelMount, parsed: ParsedOptions, target: Path) -> None:
    """Mount an overlay by fsconfig, one lower layer per call, to avoid the length limit."""
    context = libc.fsopen("overlay")
    try:
        libc.fsconfig_string(context, "source", mount.source)
        for lower in mount.lowers:
            libc.fsconfig_string(context, "lowerdir+", lower)
        for option in parsed.data:
            key, equals, value = option.partition("=")
            if equals:
                libc.fsconfig_string(context, key, value)
            else:
                libc.fsconfig_flag(context, key)
        libc.fsconfig_create(context)
        mount_fd = libc.fsmount(context, _convert_flags(parsed.flags))
    finally:
        os.close(context)
    try:
        libc.move_mount(mount_fd, "", libc.AT_FDCWD, target, libc.MOVE_MOUNT_F_EMPTY_PATH)
    finally:
        os.close(mount_fd)


def _mount_overlay_relative(mount: KernelMount, parsed: ParsedOptions, target: Path) -> None:
    """Mount an overlay by relative paths, for kernels without `lowerdir+`.

    Runs in a thread with its own working directory, and raises that thread's OSError.
    """
    directory = os.path.commonpath(mount.lowers)
    data = _format_overlay_data(
        (os.path.relpath(lower, directory) for lower in mount.lowers), parsed.data
    )
    failures: list[OSError] = []

    def mount_in_thread() -> None:
        try:
            libc.unshare(libc.CLONE_FS)
            os.chdir(directory)
            libc.mount(mount.source, target.absolute(), "overlay", parsed.flags, data)
        except OSError as error:
            failures.append(error)

    thread = threading.Thread(target=mount_in_thread, name="mount-overlay")
    thread.start()
    thread.join()
    if failures:
        raise failures[0]


def make_writable(target: Path) -> None:
    """Remount a read-only mount as writable; mounts bound from it stay read-only."""
    libc.mount("", target, "", libc.MS_REMOUNT)


def unmount(target: Path, *, lazy: bool = False) -> None:
    """Unmount the topmost mount at `target`; do nothing if it is missing or not mounted."""
    try:
        libc.umount2(target, libc.UMOUNT_NOFOLLOW | (libc.MNT_DETACH if lazy else 0))
    except OSError as error:
        if error.errno not in {errno.EINVAL, errno.ENOENT}:
            raise


def list_mounts_below(path: Path) -> list[str]:
    """Return the mount points at or below `path`, in the order in which they were mounted."""
    resolved = os.path.realpath(path)
    prefix = resolved.rstrip("/") + "/"
    mount_points = []
    with Path("/proc/self/mountinfo").open("rb") as lines:
        for line in lines:
            mount_point = _unescape(line.split(b" ", 5)[4])
            if mount_point == resolved or mount_point.startswith(prefix):
                mount_points.append(mount_point)
    return mount_points


def _unescape(field: bytes) -> str:
    """Decode the octal escapes in a field of /proc's mountinfo."""
    plain = re.sub(rb"\\([0-7]{3})", lambda match: bytes([int(match[1], 8)]), field)
    return os.fsdecode(plain)


def unmount_below(path: Path) -> None:
    """Lazily unmount everything at or below `path`, newest mount first."""
    for mount_point in reversed(list_mounts_below(path)):
        unmount(Path(mount_point), lazy=True)
