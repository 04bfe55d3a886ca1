"""Split output into lines of at most 16 KiB, as Docker's copier does.

A read(2) may end inside a line; the stream's `Cutter` buffers the rest. A line longer than
`LINE_BYTES` becomes several chunks, none of which ends inside a UTF-8 sequence; only the last one
ends with a newline.
"""

from __future__ import annotations

import os

LINE_BYTES = 16384


def split_long(text: bytes, limit: int = LINE_BYTES) -> list[bytes]:
    """Split `text` into lines, and those into chunks of `limit` bytes, at UTF-8 boundaries."""
    pieces = []
    for line in text.split(b"\n"):
        rest = line
        while len(rest) > limit:
            end = limit
            while end > limit - 4 and rest[end] & 0xC0 == 0x80:
                end -= 1
            pieces.append(rest[:end])
            rest = rest[end:]
        pieces.append(rest + b"\n")
    pieces[-1] = pieces[-1][:-1]
    return [piece for piece in pieces if piece]


def has_long_line(text: bytes) -> bool:
    start = 0
    while len(text) - start > LINE_BYTES:
        newline = text.rfind(b"\n", start, start + LINE_BYTES + 1)
        if newline < 0:
            return True
        start = newline + 1
    return False


class Cutter:
    """Splits one stream into lines; `rest` buffers the incomplete last line."""

    def __init__(self, limit: int = LINE_BYTES) -> None:
        self.rest = b""
        self._limit = limit

    def feed(self, data: bytes) -> list[bytes]:
        """Add output and return the finished chunks; one without a newline is continued."""
        text = self.rest + data
        pieces = split_long(text, self._limit)
        self.rest = b"" if not pieces or pieces[-1].endswith(b"\n") else pieces.pop()
        return pieces


class PieceCounter:
    """Assigns Docker's partial-message IDs and ordinals to the chunks of long lines."""

    def __init__(self) -> None:
        self._open: dict[str, tuple[str, int]] = {}  # stream -> partial ID, chunks so far

    def count(self, stream: str, *, last: bool) -> tuple[str, int]:
        """Count a chunk; return its partial ID and 1-based ordinal, ("", 0) for a whole line."""
        name, count = self._open.pop(stream, ("", 0))
        if last and not count:
            return "", 0
        name = name or os.urandom(32).hex()
        if not last:
            self._open[stream] = (name, count + 1)
        return name, count + 1
