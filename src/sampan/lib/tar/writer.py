"""Write reproducible tar archives.

Headers are ustar, preceded by PAX records where needed (long or non-ASCII names, large numbers,
fractional seconds, xattrs). Files with a sparse map are written as PAX 1.0 sparse files, so holes
take no space. Access and change times, user names and process ids are omitted, so equal input gives
equal bytes.
"""

import os
from functools import lru_cache
from typing import Protocol

from sampan.errors import InvalidArgument
from sampan.lib.tar.pax import sum_bytes
from sampan.lib.tar.reader import BLOCK, CHUNK, XATTR_PREFIX, Bytes, Readable, TarEntry, TarKind
from sampan.lib.units import NANOS

_MAX_OCTAL_7 = 0o7777777
_MAX_OCTAL_11 = 0o77777777777


class Writable(Protocol):
    def write(self, data: Bytes, /) -> object: ...


class TarWriter:
    """Writes members in the order added; `finish` writes the end-of-archive marker."""

    def __init__(self, out: Writable) -> None:
        self._out = out
        self.member_count = 0
        self.file_bytes = 0

    def add(self, entry: TarEntry, data: Readable | None = None) -> None:
        """Write one member, and count it in `member_count` and `file_bytes`.

        Exactly `size_bytes` are taken from `data`; without `data`, only the header is written. If
        the file shrinks while it is read, it is padded with zeros, because the header is already
        written. For a sparse file, `data` must contain only the data runs.
        """
        self.member_count += 1
        self.file_bytes += entry.size_bytes if entry.kind is TarKind.REGULAR else 0
        if data is not None and entry.sparse is not None:
            runs = _encode_sparse_map(entry.sparse)
            stored = sum(length for _, length in entry.sparse)
            self._out.write(encode_header(entry, stored=len(runs) + stored))
            self._out.write(runs)
            self._copy(data, stored)
            return
        self._out.write(encode_header(entry))
        if data is not None and entry.kind is TarKind.REGULAR and entry.size_bytes:
            self._copy(data, entry.size_bytes)

    def add_bytes(self, entry: TarEntry, data: bytes) -> None:
        """Write a member from memory, without updating `member_count` or `file_bytes`.

        Raises InvalidArgument if `entry.size_bytes` differs from the length of `data`.
        """
        if entry.size_bytes != len(data):
            raise InvalidArgument("archive/tar: size doesn't match the data")
        self._out.write(encode_header(entry))
        self._out.write(data + bytes(-len(data) % BLOCK))

    def finish(self) -> None:
        self._out.write(bytes(2 * BLOCK))

    def _copy(self, data: Readable, size: int) -> None:
        """Write exactly `size` bytes of `data`, zero-filled if it is short, and the padding."""
        remaining = size
        while remaining:
            chunk = data.read(min(remaining, CHUNK)) or bytes(min(remaining, CHUNK))
            self._out.write(chunk)
            remaining -= len(chunk)
        if size % BLOCK:
            self._out.write(bytes(-size % BLOCK))


def encode_header(entry: TarEntry, *, stored: int | None = None) -> bytes:
    """Return an entry's header block, with PAX blocks in front if needed.

    `stored` is the size of a sparse file's data in the archive, including its map.
    """
    records: dict[str, bytes] = {}
    if stored is not None:
        records |= {"GNU.sparse.major": b"1", "GNU.sparse.minor": b"0"}
        records["GNU.sparse.realsize"] = b"%d" % entry.size_bytes
    name, prefix = _split_name(entry, records)
    link = os.fsencode(entry.link) if entry.link else b""
    if len(link) > 100 or not link.isascii():
        records["linkpath"] = link
        link = link[:100]
    seconds, nanos = divmod(entry.mtime_ns, NANOS)
    if nanos or not 0 <= seconds <= _MAX_OCTAL_11:
        records["mtime"] = _format_seconds(entry.mtime_ns)
        seconds = min(max(seconds, 0), _MAX_OCTAL_11)
    size = entry.size_bytes if stored is None else stored
    uid = entry.uid
    gid = entry.gid
    size = size if entry.kind is TarKind.REGULAR else 0
    if uid | gid | size > _MAX_OCTAL_7:
        uid = _fit_number(records, "uid", uid, _MAX_OCTAL_7)
        gid = _fit_number(records, "gid", gid, _MAX_OCTAL_7)
        size = _fit_number(records, "size", size, _MAX_OCTAL_11)
    for key in entry.xattrs:
        records[XATTR_PREFIX + key] = entry.xattrs[key]
    block = _encode_block(
        name,
        entry.kind.value,
        prefix=prefix,
        mode=entry.mode & 0o7777,
        owner=(uid, gid),
        size=size,
        mtime=seconds,
        link=link,
        device=entry.device,
    )
    if not records:
        return block
    return _encode_pax(name, records) + block


def _encode_sparse_map(runs: tuple[tuple[int, int], ...]) -> bytes:
    """Encode a PAX 1.0 sparse map as decimal lines (count, then pairs), padded to a block."""
    numbers = [len(runs), *(number for run in runs for number in run)]
    text = b"".join(b"%d\n" % number for number in numbers)
    return text + bytes(-len(text) % BLOCK)


def _split_name(entry: TarEntry, records: dict[str, bytes]) -> tuple[bytes, bytes]:
    """Return the name and prefix fields; a directory's name gets a trailing slash.

    If the name is not ASCII or doesn't fit, truncates it and adds the full `path` to `records`.
    """
    name = os.fsencode(entry.name)
    if entry.kind is TarKind.DIRECTORY and not name.endswith(b"/"):
        name += b"/"
    if not name.isascii():
        records["path"] = name
        return name[:100], b""
    if len(name) <= 100:
        return name, b""
    cut = name.rfind(b"/", 0, 156)
    rest = name[cut + 1 :]
    if cut > 0 and 0 < len(rest) <= 100:
        return rest, name[:cut]
    records["path"] = name
    return name[:100], b""


def _format_seconds(mtime_ns: int) -> bytes:
    """Format the time as decimal seconds for a PAX record."""
    seconds, nanos = divmod(abs(mtime_ns), NANOS)
    text = f"{seconds}.{nanos:09d}".rstrip("0").rstrip(".")
    return (f"-{text}" if mtime_ns < 0 else text).encode()


def _fit_number(records: dict[str, bytes], key: str, value: int, limit: int) -> int:
    """Return `value` if it fits its field; otherwise add it to `records` and return 0."""
    if value <= limit:
        return value
    records[key] = b"%d" % value
    return 0


def _encode_pax(name: bytes, records: dict[str, bytes]) -> bytes:
    """Encode a PAX header block named `PaxHeaders.0/BASENAME`, and its sorted, padded records."""
    body = b"".join(_encode_record(key, records[key]) for key in sorted(records))
    header_name = b"PaxHeaders.0/" + name.rstrip(b"/").rpartition(b"/")[2]
    block = _encode_block(header_name[:100], b"x", size=len(body))
    return block + body + bytes(-len(body) % BLOCK)


def _encode_record(key: str, value: bytes) -> bytes:
    r"""Encode `length key=value\n`, where the length counts its own digits."""
    rest = b" " + os.fsencode(key) + b"=" + value + b"\n"
    size = len(rest) + len(str(len(rest)))
    if len(str(size)) + len(rest) != size:
        size = len(rest) + len(str(size))
    return b"%d" % size + rest


def _encode_block(
    name: bytes,
    flag: bytes,
    *,
    prefix: bytes = b"",
    mode: int = 0o644,
    owner: tuple[int, int] = (0, 0),
    size: int = 0,
    mtime: int = 0,
    link: bytes = b"",
    device: tuple[int, int] = (0, 0),
) -> bytes:
    """Encode one 512-byte ustar header block with its checksum."""
    start = b"%s%07o\0%07o\0%07o\0%011o\0%011o\0" % (
        name.ljust(100, b"\0"), mode, *owner, size, mtime,
    )  # fmt: skip
    end, end_sum = _encode_block_end(flag, link, device, prefix)
    return start + b"%06o\0 " % (sum_bytes(start) + end_sum) + end


@lru_cache(256)  # most regular files and directories share these fields
def _encode_block_end(
    flag: bytes, link: bytes, device: tuple[int, int], prefix: bytes
) -> tuple[bytes, int]:
    """Return the header's bytes after the checksum, and their sum plus its eight spaces."""
    end = b"%s%sustar\x0000%s%07o\0%07o\0%s" % (
        flag, link.ljust(100, b"\0"), bytes(64), *device, prefix.ljust(167, b"\0"),
    )  # fmt: skip
    return end, sum_bytes(end) + 8 * ord(" ")
