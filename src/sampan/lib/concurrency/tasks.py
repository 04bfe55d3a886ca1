"""Patterns of concurrent work: periodic jobs, task groups, and reading while a task produces."""

import asyncio
import logging
import signal
import sys
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from types import TracebackType
from typing import Self, TypeVar

log = logging.getLogger(__name__)

Item = TypeVar("Item")


async def run_periodically(
    work: Callable[[], Awaitable[object]],
    *,
    interval_s: float,
    initial_delay_s: float = 0.0,
    error_message: str,
) -> None:
    """Call `work` at intervals until cancelled. A failure is logged with `error_message`."""
    delay_s = initial_delay_s
    while True:
        await asyncio.sleep(delay_s)
        delay_s = interval_s
        try:
            await work()
        except Exception:  # task boundary: the next run may succeed
            log.exception(error_message)


def handle_signal(number: signal.Signals, callback: Callable[[], object]) -> None:
    """Call `callback` in the running loop at each such signal, until `loop.remove_signal_handler`.

    asyncio's own handler loses a signal while hundreds of threads have filled the pipe that wakes
    the loop. So that pipe only wakes it, and Python's handler schedules the callback.
    """
    loop = asyncio.get_running_loop()
    loop.add_signal_handler(number, lambda: None)
    wakeup_fd = signal.set_wakeup_fd(-1)
    signal.set_wakeup_fd(wakeup_fd, warn_on_full_buffer=False)
    signal.signal(number, lambda *_: loop.call_soon_threadsafe(callback))
    signal.siginterrupt(number, False)


class TaskGroup(asyncio.TaskGroup):
    """A task group that preserves an external cancellation while it cancels its own tasks.

    Before Python 3.13, asyncio's group loses the cancellation (python/cpython#116720), so a caller
    that catches the group's failure would keep running.
    """

    async def __aenter__(self) -> Self:
        self._cancelled_before = _count_cancellations()
        return await super().__aenter__()

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        """Wait for the tasks; if also cancelled externally, raise that instead of their errors."""
        had_cancelled = self._has_cancelled_parent()
        try:
            await super().__aexit__(kind, error, trace)
        except BaseExceptionGroup:
            # A task that fails after the body cancels its parent, and asyncio never undoes it.
            if (
                self._has_cancelled_parent()
                and not had_cancelled
                and (task := asyncio.current_task())
            ):
                task.uncancel()
            if _count_cancellations() > self._cancelled_before:
                raise asyncio.CancelledError from None
            raise

    def _has_cancelled_parent(self) -> bool:
        """Read asyncio's private cancellation flag, only on Python versions that have the bug."""
        return sys.version_info < (3, 13) and getattr(self, "_parent_cancel_requested", False)


if sys.version_info < (3, 11, 3):

    class _Timeout(asyncio.Timeout):  # type: ignore[misc]  # asyncio marks it as final
        """A timeout that also works in a task that was cancelled and is cleaning up.

        Before Python 3.11.3 (Debian 12 has 3.11.2), asyncio's timeout raises CancelledError there
        instead of TimeoutError, which skips the rest of the clean-up.
        """

        async def __aenter__(self) -> asyncio.Timeout:
            self._cancelled_before = _count_cancellations()
            return await super().__aenter__()

        async def __aexit__(
            self,
            kind: type[BaseException] | None,
            error: BaseException | None,
            trace: TracebackType | None,
        ) -> None:
            await super().__aexit__(kind, error, trace)
            is_timeout_only = self.expired() and _count_cancellations() <= self._cancelled_before
            if is_timeout_only and kind is asyncio.CancelledError:
                raise TimeoutError from error

    asyncio.timeouts.Timeout = _Timeout  # type: ignore[misc]  # used by `asyncio.timeout`


def _count_cancellations() -> int:
    """Return the current task's number of pending cancellation requests; 0 without a task."""
    task = asyncio.current_task()
    return task.cancelling() if task else 0


class _BodyFinished(Exception):
    """Raised when the body of `background_tasks` exits normally."""


@asynccontextmanager
async def background_tasks() -> AsyncIterator[TaskGroup]:
    """Yield a task group whose tasks are cancelled when the body exits.

    A failing task cancels the body. Errors of the tasks and the body are raised as an
    ExceptionGroup.
    """
    try:
        async with TaskGroup() as group:
            yield group
            raise _BodyFinished  # noqa: TRY301 - an exception makes the group cancel its tasks
    except* _BodyFinished:
        pass


async def read_while_running(
    work: Callable[[], Awaitable[None]], items: AsyncIterator[Item], close_items: Callable[[], None]
) -> AsyncGenerator[Item, None]:
    """Run `work` as a task and yield the `items` that it produces; then raise its failure, if any.

    `close_items` is called when the work finishes, and must stop the iteration of `items`. If the
    reader stops early, the work is cancelled and awaited.
    """
    task = asyncio.ensure_future(work())  # awaited below, whatever happens
    task.add_done_callback(lambda _: close_items())
    try:
        async for item in items:
            yield item
        await task
    finally:
        if not task.done():
            task.cancel()
            await asyncio.wait([task])
        if not task.cancelled():
            task.exception()
