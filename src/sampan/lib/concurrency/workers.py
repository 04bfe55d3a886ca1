"""Blocking work goes through a bounded set of threads, so that the event loop never waits.

A call that hangs (a dead file server, a paused process) occupies its thread. While calls are
queued, the pool may therefore grow by two threads for each call that exceeds `STUCK_THRESHOLD_S`.
"""

import asyncio
import weakref
from collections import deque
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from contextlib import suppress
from contextvars import Context, copy_context
from functools import partial
from math import inf
from queue import SimpleQueue
from threading import Thread, current_thread
from time import monotonic
from typing import Any, NamedTuple, TypeVar, cast

Result = TypeVar("Result")

# Blocking calls at once; tar and hashing release the GIL, SQLite has its own thread.
MAX_WORKERS = 16
STUCK_THRESHOLD_S = 1.0  # a call that takes longer does not count toward the limit


async def shield(work: "asyncio.Future[Result]") -> Result:
    """Return the result of `work`, which continues, and may fail, if the caller is cancelled.

    Since Python 3.14, `asyncio.shield` logs such a failure as an error even if it is handled.
    """
    if not work.done():
        await asyncio.wait([work])
    return work.result()


async def await_completion(work: "asyncio.Future[Result]") -> Result:
    """Return the result of `work`; if cancelled, wait for `work` to finish, then re-raise."""
    try:
        return await shield(work)
    except asyncio.CancelledError:
        while not work.done():
            with suppress(asyncio.CancelledError):
                await asyncio.wait([work])
        if not work.cancelled():
            work.exception()
        raise


class _CallFuture(asyncio.Future[Any]):
    """The future of a call in a thread. It can't be cancelled: a cancelled task that awaits it
    notices its cancellation only when the call is done.
    """

    def cancel(self, msg: object = None) -> bool:
        """Refuse the cancellation, because a call in a thread can't be interrupted."""
        return False


class _ResultQueue:
    """A queue that delivers completed calls to one event loop.

    Waking the loop often costs more than the call, so one wakeup delivers all pending results.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self.in_flight = 0
        self.growth_timer: asyncio.TimerHandle | None = None  # set while calls are queued
        self.completed: deque[tuple[_CallFuture, object, BaseException | None]] = deque()
        self._is_wakeup_pending = False

    def put(self, future: _CallFuture, result: object, error: BaseException | None) -> None:
        """Hand a call's result or error to the event loop. Any thread may call this."""
        self.completed.append((future, result, error))
        if not self._is_wakeup_pending:
            self._is_wakeup_pending = True
            with suppress(RuntimeError):  # the loop is closed: nobody waits any more
                self.loop.call_soon_threadsafe(self._deliver_results)

    def _deliver_results(self) -> None:
        """Set the results or errors of all finished calls on their futures."""
        self._is_wakeup_pending = False  # reset first, so that later results wake the loop
        try:
            while self.completed:
                future, result, error = self.completed.popleft()
                self.in_flight -= 1
                if error is None:
                    future.set_result(result)
                else:
                    future.set_exception(error)
        finally:
            if self.completed:  # a future rejected its exception (StopIteration); deliver the rest
                self.loop.call_soon(self._deliver_results)


class _Call(NamedTuple):
    function: Callable[[], object]
    context: Context
    future: _CallFuture
    result_queue: _ResultQueue


class Workers:
    """The threads of one daemon. `run(function, *args)` awaits a blocking call in one of them.

    A cancelled caller waits until the call is done: half-done work is never abandoned.

    This is a hot path (a container start uses it a dozen times), so it is leaner than the standard
    library's executors: one future per call, and no locks except the queue's.

    With a `limit` of one the calls never overlap, however long they take.
    """

    def __init__(self, limit: int = MAX_WORKERS, name: str = "worker") -> None:
        self._limit = limit
        self._name = name
        self._calls: SimpleQueue[_Call | None] = SimpleQueue()
        self._threads: dict[Thread, float] = {}  # start time of each thread's call; `inf` if idle
        self._result_queue: _ResultQueue | None = None
        self._abandoned: dict[str, Thread] = {}  # timed-out calls, by key
        self.signal_stop = weakref.finalize(self, self._calls.put, None)

    async def run(self, function: Callable[..., Result], *args: object, **kwargs: object) -> Result:
        """Call `function` in a thread and return its result; cancellation waits for the call."""
        loop = asyncio.get_running_loop()
        result_queue = self._result_queue
        if result_queue is None or result_queue.loop is not loop:
            result_queue = self._result_queue = _ResultQueue(loop)
        future = _CallFuture(loop=loop)
        call = partial(function, *args, **kwargs) if args or kwargs else function
        result_queue.in_flight += 1
        if result_queue.in_flight > len(self._threads) < self._limit:
            self._add_thread()
        self._calls.put(_Call(call, copy_context(), future, result_queue))
        if (
            result_queue.in_flight > len(self._threads)
            and result_queue.growth_timer is None
            and self._limit > 1
        ):
            result_queue.growth_timer = loop.call_later(
                STUCK_THRESHOLD_S, self._grow_if_stuck, result_queue
            )
        return cast("Result", await future)

    async def run_with_timeout(
        self, timeout_s: float | None, function: Callable[..., Result], *args: object, key: str = ""
    ) -> Result:
        """Call `function`, which only reads, and give up after `timeout_s` or when cancelled.

        Use this for file systems that may hang. The call runs in a dedicated thread that is never
        joined, even by `close`. While an abandoned call with the same `key` still hangs, new calls
        fail immediately, so retries use only one thread. Raises TimeoutError.
        """
        self._abandoned = {
            name: thread for name, thread in self._abandoned.items() if thread.is_alive()
        }
        if key in self._abandoned:
            raise TimeoutError(f"{key} still doesn't answer")
        outcome = Future[Result]()
        call = partial(copy_context().run, function, *args)
        thread = Thread(target=_run_into_future, args=(outcome, call), name="limited", daemon=True)
        outcome.set_running_or_notify_cancel()
        thread.start()
        timeout = asyncio.timeout(timeout_s)
        try:
            async with timeout:
                return await asyncio.wrap_future(outcome)
        except TimeoutError:
            if key and not outcome.done():
                self._abandon(key, thread)
            raise
        except asyncio.CancelledError:  # a caller with a shorter timeout may also retry
            if key and (deadline_s := timeout.when()) is not None:
                asyncio.get_running_loop().call_at(deadline_s, self._abandon, key, thread)
            raise

    def _abandon(self, key: str, thread: Thread) -> None:
        """If the thread still runs, record it so that calls with `key` fail until it exits."""
        if thread.is_alive():
            self._abandoned[key] = thread

    def _add_thread(self) -> None:
        name = f"{self._name}_{len(self._threads)}"
        arguments = (self._calls, self._threads, self._limit)
        thread = Thread(target=_run_worker, args=arguments, name=name, daemon=True)
        self._threads[thread] = inf
        thread.start()

    def _grow_if_stuck(self, result_queue: _ResultQueue) -> None:
        """Add threads for queued calls if other calls are stuck; check again while calls queue."""
        result_queue.growth_timer = None
        waiting = result_queue.in_flight - len(self._threads)
        for _ in range(min(waiting, _count_allowed_threads(self._threads, self._limit))):
            self._add_thread()
        if waiting > 0:
            result_queue.growth_timer = result_queue.loop.call_later(
                STUCK_THRESHOLD_S, self._grow_if_stuck, result_queue
            )

    def close(self) -> None:
        """Stop the threads, and block until they have finished all queued calls."""
        self.signal_stop()
        for thread in list(self._threads):
            thread.join()


async def run_in_own_thread(function: Callable[..., Result], *args: object) -> Result:
    """Call `function` in a new thread that exits after the call, not at garbage collection."""
    workers = Workers(1, "stream")
    try:
        return await workers.run(function, *args)
    finally:
        workers.signal_stop()


def _run_into_future(outcome: Future[Result], call: Callable[[], Result]) -> None:
    """Run the call, and set its result or any exception on `outcome`."""
    try:
        outcome.set_result(call())
    except BaseException as failure:  # noqa: BLE001 - the caller's, whatever it is
        outcome.set_exception(failure)


def _count_allowed_threads(threads: Mapping[Thread, float], limit: int) -> int:
    """Return how many more threads are allowed; a negative number means too many."""
    cutoff = monotonic() - STUCK_THRESHOLD_S
    return limit + 2 * sum(started < cutoff for started in list(threads.values())) - len(threads)


def _run_worker(
    calls: "SimpleQueue[_Call | None]", threads: dict[Thread, float], limit: int
) -> None:
    """Run calls from the queue until it is closed or this thread is surplus.

    Delivers each result or exception to the caller's loop, and records in `threads` when the
    current call began. Passes the stop marker (None) on to the next thread.
    """
    thread = current_thread()
    while (call := calls.get()) is not None:
        threads[thread] = monotonic()
        result = None
        error = None
        try:
            result = call.context.run(call.function)
        except BaseException as failure:  # noqa: BLE001 - the caller's, whatever it is
            error = failure
        threads[thread] = inf
        if is_surplus := len(threads) > limit and _count_allowed_threads(threads, limit) < 0:
            del threads[thread]
        call.result_queue.put(call.future, result, error)
        del call, result, error
        if is_surplus:
            return
    calls.put(None)  # for the next thread
