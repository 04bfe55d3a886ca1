"""PAX records and numbers of tar headers: the text formats inside the blocks."""

import os
import zlib
from functools import lru_cache
from typing import NoReturn

from sampan.errors import InvalidArgument


class CorruptTar(InvalidArgument):
    """The data is not a tar archive, or is truncated."""


def raise_invalid_header() -> NoReturn:
    """Raise CorruptTar for an invalid header."""
    raise CorruptTar("archive/tar: invalid tar header")


def sum_bytes(block: bytes) -> int:
    """Return the sum of up to 512 bytes, for a header's checksum.

    Adler-32's low half is 1 plus the sum modulo 65521, which 256 bytes can't reach.
    """
    first = zlib.adler32(block[:256])
    second = zlib.adler32(block[256:])
    return (first & 0xFFFF) + (second & 0xFFFF) - 2


@lru_cache(256)  # most values repeat from one header to the next
def parse_number(field: bytes) -> int:
    """Parse a header's number: octal text, or GNU's base 256 (high bit of the first byte set).

    A blank field is 0. Raises CorruptTar for other text.
    """
    if field[0] & 0x80:
        value = int.from_bytes(field, "big") & ((1 << (8 * len(field) - 1)) - 1)
        if field[0] & 0x40:
            value -= 1 << (8 * len(field) - 1)
        return value
    text = field.strip(b" \0").partition(b"\0")[0].rstrip(b" ")
    if text.translate(None, b"01234567"):  # int() would also take signs, blanks and underscores
        raise_invalid_header()
    return int(text or b"0", 8)


def parse_pax_records(data: bytes) -> dict[str, bytes]:
    """Parse `length key=value` lines, dropping records with empty values.

    The sparse offsets of PAX 0.0 are joined into `GNU.sparse.map`. Raises CorruptTar, also for a
    NUL byte in a path.
    """
    records: dict[str, bytes] = {}
    runs: list[bytes] = []
    offset = 0
    while offset < len(data):
        end, key, value = _parse_record(data, offset)
        if key in {b"GNU.sparse.offset", b"GNU.sparse.numbytes"}:
            runs.append(value)
        else:
            if key in {b"path", b"linkpath"} and b"\0" in value:
                raise_invalid_header()
            records[os.fsdecode(key)] = value
        offset = end
    if runs:
        records["GNU.sparse.map"] = b",".join(runs)
    return {key: value for key, value in records.items() if value}


def _parse_record(data: bytes, offset: int) -> tuple[int, bytes, bytes]:
    """Parse the record at `offset`; return its end, key and value. Raises CorruptTar."""
    space = data.find(b" ", offset, offset + 20)
    digits = data[offset:space] if space > 0 else b""
    if not digits.isdigit():
        raise_invalid_header()
    end = offset + int(digits)
    if end > len(data) or end <= space + 1 or data[end - 1] != 0x0A:
        raise_invalid_header()
    key, equals, value = data[space + 1 : end - 1].partition(b"=")
    if not equals or not key:
        raise_invalid_header()
    return end, key, value


def parse_pax_number(records: dict[str, bytes], key: str, default: int) -> int:
    """Return the number in a PAX record, or `default` without one. Raises CorruptTar."""
    if key not in records:
        return default
    text = records[key]
    if not text.isdigit() or len(text) > 20:
        raise_invalid_header()
    return int(text)


def parse_pax_time_ns(text: bytes) -> int:
    """Parse a PAX time, seconds with a fraction, into nanoseconds. Raises CorruptTar."""
    seconds, _, fraction = text.partition(b".")
    digits = seconds.removeprefix(b"-")
    if not digits.isdigit() or len(digits) > 20 or (fraction and not fraction.isdigit()):
        raise_invalid_header()
    nanos = int(digits) * 1_000_000_000 + int((fraction or b"0")[:9].ljust(9, b"0"))
    return -nanos if seconds.startswith(b"-") else nanos
