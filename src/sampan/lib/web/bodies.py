"""Read a limited part of an HTTP response's body."""

import asyncio

import aiohttp


async def read_up_to(response: aiohttp.ClientResponse, most_bytes: int) -> bytes:
    """Return the body's first `most_bytes`, in however many pieces they arrive."""
    try:
        return await response.content.readexactly(most_bytes)
    except asyncio.IncompleteReadError as shorter:
        return shorter.partial
