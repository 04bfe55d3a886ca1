"""Budgets for the descriptors that clients and containers can make the daemon hold."""

import resource
from collections.abc import Callable


def count_slots(divisor: int) -> int:
    """Return the limit of open files, divided by `divisor`."""
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return max(soft // divisor, 1)


class SocketSlots:
    """A budget that many users share. None of them gets more than it leaves for the others."""

    def __init__(self, count: int) -> None:
        self._free = count
        self._waiting: list[Callable[[], None]] = []

    def take(self, held: int = 0) -> bool:
        """Take a slot for a user that has `held` already; return False if it may have no more."""
        if self._free <= held:
            return False
        self._free -= 1
        return True

    def give(self) -> None:
        """Return one slot to the budget, and call everybody who waits for one."""
        self._free += 1
        waiting, self._waiting = self._waiting, []
        for call in waiting:
            call()

    def call_when_free(self, call: Callable[[], None]) -> None:
        self._waiting.append(call)
