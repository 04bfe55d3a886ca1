"""`docker wait`: a wait is registered first, and awaited later.

Clients send the wait before the start and must see its headers immediately. `Waiter.register`
therefore only checks that the container exists, and `WaitHandle.result` does the waiting.
"""

import asyncio
from collections.abc import Callable
from functools import partial

from msgspec import Struct

from sampan.engine.containers.live import WaitOutcome
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.errors import InvalidArgument
from sampan.lib.ids import ContainerId

NOT_RUNNING = "not-running"
NEXT_EXIT = "next-exit"
REMOVED = "removed"
CONDITIONS = (NOT_RUNNING, NEXT_EXIT, REMOVED)


class InvalidCondition(InvalidArgument):
    def __init__(self, condition: str) -> None:
        super().__init__(f'invalid condition: "{condition}"')


class WaitHandle(Struct, frozen=True):
    """One registered wait. Call `cancel` when the client disconnects."""

    _future: asyncio.Future[WaitOutcome]
    _on_result: Callable[[], None]

    async def result(self) -> WaitOutcome:
        """Wait for the condition, report the wait to the recorder, and return the outcome."""
        outcome = await asyncio.shield(self._future)
        self._on_result()
        return outcome

    def cancel(self) -> None:
        self._future.cancel()


class Waiter(ContainerOperation):
    def register(self, name_or_id: str, condition: str = "") -> WaitHandle:
        """Register a wait that sees every later exit, and return its handle.

        An empty `condition` means `not-running`, which a stopped container meets immediately unless
        it is starting. Raises InvalidCondition and NoSuchContainer.
        """
        if condition not in {"", *CONDITIONS}:
            raise InvalidCondition(condition)
        container = self.registry.get(name_or_id)
        return WaitHandle(
            self._make_future(container, condition), partial(self._record_wait, container)
        )

    def _record_wait(self, container: Container) -> None:
        """Record that a client received the exit status, unless the container has AutoRemove.

        `run -d` never waits, so it never causes this note.
        """
        if not container.auto_remove:
            self.record_note(container, "wait")  # awaited, then removed: not a problem

    def _make_future(self, container: Container, condition: str) -> asyncio.Future[WaitOutcome]:
        """Return a future that completes when the condition is met.

        Unless it is `removed` or `next-exit`, a stopped container gives its last exit code at once,
        but a start in progress is waited for, together with its run.
        """
        if condition == REMOVED:
            return self.live.wait_for_removal(container.id)
        if condition == NEXT_EXIT or container.state.running:
            return self.live.wait_for_exit(container.id)
        if container.id in self.live.starts:
            return asyncio.ensure_future(self._wait_through_start(container.id))
        future: asyncio.Future[WaitOutcome] = asyncio.get_running_loop().create_future()
        future.set_result(WaitOutcome(container.state.exit_code))
        return future

    async def _wait_through_start(self, identifier: ContainerId) -> WaitOutcome:
        """Wait for a start underway; return the outcome of its run or of its failure."""
        container = await self.live.starts.get_after_start(self.registry, identifier)
        if container.state.running:
            return await self.live.wait_for_exit(identifier)
        return WaitOutcome(container.state.exit_code)
