"""Freeze containers while their files are copied: one counted pause behind all claims that do so.

Unlike a user's `pause` it shows in no list and no event, since proxies drop a paused container and
don't notice its return. While it lasts, the containers' health isn't probed. One that has to stop
is thawed, and the hold is then `broken`.

If the daemon dies, the monitors thaw their containers. The record's `frozen` lets the next daemon
do it for monitors of the first release, which don't.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from functools import partial

from msgspec import Struct, field

from sampan.engine.containers import record
from sampan.engine.containers.record import Container
from sampan.engine.containers.registry import ContainerRegistry
from sampan.errors import Conflict, NotFound, Unavailable
from sampan.lib.concurrency.workers import finish
from sampan.lib.ids import ContainerId
from sampan.linux.privileges import Privileged, read_privileges
from sampan.runtime.task import ContainerTask


class Hold(Struct, eq=False):
    """One pause. `pids` has its running containers; `broken` says why its copy is worthless."""

    select: Callable[[Container], bool]
    pids: dict[ContainerId, int] = field(default_factory=dict)
    broken: str = ""
    is_overtaken: bool = False  # broken by a stop


class Freezes:
    """The holds of one daemon. On the event loop."""

    def __init__(
        self, registry: ContainerRegistry, tasks: Mapping[ContainerId, ContainerTask]
    ) -> None:
        self._registry = registry
        self._tasks = tasks
        self._holds: list[Hold] = []
        self._frozen: set[ContainerId] = set()
        self._turn = asyncio.Lock()  # before a container's own lock
        # Counts the holds that have ended. A probe that fails across one says nothing of health.
        self.count = 0

    @asynccontextmanager
    async def hold(self, select: Callable[[Container], bool]) -> AsyncIterator[Hold]:
        """Freeze the selected containers that run, for the block. Raises Unsupported."""
        hold = Hold(select)
        self._holds.append(hold)
        try:
            await finish(asyncio.ensure_future(self._freeze(hold)))
            yield hold
        finally:
            await finish(asyncio.ensure_future(self._release(hold)))

    def is_held(self, container: Container) -> bool:
        """Return whether a hold has frozen the container, or is about to."""
        return any(hold.select(container) for hold in self._holds)

    async def let_go(self, container: Container) -> None:
        """Thaw a container that has to end, and mark its holds as broken."""
        async with self._turn:
            for hold in self._holds:
                if container.id in hold.pids:
                    hold.broken = f"{container.name} was stopped during the pause"
                    hold.is_overtaken = True
            await self._thaw(container.id)

    async def _freeze(self, hold: Hold) -> None:
        async with self._turn:
            for chosen in list(filter(hold.select, self._registry.list_all())):
                async with self._registry.lock_in_time(chosen.id):
                    container = self._registry.find(chosen.id)
                    if container is None or not container.state.pid or chosen.id not in self._tasks:
                        continue
                    hold.pids[container.id] = container.state.pid
                    if container.id not in self._frozen and not container.state.paused:
                        await self._pause(hold, container)

    async def _pause(self, hold: Hold, container: Container) -> None:
        read_privileges().require(Privileged.PAUSE)
        task = self._tasks[container.id]
        self._frozen.add(container.id)
        await self._registry.update_anyway(container.id, partial(record.set_frozen, value=True))
        try:
            await task.pause(held=True)
        except (Conflict, Unavailable):
            try:
                async with asyncio.timeout(1):
                    await task.wait()  # it has just ended, and writes no more
            except TimeoutError:
                hold.broken = f"{container.name} couldn't be paused"

    async def _release(self, hold: Hold) -> None:
        async with self._turn:
            try:
                free = set(hold.pids)
                for other in self._holds:
                    if other is not hold:
                        free -= other.pids.keys()
                await asyncio.gather(*map(self._thaw, free))
            finally:
                self._holds.remove(hold)
                self.count += 1

    async def _thaw(self, identifier: ContainerId) -> None:
        if identifier in self._frozen:
            self._frozen.remove(identifier)
            with suppress(Conflict, Unavailable, KeyError):  # it has ended
                await self._tasks[identifier].resume()
            with suppress(NotFound):
                await self._registry.update_anyway(
                    identifier, partial(record.set_frozen, value=False)
                )
