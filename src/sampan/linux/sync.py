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
        number = ctypes.get_errno()
        raise OSError(number, f"syncfs: {os.strerror(number)}")


def sync_folder(path: Path) -> None:
    """Write out the whole file system that the directory is on."""
    held = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        syncfs(held)
    finally:
        os.close(held)


class EarlySync:
    """Syncs a directory's file system during writing, so that the final sync is fast.

    Starting the writes isn't enough: most of a sync's time may be the flush of the disk's cache.
    """

    def __init__(self, folder: Path, every_bytes: int) -> None:
        self._folder = folder
        self._every_bytes = every_bytes
        self._unsynced_bytes = 0
        self._early: Future[None] | None = None  # until `wait` has seen its outcome

    def note_written(self, size_bytes: int) -> None:
        """Count written bytes; after `interval_bytes`, start a background sync if none is running.

        After a failed sync, no new one starts until `wait` has raised the error.
        """
        self._unsynced_bytes += size_bytes
        if self._unsynced_bytes >= self._every_bytes:
            early = self._early
            if early is None or (early.done() and not early.exception()):
                self._unsynced_bytes, thread = 0, ThreadPoolExecutor(1, "sync")
                self._early = thread.submit(sync_folder, self._folder)
                thread.shutdown(wait=False)

    def wait(self) -> None:
        """Wait for the background sync and raise its error, which the kernel reports only once."""
        early, self._early, self._unsynced_bytes = self._early, None, 0
        if early is not None:
            early.result()


def start_writeback(descriptor: int, offset: int, length: int) -> None:
    """Ask the kernel to begin writing a range out. Only a hint: errors are ignored."""
    _libc.sync_file_range(descriptor, offset, length, _SYNC_FILE_RANGE_WRITE)


def write_back(descriptor: int) -> None:
    """Write a file's dirty pages and wait; errors are ignored.

    Later writes through a memory mapping then update the file's timestamps, which the kernel
    doesn't do while a page is dirty.
    """
    _libc.sync_file_range(descriptor, 0, 0, _SYNC_FILE_RANGE_ALL)
