"""Synchronize one directory tree with another, in repeatable passes.

The first pass may run while the source is being written. A later pass, after the writers have
stopped, copies only the changes. An interrupted pass is resumed in the same way.

Files are copied with reflinks where the file system supports them, and are never hard-linked to the
source, so later writes affect only one side. Sparse files remain sparse.

A file is up to date if size and mtime match and the source has not changed since the copy finished.
Symlinks are never followed, even if they appear during the pass. An entry that is removed or
replaced during the pass is skipped; any other error aborts the pass.
"""

import errno
import fcntl
import os
import secrets
import stat
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from sampan.linux.beneath import open_beneath
from sampan.linux.idmap import IdMap
from sampan.store.removal import remove_tree
from sampan.store.trees.entry_owners import (
    OwnerTranslation,
    make_host_to_namespace,
    make_namespace_to_host,
)
from sampan.store.trees.members import OVERLAY_XATTR_PREFIX

_FICLONE = 0x40049409  # <linux/fs.h>
_CHUNK_BYTES = 1 << 20
_TICK_NS = 20_000_000  # the kernel's file times are as coarse as its clock tick
_DIR_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
_READ_FLAGS = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
_WRITE_FLAGS = os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
_VANISHED_ERRNOS = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)
_COMPONENTS_PER_OPEN = 15  # the number of 255-byte components that fit into PATH_MAX
_LEASE_POLL_S = 0.02

# Optional overlayfs xattrs about lower layers, valid for one mount only.
_MOUNT_SPECIFIC_XATTRS = frozenset(
    OVERLAY_XATTR_PREFIX + name for name in ("origin", "impure", "nlink", "upper", "uuid")
)

Progress = Callable[[int], None]
IDENTITY_TRANSLATION = OwnerTranslation(lambda uid, gid: (uid, gid), lambda _, value: value)


def make_owner_translation(source: IdMap | None, target: IdMap | None) -> OwnerTranslation:
    """Return the owner translation between two engines; None means no ID mapping."""
    if source == target:
        return IDENTITY_TRANSLATION
    if source and target:
        to_namespace = make_host_to_namespace(source)
        to_host = make_namespace_to_host(target)
        return OwnerTranslation(
            lambda uid, gid: to_host.owner(*to_namespace.owner(uid, gid)),
            lambda name, value: to_host.xattr(name, to_namespace.xattr(name, value)),
        )
    return (
        make_host_to_namespace(source)
        if source
        else make_namespace_to_host(target)
        if target
        else IDENTITY_TRANSLATION
    )


class TreeCopy:
    """One synchronization pass; call `run` once.

    `progress` receives each increment of bytes copied or found up to date. `translation` maps the
    owners of the copies.
    """

    def __init__(
        self,
        source: Path,
        target: Path,
        progress: Progress,
        translation: OwnerTranslation = IDENTITY_TRANSLATION,
    ) -> None:
        self._translation = translation
        self._progress = progress
        self._hard_links: dict[tuple[int, int], str] = {}
        self._temp_name = f".{secrets.token_hex(8)}.sampan-part"  # in the target's directory
        self._stack = ExitStack()
        self._source = self._open(source)
        self._target = self._open(target)

    def run(self) -> None:
        """Copy changed entries, and delete those that only the target has. Raises OSError."""
        with self._stack:
            pending = [""]
            visited = []
            while pending:
                directory = pending.pop()
                visited.append(directory)
                pending += [f"{directory}/{name}" for name in self._copy_directory(directory)]
            for directory in reversed(visited):  # a directory's time changes with each name in it
                self._finish_directory(directory)

    def _open(self, path: Path) -> int:
        """Open a directory as an O_PATH descriptor, which is closed when `run` ends."""
        fd = os.open(path, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
        self._stack.callback(os.close, fd)
        return fd

    def _copy_directory(self, directory: str) -> list[str]:
        """Copy a directory's entries and delete extra ones; return its subdirectory names.

        Does nothing if the source directory has vanished.
        """
        with ExitStack() as stack:
            if (source := self._open_source_directory(stack, directory)) is None:
                return []  # the next pass removes it
            target = _open_directory(stack, self._target, directory)
            with os.scandir(source) as entries:
                names = {entry.name for entry in entries}
            for name in set(os.listdir(target)) - names:  # noqa: PTH208 - of a descriptor
                remove_entry(target, name)
            return [
                name for name in sorted(names) if self._copy_entry(source, target, name, directory)
            ]

    def _open_source_directory(self, stack: ExitStack, directory: str) -> int | None:
        """Open a source directory until `stack` closes; return None if it has vanished.

        A missing root raises OSError.
        """
        try:
            return _open_directory(stack, self._source, directory)
        except OSError as error:
            if not directory or error.errno not in _VANISHED_ERRNOS:
                raise
            return None

    def _copy_entry(self, source: int, target: int, name: str, directory: str) -> bool:
        """Copy one entry; return True for a directory, whose content is still to be copied.

        A target of another type is removed first. Later names of an inode become hard links. An
        up-to-date file only counts as progress, and a vanished entry is skipped.
        """
        source_stat = _stat_entry(source, name)
        if source_stat is None:
            return False
        target_stat = _stat_entry(target, name)
        if target_stat and stat.S_IFMT(target_stat.st_mode) != stat.S_IFMT(source_stat.st_mode):
            remove_entry(target, name)
            target_stat = None
        if stat.S_ISDIR(source_stat.st_mode):
            if not target_stat:
                os.mkdir(name, 0o700, dir_fd=target)
            return True
        if source_stat.st_nlink > 1:
            first_path = self._hard_links.setdefault(
                (source_stat.st_dev, source_stat.st_ino), f"{directory}/{name}"
            )
            if first_path != f"{directory}/{name}" and self._link(first_path, target, name):
                return False
        if target_stat and _is_up_to_date(source_stat, target_stat):
            self._progress(source_stat.st_size)
        else:
            self._replace(source, target, name, source_stat)
        return False

    def _link(self, first_path: str, target: int, name: str) -> bool:
        """Hard-link `name` to the copy of `first_path`; return whether that copy exists."""
        parent, _, base = first_path.rpartition("/")
        with ExitStack() as stack:
            directory = _open_directory(stack, self._target, parent)
            if _stat_entry(directory, base) is None:  # the first name was removed meanwhile
                return False
            remove_entry(target, name)
            os.link(base, name, src_dir_fd=directory, dst_dir_fd=target, follow_symlinks=False)
        return True

    def _replace(self, source: int, target: int, name: str, source_stat: os.stat_result) -> None:
        """Copy anything but a directory under a temporary name, then rename it.

        A regular file that has vanished is skipped.
        """
        if stat.S_ISREG(source_stat.st_mode):
            if (source_fd := self._open_file(source, name)) is None:
                return
            try:
                _copy_file(source_fd, target, self._temp_name, self._progress, self._translation)
            finally:
                os.close(source_fd)
        else:
            self._copy_special(source, name, target, self._temp_name, source_stat)
        os.rename(self._temp_name, name, src_dir_fd=target, dst_dir_fd=target)

    def _open_file(self, source: int, name: str) -> int | None:
        """Open a source file; return None if it was removed or replaced.

        Polls while another process holds a file lease. The first attempt signals the holder, and
        the kernel breaks the lease after /proc/sys/fs/lease-break-time.
        """
        while True:
            try:
                return os.open(name, _READ_FLAGS, dir_fd=source)
            except BlockingIOError:
                self._progress(0)
                time.sleep(_LEASE_POLL_S)
            except OSError as error:
                if error.errno not in _VANISHED_ERRNOS:
                    raise
                return None

    def _copy_special(
        self, source: int, name: str, target: int, temp_name: str, source_stat: os.stat_result
    ) -> None:
        """Copy a symlink, device, FIFO or socket with owner, mode and times, but no xattrs."""
        if is_symlink := stat.S_ISLNK(source_stat.st_mode):
            os.symlink(os.readlink(name, dir_fd=source), temp_name, dir_fd=target)
        else:
            os.mknod(temp_name, source_stat.st_mode, source_stat.st_rdev, dir_fd=target)
        owner = self._translation.owner(source_stat.st_uid, source_stat.st_gid)
        os.chown(temp_name, *owner, dir_fd=target, follow_symlinks=False)
        if not is_symlink:
            os.chmod(temp_name, stat.S_IMODE(source_stat.st_mode), dir_fd=target)
        times = (source_stat.st_atime_ns, source_stat.st_mtime_ns)
        os.utime(temp_name, ns=times, dir_fd=target, follow_symlinks=False)

    def _finish_directory(self, directory: str) -> None:
        """Copy a directory's owner, mode, extended attributes and times."""
        with ExitStack() as stack:
            if (source := self._open_source_directory(stack, directory)) is not None:
                target = _open_directory(stack, self._target, directory)
                _copy_attributes(source, target, os.fstat(source), self._translation)


def _open_directory(stack: ExitStack, root: int, path: str) -> int:
    """Open a directory beneath `root` until the stack is closed, however long its path is."""
    names = path.split("/")
    fd = open_beneath(root, "/".join(names[:_COMPONENTS_PER_OPEN]), _DIR_FLAGS)
    stack.callback(os.close, fd)
    for start in range(_COMPONENTS_PER_OPEN, len(names), _COMPONENTS_PER_OPEN):
        child_fd = open_beneath(
            fd, "/".join(names[start : start + _COMPONENTS_PER_OPEN]), _DIR_FLAGS
        )
        os.dup2(child_fd, fd, inheritable=False)
        os.close(child_fd)
    return fd


def remove_entry(directory: int, name: str) -> None:
    """Remove a file, or a directory with its content, if it exists."""
    try:
        os.unlink(name, dir_fd=directory)
    except FileNotFoundError:
        return
    except IsADirectoryError:
        remove_tree(name, dir_fd=directory)


def _stat_entry(directory: int, name: str) -> os.stat_result | None:
    """Return the lstat of `name` in the open directory, or None if it is missing."""
    try:
        return os.stat(name, dir_fd=directory, follow_symlinks=False)
    except FileNotFoundError:
        return None


def _is_up_to_date(source: os.stat_result, target: os.stat_result) -> bool:
    """Return whether size and mtime match, and the source's ctime is older than the target's.

    The ctimes must differ by more than a clock tick.
    """
    return (
        source.st_size == target.st_size
        and source.st_mtime_ns == target.st_mtime_ns
        and source.st_ctime_ns + _TICK_NS < target.st_ctime_ns
    )


def _copy_file(
    source_fd: int, directory: int, name: str, progress: Progress, translation: OwnerTranslation
) -> None:
    """Clone or copy an open file, with its attributes, to `name` in the open directory.

    If the source changes during the copy, resets the copy's mtime so that the next pass repeats it.
    """
    source_stat = os.fstat(source_fd)
    target_fd = os.open(name, _WRITE_FLAGS, 0o600, dir_fd=directory)
    try:
        try:
            fcntl.ioctl(target_fd, _FICLONE, source_fd)
            progress(source_stat.st_size)
        except OSError:
            _copy_data(source_fd, target_fd, source_stat.st_size, progress)
        _copy_attributes(source_fd, target_fd, source_stat, translation)
        if os.fstat(source_fd).st_ctime_ns != source_stat.st_ctime_ns:
            os.utime(target_fd, ns=(0, 0))  # modified during the copy
    finally:
        os.close(target_fd)


def _copy_data(source_fd: int, target_fd: int, size: int, progress: Progress) -> None:
    """Copy the content between two open files, and leave holes as holes.

    Calls `progress` with the size of each write, and truncates the target to `size`.
    """
    position = 0
    while position < size:
        try:
            start = os.lseek(source_fd, position, os.SEEK_DATA)
        except OSError as error:
            if error.errno != errno.ENXIO:
                raise
            break  # the rest is a hole
        position = os.lseek(source_fd, start, os.SEEK_HOLE)
        while start < position:
            data = os.pread(source_fd, min(_CHUNK_BYTES, position - start), start)
            if not data:
                break
            written = os.pwrite(target_fd, data, start)  # may be short if the disk fills up
            start += written
            progress(written)
    os.ftruncate(target_fd, size)


def _copy_attributes(
    source_fd: int, target_fd: int, source_stat: os.stat_result, translation: OwnerTranslation
) -> None:
    """Copy owner, mode, xattrs and times between open files; remove the target's extra xattrs.

    Overlay's mount-specific xattrs are left alone. The owner comes first: changing it clears file
    capabilities and the set-user-id bit.
    """
    os.fchown(target_fd, *translation.owner(source_stat.st_uid, source_stat.st_gid))
    os.fchmod(target_fd, stat.S_IMODE(source_stat.st_mode))
    xattr_names = set(os.listxattr(source_fd)) - _MOUNT_SPECIFIC_XATTRS
    for name in set(os.listxattr(target_fd)) - xattr_names - _MOUNT_SPECIFIC_XATTRS:
        os.removexattr(target_fd, name)
    for name in xattr_names:
        os.setxattr(target_fd, name, translation.xattr(name, os.getxattr(source_fd, name)))
    os.utime(target_fd, ns=(source_stat.st_atime_ns, source_stat.st_mtime_ns))
