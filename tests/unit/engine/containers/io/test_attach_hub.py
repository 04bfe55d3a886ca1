import asyncio

import pytest

from sampan.engine.containers.io.attach_hub import AttachHub


class Stream:
    async def aclose(self):
        return


class Short:
    """A task that can serve one client."""

    def __init__(self):
        self.streams = [Stream()]

    async def attach(self, **_streams):
        if not self.streams:
            raise OSError(24, "Too many open files")
        return self.streams.pop()


async def test_nobody_waits_for_a_start_that_failed_at_another_client():
    hub = AttachHub()
    wanted = {"stdin": False, "stdout": True, "stderr": True}
    clients = [hub.register("c1", **wanted) for _ in range(3)]
    with pytest.raises(OSError, match="Too many open files"):
        await hub.connect("c1", Short())
    found = [await asyncio.wait_for(client.stream(), 10) for client in clients]
    assert [type(stream) for stream in found] == [Stream, type(None), type(None)]
