"""How many clients all relays together may have: each costs the daemon descriptors.

The daemon needs some itself, so relays get no more than half of what it may open.
"""

import resource
from collections.abc import Callable


def count_places() -> int:
    """A TCP client takes two descriptors."""
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return max(soft // 4, 1)


class Places:
    def __init__(self, count: int) -> None:
        self._free = count
        self._waiting: list[Callable[[], None]] = []

    def take(self) -> bool:
        """False: none is left."""
        if not self._free:
            return False
        self._free -= 1
        return True

    def give(self) -> None:
        self._free += 1
        waiting, self._waiting = self._waiting, []
        for call in waiting:
            call()

    def call_when_free(self, call: Callable[[], None]) -> None:
        self._waiting.append(call)
