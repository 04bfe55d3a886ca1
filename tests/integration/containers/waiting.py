"""Waiting for what happens by itself."""

import asyncio


async def eventually(condition, limit_s=60):
    """Until `condition()` holds; it is asked again and again, as outsiders must."""
    async with asyncio.timeout(limit_s):
        while not condition():  # noqa: ASYNC110 - there is nothing to be told by
            await asyncio.sleep(0.02)
