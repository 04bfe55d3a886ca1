"""Waiting for starts that are underway."""

import asyncio

import pytest

from sampan.engine.containers.run.starts import Starts, StillStarting


async def test_who_asks_waits_until_the_start_is_over():
    starts = Starts()
    await starts.settle("a")
    with starts.underway("a"):
        asked = asyncio.create_task(starts.settle("a"))
        with starts.underway("a"):  # a restart has a start in it
            await asyncio.sleep(0)
        await starts.settle("b")
        await asyncio.sleep(0.01)
        assert not asked.done()
    await asked
    assert "a" not in starts


async def test_nobody_waits_for_ever_behind_a_start_that_hangs():
    starts = Starts(patience_s=0.01)
    with starts.underway("a"), pytest.raises(StillStarting, match="container a is still"):
        await starts.settle("a")


async def test_conditions_are_looked_at_when_a_start_begins():
    starts = Starts()
    waiting = asyncio.create_task(starts.until(lambda: "a" in starts, 10))
    await asyncio.sleep(0)
    with starts.underway("a"):
        assert await waiting
    assert not await starts.until(lambda: "a" in starts, 0.01)
