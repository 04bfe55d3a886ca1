"""Cancel asyncio tasks, race awaitables, and split streams into lines."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Iterable
from typing import Any


async def cancel_all(tasks: Iterable[asyncio.Future[Any]]) -> None:
    """Cancel the tasks and wait until they finish, ignoring their errors."""
    tasks = list(tasks)
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


async def run_until_first(*awaitables: Awaitable[object]) -> int:
    """Run until one finishes, cancel the rest, and return its index or raise its error."""
    tasks = [asyncio.ensure_future(awaitable) for awaitable in awaitables]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        done = [index for index, task in enumerate(tasks) if task.done()]
        for index in done:
            tasks[index].result()
        return done[0]
    finally:
        await cancel_all(tasks)


async def split_lines(chunks: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    """Yield a stream's lines, however long, without newlines; drop an unterminated last one."""
    partial_line: list[bytes] = []
    async for chunk in chunks:
        first, *lines = chunk.split(b"\n")
        partial_line.append(first)
        for line in lines:
            yield b"".join(partial_line)
            partial_line = [line]
