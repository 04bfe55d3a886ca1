"""Write a container's lines into its queue, which the log sender reads.

The queue's files are described in logs/queue.py. When the queue is full the container waits, as
with Docker, but only while the sender makes progress: after `STALL_S` without any, new lines are
dropped until the queue has space. In non-blocking mode they are dropped immediately.
"""

from __future__ import annotations

import fcntl
import os
import time

from sampan.runtime.monitor import files, plainjson
from sampan.runtime.monitor.faults import MonitorNotice
from sampan.runtime.monitor.lines import LINE_BYTES, Cutter, PieceCounter

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

    from sampan.runtime.monitor.logfile import LogFile
    from sampan.runtime.monitor.loop import Loop

SEGMENT_BYTES = 1 << 20
STALL_S = 5.0
POLL_S = 0.05


class QueueWriter:
    """Writes to the queue and to `cache`.

    `holds_back` is the backpressure flag; `on_room` is called when it becomes False.
    """

    def __init__(
        self,
        loop: Loop,
        settings: dict[str, object],
        cache: LogFile | None,
        on_room: Callable[[], object],
    ) -> None:
        self.holds_back = False
        self._loop = loop
        self._cache = cache
        self._on_room = on_room
        self._directory = str(settings["queue"])
        self._header = plainjson.encode(settings | {"pid": os.getpid()}).encode() + b"\n"
        limit = int(str(settings["buffer_bytes"]))
        self._segment_bytes = min(SEGMENT_BYTES, limit // 4 + 1)
        self._max_segments = max(2, limit // self._segment_bytes)
        self._is_non_blocking = bool(settings["drops"])
        self._is_dropping = False
        max_line_bytes = int(str(settings.get("line_bytes", LINE_BYTES)))
        self._splitters = {"stdout": Cutter(max_line_bytes), "stderr": Cutter(max_line_bytes)}
        self._chunk_counter = PieceCounter()
        self._lock_fd = _lock_directory(self._directory)
        self._wake_fd = os.open(f"{self._directory}/../wake", os.O_RDWR | os.O_NONBLOCK)
        self._segment_number = max(
            (int(n) for n in os.listdir(self._directory) if n.isdecimal()), default=0
        )
        self._fd = -1
        self._size = self._segment_bytes  # so that the first line begins a segment
        self._timer = 0

    def write(self, stream: str, data: bytes) -> None:
        """Write output to the cache, if any, and queue its complete lines.

        Cache errors are only reported. A full queue sets `holds_back`, or drops the lines.
        """
        if self._cache is not None:
            self._loop.guard(self._cache.write, stream, data)
        self._append(stream, self._splitters[stream].feed(data))

    def close(self) -> None:
        """Queue the last lines of streams that ended without a newline, and unlock the queue.

        Also closes the cache and wakes the sender.
        """
        if self._cache is not None:
            self._loop.guard(self._cache.close)
        for stream, splitter in self._splitters.items():
            self._loop.guard(self._append, stream, [splitter.rest + b"\n"] if splitter.rest else [])
        self._loop.cancel(self._timer)
        self._close_segment()
        os.close(self._lock_fd)
        self._wake_sender()
        os.close(self._wake_fd)

    def _append(self, stream: str, chunks: list[bytes]) -> None:
        """Queue the chunks and wake the sender; may drop them if the queue or disk is full.

        A new segment begins with the settings. A write error is reported, and ends the segment.
        """
        prefix = f"{stream} {time.time_ns()}".encode()
        rows = []
        for chunk in chunks:
            is_last = chunk.endswith(b"\n")
            partial_id, ordinal = self._chunk_counter.count(stream, last=is_last)
            text = chunk.removesuffix(b"\n")
            rows.append(b"%b %b %d %d %b\n" % (prefix, partial_id.encode(), ordinal, is_last, text))
        if not rows or (self._size >= self._segment_bytes and not self._advance_segment()):
            return
        data = b"".join(rows)
        try:
            if self._fd < 0:
                path = f"{self._directory}/{self._segment_number + 1}"
                self._fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
                self._segment_number += 1
                data = self._header + data
            self._size += len(data)
            files.write_all(self._fd, data)
        except OSError as error:  # disk full: never append after a partial line
            self._close_segment()
            self._size = self._segment_bytes
            self._loop.report(MonitorNotice(f"log lines are dropped: {error.strerror}"))
        self._wake_sender()

    def _advance_segment(self) -> bool:
        """Close the full segment, or apply backpressure.

        Return False to drop the lines. If the queue is full, non-blocking mode starts dropping.
        Blocking mode sets `holds_back` and keeps writing to this segment, unless it is dropping
        already.
        """
        if not self._is_full():
            self._close_segment()
            self._is_dropping = False
        elif self._is_non_blocking:
            self._start_dropping()
        elif not self._is_dropping and not self.holds_back:
            self.holds_back = True
            self._poll_for_space(self._read_position(), time.monotonic())
        return not self._is_dropping

    def _is_full(self) -> bool:
        """Return whether the maximum number of segments still exists."""
        return os.path.exists(f"{self._directory}/{self._segment_number + 1 - self._max_segments}")

    def _poll_for_space(self, position: bytes, progress_at: float) -> None:
        """Release backpressure and call `on_room` once the queue has space or the sender stalls.

        Until then, checks again every `POLL_S`. The sender has stalled if it remains at `position`
        for `STALL_S`; new lines are then dropped.
        """
        if (current := self._read_position()) != position:
            position = current
            progress_at = time.monotonic()
        if self._is_full():
            if time.monotonic() - progress_at < STALL_S:
                self._timer = self._loop.call_later(
                    POLL_S, lambda: self._poll_for_space(position, progress_at)
                )
                return
            self._start_dropping()
        self.holds_back = False
        self._on_room()

    def _read_position(self) -> bytes:
        """Return the content of the file that records the sender's progress, or b""."""
        try:
            return files.read(f"{self._directory}/position")
        except OSError:
            return b""

    def _start_dropping(self) -> None:
        """Start dropping lines because the queue is full, and report that once."""
        if not self._is_dropping:
            self._is_dropping = True
            self._loop.report(MonitorNotice("the log's queue is full: lines are dropped"))

    def _close_segment(self) -> None:
        """Close the segment's file if it is open, and reset the size to 0."""
        if self._fd >= 0:
            os.close(self._fd)
        self._fd = -1
        self._size = 0

    def _wake_sender(self) -> None:
        """Write the queue's name to the wake FIFO; do nothing if the FIFO is full."""
        try:
            os.write(self._wake_fd, os.path.basename(self._directory).encode() + b"\n")
        except BlockingIOError:  # no sender is reading; the next one scans all queues
            return


def _lock_directory(directory: str) -> int:
    """Create and lock the directory, and return the descriptor that holds the lock.

    Retries if the sender removes the directory in between.
    """
    while True:
        os.makedirs(directory, 0o700, exist_ok=True)
        try:
            lock_fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
        except FileNotFoundError:
            continue
        fcntl.flock(lock_fd, fcntl.LOCK_SH)
        if os.path.exists(directory) and os.path.samestat(os.fstat(lock_fd), os.stat(directory)):
            return lock_fd
        os.close(lock_fd)
