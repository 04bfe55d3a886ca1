"""One asyncio lock per key, forgotten when nobody holds or waits for it."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager


class KeyedLocks:
    """Mutual exclusion per key. Not reentrant; never hold one across network I/O."""

    def __init__(self) -> None:
        self._locks: dict[str, tuple[asyncio.Lock, int]] = {}

    @asynccontextmanager
    async def hold(self, key: str, timeout_s: float | None = None) -> AsyncIterator[None]:
        """Hold the lock of `key`. Raises TimeoutError if it isn't free within `timeout_s`."""
        lock, users = self._locks.get(key, (asyncio.Lock(), 0))
        self._locks[key] = (lock, users + 1)
        try:
            if timeout_s is None:
                await lock.acquire()
            else:
                async with asyncio.timeout(timeout_s):
                    await lock.acquire()
            try:
                yield
            finally:
                lock.release()
        finally:
            lock, users = self._locks[key]
            if users == 1:
                del self._locks[key]
            else:
                self._locks[key] = (lock, users - 1)
