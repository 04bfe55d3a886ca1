"""Kernel settings under /proc/sys; those of net/ belong to the calling thread's namespace."""

import os
from collections.abc import Iterator
from contextlib import contextmanager

_ROOT = "/proc/sys/"
_MOST_BYTES = 4096  # the kernel returns no more in one read


def _open(path: str, flags: int) -> int:
    """Open a path below /proc/sys, or an absolute one from `open_sysctl_folder`."""
    whole = os.path.join(_ROOT, path)  # noqa: PTH118 - hot path of container starts
    return os.open(whole, flags | os.O_CLOEXEC)


def read_sysctl(path: str) -> str:
    """Return the value at a path with slashes, such as "net/ipv4/ip_forward"."""
    held = _open(path, os.O_RDONLY)
    try:
        return os.read(held, _MOST_BYTES).decode().strip()
    finally:
        os.close(held)


def write_sysctl(path: str, value: str) -> None:
    held = _open(path, os.O_WRONLY)
    try:
        os.write(held, value.encode())
    finally:
        os.close(held)


@contextmanager
def open_sysctl_folder(path: str) -> Iterator[str]:
    """Open a sysctl directory and yield a path to it that resolves quickly.

    With 500 network namespaces, a lookup below net/ takes a millisecond.
    """
    held = _open(path, os.O_PATH | os.O_DIRECTORY)
    try:
        yield f"/proc/self/fd/{held}"
    finally:
        os.close(held)


def ensure_sysctl(path: str, value: str) -> bool:
    """Write the sysctl if its value differs; return False if it doesn't exist.

    Raises OSError if it differs and can't be written. Reads and writes through one descriptor,
    because lookups slow down with each network namespace that has the same path.
    """
    try:
        held = _open(path, os.O_RDWR)
    except FileNotFoundError:
        return False
    except OSError:  # not writable, but the value may already be correct
        if read_sysctl(path) != value:
            raise
        return True
    try:
        if os.read(held, _MOST_BYTES).decode().strip() != value:
            os.pwrite(held, value.encode(), 0)
    finally:
        os.close(held)
    return True
