"""Queue clients that attach before the container starts.

`docker run` attaches first and starts afterwards. `ContainerStarter` gives each waiting client a
stream before it launches the process, so that no output is lost. If the container is removed
without a start, `stream` returns None.
"""

import asyncio
from collections.abc import Callable
from functools import partial

from msgspec import Struct, field

from sampan.lib.ids import ContainerId
from sampan.runtime.streams import TaskStream
from sampan.runtime.task import ContainerTask


class PendingAttach(Struct, eq=False):
    """One client that waits for a container's start."""

    streams: dict[str, bool]  # stdin, stdout, stderr
    _forget: Callable[["PendingAttach"], None]
    _stream: asyncio.Future[TaskStream | None] = field(default_factory=asyncio.Future)

    async def stream(self) -> TaskStream | None:
        """Wait for the start and return the client's stream; None if there won't be one."""
        return await asyncio.shield(self._stream)

    async def cancel(self) -> None:
        """Stop waiting, and close the stream if there is one. Idempotent."""
        self._forget(self)
        if not self._stream.done():
            self._stream.set_result(None)
        elif (stream := self._stream.result()) is not None:
            await stream.aclose()

    def resolve(self, stream: TaskStream | None) -> bool:
        """Give the client its stream; return False if the wait has already ended."""
        if self._stream.done():
            return False
        self._stream.set_result(stream)
        return True


class AttachHub:
    """The waiting clients of all containers that aren't running."""

    def __init__(self) -> None:
        self._waiting: dict[ContainerId, list[PendingAttach]] = {}

    def register(self, container: ContainerId, **streams: bool) -> PendingAttach:
        """Queue a client to be attached to these streams when the container starts."""
        pending = PendingAttach(streams, partial(self._unregister, container))
        self._waiting.setdefault(container, []).append(pending)
        return pending

    async def connect(self, container: ContainerId, task: ContainerTask) -> None:
        """Give each waiting client a stream of `task`, between its creation and its launch.

        If one can't be attached, the error propagates and the remaining clients get no stream.
        """
        waiters = self._waiting.pop(container, [])
        try:
            for pending in waiters:
                stream = await task.attach(**pending.streams)
                if not pending.resolve(stream):
                    await stream.aclose()
        except BaseException:
            for pending in waiters:
                pending.resolve(None)
            raise

    def cancel_all(self, container: ContainerId) -> None:
        """End the wait of all clients of a container that is being removed."""
        for pending in self._waiting.pop(container, []):
            pending.resolve(None)

    def _unregister(self, container: ContainerId, pending: PendingAttach) -> None:
        """Remove a client from the queue, if it is still there, without ending its wait."""
        waiters = self._waiting.get(container, [])
        if pending in waiters:
            waiters.remove(pending)
            if not waiters:
                del self._waiting[container]
