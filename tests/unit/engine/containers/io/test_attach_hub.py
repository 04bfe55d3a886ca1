import asyncio
from unittest.mock import AsyncMock

import pytest

from sampan.engine.containers.io.attach_hub import AttachHub


async def test_attach_does_not_wait_for_a_start_that_failed_for_another_client():
    hub = AttachHub()
    stream = AsyncMock()
    task = AsyncMock(attach=AsyncMock(side_effect=[stream, OSError(24, "Too many open files")]))
    wanted = {"stdin": False, "stdout": True, "stderr": True}
    clients = [hub.register("c1", **wanted) for _ in range(3)]
    with pytest.raises(OSError, match="Too many open files"):
        await hub.connect("c1", task)
    streams = [await asyncio.wait_for(client.stream(), 10) for client in clients]
    assert streams == [stream, None, None]
