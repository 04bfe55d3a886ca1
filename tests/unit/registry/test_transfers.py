import asyncio

import pytest

from sampan.registry.transfers import Transfers


async def join(transfers, work, watcher=lambda _: None):
    async with transfers.join("k", work, watcher) as transfer:
        return await transfer.wait()


async def test_concurrent_joiners_share_one_run_and_its_progress():
    runs = []
    seen = [[], []]
    go = asyncio.Event()

    async def work(publish, held):
        runs.append(1)
        publish(1)
        await go.wait()
        publish(2)
        return "done"

    transfers = Transfers()
    first = asyncio.create_task(join(transfers, work, seen[0].append))
    await asyncio.sleep(0.01)
    second = asyncio.create_task(join(transfers, work, seen[1].append))
    await asyncio.sleep(0.01)
    go.set()
    assert await asyncio.gather(first, second) == ["done", "done"]
    assert (runs, seen) == ([1], [[1, 2], [1, 2]])


async def test_a_transfer_is_cancelled_only_when_its_last_client_leaves():
    state = []

    async def work(publish, held):
        try:
            await asyncio.sleep(60)
        except asyncio.CancelledError:
            state.append("cancelled")
            raise

    transfers = Transfers()
    tasks = [asyncio.create_task(join(transfers, work)) for _ in range(2)]
    await asyncio.sleep(0.01)
    tasks[0].cancel()
    await asyncio.wait([tasks[0]])
    assert state == []
    tasks[1].cancel()
    await asyncio.wait([tasks[1]])
    assert state == ["cancelled"]


async def test_transfer_resources_are_held_until_the_last_client_leaves():
    released = []

    async def work(publish, held):
        held.callback(released.append, 1)
        return 1

    transfers = Transfers()
    async with transfers.join("k", work, print) as transfer:
        await transfer.wait()
        assert released == []
    assert released == [1]


async def test_a_failure_reaches_all_clients_and_the_next_join_starts_a_new_transfer():
    runs = []

    async def work(publish, held):
        runs.append(1)
        raise OSError("no space")

    transfers = Transfers()
    results = await asyncio.gather(
        join(transfers, work), join(transfers, work), return_exceptions=True
    )
    assert [type(error) for error in results] == [OSError, OSError]
    with pytest.raises(OSError, match="no space"):
        await join(transfers, work)
    assert len(runs) == 2
