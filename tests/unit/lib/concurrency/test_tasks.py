"""Work beside other work: again and again, or read from while it runs."""

import asyncio
import signal
from contextlib import suppress

import pytest

from sampan.lib.concurrency.tasks import (
    TaskGroup,
    background_tasks,
    handle_signal,
    read_while_running,
    run_periodically,
)


async def fail():
    raise ValueError("broken")


async def wait(ended):
    """Wait until cancelled, and note that in `ended`."""
    try:
        await asyncio.Event().wait()
    finally:
        ended.append(True)


async def test_a_failing_task_is_logged_and_retried(caplog):
    times = []
    done = asyncio.Event()

    async def work():
        times.append(len(times))
        if len(times) == 1:
            raise ValueError("once")
        done.set()

    task = asyncio.create_task(run_periodically(work, interval_s=0, error_message="not counted"))
    await done.wait()
    task.cancel()
    (record,) = caplog.records
    assert record.getMessage() == "not counted"
    assert record.exc_info


async def test_background_tasks_stop_with_the_body_and_their_failure_cancels_it():
    ended = []
    async with background_tasks() as group:
        group.create_task(wait(ended))
        await asyncio.sleep(0)
    assert ended == [True]
    with pytest.raises(ExceptionGroup) as failures:
        async with background_tasks() as group:
            group.create_task(wait(ended))
            group.create_task(fail())
            await asyncio.Event().wait()
    assert [str(error) for error in failures.value.exceptions] == ["broken"]
    assert ended == [True, True]


async def _numbers():
    for number in range(3):
        yield number
        await asyncio.sleep(0)


async def test_a_failure_comes_after_the_last_item():
    results = []
    with pytest.raises(ValueError, match="broken"):
        async for number in read_while_running(fail, _numbers(), lambda: results.append("end")):
            results.append(number)
    assert sorted(map(str, results)) == ["0", "1", "2", "end"]


async def test_closing_the_reader_cancels_the_work():
    ended = []
    reading = read_while_running(lambda: wait(ended), _numbers(), lambda: None)
    await anext(reading)
    await asyncio.sleep(0)
    await reading.aclose()
    assert ended


async def test_a_task_that_fails_after_the_body_is_the_groups_failure():
    async def fail_late():
        await asyncio.sleep(0)
        await fail()

    with pytest.raises(ExceptionGroup):
        async with TaskGroup() as group:
            group.create_task(fail_late())
    assert not asyncio.current_task().cancelling()


@pytest.mark.parametrize("fails", [False, True])
async def test_a_group_that_cancels_its_own_tasks_honors_external_cancellation(fails):
    ending = asyncio.Event()

    async def end_slowly():
        try:
            await asyncio.Event().wait()
        finally:
            ending.set()
            await asyncio.sleep(0)
            await asyncio.sleep(0)

    async def go_on():
        for _ in range(9):
            with suppress(ExceptionGroup):
                async with background_tasks() as group:
                    group.create_task(end_slowly())
                    await asyncio.sleep(0)
                    if fails:
                        raise ValueError("broken")
            await asyncio.sleep(0)

    task = asyncio.create_task(go_on())
    await ending.wait()
    task.cancel()
    await asyncio.wait([task], timeout=1)
    assert task.cancelled()


async def test_a_signal_is_seen_while_the_loop_is_woken_a_thousand_times():
    seen = asyncio.Event()
    handle_signal(signal.SIGUSR2, seen.set)
    for _ in range(1000):
        asyncio.get_running_loop().call_soon_threadsafe(int)
    signal.raise_signal(signal.SIGUSR2)
    await seen.wait()


@pytest.mark.parametrize("is_cancelled_again", [False, True])
async def test_a_timeout_interrupts_a_cleanup_step_of_a_cancelled_task(is_cancelled_again):
    async def clean_up():
        asyncio.current_task().cancel()
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(0)
        async with asyncio.timeout(0):
            if is_cancelled_again:
                asyncio.current_task().cancel()
            await asyncio.Event().wait()

    with pytest.raises(asyncio.CancelledError if is_cancelled_again else TimeoutError):
        await asyncio.create_task(clean_up())
