"""Waiting for starts that are underway."""

import asyncio

import pytest

from sampan.engine.containers.run.starts import StartTracker, StillStarting


async def test_a_caller_waits_until_the_start_has_finished():
    starts = StartTracker()
    await starts.wait_for_start("a")
    with starts.track("a"):
        asked = asyncio.create_task(starts.wait_for_start("a"))
        with starts.track("a"):  # a restart has a start in it
            await asyncio.sleep(0)
        await starts.wait_for_start("b")
        await asyncio.sleep(0.01)
        assert not asked.done()
    await asked
    assert "a" not in starts


async def test_waiting_for_a_hanging_start_times_out():
    starts = StartTracker(timeout_s=0.01)
    with starts.track("a"), pytest.raises(StillStarting, match="container a is still"):
        await starts.wait_for_start("a")


async def test_conditions_are_checked_when_a_start_begins():
    starts = StartTracker()
    waiting = asyncio.create_task(starts.wait_until(lambda: "a" in starts, 10))
    await asyncio.sleep(0)
    with starts.track("a"):
        assert await waiting
    assert not await starts.wait_until(lambda: "a" in starts, 0.01)
