"""Make the tar entry for a file from its stat result. Pure."""

import os
import stat

from sampan.lib.tarstream import Entry, Kind

_KINDS = {
    stat.S_IFREG: Kind.REGULAR,
    stat.S_IFDIR: Kind.DIRECTORY,
    stat.S_IFLNK: Kind.SYMLINK,
    stat.S_IFCHR: Kind.CHARACTER,
    stat.S_IFBLK: Kind.BLOCK_DEVICE,
    stat.S_IFIFO: Kind.FIFO,
}
NANOS = 1_000_000_000
_DEVICES = frozenset({Kind.CHARACTER, Kind.BLOCK_DEVICE})


def kind_of(found: os.stat_result) -> Kind | None:
    """Return the file's type as a tar entry has it, or None for a socket."""
    return _KINDS.get(stat.S_IFMT(found.st_mode))


def entry_of(
    name: str,
    found: os.stat_result,
    kind: Kind,
    *,
    link: str = "",
    xattrs: dict[str, bytes] | None = None,
    owner: tuple[int, int] | None = None,
    in_seconds: bool = False,
) -> Entry:
    """Return the file's tar entry. `owner` replaces its uid and gid; `in_seconds` cuts its time."""
    uid, gid = owner or (found.st_uid, found.st_gid)
    rdev = found.st_rdev
    return Entry(
        name=name,
        kind=kind,
        mode=stat.S_IMODE(found.st_mode),
        uid=uid,
        gid=gid,
        size_bytes=found.st_size if kind is Kind.REGULAR else 0,
        mtime_ns=found.st_mtime_ns // NANOS * NANOS if in_seconds else found.st_mtime_ns,
        link=link,
        device=(os.major(rdev), os.minor(rdev)) if kind in _DEVICES else (0, 0),
        xattrs=xattrs or {},
    )
