"""Write directory trees as reproducible tar archives.

Entries are sorted by name, each directory before its content. Times are whole seconds, without
atime or ctime. Owner names are omitted, and hard links refer to the first name. Sockets are
skipped, as in every container engine. Only the `security.capability` and `user.*` xattrs are
included; the others are specific to the host.

A container may modify the tree concurrently. All access therefore uses directory descriptors and
never follows symlinks, and a file that grows or shrinks is written with the size in its header.
"""

import os
import stat
from collections.abc import Callable
from functools import partial
from pathlib import Path

import msgspec

from sampan.lib.tar.file_entries import find_kind, make_entry
from sampan.lib.tar.reader import Readable, TarEntry, TarKind
from sampan.lib.tar.writer import TarWriter, Writable
from sampan.lib.units import NANOS
from sampan.linux.idmap import IdMap
from sampan.store.trees.entry_owners import EntryTransform, make_archive_transform
from sampan.store.trees.members import OPAQUE_NAME, OPAQUE_XATTR, WHITEOUT_PREFIX

_make_entry = partial(make_entry, in_seconds=True)
_DIR_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
_PATH_FLAGS = os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC
# Errors for an entry that was removed or replaced after it was listed.
_VANISHED_ERRORS = (FileNotFoundError, NotADirectoryError)


def is_whiteout(file_stat: os.stat_result) -> bool:
    """Return whether the file is an overlay whiteout: character device 0/0."""
    return stat.S_ISCHR(file_stat.st_mode) and file_stat.st_rdev == 0


def is_opaque(directory: str | int) -> bool:
    """Return whether overlayfs's mark on the directory hides the lower layers' content.

    Returns False if the mark cannot be read.
    """
    try:
        return os.getxattr(directory, OPAQUE_XATTR) == b"y"
    except OSError:
        return False


DirectoryFiller = Callable[[str, "TreeWriter"], bool]


class _TransformingWriter(TarWriter):
    """A TarWriter that applies `transform` to each entry."""

    def __init__(self, out: Writable, transform: EntryTransform) -> None:
        super().__init__(out)
        self._transform = transform

    def add(self, entry: TarEntry, data: Readable | None = None) -> None:
        super().add(self._transform(entry), data)


def _make_mtime_clamp(max_mtime_ns: int) -> EntryTransform:
    """Return a transform that caps each member's mtime at `max_mtime_ns`."""
    return lambda entry: (
        msgspec.structs.replace(entry, mtime_ns=max_mtime_ns)
        if entry.mtime_ns > max_mtime_ns
        else entry
    )


class TreeWriter:
    """Writes one archive, to which trees are added in sequence."""

    def __init__(
        self,
        out: Writable,
        *,
        layer: bool,
        prefix: str = "",
        include: Callable[[str], bool] | None = None,
        max_mtime_ns: int | None = None,
        ids: IdMap | None = None,
        is_static: bool = False,
        fill: DirectoryFiller | None = None,
    ) -> None:
        """Begin an archive on `out`; `layer` converts overlay whiteouts to `.wh.` entries.

        `ids` is the ID map of the tree's user namespace. `is_static` promises that the tree does
        not change. `fill` is called after each directory entry, and returns True if it has
        populated and written that directory's content itself.
        """
        assert max_mtime_ns is None or ids is None  # builds clamp times, containers map IDs
        transform = (
            _make_mtime_clamp(max_mtime_ns)
            if max_mtime_ns is not None
            else ids and make_archive_transform(ids)
        )
        self._writer = _TransformingWriter(out, transform) if transform else TarWriter(out)
        self._layer = layer
        self._prefix = prefix
        self._include = include
        self._open_file = _open_static if is_static else _open_regular
        self._fill = fill
        self._hard_links: dict[tuple[int, int], str] = {}

    def finish(self) -> tuple[int, int]:
        """End the archive; return the size of its regular files and the number of its members."""
        self._writer.finish()
        return self._writer.file_bytes, self._writer.member_count

    def add_root(self, root: Path | int) -> None:
        """Write a directory's content, without the directory itself."""
        fd = os.dup(root) if isinstance(root, int) else os.open(root, _DIR_FLAGS)
        self._add_tree(fd, "")

    def add_entry(self, entry: TarEntry, data: Readable | None = None) -> None:
        """Write an entry without reading the disk; truncate its mtime, filter its xattrs."""
        xattrs = {key: entry.xattrs[key] for key in entry.xattrs if _is_archived(key)}
        mtime_ns = entry.mtime_ns // NANOS * NANOS
        self._writer.add(msgspec.structs.replace(entry, mtime_ns=mtime_ns, xattrs=xattrs), data)

    def add_path(self, directory: int, name: str, as_name: str) -> None:
        """Write the entry `name` of an open directory as `as_name`, recursively.

        A symlink is not followed, and a socket is skipped. Raises FileNotFoundError.
        """
        file_stat = os.stat(name, dir_fd=directory, follow_symlinks=False)
        if stat.S_ISDIR(file_stat.st_mode):
            fd = os.open(name, _DIR_FLAGS, dir_fd=directory)
            self._add_directory(fd, as_name)
            self._add_tree(fd, as_name.rstrip("/") + "/")
        else:
            self._add_non_directory(directory, name, as_name, file_stat)

    def _add_tree(self, fd: int, prefix: str) -> None:
        """Write a tree and close its descriptor; no recursion, as containers nest deeply."""
        stack = [(fd, prefix, _list_reversed(fd))]
        try:
            while stack:
                directory, prefix, names = stack[-1]
                if not names:
                    os.close(directory)
                    stack.pop()
                    continue
                subtree = self._visit(directory, names.pop(), prefix)
                if subtree is not None:
                    stack.append(subtree)
        finally:
            for directory, _, _ in stack:
                os.close(directory)

    def _visit(self, directory: int, name: str, prefix: str) -> tuple[int, str, list[str]] | None:
        """Write one entry, unless it is excluded or has vanished.

        For a directory to descend into, returns its open descriptor, prefix and names in reverse
        order. Returns None if the `fill` hook has written the directory's contents.
        """
        path = prefix + name
        if self._include is not None and not self._include(path):
            return None
        try:
            file_stat = os.stat(name, dir_fd=directory, follow_symlinks=False)
            if not stat.S_ISDIR(file_stat.st_mode):
                self._add_non_directory(directory, name, self._prefix + path, file_stat)
                return None
            fd = os.open(name, _DIR_FLAGS, dir_fd=directory)
        except _VANISHED_ERRORS:
            return None
        self._add_directory(fd, self._prefix + path)
        if self._fill is not None and self._fill(path, self):
            os.close(fd)
            return None
        return fd, f"{path}/", _list_reversed(fd)

    def _add_directory(self, fd: int, name: str) -> None:
        """Write a directory's own entry; in a layer, also the marker of an opaque directory."""
        entry = _make_entry(name, os.fstat(fd), TarKind.DIRECTORY, xattrs=_read_xattrs(fd))
        self._writer.add(entry)
        if self._layer and is_opaque(fd):
            self._writer.add(TarEntry(name=f"{name}/{OPAQUE_NAME}", mode=0))

    def _add_non_directory(
        self, directory: int, name: str, path: str, file_stat: os.stat_result
    ) -> None:
        """Add the non-directory `name` in the open directory as `path`; skip a socket.

        In a layer, a whiteout becomes a `.wh.` entry. A later name of an inode becomes a hard link.
        """
        if self._layer and is_whiteout(file_stat):
            self._writer.add(TarEntry(name=f"{path[: -len(name)]}{WHITEOUT_PREFIX}{name}", mode=0))
            return
        kind = find_kind(file_stat)
        if kind is None:
            return
        if file_stat.st_nlink > 1:
            first = self._hard_links.setdefault((file_stat.st_dev, file_stat.st_ino), path)
            if first != path:
                self._writer.add(_make_entry(path, file_stat, TarKind.HARD_LINK, link=first))
                return
        if kind is TarKind.REGULAR:
            self._add_file(directory, name, path)
        elif kind is TarKind.SYMLINK:
            target = os.readlink(name, dir_fd=directory)
            self._writer.add(_make_entry(path, file_stat, kind, link=target))
        else:
            self._writer.add(_make_entry(path, file_stat, kind))

    def _add_file(self, directory: int, name: str, path: str) -> None:
        """Write a regular file, with size and attributes taken from the open file.

        Skips a file that is no longer a regular file.
        """
        fd = self._open_file(name, directory)
        if fd is None:
            return
        with open(fd, "rb", buffering=0) as source:  # noqa: PTH123 - a descriptor
            file_stat = os.fstat(fd)
            entry = _make_entry(path, file_stat, TarKind.REGULAR, xattrs=_read_xattrs(fd))
            self._writer.add(entry, source)


def _open_static(name: str, directory: int) -> int | None:
    """Open a file of a tree that doesn't change, for reading, without following a link."""
    return os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=directory)


def _open_regular(name: str, directory: int) -> int | None:
    """Open a file for reading; return None if it is no longer a regular file."""
    # O_PATH first: opening a FIFO or device that replaced the file could block or affect it.
    path_fd = os.open(name, _PATH_FLAGS, dir_fd=directory)
    try:
        if not stat.S_ISREG(os.fstat(path_fd).st_mode):
            return None
        return os.open(f"/proc/self/fd/{path_fd}", os.O_RDONLY | os.O_CLOEXEC)
    finally:
        os.close(path_fd)


def _list_reversed(fd: int) -> list[str]:
    """List a directory backwards, so that the next name is popped off the end."""
    return sorted(os.listdir(fd), reverse=True)


def _read_xattrs(fd: int) -> dict[str, bytes]:
    """Return the open file's xattrs that belong in an archive; {} if they cannot be listed."""
    try:
        names = os.listxattr(fd)
    except OSError:
        return {}
    return {name: os.getxattr(fd, name) for name in names if _is_archived(name)}


def _is_archived(xattr: str) -> bool:
    """Return whether the xattr is `security.capability`, or `user.*` but not `user.overlay.*`."""
    is_user_xattr = xattr.startswith("user.") and not xattr.startswith("user.overlay.")
    return is_user_xattr or xattr == "security.capability"
