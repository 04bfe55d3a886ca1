"""Tar archives as streams: one pass, no seeking, bounded memory.

Read: ustar, GNU (long names, sparse files, base-256 numbers) and PAX (also the three PAX sparse
formats, xattrs as SCHILY.xattr.*). Global PAX headers are skipped, as in Docker.

    reader = TarReader(source)
    for entry in reader:            # advancing discards the previous entry's unread data
        reader.copy_to(descriptor)  # or reader.read(n)

The reader does not sanitize names: they may be absolute or contain "..". The code that extracts
must check them (store/trees/extractor.py). Names are str with surrogate escapes. Error messages are
those of Go's archive/tar, which Docker's clients show. As in Go, an archive may end after any
entry, even without padding. Writing is in lib/tar/writer.py.
"""

import os
import struct
from collections.abc import Iterator
from enum import Enum
from typing import Protocol

import msgspec

from sampan.lib.atomicfile import write_all
from sampan.lib.tar import sparse_maps
from sampan.lib.tar.pax import (
    CorruptTar,
    parse_number,
    parse_pax_number,
    parse_pax_records,
    parse_pax_time_ns,
    raise_invalid_header,
    sum_bytes,
)

__all__ = [
    "BLOCK",
    "CHUNK",
    "XATTR_PREFIX",
    "Bytes",
    "CorruptTar",
    "Readable",
    "TarEntry",
    "TarKind",
    "TarReader",
    "UnexpectedEof",
]

BLOCK = 512
CHUNK = 256 << 10
MAX_EXTENDED_HEADER_BYTES = 1 << 20  # one long name or one set of PAX records, as in Go
MAX_ENTRY_BYTES = 1 << 62

XATTR_PREFIX = "SCHILY.xattr."
_HEADER = struct.Struct("100s8s8s8s12s12s8s1s100s8s32s32s8s8s155s12s")
_ZERO_BLOCK = bytes(BLOCK)


class TarKind(Enum):
    """The type of a tar entry; the values are tar's type flags."""

    REGULAR = b"0"
    HARD_LINK = b"1"
    SYMLINK = b"2"
    CHARACTER = b"3"
    BLOCK_DEVICE = b"4"
    DIRECTORY = b"5"
    FIFO = b"6"
    UNKNOWN = b"?"

    __hash__ = object.__hash__  # faster than Enum's, which is written in Python


_KINDS = {kind.value: kind for kind in TarKind} | {
    b"\0": TarKind.REGULAR,
    b"7": TarKind.REGULAR,
    b"S": TarKind.REGULAR,
}
_HEADER_ONLY_KINDS = frozenset(
    {
        TarKind.HARD_LINK,
        TarKind.SYMLINK,
        TarKind.CHARACTER,
        TarKind.BLOCK_DEVICE,
        TarKind.DIRECTORY,
        TarKind.FIFO,
    }
)


class UnexpectedEof(CorruptTar):
    def __init__(self) -> None:
        super().__init__("unexpected EOF")


Bytes = bytes | memoryview


class Readable(Protocol):
    def read(self, size: int, /) -> Bytes:
        """Return at most `size` bytes; only an empty result means the end."""
        ...


class TarEntry(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """One member. `size_bytes` is the file's size; a sparse file's data is less."""

    name: str
    kind: TarKind = TarKind.REGULAR
    mode: int = 0o644
    uid: int = 0
    gid: int = 0
    size_bytes: int = 0
    mtime_ns: int = 0
    link: str = ""
    device: tuple[int, int] = (0, 0)
    xattrs: dict[str, bytes] = {}
    sparse: tuple[tuple[int, int], ...] | None = None


class TarReader:
    """Iterates over entries; `read` and `copy_to` return the current entry's data.

    Raises CorruptTar for a malformed or truncated archive.
    """

    def __init__(self, source: Readable) -> None:
        self._source = source
        self._buffer = memoryview(b"")
        self._offset = 0
        self._remaining = 0  # data bytes of this entry not yet returned
        self._padding = 0
        self._entry: TarEntry | None = None

    def __iter__(self) -> Iterator[TarEntry]:
        while (entry := self._read_entry()) is not None:
            yield entry

    def read(self, size: int = CHUNK) -> memoryview:
        """Return up to `size` bytes of the entry's data; empty at its end. Raises UnexpectedEof."""
        size = min(size, self._remaining)
        if size == 0:
            return memoryview(b"")
        if self._offset == len(self._buffer):
            self._refill()
        chunk = self._buffer[self._offset : self._offset + size]
        self._offset += len(chunk)
        self._remaining -= len(chunk)
        return chunk

    def read_all(self, limit: int) -> bytes:
        """Return all data of a small entry. Raises CorruptTar if it is longer than `limit`."""
        if self._remaining > limit:
            raise CorruptTar(f"archive member of {self._remaining} bytes is too long")
        return b"".join(self._read_chunks())

    def copy_to(self, descriptor: int) -> None:
        """Write the data to an open, empty file; holes of sparse files are preserved."""
        entry = self._entry
        if entry is not None and entry.sparse is not None:
            self._copy_sparse(descriptor, entry)
            return
        while self._remaining:
            write_all(descriptor, self.read())

    def drain(self) -> None:
        """Read the source to its end, because a digest also covers data after the archive."""
        while self._source.read(CHUNK):
            pass

    def _copy_sparse(self, descriptor: int, entry: TarEntry) -> None:
        """Set the file's size, and write each data run at its offset. Raises UnexpectedEof."""
        assert entry.sparse is not None
        os.ftruncate(descriptor, entry.size_bytes)
        for offset, length in entry.sparse:
            end = offset + length
            while offset < end:
                chunk = self.read(end - offset)
                if not chunk:
                    raise UnexpectedEof
                write_all(descriptor, chunk, offset)
                offset += len(chunk)

    def _read_chunks(self) -> Iterator[bytes]:
        while self._remaining:
            yield bytes(self.read())

    def _refill(self) -> None:
        """Replace the buffer with the source's next chunk. Raises UnexpectedEof at its end."""
        data = self._source.read(CHUNK)
        if not data:
            raise UnexpectedEof
        self._buffer = memoryview(data)
        self._offset = 0

    def _skip(self, size: int) -> None:
        """Discard `size` bytes of the archive. Raises UnexpectedEof."""
        while size:
            if self._offset == len(self._buffer):
                self._refill()
            step = min(size, len(self._buffer) - self._offset)
            self._offset += step
            size -= step

    def _read_block(self) -> bytes | None:
        """Return the next 512 bytes; None at EOF. Raises UnexpectedEof for a partial block."""
        start = self._offset
        if len(self._buffer) - start >= BLOCK:
            self._offset = start + BLOCK
            return bytes(self._buffer[start : self._offset])
        block = bytes(self._buffer[start:])
        self._offset = len(self._buffer)
        while len(block) < BLOCK:
            data = self._source.read(CHUNK)
            if not data:
                if block:
                    raise UnexpectedEof
                return None
            missing = BLOCK - len(block)
            block += data[:missing]
            self._buffer = memoryview(data)
            self._offset = min(missing, len(data))
        return block

    def _read_extended_header(self, size: int) -> bytes:
        """Read a long name or PAX records, and skip the padding. Raises CorruptTar above 1 MiB."""
        if size > MAX_EXTENDED_HEADER_BYTES:
            raise_invalid_header()
        self._remaining = size
        data = b"".join(self._read_chunks())
        self._skip(-size % BLOCK)
        return data

    def _read_entry(self) -> TarEntry | None:
        """Skip the current entry's remaining data; return the next entry, or None at the end.

        One zero block or EOF ends the archive. Applies preceding PAX records and GNU long names.
        Raises CorruptTar.
        """
        remaining = self._remaining
        padding = self._padding
        self._remaining = self._padding = 0
        self._skip(remaining)
        try:
            self._skip(padding)
        except UnexpectedEof:  # the docker CLI's build contexts may end right after the last data
            return None
        records: dict[str, bytes] = {}
        long_names: dict[str, bytes] = {}  # GNU's
        while True:
            header = self._read_block()
            if header is None or header == _ZERO_BLOCK:
                return None
            fields = _unpack_header(header)
            flag = fields[7]
            size = parse_number(fields[4])
            if not 0 <= size < MAX_ENTRY_BYTES:
                raise_invalid_header()
            if flag == b"x":
                records = parse_pax_records(
                    self._read_extended_header(size)
                )  # a second one replaces the first
            elif flag == b"g":
                self._read_extended_header(size)
            elif flag == b"L":
                long_names["path"] = self._read_extended_header(size).partition(b"\0")[0]
            elif flag == b"K":
                long_names["linkpath"] = self._read_extended_header(size).partition(b"\0")[0]
            else:
                return self._begin_entry(header, fields, size, records | long_names)

    def _begin_entry(
        self, header: bytes, fields: tuple[bytes, ...], size: int, records: dict[str, bytes]
    ) -> TarEntry:
        """Build the entry from its header and PAX `records`, and prepare to read its data."""
        if records:
            size = parse_pax_number(records, "size", size)
        entry = _make_entry(fields, size, records)
        sparse = self._read_sparse_map(header, records)
        stored = 0 if entry.kind in _HEADER_ONLY_KINDS else size
        if sparse is not None:
            consumed, real_size, runs = sparse
            stored -= consumed
            sparse_maps.check_runs(runs, real_size, stored, raise_invalid_header)
            entry = msgspec.structs.replace(entry, size_bytes=real_size, sparse=runs)
        self._remaining = stored
        self._padding = 0 if entry.kind in _HEADER_ONLY_KINDS else -size % BLOCK
        self._entry = entry
        return entry

    def _read_sparse_map(
        self, header: bytes, records: dict[str, bytes]
    ) -> tuple[int, int, tuple[tuple[int, int], ...]] | None:
        """Return the map's length in the data, the file's size and its runs; None if not sparse."""
        if header[156:157] == b"S":
            return sparse_maps.read_old_gnu(header, self._require_block, parse_number)
        if not any(key.startswith("GNU.sparse.") for key in records):
            return None
        try:
            return sparse_maps.read_pax(records, self._require_block)
        except (ValueError, KeyError):
            raise_invalid_header()

    def _require_block(self) -> bytes:
        """Return the next 512 bytes. Raises UnexpectedEof at the end of the source."""
        block = self._read_block()
        if block is None:
            raise UnexpectedEof
        return block


def _unpack_header(header: bytes) -> tuple[bytes, ...]:
    """Split a tar header into its fields.

    Raises CorruptTar for a wrong checksum. Accepts both the unsigned and the signed checksum.
    """
    fields: tuple[bytes, ...] = _HEADER.unpack(header)
    stored = parse_number(fields[6])
    if sum_bytes(header) - sum(header[148:156]) + 256 != stored:
        signed = sum(byte - 256 if byte > 127 else byte for byte in header)
        checksum_field_sum = sum(byte - 256 if byte > 127 else byte for byte in header[148:156])
        if signed - checksum_field_sum + 256 != stored:
            raise_invalid_header()
    return fields


def _make_entry(fields: tuple[bytes, ...], size: int, records: dict[str, bytes]) -> TarEntry:
    """Build a tar entry from a header's fields, overridden by the PAX `records`.

    An old-style regular file whose name ends with "/" is a directory. Kinds without data get size
    0. Raises CorruptTar for an invalid number.
    """
    name = fields[0].partition(b"\0")[0]
    if fields[14][0] and fields[9].startswith(b"ustar\0"):  # the prefix is POSIX only
        name = fields[14].partition(b"\0")[0] + b"/" + name
    kind = _KINDS.get(fields[7], TarKind.UNKNOWN)
    link = fields[8].partition(b"\0")[0]
    uid = parse_number(fields[2])
    gid = parse_number(fields[3])
    mtime_ns = parse_number(fields[5]) * 1_000_000_000
    xattrs: dict[str, bytes] = {}
    if records:
        name = records.get("path", name)
        link = records.get("linkpath", link)
        name = records.get("GNU.sparse.name", name)
        uid = parse_pax_number(records, "uid", uid)
        gid = parse_pax_number(records, "gid", gid)
        if "mtime" in records:
            mtime_ns = parse_pax_time_ns(records["mtime"])
        for key, value in records.items():
            if key.startswith(XATTR_PREFIX):
                xattrs[key[len(XATTR_PREFIX) :]] = value
    if kind is TarKind.REGULAR and fields[7] == b"\0" and name.endswith(b"/"):
        kind = TarKind.DIRECTORY  # how the oldest tars marked them
    return TarEntry(
        name=os.fsdecode(name),
        kind=kind,
        mode=parse_number(fields[1]) & 0o7777,
        uid=uid,
        gid=gid,
        size_bytes=0 if kind in _HEADER_ONLY_KINDS else size,
        mtime_ns=mtime_ns,
        link=os.fsdecode(link),
        device=(parse_number(fields[12]), parse_number(fields[13])),
        xattrs=xattrs,
    )
