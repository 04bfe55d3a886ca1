import asyncio

from sampan.lib.concurrency.broadcast import Broadcaster
from sampan.lib.concurrency.locks import KeyedLocks


async def test_every_subscriber_gets_every_item_until_the_close():
    hub: Broadcaster[int] = Broadcaster()
    with hub.subscribe() as first, hub.subscribe() as second:
        hub.publish(1)
        hub.publish(2)
        hub.close()
        assert [item async for item in first] == [1, 2]
        assert [item async for item in second] == [1, 2]


async def test_a_slow_reader_loses_the_oldest():
    hub: Broadcaster[int] = Broadcaster(limit=2)
    with hub.subscribe() as reader:
        for number in range(4):
            hub.publish(number)
        assert (await anext(reader), reader.pop_queued(5)) == (2, [3])


async def test_keyed_locks_are_exclusive_per_key_and_drop_unused_keys():
    locks = KeyedLocks()
    order = []

    async def work(key: str, name: str) -> None:
        async with locks.hold(key):
            order.append(f"{name} in")
            await asyncio.sleep(0)
            order.append(f"{name} out")

    async with asyncio.TaskGroup() as group:
        group.create_task(work("k", "a"))
        group.create_task(work("k", "b"))
    assert order == ["a in", "a out", "b in", "b out"]
    assert not locks._locks
