import asyncio
import logging

import pytest

from sampan.engine.containers.live import BackgroundTasks, LiveContainers, NotRunning, WaitOutcome


async def test_waiters_are_notified_once_and_removed():
    live = LiveContainers()
    exit_waiter = live.wait_for_exit("a")
    removal_waiter = live.wait_for_removal("a")
    cancelled = live.wait_for_exit("a")
    cancelled.cancel()
    live.notify_exit("a", WaitOutcome(3))
    assert (await exit_waiter).exit_code == 3
    assert not removal_waiter.done()
    live.notify_removal("a", WaitOutcome(3, "disk"))
    assert (await removal_waiter).error == "disk"
    await asyncio.sleep(0)
    assert live._exits == live._removals == {}


async def test_a_removal_ends_waits_for_an_exit():
    live = LiveContainers()
    waiter = live.wait_for_exit("a")
    live.notify_removal("a", WaitOutcome(0))
    assert (await waiter).exit_code == 0


def test_without_a_task_nothing_runs():
    with pytest.raises(NotRunning, match="container abc is not running"):
        LiveContainers().get_task("abc")


async def test_background_finishes_required_tasks_and_cancels_the_rest(caplog):
    done = []

    async def important():
        await asyncio.sleep(0.05)
        done.append("important")

    async def broken():
        raise ZeroDivisionError

    caplog.set_level(logging.ERROR)
    background = BackgroundTasks()
    background.spawn(asyncio.sleep(60), what="idle")
    background.spawn(broken(), what="broken")
    caller = asyncio.ensure_future(background.run_to_completion(important(), what="important"))
    await asyncio.sleep(0)
    caller.cancel()
    with pytest.raises(asyncio.CancelledError):
        await caller
    await background.aclose()
    assert done == ["important"]
    assert "what=broken" in caplog.text


async def test_background_closes_while_a_task_is_ending():
    """It has ended, and nobody has been told yet."""

    async def nothing():
        pass

    background = BackgroundTasks()
    task = background.spawn(nothing(), what="short")
    await asyncio.sleep(0)
    assert task.done()
    await background.aclose()
