"""Flush data to disk: sync calls missing from the os module, and background syncs."""

import ctypes
import os
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

_SYNC_FILE_RANGE_WRITE = 2  # <linux/fs.h>
_SYNC_FILE_RANGE_ALL = 7  # WAIT_BEFORE, WRITE and WAIT_AFTER

_libc = ctypes.CDLL(None, use_errno=True)
_libc.sync_file_range.argtypes = [ctypes.c_int, ctypes.c_int64, ctypes.c_int64, ctypes.c_uint]


def syncfs(descriptor: int) -> None:
    """Write out the whole file system that the descriptor is on, and wait."""
    if _libc.syncfs(ctypes.c_int(descriptor)) < 0:
        code = ctypes.get_errno()
        raise OSError(code, f"syncfs: {os.strerror(code)}")


def sync_file_system(path: Path) -> None:
    """Write out the whole file system that the directory is on."""
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        syncfs(fd)
    finally:
        os.close(fd)


class BackgroundSync:
    """Syncs a directory's file system during writing, so that the final sync is fast.

    Starting the writes isn't enough: most of a sync's time may be the flush of the disk's cache.
    """

    def __init__(self, directory: Path, interval_bytes: int) -> None:
        self._directory = directory
        self._interval_bytes = interval_bytes
        self._unsynced_bytes = 0
        self._pending: Future[None] | None = None  # until `wait` has seen its outcome

    def record_write(self, size_bytes: int) -> None:
        """Count written bytes; after `interval_bytes`, start a background sync if none is running.

        After a failed sync, no new one starts until `wait` has raised the error.
        """
        self._unsynced_bytes += size_bytes
        if self._unsynced_bytes >= self._interval_bytes:
            pending = self._pending
            if pending is None or (pending.done() and not pending.exception()):
                self._unsynced_bytes = 0
                thread = ThreadPoolExecutor(1, "sync")
                self._pending = thread.submit(sync_file_system, self._directory)
                thread.shutdown(wait=False)

    def wait(self) -> None:
        """Wait for the background sync and raise its error, which the kernel reports only once."""
        pending, self._pending, self._unsynced_bytes = self._pending, None, 0
        if pending is not None:
            pending.result()


def start_writeback(descriptor: int, offset: int, length: int) -> None:
    """Ask the kernel to begin writing a range out. Only a hint: errors are ignored."""
    _libc.sync_file_range(descriptor, offset, length, _SYNC_FILE_RANGE_WRITE)


def write_back(descriptor: int) -> None:
    """Write a file's dirty pages and wait; errors are ignored.

    Later writes through a memory mapping then update the file's timestamps, which the kernel
    doesn't do while a page is dirty.
    """
    _libc.sync_file_range(descriptor, 0, 0, _SYNC_FILE_RANGE_ALL)
