"""Delivers every commit to all watchers through unbounded queues."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager

from sampan.swarm.store.interface import StoreCommit


class _Watcher:
    def __init__(self) -> None:
        self.queue: asyncio.Queue[StoreCommit | None] = asyncio.Queue()

    def __aiter__(self) -> AsyncIterator[StoreCommit]:
        return self

    async def __anext__(self) -> StoreCommit:
        commit = await self.queue.get()
        if commit is None:
            raise StopAsyncIteration
        return commit


class Watchers:
    """The watchers of one store."""

    def __init__(self) -> None:
        self._watchers: set[_Watcher] = set()

    def publish(self, commit: StoreCommit) -> None:
        for watcher in self._watchers:
            watcher.queue.put_nowait(commit)

    def close(self) -> None:
        """Stop each watcher's iteration after its queued commits."""
        for watcher in self._watchers:
            watcher.queue.put_nowait(None)

    @contextmanager
    def watch(self) -> Iterator[AsyncIterator[StoreCommit]]:
        """Yield an iterator over the commits that are published while the block is entered."""
        watcher = _Watcher()
        self._watchers.add(watcher)
        try:
            yield watcher
        finally:
            self._watchers.discard(watcher)
