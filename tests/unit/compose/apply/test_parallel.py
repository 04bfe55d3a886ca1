"""Steps on threads: order, limit, and what a failure stops."""

import time
from threading import Barrier, Semaphore

import pytest

from sampan.compose.apply.parallel import ParallelStep, gather, run_steps


def test_a_step_starts_when_its_predecessors_have_finished():
    done = []
    steps = [
        ParallelStep("c", lambda: done.append("c"), frozenset({"a", "b"})),
        ParallelStep("a", lambda: done.append("a")),
        ParallelStep("b", lambda: done.append("b"), frozenset({"a", "elsewhere"})),
    ]
    run_steps(steps)
    assert done == ["a", "b", "c"]


def test_independent_steps_run_at_the_same_time():
    assert sorted(gather([Barrier(2, timeout=60).wait] * 2)) == [0, 1]


def test_the_concurrency_limit_is_enforced():
    places = Semaphore(2)
    both = Barrier(2, timeout=60)

    def work():
        assert places.acquire(blocking=False)
        both.wait()
        time.sleep(0.01)
        places.release()

    run_steps([ParallelStep(str(number), work) for number in range(6)], 2)


def test_after_a_failure_nothing_new_begins():
    done = []
    later = ParallelStep("b", lambda: done.append("b"), frozenset({"a"}))
    with pytest.raises(ZeroDivisionError):
        run_steps([ParallelStep("a", lambda: 1 / 0), later])
    assert done == []


def test_results_keep_the_order_of_the_calls():
    assert gather([lambda number=number: number for number in range(5)]) == [0, 1, 2, 3, 4]
