"""Keep containers from writing while their files are copied: one counted pause for all who copy.

Unlike a user's `pause` it shows in no list and no event, since proxies drop a paused container and
don't notice its return. A hold begins once its containers' updates, starts and stops have ended.
While it lasts, their starts, execs, updates and `pause` wait, and their health isn't probed. A stop
waits for `STOP_WAITS_S`, a kill not at all; then the container is thawed and the hold is `broken`.

If the daemon dies, the monitors thaw their containers. The record's `frozen` lets the next daemon
do it for monitors of the first release, which don't.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Any

from msgspec import Struct, field

from sampan.engine.containers import record
from sampan.engine.containers.record import Container
from sampan.engine.containers.registry import ContainerRegistry
from sampan.engine.containers.run.starts import Starts
from sampan.errors import Conflict, NotFound, Unavailable
from sampan.lib.concurrency.workers import finish
from sampan.lib.ids import ContainerId
from sampan.linux.privileges import Privileged, read_privileges
from sampan.runtime.task import ContainerTask

STOP_WAITS_S = 30.0
UPDATE_ENDS_S = 900.0


class Hold(Struct, eq=False):
    """One pause. `pids` has its running containers; `broken` says why its copy is worthless."""

    select: Callable[[Container], bool]
    registry: ContainerRegistry
    pids: dict[ContainerId, int] = field(default_factory=dict)
    broken: str = ""


class Freezes:
    """The holds of one daemon. On the event loop."""

    def __init__(self, starts: Starts, tasks: Mapping[ContainerId, ContainerTask]) -> None:
        self._starts, self._tasks = starts, tasks
        self._holds: list[Hold] = []
        self._frozen: set[ContainerId] = set()
        self._stops: dict[asyncio.Future[Any], ContainerId] = {}
        self._turn = asyncio.Lock()  # before a container's own lock
        self.count = 0  # of the holds that have ended

    @asynccontextmanager
    async def hold(
        self,
        registry: ContainerRegistry,
        select: Callable[[Container], bool],
        patience_s: float = UPDATE_ENDS_S,
    ) -> AsyncIterator[Hold]:
        """Keep the selected containers, also hidden and future ones, from running in the block.

        Raises Conflict if an update of one takes longer than `patience_s`, and Unsupported. An
        update must not hold its own containers.
        """
        list_busy = partial(self._list_busy, registry, select)
        if not await self._starts.until(lambda: not list_busy(), patience_s):
            raise Conflict(
                f"{list_busy()[0]} can't be paused: it is being updated, started or stopped"
            )
        hold = Hold(select, registry)
        self._holds.append(hold)
        try:
            await finish(asyncio.ensure_future(self._freeze(hold)))
            yield hold
        finally:
            await finish(asyncio.ensure_future(self._release(hold)))

    @asynccontextmanager
    async def hold_intact(
        self, registry: ContainerRegistry, select: Callable[[Container], bool]
    ) -> AsyncIterator[None]:
        """Hold the containers, and raise Conflict after the block if the hold was broken."""
        async with self.hold(registry, select) as hold:
            yield
        if hold.broken:
            raise Conflict(hold.broken)

    def _list_busy(
        self, registry: ContainerRegistry, select: Callable[[Container], bool]
    ) -> list[str]:
        containers = registry.list_all()
        busy = {
            *self._stops.values(),
            *(one.succession.other for one in containers if one.succession),
        }
        return [
            one.succession.name if one.succession else one.name
            for one in containers
            if (one.succession or one.id in busy or one.id in self._starts) and select(one)
        ]

    async def _freeze(self, hold: Hold) -> None:
        async with self._turn:
            for identifier in [one.id for one in hold.registry.list_all() if hold.select(one)]:
                async with hold.registry.lock_in_time(identifier):
                    one = hold.registry.find(identifier)
                    if one is None or not one.state.pid or identifier not in self._tasks:
                        continue
                    hold.pids[identifier] = one.state.pid
                    if identifier not in self._frozen and not one.state.paused:
                        await self._pause(hold, one)

    async def _pause(self, hold: Hold, one: Container) -> None:
        read_privileges().require(Privileged.PAUSE)
        task = self._tasks[one.id]
        self._frozen.add(one.id)
        await hold.registry.update_anyway(one.id, partial(record.set_frozen, value=True))
        try:
            await task.pause(held=True)
        except (Conflict, Unavailable):
            try:
                async with asyncio.timeout(1):
                    await task.wait()  # it has just ended, and writes no more
            except TimeoutError:
                hold.broken = f"{one.name} couldn't be paused"

    async def _release(self, hold: Hold) -> None:
        async with self._turn:
            try:
                others = {key for one in self._holds if one is not hold for key in one.pids}
                await asyncio.gather(*(self._thaw(hold, key) for key in hold.pids.keys() - others))
            finally:
                self._holds.remove(hold)
                self.count += 1
                self._starts.wake_waiters()

    async def _thaw(self, hold: Hold, identifier: ContainerId) -> None:
        if identifier in self._frozen:
            self._frozen.remove(identifier)
            with suppress(Conflict, Unavailable, KeyError):  # it has ended
                await self._tasks[identifier].resume()
            with suppress(NotFound):
                await hold.registry.update_anyway(
                    identifier, partial(record.set_frozen, value=False)
                )

    def is_held(self, container: Container) -> bool:
        return any(one.select(container) for one in self._holds)

    async def wait(self, container: Container, limit_s: float | None = None) -> None:
        """Wait until no hold has the container; return at once, without a switch, if none has."""
        if self.is_held(container):
            await self._starts.until(lambda: not self.is_held(container), limit_s)

    async def admit_stop(
        self, container: Container, ended: asyncio.Future[Any], *, is_kill: bool
    ) -> None:
        """Let a container run, so that it can end; no hold begins until `ended` is done."""
        self._stops[ended] = container.id
        ended.add_done_callback(self._stops.pop)
        await self.wait(container, 0 if is_kill else STOP_WAITS_S)
        if self.is_held(container):
            async with self._turn:
                for hold in [one for one in self._holds if container.id in one.pids]:
                    hold.broken = f"{container.name} was stopped during the pause"
                    await self._thaw(hold, container.id)
