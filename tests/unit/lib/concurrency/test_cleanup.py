import asyncio
import threading

from sampan.lib.concurrency import cleanup
from sampan.lib.concurrency.workers import Workers


async def test_the_timeout_applies_to_work_that_hangs_in_a_thread(monkeypatch, caplog):
    monkeypatch.setattr(cleanup, "CLEANUP_TIMEOUT_S", 0.05)
    release = threading.Event()

    workers = Workers()
    await cleanup.run_shielded(lambda: workers.run(release.wait), what="a dead mount")
    assert not release.is_set()
    release.set()
    assert "cleanup timed out what=a dead mount" in caplog.text


async def test_a_cancelled_caller_waits_for_the_cleanup():
    ended = []

    async def end():
        await asyncio.sleep(0.02)
        ended.append(True)

    task = asyncio.create_task(cleanup.run_shielded(end, what="a file"))
    await asyncio.sleep(0)
    task.cancel()
    await asyncio.wait([task])
    assert task.cancelled()
    assert ended
