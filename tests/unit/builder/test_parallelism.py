"""No more programs at once than the bound says."""

import asyncio

from sampan.builder.parallelism import StepSlots


async def count_most(slots):
    """Return how many of eight programs ran at once."""
    running = set()
    most = 0

    async def program(number):
        nonlocal most
        async with slots.acquire():
            running.add(number)
            most = max(most, len(running))
            await asyncio.sleep(0)
            running.remove(number)

    await asyncio.gather(*map(program, range(8)))
    return most


def test_the_parallelism_limit_is_reached_but_not_exceeded():
    assert asyncio.run(count_most(StepSlots(3))) == 3


async def test_a_process_that_never_exits_releases_its_slot_once():
    slots = StepSlots(1, hold_s=0)
    async with slots.acquire(), slots.acquire():
        pass
    slots._max_hold_s = None
    assert (await count_most(slots)) == 1
