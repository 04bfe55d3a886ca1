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
from sampan.store.trees.entry_owners import Change, from_machine
from sampan.store.trees.members import OPAQUE_NAME, OPAQUE_XATTR, WHITEOUT_PREFIX

_entry = partial(make_entry, in_seconds=True)
_DIR_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
_HOLD_FLAGS = os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC
# Errors for an entry that was removed or replaced after it was listed.
_VANISHED = (FileNotFoundError, NotADirectoryError)


def is_whiteout(file_stat: os.stat_result) -> bool:
    return stat.S_ISCHR(file_stat.st_mode) and file_stat.st_rdev == 0


def is_opaque(directory: str | int) -> bool:
    """Return whether overlayfs's mark on the directory hides the lower layers' content."""
    try:
        return os.getxattr(directory, OPAQUE_XATTR) == b"y"
    except OSError:
        return False


Fill = Callable[[str, "TreeWriter"], bool]


class _Changing(TarWriter):
    """A TarWriter that applies `transform` to each entry."""

    def __init__(self, out: Writable, change: Change) -> None:
        super().__init__(out)
        self._change = change

    def add(self, entry: TarEntry, data: Readable | None = None) -> None:
        super().add(self._change(entry), data)


def _clamp(latest_ns: int) -> Change:
    """Return a transform that caps each member's mtime at `max_mtime_ns`."""
    return lambda entry: (
        msgspec.structs.replace(entry, mtime_ns=latest_ns) if entry.mtime_ns > latest_ns else entry
    )


class TreeWriter:
    """Writes one archive, to which trees are added in sequence."""

    def __init__(
        self,
        out: Writable,
        *,
        layer: bool,
        prefix: str = "",
        keep: Callable[[str], bool] | None = None,
        latest_ns: int | None = None,
        ids: IdMap | None = None,
        is_still: bool = False,
        fill: Fill | None = None,
    ) -> None:
        """Begin an archive on `out`; `layer` converts overlay whiteouts to `.wh.` entries.

        `ids` is the ID map of the tree's user namespace. `is_still` promises that the tree does not
        change. `fill` is called after each directory entry, and returns True if it has populated
        and written that directory's content itself.
        """
        assert latest_ns is None or ids is None  # builds clamp times, containers map IDs
        change = _clamp(latest_ns) if latest_ns is not None else ids and from_machine(ids)
        self._writer = _Changing(out, change) if change else TarWriter(out)
        self._layer = layer
        self._prefix = prefix
        self._keep = keep
        self._open_file = _open_still if is_still else _open_regular
        self._fill = fill
        self._links: dict[tuple[int, int], str] = {}

    def finish(self) -> tuple[int, int]:
        """End the archive; return the size of its regular files and the number of its members."""
        self._writer.finish()
        return self._writer.file_bytes, self._writer.members

    def add_root(self, root: Path | int) -> None:
        """Write a directory's content, without the directory itself."""
        descriptor = os.dup(root) if isinstance(root, int) else os.open(root, _DIR_FLAGS)
        self._add_tree(descriptor, "")

    def add_known(self, entry: TarEntry, data: Readable | None = None) -> None:
        """Write an entry without reading the disk; truncate its mtime, filter its xattrs."""
        xattrs = {key: entry.xattrs[key] for key in entry.xattrs if _is_archived(key)}
        in_seconds = entry.mtime_ns // NANOS * NANOS
        self._writer.add(msgspec.structs.replace(entry, mtime_ns=in_seconds, xattrs=xattrs), data)

    def add_one(self, folder: int, name: str, as_name: str) -> None:
        """Write the entry `name` of an open directory as `as_name`, recursively."""
        file_stat = os.stat(name, dir_fd=folder, follow_symlinks=False)
        if stat.S_ISDIR(file_stat.st_mode):
            descriptor = os.open(name, _DIR_FLAGS, dir_fd=folder)
            self._add_directory(descriptor, as_name)
            self._add_tree(descriptor, as_name.rstrip("/") + "/")
        else:
            self._add_other(folder, name, as_name, file_stat)

    def _add_tree(self, descriptor: int, prefix: str) -> None:
        """Write a tree and close its descriptor; no recursion, as containers nest deeply."""
        stack = [(descriptor, prefix, _list_reversed(descriptor))]
        try:
            while stack:
                folder, prefix, names = stack[-1]
                if not names:
                    os.close(folder)
                    stack.pop()
                    continue
                below = self._visit(folder, names.pop(), prefix)
                if below is not None:
                    stack.append(below)
        finally:
            for folder, _, _ in stack:
                os.close(folder)

    def _visit(self, folder: int, name: str, prefix: str) -> tuple[int, str, list[str]] | None:
        """Write one entry, unless it is excluded or has vanished.

        For a directory to descend into, returns its open descriptor, prefix and names.
        """
        full = prefix + name
        if self._keep is not None and not self._keep(full):
            return None
        try:
            file_stat = os.stat(name, dir_fd=folder, follow_symlinks=False)
            if not stat.S_ISDIR(file_stat.st_mode):
                self._add_other(folder, name, self._prefix + full, file_stat)
                return None
            descriptor = os.open(name, _DIR_FLAGS, dir_fd=folder)
        except _VANISHED:
            return None
        self._add_directory(descriptor, self._prefix + full)
        if self._fill is not None and self._fill(full, self):
            os.close(descriptor)
            return None
        return descriptor, f"{full}/", _list_reversed(descriptor)

    def _add_directory(self, descriptor: int, name: str) -> None:
        entry = _entry(
            name, os.fstat(descriptor), TarKind.DIRECTORY, xattrs=_read_xattrs(descriptor)
        )
        self._writer.add(entry)
        if self._layer and is_opaque(descriptor):
            self._writer.add(TarEntry(name=f"{name}/{OPAQUE_NAME}", mode=0))

    def _add_other(self, folder: int, name: str, full: str, file_stat: os.stat_result) -> None:
        """Add the non-directory `name` in the open directory as `path`; skip a socket."""
        if self._layer and is_whiteout(file_stat):
            self._writer.add(TarEntry(name=f"{full[: -len(name)]}{WHITEOUT_PREFIX}{name}", mode=0))
            return
        kind = find_kind(file_stat)
        if kind is None:
            return
        if file_stat.st_nlink > 1:
            first = self._links.setdefault((file_stat.st_dev, file_stat.st_ino), full)
            if first != full:
                self._writer.add(_entry(full, file_stat, TarKind.HARD_LINK, link=first))
                return
        if kind is TarKind.REGULAR:
            self._add_file(folder, name, full)
        elif kind is TarKind.SYMLINK:
            target = os.readlink(name, dir_fd=folder)
            self._writer.add(_entry(full, file_stat, kind, link=target))
        else:
            self._writer.add(_entry(full, file_stat, kind))

    def _add_file(self, folder: int, name: str, full: str) -> None:
        """Write a regular file, with size and attributes taken from the open file."""
        descriptor = self._open_file(name, folder)
        if descriptor is None:
            return
        with open(descriptor, "rb", buffering=0) as source:  # noqa: PTH123 - a descriptor
            file_stat = os.fstat(descriptor)
            entry = _entry(full, file_stat, TarKind.REGULAR, xattrs=_read_xattrs(descriptor))
            self._writer.add(entry, source)


def _open_still(name: str, folder: int) -> int | None:
    """Open a file of a tree that doesn't change, for reading, without following a link."""
    return os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=folder)


def _open_regular(name: str, folder: int) -> int | None:
    """Open a file for reading; return None if it is no longer a regular file."""
    # O_PATH first: opening a FIFO or device that replaced the file could block or affect it.
    held = os.open(name, _HOLD_FLAGS, dir_fd=folder)
    try:
        if not stat.S_ISREG(os.fstat(held).st_mode):
            return None
        return os.open(f"/proc/self/fd/{held}", os.O_RDONLY | os.O_CLOEXEC)
    finally:
        os.close(held)


def _list_reversed(descriptor: int) -> list[str]:
    """List a directory backwards, so that the next name is popped off the end."""
    return sorted(os.listdir(descriptor), reverse=True)


def _read_xattrs(descriptor: int) -> dict[str, bytes]:
    try:
        names = os.listxattr(descriptor)
    except OSError:
        return {}
    return {name: os.getxattr(descriptor, name) for name in names if _is_archived(name)}


def _is_archived(xattr: str) -> bool:
    """Return whether the extended attribute belongs in an archive."""
    is_users = xattr.startswith("user.") and not xattr.startswith("user.overlay.")
    return is_users or xattr == "security.capability"
