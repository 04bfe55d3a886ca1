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
from sampan.store.trees.entry_owners import OwnerTranslation, inward, outward
from sampan.store.trees.members import OVERLAY_XATTRS

_FICLONE = 0x40049409  # <linux/fs.h>
_CHUNK = 1 << 20
_TICK_NS = 20_000_000  # the kernel's file times are as coarse as its clock tick
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
_READ = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
_WRITE = os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
_GONE = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)
_STEP = 15  # the number of 255-byte components that fit into PATH_MAX
_LEASE_POLL_S = 0.02

# Optional overlayfs xattrs about lower layers, valid for one mount only.
_BOUND = frozenset(OVERLAY_XATTRS + name for name in ("origin", "impure", "nlink", "upper", "uuid"))

Progress = Callable[[int], None]
AS_IT_IS = OwnerTranslation(lambda uid, gid: (uid, gid), lambda _, value: value)


def translate_owners(source: IdMap | None, target: IdMap | None) -> OwnerTranslation:
    """Return the owner translation between two engines; None means no ID mapping."""
    if source == target:
        return AS_IT_IS
    if source and target:
        back = inward(source)
        there = outward(target)
        return OwnerTranslation(
            lambda uid, gid: there.owner(*back.owner(uid, gid)),
            lambda name, value: there.xattr(name, back.xattr(name, value)),
        )
    return inward(source) if source else outward(target) if target else AS_IT_IS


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
        translation: OwnerTranslation = AS_IT_IS,
    ) -> None:
        self._translation = translation
        self._progress = progress
        self._links: dict[tuple[int, int], str] = {}
        self._part = f".{secrets.token_hex(8)}.sampan-part"  # in the target's directory
        self._stack = ExitStack()
        self._source = self._open(source)
        self._target = self._open(target)

    def run(self) -> None:
        """Copy changed entries, and delete those that only the target has. Raises OSError."""
        with self._stack:
            pending = [""]
            done = []
            while pending:
                folder = pending.pop()
                done.append(folder)
                pending += [f"{folder}/{name}" for name in self._copy_folder(folder)]
            for folder in reversed(done):  # a directory's time changes with each name in it
                self._finish_folder(folder)

    def _open(self, path: Path) -> int:
        descriptor = os.open(path, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
        self._stack.callback(os.close, descriptor)
        return descriptor

    def _copy_folder(self, folder: str) -> list[str]:
        """Copy a directory's entries and delete extra ones; return its subdirectory names."""
        with ExitStack() as stack:
            if (source := self._find_folder(stack, folder)) is None:
                return []  # the next pass removes it
            target = _open_folder(stack, self._target, folder)
            with os.scandir(source) as entries:
                names = {entry.name for entry in entries}
            for name in set(os.listdir(target)) - names:  # noqa: PTH208 - of a descriptor
                remove_entry(target, name)
            return [
                name for name in sorted(names) if self._copy_entry(source, target, name, folder)
            ]

    def _find_folder(self, stack: ExitStack, folder: str) -> int | None:
        """Open a source directory until `stack` closes; return None if it has vanished."""
        try:
            return _open_folder(stack, self._source, folder)
        except OSError as error:
            if not folder or error.errno not in _GONE:
                raise
            return None

    def _copy_entry(self, source: int, target: int, name: str, folder: str) -> bool:
        """Copy one entry; return True for a directory, whose content is still to be copied."""
        facts = _find_entry(source, name)
        if facts is None:
            return False
        present = _find_entry(target, name)
        if present and stat.S_IFMT(present.st_mode) != stat.S_IFMT(facts.st_mode):
            remove_entry(target, name)
            present = None
        if stat.S_ISDIR(facts.st_mode):
            if not present:
                os.mkdir(name, 0o700, dir_fd=target)
            return True
        if facts.st_nlink > 1:
            first = self._links.setdefault((facts.st_dev, facts.st_ino), f"{folder}/{name}")
            if first != f"{folder}/{name}" and self._link(first, target, name):
                return False
        if present and _is_copied(facts, present):
            self._progress(facts.st_size)
        else:
            self._replace(source, target, name, facts)
        return False

    def _link(self, first: str, target: int, name: str) -> bool:
        """Hard-link `name` to the copy of `first_path`; return whether that copy exists."""
        parent, _, base = first.rpartition("/")
        with ExitStack() as stack:
            folder = _open_folder(stack, self._target, parent)
            if _find_entry(folder, base) is None:  # the first name was removed meanwhile
                return False
            remove_entry(target, name)
            os.link(base, name, src_dir_fd=folder, dst_dir_fd=target, follow_symlinks=False)
        return True

    def _replace(self, source: int, target: int, name: str, facts: os.stat_result) -> None:
        """Copy anything but a directory under a temporary name, then rename it."""
        if stat.S_ISREG(facts.st_mode):
            if (held := self._open_file(source, name)) is None:
                return
            try:
                _copy_file(held, target, self._part, self._progress, self._translation)
            finally:
                os.close(held)
        else:
            self._copy_special(source, name, target, self._part, facts)
        os.rename(self._part, name, src_dir_fd=target, dst_dir_fd=target)

    def _open_file(self, source: int, name: str) -> int | None:
        """Open a source file; return None if it was removed or replaced.

        Polls while another process holds a file lease. The first attempt signals the holder, and
        the kernel breaks the lease after /proc/sys/fs/lease-break-time.
        """
        while True:
            try:
                return os.open(name, _READ, dir_fd=source)
            except BlockingIOError:
                self._progress(0)
                time.sleep(_LEASE_POLL_S)
            except OSError as error:
                if error.errno not in _GONE:
                    raise
                return None

    def _copy_special(
        self, source: int, name: str, target: int, part: str, facts: os.stat_result
    ) -> None:
        """Copy a symlink, device, FIFO or socket with owner, mode and times, but no xattrs."""
        if is_link := stat.S_ISLNK(facts.st_mode):
            os.symlink(os.readlink(name, dir_fd=source), part, dir_fd=target)
        else:
            os.mknod(part, facts.st_mode, facts.st_rdev, dir_fd=target)
        owner = self._translation.owner(facts.st_uid, facts.st_gid)
        os.chown(part, *owner, dir_fd=target, follow_symlinks=False)
        if not is_link:
            os.chmod(part, stat.S_IMODE(facts.st_mode), dir_fd=target)
        times = (facts.st_atime_ns, facts.st_mtime_ns)
        os.utime(part, ns=times, dir_fd=target, follow_symlinks=False)

    def _finish_folder(self, folder: str) -> None:
        """Copy a directory's owner, mode, extended attributes and times."""
        with ExitStack() as stack:
            if (source := self._find_folder(stack, folder)) is not None:
                target = _open_folder(stack, self._target, folder)
                _copy_attributes(source, target, os.fstat(source), self._translation)


def _open_folder(stack: ExitStack, root: int, path: str) -> int:
    """Open a directory beneath `root` until the stack is closed, however long its path is."""
    names = path.split("/")
    held = open_beneath(root, "/".join(names[:_STEP]), _DIRECTORY)
    stack.callback(os.close, held)
    for start in range(_STEP, len(names), _STEP):
        below = open_beneath(held, "/".join(names[start : start + _STEP]), _DIRECTORY)
        os.dup2(below, held, inheritable=False)
        os.close(below)
    return held


def remove_entry(folder: int, name: str) -> None:
    """Remove a file, or a directory with its content, if it exists."""
    try:
        os.unlink(name, dir_fd=folder)
    except FileNotFoundError:
        return
    except IsADirectoryError:
        remove_tree(name, dir_fd=folder)


def _find_entry(folder: int, name: str) -> os.stat_result | None:
    try:
        return os.stat(name, dir_fd=folder, follow_symlinks=False)
    except FileNotFoundError:
        return None


def _is_copied(source: os.stat_result, target: os.stat_result) -> bool:
    """Return whether size and times show that the target is a current copy of the source."""
    return (
        source.st_size == target.st_size
        and source.st_mtime_ns == target.st_mtime_ns
        and source.st_ctime_ns + _TICK_NS < target.st_ctime_ns
    )


def _copy_file(
    held: int, folder: int, name: str, progress: Progress, translation: OwnerTranslation
) -> None:
    """Clone or copy an open file, with its attributes, to `name` in the open directory.

    If the source changes during the copy, resets the copy's mtime so that the next pass repeats it.
    """
    before = os.fstat(held)
    made = os.open(name, _WRITE, 0o600, dir_fd=folder)
    try:
        try:
            fcntl.ioctl(made, _FICLONE, held)
            progress(before.st_size)
        except OSError:
            _copy_data(held, made, before.st_size, progress)
        _copy_attributes(held, made, before, translation)
        if os.fstat(held).st_ctime_ns != before.st_ctime_ns:
            os.utime(made, ns=(0, 0))  # modified during the copy
    finally:
        os.close(made)


def _copy_data(held: int, made: int, size: int, progress: Progress) -> None:
    """Copy the content between two open files, and leave holes as holes."""
    position = 0
    while position < size:
        try:
            start = os.lseek(held, position, os.SEEK_DATA)
        except OSError as error:
            if error.errno != errno.ENXIO:
                raise
            break  # the rest is a hole
        position = os.lseek(held, start, os.SEEK_HOLE)
        while start < position:
            data = os.pread(held, min(_CHUNK, position - start), start)
            if not data:
                break
            written = os.pwrite(made, data, start)  # may be short if the disk fills up
            start += written
            progress(written)
    os.ftruncate(made, size)


def _copy_attributes(
    held: int, made: int, facts: os.stat_result, translation: OwnerTranslation
) -> None:
    """Copy owner, mode, extended attributes and times between two open files.

    The owner comes first: changing it clears file capabilities and the set-user-id bit.
    """
    os.fchown(made, *translation.owner(facts.st_uid, facts.st_gid))
    os.fchmod(made, stat.S_IMODE(facts.st_mode))
    wanted = set(os.listxattr(held)) - _BOUND
    for name in set(os.listxattr(made)) - wanted - _BOUND:
        os.removexattr(made, name)
    for name in wanted:
        os.setxattr(made, name, translation.xattr(name, os.getxattr(held, name)))
    os.utime(made, ns=(facts.st_atime_ns, facts.st_mtime_ns))
