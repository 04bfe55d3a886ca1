"""Blocking work goes through a bounded set of threads, so that the event loop never waits.

A call that hangs (a dead file server, a paused process) occupies its thread. While calls are
queued, the pool may therefore grow by two threads for each call that exceeds `STUCK_S`.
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

WORKERS = 16  # blocking calls at once; tar and hashing release the GIL, SQLite has its own thread
STUCK_S = 1.0  # a call that takes longer does not count toward the limit


async def shield(work: "asyncio.Future[Result]") -> Result:
    """Return the result of `work`, which continues, and may fail, if the caller is cancelled.

    Since Python 3.14, `asyncio.shield` logs such a failure as an error even if it is handled.
    """
    if not work.done():
        await asyncio.wait([work])
    return work.result()


async def finish(work: "asyncio.Future[Result]") -> Result:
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


class _Promise(asyncio.Future[Any]):
    """The future of a call in a thread. It can't be cancelled: a cancelled task that awaits it
    notices its cancellation only when the call is done.
    """

    def cancel(self, msg: object = None) -> bool:
        """Refuse the cancellation, because a call in a thread can't be interrupted."""
        return False


class _Inbox:
    """A queue that delivers completed calls to one event loop.

    Waking the loop often costs more than the call, so one wakeup delivers all pending results.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self.underway = 0
        self.relief: asyncio.TimerHandle | None = None  # set while calls are queued
        self.ended: deque[tuple[_Promise, object, BaseException | None]] = deque()
        self._is_woken = False

    def put(self, promise: _Promise, result: object, error: BaseException | None) -> None:
        """Hand a call's result or error to the event loop. Any thread may call this."""
        self.ended.append((promise, result, error))
        if not self._is_woken:
            self._is_woken = True
            with suppress(RuntimeError):  # the loop is closed: nobody waits any more
                self.loop.call_soon_threadsafe(self._settle)

    def _settle(self) -> None:
        """Set the results or errors of all finished calls on their futures."""
        self._is_woken = False  # reset first, so that later results wake the loop
        try:
            while self.ended:
                promise, result, error = self.ended.popleft()
                self.underway -= 1
                if error is None:
                    promise.set_result(result)
                else:
                    promise.set_exception(error)
        finally:
            if self.ended:  # a future rejected its exception (StopIteration); deliver the rest
                self.loop.call_soon(self._settle)


class _Call(NamedTuple):
    function: Callable[[], object]
    context: Context
    promise: _Promise
    inbox: _Inbox


class Workers:
    """The threads of one daemon. `run(function, *args)` awaits a blocking call in one of them.

    A cancelled caller waits until the call is done: half-done work is never abandoned.

    This is a hot path (a container start uses it a dozen times), so it is leaner than the standard
    library's executors: one future per call, and no locks except the queue's.

    With a `limit` of one the calls never overlap, however long they take.
    """

    def __init__(self, limit: int = WORKERS, name: str = "worker") -> None:
        self._limit = limit
        self._name = name
        self._calls: SimpleQueue[_Call | None] = SimpleQueue()
        self._threads: dict[Thread, float] = {}  # start time of each thread's call; `inf` if idle
        self._inbox: _Inbox | None = None
        self._abandoned: dict[str, Thread] = {}  # timed-out calls, by key
        self.end = weakref.finalize(self, self._calls.put, None)

    async def run(self, function: Callable[..., Result], *args: object, **kwargs: object) -> Result:
        """Call `function` in a thread and return its result; cancellation waits for the call."""
        loop = asyncio.get_running_loop()
        inbox = self._inbox
        if inbox is None or inbox.loop is not loop:
            inbox = self._inbox = _Inbox(loop)
        promise = _Promise(loop=loop)
        call = partial(function, *args, **kwargs) if args or kwargs else function
        inbox.underway += 1
        if inbox.underway > len(self._threads) < self._limit:
            self._add_thread()
        self._calls.put(_Call(call, copy_context(), promise, inbox))
        if inbox.underway > len(self._threads) and inbox.relief is None and self._limit > 1:
            inbox.relief = loop.call_later(STUCK_S, self._relieve, inbox)
        return cast("Result", await promise)

    async def run_within(
        self, limit_s: float | None, function: Callable[..., Result], *args: object, key: str = ""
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
        thread = Thread(target=_fulfil, args=(outcome, call), name="limited", daemon=True)
        outcome.set_running_or_notify_cancel()
        thread.start()
        limit = asyncio.timeout(limit_s)
        try:
            async with limit:
                return await asyncio.wrap_future(outcome)
        except TimeoutError:
            if key and not outcome.done():
                self._abandon(key, thread)
            raise
        except asyncio.CancelledError:  # a caller with a shorter timeout may also retry
            if key and (end_s := limit.when()) is not None:
                asyncio.get_running_loop().call_at(end_s, self._abandon, key, thread)
            raise

    def _abandon(self, key: str, thread: Thread) -> None:
        if thread.is_alive():
            self._abandoned[key] = thread

    def _add_thread(self) -> None:
        name = f"{self._name}_{len(self._threads)}"
        arguments = (self._calls, self._threads, self._limit)
        thread = Thread(target=_work, args=arguments, name=name, daemon=True)
        self._threads[thread] = inf
        thread.start()

    def _relieve(self, inbox: _Inbox) -> None:
        """Add threads for queued calls if other calls are stuck; check again while calls queue."""
        inbox.relief = None
        waiting = inbox.underway - len(self._threads)
        for _ in range(min(waiting, _count_allowed(self._threads, self._limit))):
            self._add_thread()
        if waiting > 0:
            inbox.relief = inbox.loop.call_later(STUCK_S, self._relieve, inbox)

    def close(self) -> None:
        """Stop the threads, and block until they have finished all queued calls."""
        self.end()
        for thread in list(self._threads):
            thread.join()


async def run_in_own_thread(function: Callable[..., Result], *args: object) -> Result:
    """Call `function` in a new thread that exits after the call, not at garbage collection."""
    workers = Workers(1, "stream")
    try:
        return await workers.run(function, *args)
    finally:
        workers.end()


def _fulfil(outcome: Future[Result], call: Callable[[], Result]) -> None:
    try:
        outcome.set_result(call())
    except BaseException as failure:  # noqa: BLE001 - the caller's, whatever it is
        outcome.set_exception(failure)


def _count_allowed(threads: Mapping[Thread, float], limit: int) -> int:
    """Return how many more threads are allowed; a negative number means too many."""
    latest = monotonic() - STUCK_S
    return limit + 2 * sum(begun < latest for begun in list(threads.values())) - len(threads)


def _work(calls: "SimpleQueue[_Call | None]", threads: dict[Thread, float], limit: int) -> None:
    """Run calls from the queue until it is closed or this thread is surplus."""
    own = current_thread()
    while (call := calls.get()) is not None:
        threads[own] = monotonic()
        result = None
        error = None
        try:
            result = call.context.run(call.function)
        except BaseException as failure:  # noqa: BLE001 - the caller's, whatever it is
            error = failure
        threads[own] = inf
        if is_surplus := len(threads) > limit and _count_allowed(threads, limit) < 0:
            del threads[own]
        call.inbox.put(call.promise, result, error)
        del call, result, error
        if is_surplus:
            return
    calls.put(None)  # for the next thread
