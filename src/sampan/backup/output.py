"""Write a job's output: JSON lines that the daemon forwards to the client or logs."""

import sys
import threading
import time
from collections.abc import Iterable, Iterator

import msgspec

from sampan.lib.units import human_size

_PROGRESS_S = 1.0
_writing = threading.Lock()  # restic's notices come from a thread


def send(**message: object) -> None:
    """Write one JSON line to stdout. Thread-safe.

    The key is `text`, `warning`, `progress`, `data` or `listing` for the client, `log` for the
    daemon, or `outcome`.
    """
    with _writing:
        sys.stdout.buffer.write(msgspec.json.encode(message) + b"\n")
        sys.stdout.buffer.flush()


class StepCounter:
    """Reports the current step out of `total` and, if `shows_bytes`, its progress."""

    def __init__(self, *, shows_bytes: bool) -> None:
        self.total = self._done = 0
        self._shows_bytes = shows_bytes
        self._shown_s = 0.0

    def begin(self, text: str) -> None:
        """Advance to the next step and send `[STEP/TOTAL] text` to the client."""
        self._done, self._shown_s = self._done + 1, time.monotonic()
        send(text=f"[{self._done}/{max(self.total, self._done)}] {text}")

    def show(self, done_bytes: int, total_bytes: int = 0) -> None:
        """Report progress if enabled, at most once a second."""
        if self._shows_bytes and time.monotonic() > self._shown_s + _PROGRESS_S:
            self._shown_s = time.monotonic()
            rest = f" of {human_size(max(total_bytes, done_bytes))}" if total_bytes else ""
            send(progress=human_size(done_bytes) + rest)

    def count(self, chunks: Iterable[bytes], total_bytes: int = 0) -> Iterator[bytes]:
        """Yield the chunks, and report their cumulative size as progress."""
        done_bytes = 0
        for chunk in chunks:
            done_bytes += len(chunk)
            self.show(done_bytes, total_bytes)
            yield chunk
