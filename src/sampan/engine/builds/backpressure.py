"""Backpressure on build output: processes wait for a slow reader, but not for a stalled one.

A waiting process holds its slot and its locked cache mounts, which other builds may need.
"""

import asyncio
from collections.abc import Callable

STALL_TIMEOUT_S = 30.0


class ReaderBackpressure:
    """Backpressure from one reader. `is_stalled`: it has read nothing for `STALL_TIMEOUT_S`."""

    def __init__(self) -> None:
        self.is_stalled = False
        self._read_event = asyncio.Event()

    def record_read(self) -> None:
        """Record that the reader made progress, and wake the waiting writers."""
        self.is_stalled = False
        self._read_event.set()

    async def wait_while(self, is_behind: Callable[[], bool]) -> None:
        """Wait until the reader has caught up; set `is_stalled` and return if it stalls."""
        while is_behind() and not self.is_stalled:
            self._read_event.clear()
            try:
                async with asyncio.timeout(STALL_TIMEOUT_S):
                    await self._read_event.wait()
            except TimeoutError:
                self.is_stalled = True
