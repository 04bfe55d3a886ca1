"""Slow receivers hold only themselves up: whose deliveries go first when places are few."""

import asyncio

from sqlalchemy import update

from sampan.hub.automation import schema
from sampan.hub.automation.outgoing import PostOutcome
from sampan.hub.automation.webhooks.fairness import (
    MAX_CONCURRENT,
    MAX_PER_HOST,
    MAX_PER_OWNER,
    DueDelivery,
    select_next,
)
from sampan.lib.units import NANOS


def _many(count, *, host="slow", owner=1, start=0):
    return [DueDelivery(f"{host}-{owner}-{n}", host, owner) for n in range(start, start + count)]


def test_one_host_gets_its_share_and_no_more():
    assert len(select_next(_many(500), [])) == MAX_PER_HOST
    assert select_next(_many(500), _many(MAX_PER_HOST, start=900)) == []
    quick = _many(1, host="quick", owner=1)
    assert select_next(_many(500) + quick, _many(MAX_PER_HOST, start=900)) == quick


def test_one_owner_of_many_hosts_leaves_slots_for_others():
    spread = [DueDelivery(str(n), f"host{n}", 1) for n in range(500)]
    assert len(select_next(spread, [])) == MAX_PER_OWNER
    assert MAX_PER_OWNER * 2 < MAX_CONCURRENT
    other = _many(1, host="x", owner=2)
    assert other[0] in select_next(spread + other, [])


def test_the_last_slot_goes_to_the_owner_with_the_fewest_deliveries_in_progress():
    busy = [DueDelivery(f"b{n}", f"host{n}", n % 3) for n in range(MAX_CONCURRENT - 1)]
    waiting = [DueDelivery("old", "host900", 1), DueDelivery("new", "host901", 7)]
    assert [delivery.id for delivery in select_next(waiting, busy)] == ["new"]
    assert select_next(waiting, [*busy, DueDelivery("b", "h", 9)]) == []


def test_among_equals_the_longest_waiting_goes_first():
    waiting = [DueDelivery(f"w{n}", f"host{n}", n) for n in range(MAX_CONCURRENT + 9)]
    assert select_next(waiting, []) == waiting[:MAX_CONCURRENT]


async def test_a_large_backlog_for_a_slow_receiver_does_not_starve_others(world):
    """The slow receiver's deliveries have waited longer, and its first ones never come back."""
    for number in range(3):
        world.hook(f"slow{number}", "https://slow.example/")
    world.push(*map(str, range(400)))
    release = asyncio.Event()

    async def post(url, body, headers):
        world.got.append(url)
        if "slow" in url:
            await release.wait()
        return PostOutcome(200, "", "", 5)

    world.post = post
    async with asyncio.TaskGroup() as tasks:
        for _ in range(5):  # the outbox, a part of it each time; then what is due
            await world.dispatcher.run_round(tasks)
        slow = len(world.got)
        world.add_repository("bob/app")
        world.hook("quick", "https://quick.example/")
        world.push("1")
        world.now += 60 * NANOS
        for _ in range(3):
            await world.dispatcher.run_round(tasks)
            await asyncio.sleep(0.01)
        assert world.got[slow:] == ["https://quick.example/"]
        assert slow == MAX_PER_HOST
        release.set()
        world.execute(update(schema.webhook_deliveries).values(state="failed", next_try_ns=None))
