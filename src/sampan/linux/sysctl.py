"""Kernel settings under /proc/sys; those of net/ belong to the calling thread's namespace."""

import os
from collections.abc import Iterator
from contextlib import contextmanager

_ROOT = "/proc/sys/"
_MAX_READ_BYTES = 4096  # the kernel returns no more in one read


def _open(path: str, flags: int) -> int:
    """Open a path below /proc/sys, or an absolute one from `open_sysctl_directory`."""
    full_path = os.path.join(_ROOT, path)  # noqa: PTH118 - hot path of container starts
    return os.open(full_path, flags | os.O_CLOEXEC)


def read_sysctl(path: str) -> str:
    """Return the value at a path with slashes, such as "net/ipv4/ip_forward"."""
    fd = _open(path, os.O_RDONLY)
    try:
        return os.read(fd, _MAX_READ_BYTES).decode().strip()
    finally:
        os.close(fd)


def write_sysctl(path: str, value: str) -> None:
    fd = _open(path, os.O_WRONLY)
    try:
        os.write(fd, value.encode())
    finally:
        os.close(fd)


@contextmanager
def open_sysctl_directory(path: str) -> Iterator[str]:
    """Open a sysctl directory and yield a path to it that resolves quickly.

    With 500 network namespaces, a lookup below net/ takes a millisecond.
    """
    fd = _open(path, os.O_PATH | os.O_DIRECTORY)
    try:
        yield f"/proc/self/fd/{fd}"
    finally:
        os.close(fd)


def ensure_sysctl(path: str, value: str) -> bool:
    """Write the sysctl if its value differs; return False if it doesn't exist.

    Raises OSError if it differs and can't be written. Reads and writes through one descriptor,
    because lookups slow down with each network namespace that has the same path.
    """
    try:
        fd = _open(path, os.O_RDWR)
    except FileNotFoundError:
        return False
    except OSError:  # not writable, but the value may already be correct
        if read_sysctl(path) != value:
            raise
        return True
    try:
        if os.read(fd, _MAX_READ_BYTES).decode().strip() != value:
            os.pwrite(fd, value.encode(), 0)
    finally:
        os.close(fd)
    return True
