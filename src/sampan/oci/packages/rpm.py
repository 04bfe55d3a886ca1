"""The database of rpm: headers of installed packages, in one of three formats.

    rpmdb.sqlite   SQLite: Fedora, RHEL since 9      Packages.db   SUSE's own (ndb)
    Packages       Berkeley DB, a hash: RHEL up to 8 and its relatives, Amazon Linux 2

A header is two counts, an index and its data; an index entry has a tag, type, offset and count.
"""

import sqlite3
import struct
from collections.abc import Iterator
from contextlib import closing, suppress

from sampan.oci.packages.package import Package

_INDEX_ENTRY = struct.Struct(">IIII")
_HEADER_COUNTS = struct.Struct(">II")
_TAG_NAME = 1000
_TAG_VERSION = 1001
_TAG_RELEASE = 1002
_TAG_EPOCH = 1003
_TAG_LICENSE = 1014
_TAG_ARCH = 1022
_TAG_SOURCERPM = 1044
_TYPE_INT32 = 4
_TYPE_STRING = 6
_TYPE_I18NSTRING = 9
_SQLITE_MAGIC = b"SQLite format 3\0"
_HAS_PACKAGES_TABLE_SQL = "SELECT 1 FROM sqlite_master WHERE type = 'table' AND name = 'Packages'"
_NDB_MAGIC = b"RpmP"
_SLOT_MAGIC = b"Slot"
_BLOB_MAGIC = b"BlbS"
_PAGE_BYTES = 4096
_BLOCK_BYTES = 16
_SLOT_BYTES = 16
_HASH_MAGIC = 0x061561  # Berkeley DB; see dbinc/db_page.h
_PAGE_HEADER = "8x4x4xIHHxB"  # next page, entries, end of its data, type
_HASH_PAGE_TYPES = {2, 13}
_OVERFLOW_PAGE_TYPE = 7
# a value is inline, or on overflow pages
_H_KEYDATA = 1
_H_OFFPAGE = 3


def read_rpm(data: bytes, source: str) -> Iterator[Package]:
    """Yield the packages in an rpm database of any format; `source` is the file's path.

    Versions are `[epoch:]version-release`. Entries without a name, and gpg-pubkey, are skipped.
    """
    if data.startswith(_SQLITE_MAGIC):
        headers = _read_sqlite(data)
    else:
        headers = _read_ndb(data) if data.startswith(_NDB_MAGIC) else _read_berkeley(data)
    for header in headers:
        fields = _read_header(header)
        name = str(fields.get(_TAG_NAME, ""))
        if not name or name == "gpg-pubkey":
            continue
        version = f"{fields.get(_TAG_VERSION, '')}-{fields.get(_TAG_RELEASE, '')}"
        epoch = fields.get(_TAG_EPOCH)
        yield Package(
            "rpm",
            name,
            f"{epoch}:{version}" if epoch else version,
            str(fields.get(_TAG_LICENSE, "")),
            str(fields.get(_TAG_ARCH, "")),
            source,
            origin=str(fields.get(_TAG_SOURCERPM, "")).rsplit("-", 2)[0],
        )


def _read_sqlite(data: bytes) -> Iterator[bytes]:
    """Yield the package headers in an rpm database in SQLite format; stop at any error."""
    without_wal = data[:18] + b"\x01\x01" + data[20:]  # disable WAL mode, which needs a file
    with closing(sqlite3.connect(":memory:")) as connection, suppress(sqlite3.Error):
        connection.deserialize(without_wal)
        # A view could be infinite.
        if connection.execute(_HAS_PACKAGES_TABLE_SQL).fetchone() is None:
            return
        for (blob,) in connection.execute("SELECT blob FROM Packages ORDER BY hnum"):
            if isinstance(blob, bytes):
                yield blob


def _read_ndb(data: bytes) -> Iterator[bytes]:
    """Yield the package headers in an rpm database in NDB format."""
    if len(data) < 2 * _SLOT_BYTES:
        return
    pages = int.from_bytes(data[12:16], "little")
    end = min(pages * _PAGE_BYTES, len(data) - _SLOT_BYTES + 1)
    for offset in range(2 * _SLOT_BYTES, end, _SLOT_BYTES):
        magic, index, block, _count = struct.unpack_from("<4sIII", data, offset)
        start = block * _BLOCK_BYTES
        if magic == _SLOT_MAGIC and index and data[start : start + 4] == _BLOB_MAGIC:
            size = int.from_bytes(data[start + 12 : start + 16], "little")
            yield data[start + 16 : start + 16 + size]


def _read_berkeley(data: bytes) -> Iterator[bytes]:
    """Yield the readable values of a Berkeley DB hash file."""
    order = next(
        (
            byte_order
            for byte_order in "<>"
            if data[12:16] == struct.pack(f"{byte_order}I", _HASH_MAGIC)
        ),
        "",
    )
    if not order or len(data) < _PAGE_BYTES // 8:
        return
    (page_size,) = struct.unpack_from(f"{order}I", data, 20)
    header = struct.Struct(order + _PAGE_HEADER)
    for start in (
        range(page_size, len(data) - page_size + 1, page_size)
        if page_size >= _PAGE_BYTES // 8
        else ()
    ):
        page = data[start : start + page_size]
        _, count, _, kind = header.unpack_from(page)
        if kind not in _HASH_PAGE_TYPES or header.size + 2 * count > page_size:
            continue
        offsets = struct.unpack_from(f"{order}{count}H", page, header.size)
        # The offsets alternate between keys and values.
        for key_offset, value_offset in zip(offsets[::2], offsets[1::2], strict=False):
            if page[value_offset : value_offset + 1] == bytes([_H_KEYDATA]):
                yield page[value_offset + 1 : key_offset]
            elif (
                page[value_offset : value_offset + 1] == bytes([_H_OFFPAGE])
                and value_offset + 12 <= page_size
            ):
                page_number, length = struct.unpack_from(f"{order}II", page, value_offset + 4)
                yield _join_pages(data, header, page_size, page_number, length)


def _join_pages(
    data: bytes, header: struct.Struct, page_size: int, page_number: int, length: int
) -> bytes:
    """Join a value that spans several overflow pages, up to `length` bytes.

    A damaged or truncated page chain gives a shorter value.
    """
    joined = bytearray()
    while page_number and len(joined) < length and (page_number + 1) * page_size <= len(data):
        start = page_number * page_size
        page_number, _, end, kind = header.unpack_from(data, start)
        if kind != _OVERFLOW_PAGE_TYPE:
            break
        joined += data[
            start + header.size : start + (page_size if page_number else header.size + end)
        ]
        if not end and not page_number:
            break
    return bytes(joined[:length])


def _read_header(header: bytes) -> dict[int, str | int]:
    """Return an rpm header's int32 and string fields by tag, up to the first corrupt entry."""
    values: dict[int, str | int] = {}
    with suppress(struct.error):
        count, _size = _HEADER_COUNTS.unpack_from(header)
        data_start = _HEADER_COUNTS.size + count * _INDEX_ENTRY.size
        for position in range(_HEADER_COUNTS.size, min(data_start, len(header)), _INDEX_ENTRY.size):
            tag, kind, offset, _ = _INDEX_ENTRY.unpack_from(header, position)
            if kind == _TYPE_INT32:
                (values[tag],) = struct.unpack_from(">i", header, data_start + offset)
            elif kind in {_TYPE_STRING, _TYPE_I18NSTRING}:
                end = header.find(b"\0", data_start + offset)
                values[tag] = header[data_start + offset : end].decode("utf-8", "replace")
    return values
