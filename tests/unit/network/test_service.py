"""How calls reach the networking thread."""

import asyncio
import threading

import pytest

from sampan.network.model import NetworkSettings
from sampan.network.service import NodeNetworking


class NoDocuments:
    def all(self):
        return []


def test_a_cancelled_caller_waits_until_its_call_is_done(tmp_path):
    begun, go_on, done = threading.Event(), threading.Event(), threading.Event()

    def work():
        begun.set()
        go_on.wait()
        done.set()

    async def scenario():
        service = NodeNetworking(
            documents=NoDocuments(), settings=NetworkSettings(netns_root=tmp_path)
        )
        caller = asyncio.create_task(service._call(work))
        await asyncio.to_thread(begun.wait)
        caller.cancel()
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        left_early = caller.done()
        go_on.set()
        with pytest.raises(asyncio.CancelledError):
            await caller
        assert (left_early, done.is_set()) == (False, True)
        await service.close()

    asyncio.run(scenario())
