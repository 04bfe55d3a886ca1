import asyncio
import threading

from sampan.lib.concurrency import cleanup
from sampan.lib.concurrency.workers import Workers


def test_the_limit_holds_for_work_that_hangs_in_a_thread(monkeypatch, caplog):
    monkeypatch.setattr(cleanup, "LIMIT_S", 0.05)
    release = threading.Event()

    async def main():
        workers = Workers()
        await cleanup.run_shielded(lambda: workers.run(release.wait), what="a dead mount")
        assert not release.is_set()
        release.set()

    asyncio.run(main())
    assert "cleanup timed out what=a dead mount" in caplog.text


def test_a_cancelled_caller_waits_for_the_cleanup():
    ended = []

    async def end():
        await asyncio.sleep(0.02)
        ended.append(True)

    async def main():
        task = asyncio.create_task(cleanup.run_shielded(end, what="a file"))
        await asyncio.sleep(0)
        task.cancel()
        await asyncio.wait([task])
        assert task.cancelled()

    asyncio.run(main())
    assert ended
