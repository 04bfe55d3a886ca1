"""Time as a dependency, and what to do with stored times after the clock was set.

There are two times. The time of day (`now_ns`, nanoseconds since 1970) is stored and shown; it
steps when somebody sets it, and after a suspend. Timeouts, heartbeats and rates are measured with
`monotonic_ns`, which never steps but means nothing after a reboot or on another machine.

A stored time of day may have been written by a clock that was wrong. Whoever waits for one asks
`is_ahead` (for a moment that should have passed) or `correct_due` (for a schedule's next time).
Tests and simulations give a clock whose hours pass in no time.
"""

import asyncio
import time
from collections.abc import Callable
from typing import Protocol

from sampan.lib.units import NANOS

LOOK_NS = 60 * NANOS  # who waits for a time of day looks this often whether the clock was set
REPEAT_NS = 3 * 3600 * NANOS  # as cron(8), repeat no run because of a smaller step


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


def is_ahead(stored_ns: int, now_ns: int) -> bool:
    """Return whether a moment that should have passed lies over a minute in the future.

    A wrong clock has then written it. A wait that protects something begins anew: store `now_ns`
    in its place. Work that was last done at that moment is due.
    """
    return stored_ns > now_ns + LOOK_NS


def is_recent(stored_ns: int, span_ns: int, now_ns: int) -> bool:
    """Return whether a moment lies less than `span_ns` ago, and isn't from a wrong clock."""
    return now_ns < stored_ns + span_ns and not is_ahead(stored_ns, now_ns)


def correct_due(due_ns: int, now_ns: int, find_next: Callable[[int], int | None]) -> int:
    """Return a schedule's next time: `due_ns`, unless a clock that was ahead has planned it.

    `find_next` returns the schedule's first time after a moment. A single time within the next
    three hours may be passed over, since its run has just been made. The result may lie up to a
    minute in the past, so that who looks once a minute misses nothing.
    """
    first_ns = find_next(now_ns - LOOK_NS)
    if not first_ns or due_ns <= max(first_ns, now_ns):
        return due_ns
    is_done = first_ns < now_ns + REPEAT_NS and find_next(first_ns) == due_ns
    return due_ns if is_done else first_ns
