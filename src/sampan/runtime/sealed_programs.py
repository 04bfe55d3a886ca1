"""OCI runtimes in sealed memory files.

A container process could overwrite the runtime through /proc/<pid>/exe (CVE-2019-5736). To prevent
that, crun mounts its binary read-only, opens it, unmounts it and re-executes itself on every call,
which is half the time of a short call. crun skips this when it runs from a fully sealed memfd,
which its cloned_binary.c allows to be shared. One memfd is created per binary, recreated when the
binary changes, and passed to every monitor.

If no such file can be created (vm.memfd_noexec), or the binary's label matters (SELinux), the
runtime runs from disk and protects itself.
"""

import fcntl
import os
from contextlib import suppress
from pathlib import Path

from sampan.lib.atomicfile import write_all
from sampan.linux import libc

SELINUX_ENFORCE_FILE = Path("/sys/fs/selinux/enforce")
_ELF_MAGIC = b"\x7fELF"


class SealedPrograms:
    """A cache of sealed programs by path, open until `close`. Not thread-safe."""

    def __init__(self, selinux: Path = SELINUX_ENFORCE_FILE) -> None:
        self._selinux = selinux
        self._cache: dict[str, tuple[tuple[int, ...], int | None]] = {}

    def find_sealed_fd(self, path: str) -> int | None:
        """Return the cached descriptor of a sealed copy of crun; the cache owns it.

        A changed binary is copied again, which closes the old descriptor. Returns None for other
        runtimes, with SELinux, or on failure.
        """
        if not Path(path).name.startswith("crun"):  # others may need files next to their binary
            return None
        try:
            file_stat = os.stat(path)  # noqa: PTH116 - `path` is a str
        except OSError:
            return None
        version = (file_stat.st_dev, file_stat.st_ino, file_stat.st_size, file_stat.st_mtime_ns)
        cached = self._cache.get(path)
        if cached is None or cached[0] != version:
            self._evict(path)
            cached = self._cache[path] = (
                version,
                None if self._selinux.exists() else _create_sealed_copy(path),
            )
        return cached[1]

    def close(self) -> None:
        """Close all cached descriptors, and empty the cache."""
        for path in list(self._cache):
            self._evict(path)

    def _evict(self, path: str) -> None:
        """Drop the path's cache entry, if any, and close its descriptor."""
        _, fd = self._cache.pop(path, ((), None))
        if fd is not None:
            os.close(fd)


def _create_sealed_copy(path: str) -> int | None:
    """Return a read-only descriptor of a sealed copy of an ELF program; None on failure."""
    try:
        program = Path(path).read_bytes()
        if not program.startswith(_ELF_MAGIC):
            return None
        writable_fd = _create_memfd(Path(path).name)
    except OSError:
        return None
    try:
        write_all(writable_fd, program)
        fcntl.fcntl(writable_fd, libc.F_ADD_SEALS, libc.ALL_SEALS)
        # A file that is open for writing can't be executed, even if it is sealed.
        return os.open(f"/proc/self/fd/{writable_fd}", os.O_RDONLY | os.O_CLOEXEC)
    except OSError:
        return None
    finally:
        os.close(writable_fd)


def _create_memfd(name: str) -> int:
    """Create an executable memfd, without MFD_EXEC if the kernel rejects that flag."""
    with suppress(OSError):  # EINVAL: a kernel before 6.3, where all are executable
        return libc.memfd_create(name, libc.MFD_EXEC)
    return libc.memfd_create(name)
