"""The files of one log, held open: the current one and its rotated predecessors.

The writer may rotate at any time, which changes what the names refer to. A `Segment` holds a file
descriptor, so it remains readable after the file is renamed, compressed or deleted.
"""

import os
import sys
import zlib
from collections.abc import Iterator
from pathlib import Path

from sampan.logs.jsonfile import MAX_RECORD_BYTES, JsonLogParser, find_highest_rotation

BLOCK_BYTES = 1 << 16  # read at a time while seeking
BATCH_BYTES = 1 << 15  # text per batch; a stalled client retains about ten times as much memory
_HEAD_BYTES = 512
_GZIP_WBITS = 31  # makes zlib expect a gzip header


class Segment:
    """One open file of a log. `read_lines` yields lines from `offset`, and advances it."""

    def __init__(self, path: Path) -> None:
        self.is_compressed = path.suffix == ".gz"
        self.offset = 0
        self._end = sys.maxsize
        self._fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)

    def close(self) -> None:
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1

    @property
    def identity(self) -> tuple[int, int]:
        """Return the open file's device and inode numbers."""
        file_stat = os.fstat(self._fd)
        return file_stat.st_dev, file_stat.st_ino

    @property
    def size_bytes(self) -> int:
        return min(os.fstat(self._fd).st_size, self._end)

    def freeze(self) -> None:
        """Ignore what is appended to the file from now on."""
        self._end = self.size_bytes

    def is_file(self, path: Path) -> bool:
        """Return whether `path` now names this segment's open file."""
        try:
            file_stat = path.stat()
        except FileNotFoundError:
            return False
        return self.identity == (file_stat.st_dev, file_stat.st_ino)

    def has_same_content(self, other: "Segment") -> bool:
        """Return whether both are the same file, or one is the compressed form of the other.

        For the latter, only the text's length and first 512 bytes are compared.
        """
        return self.identity == other.identity or (
            self.is_compressed != other.is_compressed
            and self.text_bytes == other.text_bytes
            and self.read_head() == other.read_head() != b""
        )

    @property
    def text_bytes(self) -> int:
        """The length of the plain text, modulo 2^32 (the last field of gzip, RFC 1952)."""
        size = self.size_bytes
        if not self.is_compressed:
            return size % (1 << 32)
        return int.from_bytes(os.pread(self._fd, 4, max(0, size - 4)), "little")

    def read_head(self) -> bytes:
        """Return the first 512 bytes of the text, decompressed if needed; b"" if corrupt."""
        raw = os.pread(self._fd, _HEAD_BYTES * 2, 0)
        if not self.is_compressed:
            return raw[:_HEAD_BYTES]
        try:
            return zlib.decompressobj(_GZIP_WBITS).decompress(raw, _HEAD_BYTES)
        except zlib.error:
            return b""

    def read_lines(self) -> Iterator[list[bytes]]:
        """Yield batches of whole lines without newlines; an unfinished last line stays unread.

        Advances a plain file's `offset`. A compressed file is always read from its start.
        """
        rest = b""
        for block in self._read_blocks():
            size_bytes = len(rest) + len(block)
            *complete, rest = (rest + block).split(b"\n")
            if complete:
                if not self.is_compressed:
                    self.offset += size_bytes - len(rest)
                yield complete

    def _read_blocks(self) -> Iterator[bytes]:
        """Yield the text in blocks: from `offset` without moving it, or all of a gzip file."""
        if self.is_compressed:
            yield from self._decompress()
            return
        position = self.offset
        while block := os.pread(self._fd, min(BATCH_BYTES, self._end - position), position):
            position += len(block)
            yield block

    def _decompress(self) -> Iterator[bytes]:
        """Yield the decompressed text in blocks; stop silently at corrupt data."""
        decompressor = zlib.decompressobj(_GZIP_WBITS)
        position = 0
        try:
            while block := os.pread(self._fd, BATCH_BYTES, position):
                position += len(block)
                while block:
                    yield decompressor.decompress(block, BATCH_BYTES)
                    block = decompressor.unconsumed_tail
            yield decompressor.flush()
        except zlib.error:
            return

    def count_lines(self) -> int:
        """Count the complete lines by reading them, which advances a plain file's `offset`."""
        return sum(len(batch) for batch in self.read_lines())

    def seek_tail(self, count: int) -> int:
        """Seek to the last `count` lines of an uncompressed file; return how many it has.

        The result is at most `count`. The records of one long line count as one line.
        """
        line_count = 0
        end = -1
        for newline in self._scan_newlines():
            if count == 0:
                self.offset = newline + 1
                return 0
            if end >= 0 and not self._is_partial_record(newline + 1, end):
                line_count += 1
                if line_count > count:
                    self.offset = end + 1
                    return count
            end = newline
        self.offset = 0
        return line_count

    def _scan_newlines(self) -> Iterator[int]:
        """Yield the offsets of newlines from the end, and last -1 for the file's beginning."""
        position = self.size_bytes
        while position > 0:
            start = max(0, position - BLOCK_BYTES)
            block = os.pread(self._fd, position - start, start)
            cut = len(block)
            while (cut := block.rfind(b"\n", 0, cut)) >= 0:
                yield start + cut
            position = start
        yield -1

    def _is_partial_record(self, start: int, end: int) -> bool:
        """Return whether the record between these offsets is continued in a later record."""
        if end - start < MAX_RECORD_BYTES:
            return False
        record = JsonLogParser().parse(os.pread(self._fd, end - start, start))
        return record is not None and record.is_partial

    def read_first_time_ns(self) -> int | None:
        """Return the time of the first record; None if the first bytes don't hold a record."""
        if self.is_compressed:
            lines = next(self.read_lines(), [])
        else:
            lines = os.pread(self._fd, BLOCK_BYTES, 0).split(b"\n")[:-1]
        record = JsonLogParser().parse(lines[0]) if lines else None
        return None if record is None else record.time_ns

    def seek_time(self, since_ns: int) -> None:
        """Move `offset` to shortly before the first record of `since_ns` or later, by bisection."""
        low = 0
        high = self.size_bytes
        parser = JsonLogParser()
        while high - low > BLOCK_BYTES:
            middle = (low + high) // 2
            block = os.pread(self._fd, min(BLOCK_BYTES, self._end - middle), middle)
            start = block.find(b"\n") + 1
            end = block.find(b"\n", start)
            record = parser.parse(block[start:end]) if start and end > 0 else None
            if record is None:  # a line longer than a block, or damage: search no further
                break
            if record.time_ns < since_ns:
                low = middle + start
            else:
                high = middle
        self.offset = low


def open_segments(path: Path) -> list[Segment]:
    """Open all files of the log and return them oldest first; the caller closes them.

    Files are opened newest first, the direction in which rotation moves them. A concurrent rotation
    can therefore show a file twice, which is detected, but cannot hide a file that still exists.
    """
    opened: list[Segment] = []
    try:
        for number in range(find_highest_rotation(path) + 2):
            name = f"{path}.{number}" if number else str(path)
            # the compressed file exists before the plain one is removed
            segment = try_open_segment(Path(name)) or try_open_segment(Path(f"{name}.gz"))
            if segment is None:
                continue
            if opened and segment.has_same_content(opened[-1]):
                segment.close()
            else:
                opened.append(segment)
    except BaseException:
        close_all(opened)
        raise
    return opened[::-1]


def try_open_segment(path: Path) -> Segment | None:
    """Open the file as a segment; return None if it doesn't exist."""
    try:
        return Segment(path)
    except FileNotFoundError:
        return None


def close_all(segments: list[Segment]) -> None:
    for segment in segments:
        segment.close()
