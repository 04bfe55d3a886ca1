"""Reference-counted freezing of containers while their files are copied.

Unlike a user's `pause`, a freeze appears in no list or event, because proxies drop a paused
container and do not notice when it resumes. Health checks are suspended during a freeze. A
container that has to stop is thawed, and the hold records a `failure`.

If the daemon dies, the monitors thaw their containers. Monitors of the first release do not, so the
record's `frozen` flag tells the next daemon to do it.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from functools import partial

from msgspec import Struct, field

from sampan.engine.containers import transitions
from sampan.engine.containers.record import Container
from sampan.engine.containers.registry import ContainerRegistry
from sampan.errors import Conflict, NotFound, Unavailable
from sampan.lib.concurrency.workers import await_completion
from sampan.lib.ids import ContainerId
from sampan.linux.privileges import PrivilegedFeature, read_privileges
from sampan.runtime.task import ContainerTask


class Hold(Struct, eq=False):
    """One freeze. `pids` has its running containers; `failure` says why the copy is invalid."""

    select: Callable[[Container], bool]
    pids: dict[ContainerId, int] = field(default_factory=dict)
    failure: str = ""
    is_interrupted: bool = False  # the failure was caused by a stop


class Freezes:
    """The daemon's active freezes. Use on the event loop only."""

    def __init__(
        self, registry: ContainerRegistry, tasks: Mapping[ContainerId, ContainerTask]
    ) -> None:
        self._registry = registry
        self._tasks = tasks
        self._holds: list[Hold] = []
        self._frozen: set[ContainerId] = set()
        self._failed: set[ContainerId] = set()  # the part of `_frozen` that may still be running
        self._lock = asyncio.Lock()  # acquire before a container's lifecycle lock
        # Counts released holds, so that a health probe that failed during a freeze can be ignored.
        self.release_count = 0

    @asynccontextmanager
    async def hold(self, select: Callable[[Container], bool]) -> AsyncIterator[Hold]:
        """Freeze the selected running containers during the block.

        Freezing and thawing complete even if the caller is cancelled. Raises Unsupported if the
        engine cannot pause containers, and Busy if a lifecycle lock times out.
        """
        hold = Hold(select)
        self._holds.append(hold)
        try:
            await await_completion(asyncio.ensure_future(self._freeze(hold)))
            yield hold
        finally:
            await await_completion(asyncio.ensure_future(self._release(hold)))

    def is_held(self, container: Container) -> bool:
        """Return whether a hold has frozen the container, or is about to."""
        return any(hold.select(container) for hold in self._holds)

    async def force_thaw(self, container: Container) -> None:
        """Thaw a container that has to stop, and mark its holds as interrupted."""
        async with self._lock:
            for hold in self._holds:
                if container.id in hold.pids:
                    hold.failure = f"{container.name} was stopped during the pause"
                    hold.is_interrupted = True
            await self._thaw(container.id)

    async def _freeze(self, hold: Hold) -> None:
        """Record the selected running containers in `hold`, and freeze those not yet paused.

        Sets the hold's `failure` if one of them could not be frozen.
        """
        async with self._lock:
            for selected in list(filter(hold.select, self._registry.list_all())):
                async with self._registry.lock_with_timeout(selected.id):
                    container = self._registry.find(selected.id)
                    if (
                        container is None
                        or not container.state.pid
                        or selected.id not in self._tasks
                    ):
                        continue
                    hold.pids[container.id] = container.state.pid
                    if container.id not in self._frozen and not container.state.paused:
                        await self._pause(container)
                    if container.id in self._failed:  # perhaps for an overlapping hold
                        hold.failure = f"{container.name} couldn't be paused"

    async def _pause(self, container: Container) -> None:
        """Store one container's `frozen` flag, and freeze it.

        Adds the container to `_failed` if it neither freezes nor exits within a second. Raises
        Unsupported if the engine cannot pause containers.
        """
        read_privileges().require(PrivilegedFeature.PAUSE)
        task = self._tasks[container.id]
        self._frozen.add(container.id)
        # Save the flag first, so that the next daemon thaws the container after a crash.
        await self._registry.update_best_effort(
            container.id, partial(transitions.set_frozen, value=True)
        )
        try:
            await task.pause(until_disconnect=True)
        except (Conflict, Unavailable):
            try:
                async with asyncio.timeout(1):
                    await task.wait()  # it has just exited, so it writes no more
            except TimeoutError:
                self._failed.add(container.id)

    async def _release(self, hold: Hold) -> None:
        """Remove the hold, and thaw its containers unless another hold covers them.

        Always increments `release_count`.
        """
        async with self._lock:
            try:
                to_thaw = set(hold.pids)
                for other in self._holds:
                    if other is not hold:
                        to_thaw -= other.pids.keys()
                await asyncio.gather(*map(self._thaw, to_thaw))
            finally:
                self._holds.remove(hold)
                self.release_count += 1

    async def _thaw(self, identifier: ContainerId) -> None:
        """Resume a frozen container and clear its `frozen` flag; ignore one that has exited."""
        if identifier in self._frozen:
            self._frozen.remove(identifier)
            self._failed.discard(identifier)
            with suppress(Conflict, Unavailable, KeyError):  # the container has exited
                await self._tasks[identifier].resume()
            with suppress(NotFound):
                await self._registry.update_best_effort(
                    identifier, partial(transitions.set_frozen, value=False)
                )
