"""Split output into lines of at most 16 KiB, as Docker's copier does.

A read(2) may end inside a line; the stream's `Cutter` buffers the rest. A line longer than
`LINE_BYTES` becomes several chunks, none of which ends inside a UTF-8 sequence; only the last one
ends with a newline.
"""

from __future__ import annotations

import os

LINE_BYTES = 16384


def split_long(text: bytes, limit: int = LINE_BYTES) -> list[bytes]:
    """Split `text` into lines, and those into chunks of `limit` bytes, at UTF-8 boundaries.

    A line's last chunk keeps its newline, which does not count toward the limit.
    """
    chunks = []
    for line in text.split(b"\n"):
        rest = line
        while len(rest) > limit:
            end = limit
            while end > limit - 4 and rest[end] & 0xC0 == 0x80:
                end -= 1
            chunks.append(rest[:end])
            rest = rest[end:]
        chunks.append(rest + b"\n")
    chunks[-1] = chunks[-1][:-1]
    return [chunk for chunk in chunks if chunk]


def has_long_line(text: bytes) -> bool:
    """Return whether any line, finished or not, exceeds `LINE_BYTES` without its newline."""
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
        chunks = split_long(text, self._limit)
        self.rest = b"" if not chunks or chunks[-1].endswith(b"\n") else chunks.pop()
        return chunks


class PieceCounter:
    """Assigns Docker's partial-message IDs and ordinals to the chunks of long lines."""

    def __init__(self) -> None:
        self._unfinished: dict[str, tuple[str, int]] = {}  # stream -> partial ID, chunks so far

    def count(self, stream: str, *, last: bool) -> tuple[str, int]:
        """Count a chunk; return its partial ID and 1-based ordinal, ("", 0) for a whole line."""
        partial_id, count = self._unfinished.pop(stream, ("", 0))
        if last and not count:
            return "", 0
        partial_id = partial_id or os.urandom(32).hex()
        if not last:
            self._unfinished[stream] = (partial_id, count + 1)
        return partial_id, count + 1
