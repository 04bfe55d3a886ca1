"""Save the configs and secrets that Compose copies into a container before it starts.

Both Compose implementations upload them as small archives to `/`. The engine saves the originals in
the container's directory, because the container may modify its copies. All functions block.
"""

import io
import os
import posixpath
import stat
import tarfile
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec

from sampan.lib.atomicfile import write_atomic
from sampan.lib.units import NANOS
from sampan.linux.beneath import open_beneath
from sampan.wire.projects.replacement import InjectedFile

MAX_ARCHIVE_BYTES = 16 << 20  # a larger archive is an ordinary `cp`
_FILENAME = "injected.json"
_MTIME_TOLERANCE_NS = 300 * NANOS


def read_files(container_dir: Path) -> list[InjectedFile]:
    """Return the files saved in a container's directory; empty if there are none."""
    try:
        return msgspec.json.decode(
            (container_dir / _FILENAME).read_bytes(), type=list[InjectedFile]
        )
    except FileNotFoundError:
        return []


def save_files(container_dir: Path, files: Sequence[InjectedFile], *, may_add: bool = True) -> None:
    """Save files atomically, replacing earlier versions; add new paths only if `may_add`.

    Other saved files are retained. If there is nothing to save, nothing is written.
    """
    saved = {file.Path: file for file in read_files(container_dir)}
    if changed := {file.Path: file for file in files if may_add or file.Path in saved}:
        write_atomic(
            container_dir / _FILENAME, msgspec.json.encode(list((saved | changed).values()))
        )


def unpack_files(archive: bytes, owner: tuple[int, int] | None) -> list[InjectedFile]:
    """Return the file of a single-file archive, as Compose sends; empty for other archives.

    Directory entries are ignored. The path is made absolute, and `owner` overrides uid and gid.
    """
    with suppress(tarfile.ReadError), tarfile.open(fileobj=io.BytesIO(archive), mode="r:") as tar:
        members = [member for member in tar if not member.isdir()]
        if len(members) == 1 and members[0].type == tarfile.REGTYPE:
            [member] = members
            uid, gid = owner or (member.uid, member.gid)
            path = posixpath.normpath(f"/{member.name.lstrip('/')}")
            content = archive[member.offset_data : member.offset_data + member.size]
            return [InjectedFile(Path=path, Content=content, Mode=member.mode, Uid=uid, Gid=gid)]
    return []


def pack_file(file: InjectedFile) -> bytes:
    """Return a tar archive of the file, for extraction at `/`, with the current time as mtime."""
    info = tarfile.TarInfo(file.Path.lstrip("/"))
    info.size = len(file.Content)
    info.mtime = int(time.time())
    info.mode = file.Mode
    info.uid = file.Uid
    info.gid = file.Gid
    with tarfile.open(fileobj=(buffer := io.BytesIO()), mode="w") as tar:
        tar.addfile(info, io.BytesIO(file.Content))
    return buffer.getvalue()


def detect_files(upper: Path, created_ns: int, started_ns: int) -> Iterator[InjectedFile]:
    """Detect injected files in the writable layer of a container that has none saved.

    An injected file's mtime is a whole second, as in any archive, and is the time of the copy,
    which preceded a start. The container's own files have fractional or older timestamps. The mtime
    must be within five minutes of the container's creation or start, or of the file's ctime. Only
    regular files up to `MAX_ARCHIVE_BYTES` count. Yields nothing on a file system without
    sub-second timestamps.
    """
    if not upper.stat().st_ctime_ns % NANOS:  # this file system has no sub-second timestamps
        return
    for directory, _, names, dir_fd in os.fwalk(upper):
        for name in names:
            with suppress(FileNotFoundError):
                file_stat = os.lstat(name, dir_fd=dir_fd)
                mtime_ns = file_stat.st_mtime_ns
                path = Path(directory, name).relative_to(upper)
                timestamps = (created_ns, started_ns, file_stat.st_ctime_ns)
                if (
                    stat.S_ISREG(file_stat.st_mode)
                    and file_stat.st_size <= MAX_ARCHIVE_BYTES
                    and not mtime_ns % NANOS
                    and mtime_ns <= (started_ns or mtime_ns) + NANOS
                    and any(
                        abs(timestamp - mtime_ns) < _MTIME_TOLERANCE_NS for timestamp in timestamps
                    )
                ):
                    yield _read_file(upper, str(path))


def _read_file(upper: Path, path: str) -> InjectedFile:
    """Read `path` below `upper`, with its mode and owner, as the injected file `/path`.

    The content is cut at `MAX_ARCHIVE_BYTES`, and is empty unless the file is regular.
    """
    with os.fdopen(open_beneath(upper, path, os.O_RDONLY | os.O_NONBLOCK), "rb") as file:
        file_stat = os.fstat(file.fileno())
        content = file.read(MAX_ARCHIVE_BYTES) if stat.S_ISREG(file_stat.st_mode) else b""
    mode = stat.S_IMODE(file_stat.st_mode)
    uid = file_stat.st_uid
    gid = file_stat.st_gid
    return InjectedFile(Path=f"/{path}", Content=content, Mode=mode, Uid=uid, Gid=gid)
