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

SELINUX = Path("/sys/fs/selinux/enforce")
_ELF = b"\x7fELF"


class SealedPrograms:
    """A cache of sealed programs by path, open until `close`. Not thread-safe."""

    def __init__(self, selinux: Path = SELINUX) -> None:
        self._selinux = selinux
        self._kept: dict[str, tuple[tuple[int, ...], int | None]] = {}

    def descriptor(self, path: str) -> int | None:
        """Return the cached descriptor of a sealed copy of crun; the cache owns it.

        Returns None for other runtimes, with SELinux, or on failure.
        """
        if not Path(path).name.startswith("crun"):  # others may need files next to their binary
            return None
        try:
            file_stat = os.stat(path)  # noqa: PTH116 - `path` is a str
        except OSError:
            return None
        state = (file_stat.st_dev, file_stat.st_ino, file_stat.st_size, file_stat.st_mtime_ns)
        kept = self._kept.get(path)
        if kept is None or kept[0] != state:
            self._drop(path)
            kept = self._kept[path] = (state, None if self._selinux.exists() else _seal(path))
        return kept[1]

    def close(self) -> None:
        for path in list(self._kept):
            self._drop(path)

    def _drop(self, path: str) -> None:
        _, descriptor = self._kept.pop(path, ((), None))
        if descriptor is not None:
            os.close(descriptor)


def _seal(path: str) -> int | None:
    """Return a read-only descriptor of a sealed copy of an ELF program; None on failure."""
    try:
        program = Path(path).read_bytes()
        if not program.startswith(_ELF):
            return None
        writable = _create_memory_file(Path(path).name)
    except OSError:
        return None
    try:
        write_all(writable, program)
        fcntl.fcntl(writable, libc.F_ADD_SEALS, libc.ALL_SEALS)
        # A file that is open for writing can't be executed, even if it is sealed.
        return os.open(f"/proc/self/fd/{writable}", os.O_RDONLY | os.O_CLOEXEC)
    except OSError:
        return None
    finally:
        os.close(writable)


def _create_memory_file(name: str) -> int:
    with suppress(OSError):  # EINVAL: a kernel before 6.3, where all are executable
        return libc.memfd_create(name, libc.MFD_EXEC)
    return libc.memfd_create(name)
