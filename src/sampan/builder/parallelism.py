"""The daemon-wide limit on concurrently running build steps."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager


class StepSlots:
    """Allows `limit` processes to run concurrently.

    A slot is released after `hold_s`, so that hung processes cannot block all other builds. With
    None, the slot is held until the process exits.
    """

    def __init__(self, limit: int, hold_s: float | None = None) -> None:
        self._slots = asyncio.Semaphore(limit)
        self._max_hold_s = hold_s

    @asynccontextmanager
    async def acquire(self) -> AsyncIterator[None]:
        """Wait for a free slot, and hold it until the context exits or `hold_s` has passed."""
        await self._slots.acquire()
        with ExitStack() as slot:
            slot.callback(self._slots.release)
            if self._max_hold_s is not None:
                timer = asyncio.get_running_loop().call_later(self._max_hold_s, slot.close)
                slot.callback(timer.cancel)
            yield
