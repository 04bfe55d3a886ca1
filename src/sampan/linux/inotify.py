"""Wait for changes in a directory, through inotify(7) and the event loop."""

import asyncio
import ctypes
import os
from pathlib import Path
from typing import Self

_libc = ctypes.CDLL(None, use_errno=True)

# <sys/inotify.h>
IN_MODIFY = 0x2
IN_CLOSE_WRITE = 0x8
IN_MOVED_FROM = 0x40
IN_MOVED_TO = 0x80
IN_CREATE = 0x100
IN_DELETE = 0x200
_NONBLOCK_CLOEXEC = os.O_NONBLOCK | os.O_CLOEXEC
_READ_BYTES = 1 << 16


class DirectoryWatch:
    """A context manager that reports when a directory's files are created, changed or removed."""

    def __init__(self, directory: Path) -> None:
        """Start watching. Raises OSError (EMFILE: the user has too many inotify instances)."""
        self._fd = _libc.inotify_init1(_NONBLOCK_CLOEXEC)
        if self._fd < 0:
            raise make_error("inotify_init1")
        mask = IN_MODIFY | IN_CLOSE_WRITE | IN_MOVED_FROM | IN_MOVED_TO | IN_CREATE | IN_DELETE
        if _libc.inotify_add_watch(self._fd, os.fsencode(directory), mask) < 0:
            error = make_error("inotify_add_watch")
            os.close(self._fd)
            raise error
        self._changed = asyncio.Event()
        asyncio.get_running_loop().add_reader(self._fd, self._on_ready)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        asyncio.get_running_loop().remove_reader(self._fd)
        os.close(self._fd)

    async def wait_for_change(self) -> None:
        """Wait until the directory has changed since the previous call returned."""
        await self._changed.wait()
        self._changed.clear()

    def _on_ready(self) -> None:
        """Read and discard one batch of inotify events, and signal a change if there was any."""
        try:
            os.read(self._fd, _READ_BYTES)
        except BlockingIOError:
            return
        self._changed.set()


def make_error(subject: str) -> OSError:
    """Return the error of the last failed C call; `subject` is a path or the call's name."""
    code = ctypes.get_errno()
    return OSError(code, os.strerror(code), subject)
