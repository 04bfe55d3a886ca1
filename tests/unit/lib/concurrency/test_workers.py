import asyncio
import threading
import time

import pytest

from sampan.lib.concurrency.workers import Workers, await_completion


async def test_results_and_exceptions_are_propagated():
    workers = Workers()
    assert await workers.run(sum, [1, 2]) == 3
    with pytest.raises(ZeroDivisionError):
        await workers.run(lambda: 1 / 0)


async def test_a_cancelled_caller_waits_until_the_call_is_done():
    finished = []

    def slow():
        time.sleep(0.1)
        finished.append(True)

    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.02):
            await Workers().run(slow)
    assert len(finished) == 1
    task = asyncio.create_task(Workers().run(slow))
    for _ in range(2):
        await asyncio.sleep(0.02)
        task.cancel()
    await asyncio.wait([task])
    assert (task.cancelled(), len(finished)) == (True, 2)


def test_calls_that_finish_together_each_get_their_own_result():
    async def main(workers, first):
        results = await asyncio.gather(
            *(workers.run(pow, first + number, 2) for number in range(300))
        )
        assert results == [(first + number) ** 2 for number in range(300)]

    workers = Workers()
    for first in (0, 1000):  # a loop after another one
        asyncio.run(main(workers, first))


def test_an_exception_that_a_future_rejects_does_not_block_other_calls():
    async def main():
        workers = Workers(1)
        lost = asyncio.create_task(workers.run(next, iter(())))
        others = [workers.run(pow, number, 2) for number in range(20)]
        async with asyncio.timeout(5):
            assert await asyncio.gather(*others) == [number**2 for number in range(20)]
        lost.cancel()

    loop = asyncio.new_event_loop()
    loop.set_exception_handler(lambda *_: None)
    loop.run_until_complete(main())
    loop.close()


async def test_hanging_calls_do_not_block_other_calls(monkeypatch):
    monkeypatch.setattr("sampan.lib.concurrency.workers.STUCK_THRESHOLD_S", 0.05)
    release = threading.Event()
    workers = Workers(2)
    hanging = [asyncio.create_task(workers.run(release.wait)) for _ in range(20)]
    assert await asyncio.gather(*(workers.run(pow, number, 2) for number in range(4))) == [
        0,
        1,
        4,
        9,
    ]
    release.set()
    assert all(await asyncio.gather(*hanging))


async def test_a_single_thread_pool_does_not_grow(monkeypatch):
    monkeypatch.setattr("sampan.lib.concurrency.workers.STUCK_THRESHOLD_S", 0.01)
    at_it = []

    def work():
        at_it.append(True)
        time.sleep(0.05)
        return len([at_it.pop(), *at_it])

    workers = Workers(1)
    assert await asyncio.gather(*(workers.run(work) for _ in range(5))) == [1] * 5


def test_a_failure_that_is_handled_after_a_cancellation_is_not_logged(caplog):
    async def scenario():
        work = asyncio.get_running_loop().create_future()
        waiting = asyncio.ensure_future(await_completion(work))
        await asyncio.sleep(0)
        waiting.cancel()
        await asyncio.sleep(0.01)
        work.set_exception(OSError("cut off"))
        with pytest.raises(asyncio.CancelledError):
            await waiting

    asyncio.run(scenario())
    assert not caplog.records
