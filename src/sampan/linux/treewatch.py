"""Watch directory trees for changed files through inotify(7), in a thread that may block.

inotify is not recursive, so each directory has its own watch. A new directory is watched when it
appears, and scanned for files created before that. If the kernel's queue overflows, the roots are
reported as changed.
"""

import ctypes
import os
import select
import struct
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Self

from sampan.linux.inotify import (
    IN_CLOSE_WRITE,
    IN_CREATE,
    IN_DELETE,
    IN_MOVED_FROM,
    IN_MOVED_TO,
    make_error,
)

_libc = ctypes.CDLL(None, use_errno=True)

# <sys/inotify.h>
IN_ATTRIB = 0x4
IN_Q_OVERFLOW = 0x4000
IN_IGNORED = 0x8000
IN_ISDIR = 0x40000000
_MASK = IN_CLOSE_WRITE | IN_MOVED_FROM | IN_MOVED_TO | IN_CREATE | IN_DELETE | IN_ATTRIB
_HEADER = struct.Struct("iIII")
_READ_BYTES = 1 << 16


class TreeWatch:
    """A context manager that watches `roots`, except for the paths that `skip` accepts."""

    def __init__(self, roots: Iterable[Path], skip: Callable[[Path], bool]) -> None:
        """Start watching. Raises OSError (ENOSPC: the user's watch limit is reached)."""
        self._fd = _libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
        if self._fd < 0:
            raise make_error("inotify_init1")
        self._roots = tuple(roots)
        self._skip = skip
        self._directories: dict[int, Path] = {}
        try:
            for root in self._roots:
                self._add_root(root)
        except OSError:
            os.close(self._fd)
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        os.close(self._fd)

    def _add_root(self, root: Path) -> None:
        """Watch a tree, or a single file through its directory, since editors replace files."""
        if root.is_dir():
            self._watch_tree(root)
        else:
            self._watch(root.parent)

    def _watch_tree(self, directory: Path) -> list[Path]:
        """Watch the directory recursively, and return all paths below it that aren't skipped."""
        self._watch(directory)
        added = []
        with os.scandir(directory) as listed:
            entries = list(listed)
        for entry in entries:
            path = Path(entry.path)
            if self._skip(path):
                continue
            added.append(path)
            if entry.is_dir(follow_symlinks=False):
                added += self._watch_tree(path)
        return added

    def _watch(self, directory: Path) -> None:
        """Add an inotify watch for one directory and record it. Raises OSError."""
        watch_id = _libc.inotify_add_watch(self._fd, os.fsencode(directory), _MASK)
        if watch_id < 0:
            raise make_error(str(directory))
        self._directories[watch_id] = directory

    def read(self, timeout_s: float | None) -> set[Path]:
        """Wait up to `timeout_s` for a change; return the paths changed since the last call.

        Returns an empty set on a timeout, and the roots after a queue overflow. Starts watching new
        directories.
        """
        ready, _, _ = select.select([self._fd], [], [], timeout_s)
        changed: set[Path] = set()
        if not ready:
            return changed
        data = os.read(self._fd, _READ_BYTES)
        while data:
            watch_id, mask, _, length = _HEADER.unpack_from(data)
            name = data[_HEADER.size : _HEADER.size + length].rstrip(b"\0")
            data = data[_HEADER.size + length :]
            changed |= self._handle_event(watch_id, mask, os.fsdecode(name))
        return changed

    def _handle_event(self, watch_id: int, mask: int, name: str) -> set[Path]:
        """Return the paths that one inotify event changes; the roots after a queue overflow.

        A new directory is watched, and its contents count as changed. A removed watch is forgotten.
        """
        if mask & IN_Q_OVERFLOW:
            return set(self._roots)
        if mask & IN_IGNORED:
            self._directories.pop(watch_id, None)
            return set()
        directory = self._directories.get(watch_id)
        if directory is None or not name or self._skip(directory / name):
            return set()
        path = directory / name
        changed = {path}
        if mask & IN_ISDIR and mask & (IN_CREATE | IN_MOVED_TO):
            with suppress(FileNotFoundError):  # it was already removed
                changed |= set(self._watch_tree(path))
        return changed
