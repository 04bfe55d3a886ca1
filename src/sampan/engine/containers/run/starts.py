"""Track starts in progress, so that other operations can wait for their outcome.

During a start, the record still shows a stopped container. A stop that trusted the record would do
nothing, and the container would keep running. Operations that depend on the state therefore call
`wait_for_start` first. The wait has a timeout, because a start can hang, for example on a mount of
an unreachable server.

The state is in memory, since no start outlives its daemon. Use on the event loop only.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from sampan.engine.containers.record import Container
from sampan.engine.containers.registry import LOCK_TIMEOUT_S, ContainerRegistry
from sampan.errors import Unavailable
from sampan.lib.ids import ContainerId

POLL_INTERVAL_S = 1.0  # poll interval for conditions that change without a wake-up


class StillStarting(Unavailable):
    def __init__(self, identifier: str) -> None:
        super().__init__(
            f"container {identifier} is still being started",
            hint="a mount, a device or the runtime is blocking the start; see the engine's log",
        )


class StartTracker:
    """The starts in progress. `timeout_s` limits how long `wait_for_start` waits."""

    def __init__(self, *, timeout_s: float = LOCK_TIMEOUT_S) -> None:
        self._timeout_s = timeout_s
        self._in_progress: Counter[ContainerId] = Counter()
        self._changed = asyncio.Event()

    def __contains__(self, identifier: ContainerId) -> bool:
        return identifier in self._in_progress

    @contextmanager
    def track(self, identifier: ContainerId) -> Iterator[None]:
        """Mark a container as being started for the block, waking waiters at both ends.

        May be nested.
        """
        self._in_progress[identifier] += 1
        self.wake_waiters()
        try:
            yield
        finally:
            self._in_progress[identifier] -= 1
            if not self._in_progress[identifier]:
                del self._in_progress[identifier]
            self.wake_waiters()

    async def wait_for_start(self, identifier: ContainerId) -> None:
        """Wait until the container isn't being started. Raises StillStarting."""
        if identifier not in self._in_progress:
            return
        if not await self.wait_until(lambda: identifier not in self._in_progress, self._timeout_s):
            raise StillStarting(identifier)

    async def get_after_start(self, registry: ContainerRegistry, name_or_id: str) -> Container:
        """Return a container's record, after waiting for its start if one is underway.

        Raises NoSuchContainer, StillStarting.
        """
        container = registry.get(name_or_id)
        if container.state.running or container.id not in self._in_progress:
            return container
        await self.wait_for_start(container.id)
        return registry.get(container.id)

    async def wait_until(
        self, condition: Callable[[], bool], timeout_s: float | None = None
    ) -> bool:
        """Wait up to `timeout_s` for `condition`, and return its final value.

        The condition is checked at each `wake_waiters`, and at least every POLL_INTERVAL_S.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while not condition():
                    with suppress(TimeoutError):
                        async with asyncio.timeout(POLL_INTERVAL_S):
                            await self._changed.wait()
        return condition()

    def wake_waiters(self) -> None:
        """Make every pending `wait_until` check its condition now."""
        self._changed.set()
        self._changed = asyncio.Event()
