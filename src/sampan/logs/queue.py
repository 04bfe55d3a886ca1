"""Read the on-disk queues of remote log drivers.

    <root>/wake           a FIFO: a monitor writes its queue's name after each change
    <root>/<container>/   one queue, locked (flock) by the monitor while the container runs
        1, 2, 3 ...       segments: the driver's settings in one line of JSON, then lines of
                          `<stream> <time_ns> <partial ID> <ordinal> <last> <text>`
        position          `<segment> <offset>` of the first line that wasn't delivered

The writer is runtime/monitor/logqueue.py. It appends to the newest segment only, and a new run of
the container begins a new segment. A queue outlives its container until it is delivered.
"""

import fcntl
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

BATCH_BYTES = 1 << 19  # twice the longest line of any driver


class QueuedLine(NamedTuple):
    """A line without its newline, or one chunk of a long line."""

    stream: str
    time_ns: int
    partial_id: str  # shared by the chunks of a long line; empty for a whole line
    ordinal: int
    is_last: bool
    data: bytes
    end: tuple[int, int] = (0, 0)  # the segment, and the offset after the line

    @property
    def text(self) -> str:
        return self.data.decode(errors="replace")


class LogQueue:
    """The sender's side of one queue. Set `position` to a delivered line's end, then `commit`."""

    def __init__(self, directory: Path) -> None:
        """Load the stored position; start at the beginning if it is missing or damaged."""
        self._directory = directory
        self.position = (0, 0)
        with suppress(OSError, ValueError):
            number, offset = (directory / "position").read_bytes().split()
            self.position = (int(number), int(offset))

    def read(self) -> tuple[bytes, list[QueuedLine]]:
        """Return the settings and the next lines that share them, without moving `position`.

        The settings are a segment's JSON header line. A batch holds at most `BATCH_BYTES`, and may
        span segments.
        """
        settings = b""
        remaining_bytes = BATCH_BYTES
        lines: list[QueuedLine] = []
        for number in self._list_segments():
            if number < self.position[0]:
                continue
            with (self._directory / str(number)).open("rb") as segment:
                header = segment.readline()
                if lines and header != settings:
                    break
                settings = header
                if number == self.position[0]:
                    segment.seek(self.position[1])
                offset = segment.tell()
                data = segment.read(remaining_bytes) if header.endswith(b"\n") else b""
            records = list(_parse_lines(data, number, offset))
            lines += records
            if len(data) == remaining_bytes and lines:
                break
            # A power failure may leave any amount of zeros.
            remaining_bytes -= len(data) if records else 0
        return settings, lines

    def commit(self) -> None:
        """Delete the segments before `position`, and store it; a failure to store is ignored."""
        for number in self._list_segments():
            if number < self.position[0]:
                (self._directory / str(number)).unlink()
        with suppress(OSError):  # on a full disk, the next sender repeats some lines
            fd = os.open(self._directory / "position", os.O_WRONLY | os.O_CREAT, 0o600)
            try:
                os.write(fd, b"%20d %20d" % self.position)
            finally:
                os.close(fd)

    def count_unread_bytes(self) -> int:
        """Return the size of the segments from `position` on, including their header lines."""
        first, offset = self.position
        numbers = [number for number in self._list_segments() if number >= first]
        return sum((self._directory / str(number)).stat().st_size for number in numbers) - offset

    def has_writer(self) -> bool:
        """Return whether a monitor holds the queue's lock."""
        with self._try_lock() as is_locked:
            return not is_locked

    def remove(self, *, force: bool = False) -> bool:
        """Remove the queue unless it has a writer or, without `force`, undelivered lines.

        Returns whether it was removed.
        """
        with self._try_lock() as is_locked:
            if not is_locked or (not force and self.read()[1]):
                return False
            (self._directory / "position").unlink(missing_ok=True)  # must not outlive the segments
            shutil.rmtree(self._directory)
            return True

    @contextmanager
    def _try_lock(self) -> Iterator[bool]:
        """Try to lock the queue's directory without waiting, and yield whether that worked."""
        lock_fd = os.open(self._directory, os.O_RDONLY | os.O_DIRECTORY)
        is_locked = False
        try:
            with suppress(BlockingIOError):
                fcntl.flock(lock_fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
                is_locked = True
            yield is_locked
        finally:
            os.close(lock_fd)

    def _list_segments(self) -> list[int]:
        """Return the numbers of the segment files, in ascending order."""
        return sorted(int(path.name) for path in self._directory.iterdir() if path.name.isdecimal())


def _parse_lines(data: bytes, number: int, offset: int) -> Iterator[QueuedLine]:
    """Yield the whole lines in `data`, which begins at `offset`; skip damaged lines."""
    for row in data.split(b"\n")[:-1]:
        offset += len(row) + 1
        try:
            stream, time_ns, partial_id, ordinal, last, text = row.split(b" ", 5)
            header = stream.decode(), int(time_ns), partial_id.decode(), int(ordinal), last == b"1"
        except ValueError:
            continue
        if stream in {b"stdout", b"stderr"}:
            yield QueuedLine(*header, text, (number, offset))
