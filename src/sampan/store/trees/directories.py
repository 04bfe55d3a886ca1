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

_MAX_CACHED_DIRS = 64
_DIR_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
_MAX_LINKS = 40
_LARGE_FILE_BYTES = 8 << 20


class DirectoryFdCache:
    """A cache of directory descriptors below `root`.

    With `layer`, a directory may replace a whiteout. With `keep_directories`, a file never replaces
    a directory, or vice versa.
    """

    def __init__(self, root: Path, *, layer: bool, keep_directories: bool) -> None:
        self._root = root
        self._layer = layer
        self._keep_directories = keep_directories
        # The root path is trusted, so it may be a symlink.
        self._root_fd = os.open(root, _DIR_FLAGS & ~os.O_NOFOLLOW)
        self._cache: OrderedDict[Parts, int] = OrderedDict()
        self._retired: list[int] = []
        self._free_thread: threading.Thread | None = None

    def close(self) -> None:
        """Close all descriptors, and wait for the thread that frees a large file."""
        self.invalidate()
        self.trim()
        os.close(self._root_fd)
        if self._free_thread:
            self._free_thread.join()  # its descriptor keeps the tree from being unmounted

    def remove_entry(self, parent: int, name: str) -> None:
        """Remove the file or tree with this name, so that a member can replace it.

        Removing a directory or symlink invalidates the cache. A large file's blocks may be freed in
        the background. With `keep_directories`, raises DirectoryInTheWay for a directory.
        """
        file_stat = os.stat(name, dir_fd=parent, follow_symlinks=False)
        if stat.S_ISDIR(file_stat.st_mode):
            if self._keep_directories:
                raise DirectoryInTheWay(name)
            remove_tree(name, dir_fd=parent)
            self.invalidate()
        elif file_stat.st_size >= _LARGE_FILE_BYTES and _has_free_space(parent, file_stat.st_size):
            self._unlink_large(parent, name)
        else:
            os.unlink(name, dir_fd=parent)
            if stat.S_ISLNK(file_stat.st_mode):
                self.invalidate()

    def _unlink_large(self, parent: int, name: str) -> None:
        """Unlink a file, and free its blocks in a thread, because that may block.

        First waits for the previous such thread.
        """
        if self._free_thread:
            self._free_thread.join()
        path_fd = os.open(name, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=parent)
        try:
            os.unlink(name, dir_fd=parent)
        finally:
            self._free_thread = threading.Thread(target=os.close, args=(path_fd,), name="free")
            self._free_thread.start()

    def ensure_directory(self, parent: int, name: str) -> None:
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
        is_whiteout = self._layer and stat.S_ISCHR(file_stat.st_mode) and file_stat.st_rdev == 0
        if self._keep_directories:
            raise FileInTheWay(name)
        self.remove_entry(parent, name)
        os.mkdir(name, 0o755, dir_fd=parent)
        if is_whiteout:
            fd = os.open(name, _DIR_FLAGS, dir_fd=parent)
            try:
                os.setxattr(fd, OPAQUE_XATTR, b"y")
            finally:
                os.close(fd)

    def open(self, parts: Parts, *, create: bool = True) -> int:
        """Return a directory's descriptor, which the cache owns. Raises OSError.

        Creates missing directories if `create`.
        """
        if not parts:
            return self._root_fd
        cached = self._cache.get(parts)
        if cached is not None:
            self._cache.move_to_end(parts)
            return cached
        resolved = parts
        for _ in range(_MAX_LINKS):
            result = self._walk(resolved, create=create)
            if isinstance(result, int):
                self._cache[parts] = result
                return result
            resolved = result
        raise OSError(errno.ELOOP, os.strerror(errno.ELOOP))

    def _walk(self, parts: Parts, *, create: bool) -> int | Parts:
        """Open a path component by component; return a new descriptor, which the caller owns.

        At the first symlink, returns the whole path with that symlink resolved instead.
        """
        depth = max(len(parts) - 1, 0)  # `parts` is empty for a symlink to the root
        while depth and parts[:depth] not in self._cache:
            depth -= 1
        current = os.dup(self._cache[parts[:depth]] if depth else self._root_fd)
        try:
            for index in range(depth, len(parts)):
                try:
                    child = self._open_or_create(current, parts[index], create=create)
                except OSError as error:
                    if error.errno not in {errno.ELOOP, errno.ENOTDIR}:
                        raise
                    if not _is_symlink(current, parts[index]):
                        raise
                    return (*self._resolve_link(parts[: index + 1]), *parts[index + 1 :])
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

    def _open_or_create(self, parent: int, name: str, *, create: bool) -> int:
        """Open a subdirectory without following a symlink, and return its descriptor.

        With `create`, a missing directory is created; in a layer, it also replaces a whiteout.
        """
        try:
            return os.open(name, _DIR_FLAGS, dir_fd=parent)
        except FileNotFoundError:
            if not create:
                raise
        except NotADirectoryError:
            if not (self._layer and create and _is_whiteout(parent, name)):
                raise
        self.ensure_directory(parent, name)
        return os.open(name, _DIR_FLAGS, dir_fd=parent)

    def invalidate(self) -> None:
        """Empty the cache, as paths may lead elsewhere now; `trim` closes the descriptors."""
        self._retired += self._cache.values()
        self._cache.clear()

    def trim(self) -> None:
        """Close retired and surplus descriptors. Call only between members."""
        while self._retired:
            os.close(self._retired.pop())
        while len(self._cache) > _MAX_CACHED_DIRS:
            os.close(self._cache.popitem(last=False)[1])


def _has_free_space(directory: int, size_bytes: int) -> bool:
    """Return whether the file system has more than twice `size_bytes` available."""
    disk = os.fstatvfs(directory)
    return disk.f_bavail * disk.f_frsize > 2 * size_bytes


def _is_symlink(parent: int, name: str) -> bool:
    return stat.S_ISLNK(os.stat(name, dir_fd=parent, follow_symlinks=False).st_mode)


def _is_whiteout(parent: int, name: str) -> bool:
    file_stat = os.stat(name, dir_fd=parent, follow_symlinks=False)
    return stat.S_ISCHR(file_stat.st_mode) and file_stat.st_rdev == 0
