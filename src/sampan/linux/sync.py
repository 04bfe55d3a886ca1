"""Getting bytes to the disk: the calls that the os module lacks."""

import ctypes
import os

_SYNC_FILE_RANGE_WRITE = 2  # <linux/fs.h>
_SYNC_FILE_RANGE_ALL = 7  # what is being written, the rest, and the end of it

_libc = ctypes.CDLL(None, use_errno=True)
_libc.sync_file_range.argtypes = [ctypes.c_int, ctypes.c_int64, ctypes.c_int64, ctypes.c_uint]


def syncfs(descriptor: int) -> None:
    """Write out the whole file system that the descriptor is on, and wait."""
    if _libc.syncfs(ctypes.c_int(descriptor)) < 0:
        number = ctypes.get_errno()
        raise OSError(number, f"syncfs: {os.strerror(number)}")


def start_writeback(descriptor: int, offset: int, length: int) -> None:
    """Ask the kernel to begin writing a range out. Only a hint: its failure means nothing."""
    _libc.sync_file_range(descriptor, offset, length, _SYNC_FILE_RANGE_WRITE)


def write_back(descriptor: int) -> None:
    """Write a file's dirty pages out and wait. Whoever has it mapped and writes to it from now on
    changes its times, which the kernel leaves alone while a page is dirty."""
    _libc.sync_file_range(descriptor, 0, 0, _SYNC_FILE_RANGE_ALL)
