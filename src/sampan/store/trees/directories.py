"""Open and create the directories of an extraction, one path component at a time.

    root -> "a" -> "b"      each relative to its parent's descriptor, never via a symlink

A symlink in a path is resolved inside the tree (`beneath.resolve_beneath`), and the walk restarts
at its target. Descriptors are cached, because archive members are grouped by directory. Stale
descriptors may still be in use, so they are closed only between members (`trim`).
"""

import errno
import os
import stat
import threading
from collections import OrderedDict
from pathlib import Path

from sampan.linux.beneath import resolve_beneath
from sampan.store.removal import remove_tree
from sampan.store.trees.members import OPAQUE_XATTR, DirectoryInTheWay, FileInTheWay, Parts

_OPEN_DIRS = 64
_DIR_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
_MAX_LINKS = 40
_LARGE_BYTES = 8 << 20


class Directories:
    """A cache of directory descriptors below `root`.

    With `layer`, a directory may replace a whiteout. With `keep_directories`, a file never replaces
    a directory, or vice versa.
    """

    def __init__(self, root: Path, *, layer: bool, keep: bool) -> None:
        self._root = root
        self._layer = layer
        self._keep = keep
        # The root path is trusted, so it may be a symlink.
        self._root_fd = os.open(root, _DIR_FLAGS & ~os.O_NOFOLLOW)
        self._open: OrderedDict[Parts, int] = OrderedDict()
        self._retired: list[int] = []
        self._freeing: threading.Thread | None = None

    def close(self) -> None:
        self.forget()
        self.trim()
        os.close(self._root_fd)
        if self._freeing:
            self._freeing.join()  # its descriptor keeps the tree from being unmounted

    def clear(self, parent: int, name: str) -> None:
        """Remove the file or tree with this name, so that a member can replace it.

        With `keep_directories`, raises DirectoryInTheWay for a directory.
        """
        file_stat = os.stat(name, dir_fd=parent, follow_symlinks=False)
        if stat.S_ISDIR(file_stat.st_mode):
            if self._keep:
                raise DirectoryInTheWay(name)
            remove_tree(name, dir_fd=parent)
            self.forget()
        elif file_stat.st_size >= _LARGE_BYTES and _has_room(parent, file_stat.st_size):
            self._unlink_large(parent, name)
        else:
            os.unlink(name, dir_fd=parent)
            if stat.S_ISLNK(file_stat.st_mode):
                self.forget()

    def _unlink_large(self, parent: int, name: str) -> None:
        """Unlink a file, and free its blocks in a thread, because that may block."""
        if self._freeing:
            self._freeing.join()
        held = os.open(name, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=parent)
        try:
            os.unlink(name, dir_fd=parent)
        finally:
            self._freeing = threading.Thread(target=os.close, args=(held,), name="free")
            self._freeing.start()

    def make(self, parent: int, name: str) -> None:
        """Ensure that `name` is a directory, replacing any file or symlink.

        A directory that replaces a whiteout is marked opaque. With `keep_directories`, raises
        FileInTheWay instead of replacing.
        """
        try:
            os.mkdir(name, 0o755, dir_fd=parent)
            return
        except FileExistsError:
            file_stat = os.stat(name, dir_fd=parent, follow_symlinks=False)
        if stat.S_ISDIR(file_stat.st_mode):
            return
        hidden = self._layer and stat.S_ISCHR(file_stat.st_mode) and file_stat.st_rdev == 0
        if self._keep:
            raise FileInTheWay(name)
        self.clear(parent, name)
        os.mkdir(name, 0o755, dir_fd=parent)
        if hidden:
            descriptor = os.open(name, _DIR_FLAGS, dir_fd=parent)
            try:
                os.setxattr(descriptor, OPAQUE_XATTR, b"y")
            finally:
                os.close(descriptor)

    def open(self, parts: Parts, *, create: bool = True) -> int:
        """Return a directory's descriptor, which the cache owns. Raises OSError.

        Creates missing directories if `create`.
        """
        if not parts:
            return self._root_fd
        known = self._open.get(parts)
        if known is not None:
            self._open.move_to_end(parts)
            return known
        wanted = parts
        for _ in range(_MAX_LINKS):
            directory = self._walk(wanted, create=create)
            if isinstance(directory, int):
                self._open[parts] = directory
                return directory
            wanted = directory
        raise OSError(errno.ELOOP, os.strerror(errno.ELOOP))

    def _walk(self, parts: Parts, *, create: bool) -> int | Parts:
        """Open a path component by component; at a symlink, return the resolved path."""
        depth = max(len(parts) - 1, 0)  # `parts` is empty for a symlink to the root
        while depth and parts[:depth] not in self._open:
            depth -= 1
        current = os.dup(self._open[parts[:depth]] if depth else self._root_fd)
        try:
            for at in range(depth, len(parts)):
                try:
                    child = self._open_or_make(current, parts[at], create=create)
                except OSError as error:
                    if error.errno not in {errno.ELOOP, errno.ENOTDIR}:
                        raise
                    if not _is_link(current, parts[at]):
                        raise
                    return (*self._resolve_link(parts[: at + 1]), *parts[at + 1 :])
                os.close(current)
                current = child
            directory, current = current, -1
            return directory
        finally:
            if current >= 0:
                os.close(current)

    def _resolve_link(self, link: Parts) -> Parts:
        """Resolve a symlink inside the tree; its target must be an existing directory."""
        real = resolve_beneath(self._root, "/".join(link)).relative_to(self._root).parts
        directory = self._walk(real, create=False)
        if isinstance(directory, int):
            os.close(directory)
        return real

    def _open_or_make(self, parent: int, name: str, *, create: bool) -> int:
        try:
            return os.open(name, _DIR_FLAGS, dir_fd=parent)
        except FileNotFoundError:
            if not create:
                raise
        except NotADirectoryError:
            if not (self._layer and create and _is_whiteout(parent, name)):
                raise
        self.make(parent, name)
        return os.open(name, _DIR_FLAGS, dir_fd=parent)

    def forget(self) -> None:
        """Empty the cache, as paths may lead elsewhere now; `trim` closes the descriptors."""
        self._retired += self._open.values()
        self._open.clear()

    def trim(self) -> None:
        """Close retired and surplus descriptors. Call only between members."""
        while self._retired:
            os.close(self._retired.pop())
        while len(self._open) > _OPEN_DIRS:
            os.close(self._open.popitem(last=False)[1])


def _has_room(folder: int, size_bytes: int) -> bool:
    """Return whether the file system has more than twice `size_bytes` available."""
    disk = os.fstatvfs(folder)
    return disk.f_bavail * disk.f_frsize > 2 * size_bytes


def _is_link(parent: int, name: str) -> bool:
    return stat.S_ISLNK(os.stat(name, dir_fd=parent, follow_symlinks=False).st_mode)


def _is_whiteout(parent: int, name: str) -> bool:
    file_stat = os.stat(name, dir_fd=parent, follow_symlinks=False)
    return stat.S_ISCHR(file_stat.st_mode) and file_stat.st_rdev == 0
