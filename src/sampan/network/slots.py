"""Budgets for the descriptors that clients and containers can make the daemon hold."""

import resource
from collections.abc import Callable


def count_slots(divisor: int) -> int:
    """Return the soft limit of open files divided by `divisor`, at least 1."""
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return max(soft // divisor, 1)


class SocketSlots:
    """A shared budget of sockets. A holder gets a slot only if it has fewer than are free."""

    def __init__(self, count: int) -> None:
        self._free = count
        self._waiting: list[Callable[[], None]] = []

    def try_acquire(self, in_use: int = 0) -> bool:
        """Acquire a slot; return False unless more slots are free than the caller's `in_use`."""
        if self._free <= in_use:
            return False
        self._free -= 1
        return True

    def release(self) -> None:
        """Return one slot to the budget, and run all `call_when_free` callbacks."""
        self._free += 1
        waiting, self._waiting = self._waiting, []
        for callback in waiting:
            callback()

    def call_when_free(self, callback: Callable[[], None]) -> None:
        """Call `callback` once at the next `release`, even if a slot is free now."""
        self._waiting.append(callback)
