import asyncio
import threading

import pytest

from sampan.lib.concurrency.workers import Workers


async def test_a_hanging_call_times_out_and_occupies_one_thread():
    workers = Workers()
    answered = threading.Event()
    threads = []

    def look():
        threads.append(threading.current_thread())
        answered.wait()
        return "seen"

    for _ in range(3):
        with pytest.raises(TimeoutError):
            await workers.run_with_timeout(0.05, look, key="/mnt/nas")
    workers.close()  # doesn't wait for it
    answered.set()
    assert await workers.run_with_timeout(None, len, "other") == 5
    [thread] = threads
    thread.join()
    assert await workers.run_with_timeout(20, look, key="/mnt/nas") == "seen"


async def test_the_error_of_a_time_limited_call_is_propagated():
    with pytest.raises(ValueError, match="literal"):
        await Workers().run_with_timeout(20, int, "x")


async def test_a_hanging_call_times_out_even_if_its_caller_was_cancelled():
    workers = Workers()
    answered = threading.Event()
    call = asyncio.create_task(workers.run_with_timeout(0.05, answered.wait, key="/mnt/nas"))
    await asyncio.sleep(0)
    call.cancel()
    await asyncio.sleep(0.1)
    try:
        with pytest.raises(TimeoutError, match="still doesn't answer"):
            await workers.run_with_timeout(0.05, answered.wait, key="/mnt/nas")
    finally:
        answered.set()
