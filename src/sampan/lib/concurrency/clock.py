"""An injectable clock, and helpers for stored timestamps after a clock change.

Wall-clock time (`now_ns`, nanoseconds since 1970) is stored and displayed; it jumps when the clock
is set and after a suspend. Timeouts, heartbeats and rates use `monotonic_ns`, which never jumps but
is meaningless after a reboot or on another machine.

A stored timestamp may come from an incorrect clock. Code that waits for a timestamp should call
`is_in_future` (for a past event) or `correct_due_time` (for a schedule's next run).
Tests and simulations inject a virtual clock.
"""

import asyncio
import time
from collections.abc import Callable
from typing import Protocol

from sampan.lib.units import NANOS

CLOCK_CHECK_NS = 60 * NANOS  # how often a wall-clock wait checks for a clock change
MAX_CLOCK_JUMP_NS = 3 * 3600 * NANOS  # as in cron(8), a smaller clock jump does not repeat a run


class Clock(Protocol):
    def now_ns(self) -> int: ...

    def monotonic_ns(self) -> int: ...

    async def sleep(self, duration_ns: int) -> None: ...


class SystemClock:
    """The machine's real clock."""

    def now_ns(self) -> int:
        return time.time_ns()

    def monotonic_ns(self) -> int:
        return time.monotonic_ns()

    async def sleep(self, duration_ns: int) -> None:
        await asyncio.sleep(max(0, duration_ns) / NANOS)


def is_in_future(stored_ns: int, now_ns: int) -> bool:
    """Return whether a timestamp of a past event is more than a minute in the future.

    Such a timestamp came from an incorrect clock. The caller should restart a grace period by
    storing `now_ns` instead, and treat periodic work that last ran at that time as due.
    """
    return stored_ns > now_ns + CLOCK_CHECK_NS


def is_recent(stored_ns: int, window_ns: int, now_ns: int) -> bool:
    """Return whether a timestamp is less than `window_ns` old, and not from a wrong clock."""
    return now_ns < stored_ns + window_ns and not is_in_future(stored_ns, now_ns)


def correct_due_time(due_ns: int, now_ns: int, find_next: Callable[[int], int | None]) -> int:
    """Return a schedule's next run: `due_ns`, unless it was computed while the clock was ahead.

    `find_next` returns the first scheduled time after a timestamp. One run within the next three
    hours may be skipped, because it has just been executed. The result may be up to a minute in the
    past, so that a caller that polls once a minute misses no run.
    """
    first_ns = find_next(now_ns - CLOCK_CHECK_NS)
    if not first_ns or due_ns <= max(first_ns, now_ns):
        return due_ns
    is_done = first_ns < now_ns + MAX_CLOCK_JUMP_NS and find_next(first_ns) == due_ns
    return due_ns if is_done else first_ns
