"""Write a job's output: JSON lines that the daemon forwards to the client or logs."""

import sys
import threading
import time
from collections.abc import Iterable, Iterator

import msgspec

from sampan.lib.units import format_human_size

_PROGRESS_INTERVAL_S = 1.0
_stdout_lock = threading.Lock()  # restic's notices come from a thread


def send(**message: object) -> None:
    """Write one JSON line to stdout. Thread-safe.

    The key is `text`, `warning`, `progress`, `data` or `listing` for the client, `log` for the
    daemon, or `outcome`.
    """
    with _stdout_lock:
        sys.stdout.buffer.write(msgspec.json.encode(message) + b"\n")
        sys.stdout.buffer.flush()


class StepCounter:
    """Reports the current step out of `total` and, if `shows_bytes`, its progress."""

    def __init__(self, *, shows_bytes: bool) -> None:
        self.total = self._current_step = 0
        self._shows_progress = shows_bytes
        self._last_report_s = 0.0

    def begin(self, text: str) -> None:
        """Advance to the next step and send `[STEP/TOTAL] text` to the client."""
        self._current_step = self._current_step + 1
        self._last_report_s = time.monotonic()
        send(text=f"[{self._current_step}/{max(self.total, self._current_step)}] {text}")

    def report_progress(self, done_bytes: int, total_bytes: int = 0) -> None:
        """Send "DONE of TOTAL", or only "DONE", as progress if enabled; at most once a second."""
        if self._shows_progress and time.monotonic() > self._last_report_s + _PROGRESS_INTERVAL_S:
            self._last_report_s = time.monotonic()
            suffix = f" of {format_human_size(max(total_bytes, done_bytes))}" if total_bytes else ""
            send(progress=format_human_size(done_bytes) + suffix)

    def count(self, chunks: Iterable[bytes], total_bytes: int = 0) -> Iterator[bytes]:
        """Yield the chunks, and report their cumulative size as progress."""
        done_bytes = 0
        for chunk in chunks:
            done_bytes += len(chunk)
            self.report_progress(done_bytes, total_bytes)
            yield chunk
