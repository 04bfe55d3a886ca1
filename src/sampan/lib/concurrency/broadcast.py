"""Publish and subscribe: one writer and many readers, each with its own bounded queue."""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from typing import Generic, TypeVar

Item = TypeVar("Item")


class Subscription(Generic[Item]):
    """An async iterator over the items published since `subscribe`, until the broadcaster closes.

    A reader that falls `limit` items behind loses the oldest.
    """

    def __init__(self, limit: int) -> None:
        self.queue: deque[Item] = deque(maxlen=limit)
        self.changed = asyncio.Event()
        self.is_closed = False

    def __aiter__(self) -> AsyncIterator[Item]:
        return self

    async def __anext__(self) -> Item:
        while not self.queue:
            if self.is_closed:
                raise StopAsyncIteration
            self.changed.clear()
            await self.changed.wait()
        return self.queue.popleft()

    def pop_queued(self, max_items: int) -> list[Item]:
        """Remove and return up to `max_items` queued items, without waiting."""
        return [self.queue.popleft() for _ in range(min(max_items, len(self.queue)))]


class Broadcaster(Generic[Item]):
    """Publishes to all current subscribers; never blocks."""

    def __init__(self, *, limit: int = 4096) -> None:
        self._limit = limit
        self._subscriptions: set[Subscription[Item]] = set()

    def __len__(self) -> int:
        """Return the number of subscribers."""
        return len(self._subscriptions)

    def publish(self, item: Item) -> None:
        """Queue the item for each subscriber; a full queue drops its oldest item."""
        for subscription in self._subscriptions:
            subscription.queue.append(item)
            subscription.changed.set()

    def close(self) -> None:
        """End each current subscription once its queued items have been read."""
        for subscription in self._subscriptions:
            subscription.is_closed = True
            subscription.changed.set()

    @contextmanager
    def subscribe(self) -> Iterator[Subscription[Item]]:
        """Yield a subscription to the items that are published while the block is entered."""
        subscription: Subscription[Item] = Subscription(self._limit)
        self._subscriptions.add(subscription)
        try:
            yield subscription
        finally:
            self._subscriptions.discard(subscription)
