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

_ENTRY = struct.Struct(">IIII")
_COUNTS = struct.Struct(">II")
_NAME, _VERSION, _RELEASE, _EPOCH, _LICENCE, _ARCHITECTURE, _SOURCE = (
    *(1000, 1001, 1002, 1003),
    *(1014, 1022, 1044),
)
_INT32 = 4
_TEXT = 6
_TEXTS = 9
_SQLITE = b"SQLite format 3\0"
_IS_TABLE = "SELECT 1 FROM sqlite_master WHERE type = 'table' AND name = 'Packages'"
_NDB = b"RpmP"
_SLOT = b"Slot"
_BLOB = b"BlbS"
_PAGE = 4096
_BLOCK = 16
_SLOT_SIZE = 16
_HASH = 0x061561  # Berkeley DB; see dbinc/db_page.h
_PAGE_HEADER = "8x4x4xIHHxB"  # next page, entries, end of its data, type
_HASH_PAGES = {2, 13}
_OVERFLOW = 7
_INLINE, _ELSEWHERE = 1, 3  # a value is inline, or on overflow pages


def read_rpm(data: bytes, source: str) -> Iterator[Package]:
    """Yield the packages in an rpm database of any format; `source` is the file's path."""
    if data.startswith(_SQLITE):
        headers = _read_sqlite(data)
    else:
        headers = _read_ndb(data) if data.startswith(_NDB) else _read_berkeley(data)
    for header in headers:
        fields = _read_header(header)
        name = str(fields.get(_NAME, ""))
        if not name or name == "gpg-pubkey":
            continue
        version = f"{fields.get(_VERSION, '')}-{fields.get(_RELEASE, '')}"
        epoch = fields.get(_EPOCH)
        yield Package(
            "rpm",
            name,
            f"{epoch}:{version}" if epoch else version,
            str(fields.get(_LICENCE, "")),
            str(fields.get(_ARCHITECTURE, "")),
            source,
            origin=str(fields.get(_SOURCE, "")).rsplit("-", 2)[0],
        )


def _read_sqlite(data: bytes) -> Iterator[bytes]:
    """Yield the package headers in an rpm database in SQLite format."""
    plain = data[:18] + b"\x01\x01" + data[20:]  # disable WAL mode, which needs a file
    with closing(sqlite3.connect(":memory:")) as connection, suppress(sqlite3.Error):
        connection.deserialize(plain)
        if connection.execute(_IS_TABLE).fetchone() is None:  # a view could be infinite
            return
        for (blob,) in connection.execute("SELECT blob FROM Packages ORDER BY hnum"):
            if isinstance(blob, bytes):
                yield blob


def _read_ndb(data: bytes) -> Iterator[bytes]:
    """Yield the package headers in an rpm database in NDB format."""
    if len(data) < 2 * _SLOT_SIZE:
        return
    pages = int.from_bytes(data[12:16], "little")
    end = min(pages * _PAGE, len(data) - _SLOT_SIZE + 1)
    for at in range(2 * _SLOT_SIZE, end, _SLOT_SIZE):
        magic, index, block, _count = struct.unpack_from("<4sIII", data, at)
        start = block * _BLOCK
        if magic == _SLOT and index and data[start : start + 4] == _BLOB:
            size = int.from_bytes(data[start + 12 : start + 16], "little")
            yield data[start + 16 : start + 16 + size]


def _read_berkeley(data: bytes) -> Iterator[bytes]:
    """Yield the readable values of a Berkeley DB hash file."""
    order = next(
        (byte_order for byte_order in "<>" if data[12:16] == struct.pack(f"{byte_order}I", _HASH)),
        "",
    )
    if not order or len(data) < _PAGE // 8:
        return
    (size,) = struct.unpack_from(f"{order}I", data, 20)
    header = struct.Struct(order + _PAGE_HEADER)
    for start in range(size, len(data) - size + 1, size) if size >= _PAGE // 8 else ():
        page = data[start : start + size]
        _, count, _, kind = header.unpack_from(page)
        if kind not in _HASH_PAGES or header.size + 2 * count > size:
            continue
        places = struct.unpack_from(f"{order}{count}H", page, header.size)
        for before, place in zip(places[::2], places[1::2], strict=False):  # keys, values
            if page[place : place + 1] == bytes([_INLINE]):
                yield page[place + 1 : before]
            elif page[place : place + 1] == bytes([_ELSEWHERE]) and place + 12 <= size:
                number, length = struct.unpack_from(f"{order}II", page, place + 4)
                yield _join_pages(data, header, size, number, length)


def _join_pages(data: bytes, header: struct.Struct, size: int, number: int, length: int) -> bytes:
    """Join a value that spans several overflow pages."""
    joined = bytearray()
    while number and len(joined) < length and (number + 1) * size <= len(data):
        start = number * size
        number, _, end, kind = header.unpack_from(data, start)
        if kind != _OVERFLOW:
            break
        joined += data[start + header.size : start + (size if number else header.size + end)]
        if not end and not number:
            break
    return bytes(joined[:length])


def _read_header(header: bytes) -> dict[int, str | int]:
    """Return an rpm header's fields by tag, stopping at the first corrupt entry."""
    values: dict[int, str | int] = {}
    with suppress(struct.error):
        count, _size = _COUNTS.unpack_from(header)
        data = _COUNTS.size + count * _ENTRY.size
        for at in range(_COUNTS.size, min(data, len(header)), _ENTRY.size):
            tag, kind, offset, _ = _ENTRY.unpack_from(header, at)
            if kind == _INT32:
                (values[tag],) = struct.unpack_from(">i", header, data + offset)
            elif kind in {_TEXT, _TEXTS}:
                end = header.find(b"\0", data + offset)
                values[tag] = header[data + offset : end].decode("utf-8", "replace")
    return values
