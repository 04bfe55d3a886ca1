"""Deduplicate concurrent transfers: one download per blob.

The first caller to join a key starts the work, and later callers wait for it. All receive its
progress; a new caller immediately gets the latest update. The work is cancelled when the last
caller leaves. A failed or finished transfer is never joined again. Its resources (leases on stored
content) are held until the last caller leaves, so that each caller can take them over.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from typing import Generic, TypeVar

from sampan.lib.concurrency.workers import shield

Result = TypeVar("Result")
Progress = TypeVar("Progress")

ProgressWatcher = Callable[[Progress], None]
TransferFunction = Callable[[ProgressWatcher[Progress], AsyncExitStack], Awaitable[Result]]


class SharedTransfer(Generic[Progress, Result]):
    """One transfer and its waiters; created only by `Transfers.join`."""

    def __init__(self) -> None:
        self.resources = AsyncExitStack()
        self.ref_count = 0
        self._watchers: list[ProgressWatcher[Progress]] = []
        self._last_progress: list[Progress] = []
        self._task: asyncio.Task[Result] | None = None

    def start(self, work: TransferFunction[Progress, Result]) -> None:
        """Run `work` in a new task, passing it `publish` and `resources`."""

        async def run() -> Result:
            return await work(self.publish, self.resources)

        self._task = asyncio.create_task(run())  # the last user awaits it in `stop`

    @property
    def is_done(self) -> bool:
        return self._task is not None and self._task.done()

    def publish(self, progress: Progress) -> None:
        """Send an update to all watchers, and keep it for those that subscribe later."""
        self._last_progress = [progress]
        for watcher in self._watchers:
            watcher(progress)

    def watch(self, watcher: ProgressWatcher[Progress]) -> None:
        """Subscribe to progress, and immediately replay the latest update."""
        self._watchers.append(watcher)
        for progress in self._last_progress:
            watcher(progress)

    def unwatch(self, watcher: ProgressWatcher[Progress]) -> None:
        self._watchers.remove(watcher)

    async def wait(self) -> Result:
        """Wait for the transfer's result; cancelling the wait doesn't cancel the transfer."""
        assert self._task is not None
        return await shield(self._task)

    async def stop(self) -> None:
        """Cancel the transfer, wait for it ignoring its error, and release its resources."""
        assert self._task is not None
        self._task.cancel()
        with suppress(asyncio.CancelledError, Exception):  # waiters already got the error
            await self._task
        await self.resources.aclose()


class Transfers(Generic[Progress, Result]):
    """The running transfers, by key. Used on one event loop."""

    def __init__(self) -> None:
        self._active: dict[str, SharedTransfer[Progress, Result]] = {}

    @asynccontextmanager
    async def join(
        self, key: str, work: TransferFunction[Progress, Result], watcher: ProgressWatcher[Progress]
    ) -> AsyncIterator[SharedTransfer[Progress, Result]]:
        """Start the transfer for `key`, or join the running one.

        The last caller to leave the block cancels the transfer and releases its resources.
        """
        transfer = self._active.get(key)
        if transfer is None or transfer.is_done:
            transfer = SharedTransfer()
            transfer.start(work)
            self._active[key] = transfer
        transfer.ref_count += 1
        transfer.watch(watcher)
        try:
            yield transfer
        finally:
            transfer.unwatch(watcher)
            transfer.ref_count -= 1
            if transfer.ref_count == 0:
                if self._active.get(key) is transfer:
                    del self._active[key]
                await _run_uncancellable(transfer.stop())
            # otherwise the work continues for the remaining callers


async def _run_uncancellable(action: Awaitable[None]) -> None:
    """Run `action` to completion even if the caller is cancelled, then re-raise that."""
    task = asyncio.ensure_future(action)
    try:
        await shield(task)
    except asyncio.CancelledError:
        await task
        raise
