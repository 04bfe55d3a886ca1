"""Atomic file writes: write a temporary file, fsync, rename, and fsync the directory."""

import os
import tempfile
from pathlib import Path


def write_all(
    descriptor: int, data: bytes | bytearray | memoryview, offset: int | None = None
) -> None:
    """Write all of `data`, at `offset` if given, retrying short writes (as on a full disk)."""
    remaining = memoryview(data)
    while remaining:
        if offset is None:
            remaining = remaining[os.write(descriptor, remaining) :]
        else:
            written = os.pwrite(descriptor, remaining, offset)
            remaining = remaining[written:]
            offset = offset + written


def is_special_file(path: Path) -> bool:
    """Return whether a rename must not replace the path.

    True for an existing path that is not a regular file, such as a device, pipe or directory, and
    for a symlink under /dev or /proc, such as /dev/stdout.
    """
    names_descriptor = path.is_symlink() and str(path).startswith(("/dev/", "/proc/"))
    return names_descriptor or (path.exists() and not path.is_file())


def write_atomic(path: Path, data: bytes, *, mode: int = 0o600, durable: bool = True) -> None:
    """Replace `path` with `data`; after a crash it holds the old bytes or the new, never a mix.

    `durable=False` skips the fsyncs, for files that are recreated after a restart.
    """
    descriptor, temporary = tempfile.mkstemp(dir=path.parent, prefix=f".{path.name}.")
    try:
        with os.fdopen(descriptor, "wb") as out:
            out.write(data)
            out.flush()
            os.fchmod(out.fileno(), mode)
            if durable:
                os.fsync(out.fileno())
        os.rename(temporary, path)  # noqa: PTH104 - both ends are in one directory
    except BaseException:
        Path(temporary).unlink(missing_ok=True)
        raise
    if durable:
        fsync_dir(path.parent)


def fsync_dir(path: Path) -> None:
    """Make renames and unlinks in `path` durable."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
