"""Run requests concurrently in threads.

`gather` runs independent calls. `run_steps` runs a graph: a step starts when its prerequisites have
finished. After the first failure, no new step starts; the failure is raised once the running steps
finish.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from queue import SimpleQueue
from threading import Thread
from typing import TypeVar

from sampan.lib.records import LightRecord

T = TypeVar("T")
UNLIMITED = 0


class ParallelStep(LightRecord, frozen=True):
    """A named call that runs once the steps in `after` have finished; unknown names are ignored."""

    name: str
    run: Callable[[], object]
    after: frozenset[str] = frozenset()


def gather(calls: Sequence[Callable[[], T]], limit: int = UNLIMITED) -> list[T]:
    """Run the calls in threads, at most `limit` at once, and return their results in order.

    After a failure, starts no more calls, and raises it when the running calls finish. A single
    call runs in the current thread.
    """
    if len(calls) == 1:
        return [calls[0]()]
    results: dict[int, T] = {}

    def run(index: int) -> None:
        results[index] = calls[index]()

    run_steps([ParallelStep(str(index), partial(run, index)) for index in range(len(calls))], limit)
    return [results[index] for index in range(len(calls))]


def run_steps(steps: Sequence[ParallelStep], limit: int = UNLIMITED) -> None:
    """Run the steps in dependency order, at most `limit` at once.

    Raises the first failure after running steps finish. KeyboardInterrupt propagates immediately.
    """
    waiting = {step.name: step for step in steps}
    unmet = {step.name: set(step.after) & waiting.keys() for step in steps}
    finished: SimpleQueue[tuple[str, BaseException | None]] = SimpleQueue()
    running = 0
    first_error: BaseException | None = None
    while waiting or running:
        if first_error is None:
            for name in _list_ready(waiting, unmet, limit - running if limit > 0 else len(waiting)):
                step = waiting.pop(name)
                Thread(target=_run_step, args=(step, finished), daemon=True).start()
                running += 1
        if not running:
            break
        name, error = finished.get()
        running -= 1
        first_error = first_error or error
        for names in unmet.values():
            names.discard(name)
    if first_error is not None:
        raise first_error
    assert not waiting, f"dependency cycle between steps: {sorted(waiting)}"


def _list_ready(
    waiting: Mapping[str, ParallelStep], unmet: Mapping[str, set[str]], max_count: int
) -> list[str]:
    """Return the names of at most `max_count` waiting steps without unmet dependencies."""
    return [name for name in waiting if not unmet[name]][: max(max_count, 0)]


def _run_step(
    step: ParallelStep, finished: "SimpleQueue[tuple[str, BaseException | None]]"
) -> None:
    """Run a step, and put its name and its exception, or None, on the queue."""
    error: BaseException | None = None
    try:
        step.run()
    except BaseException as failure:  # noqa: BLE001 - handed over to the thread that waits
        error = failure
    finished.put((step.name, error))
