"""Merge the logs of several tasks by timestamp."""

from collections.abc import AsyncGenerator, Sequence
from contextlib import AsyncExitStack, aclosing

from sampan.swarm.messages import TaskLogLine

Batches = AsyncGenerator[Sequence[TaskLogLine], None]


async def merge_by_time(streams: Sequence[Batches]) -> Batches:
    """Merge sorted streams, buffering only one batch of each. Closes the streams."""
    async with AsyncExitStack() as stack:
        held: dict[Batches, list[TaskLogLine]] = {}
        for stream in streams:
            held[await stack.enter_async_context(aclosing(stream))] = []
        while held:
            for stream in [stream for stream, lines in held.items() if not lines]:
                if batch := await anext(stream, None):
                    held[stream] = list(batch)
                else:
                    del held[stream]
            if held:  # Hold back later lines: another stream's next batch may precede them.
                until_ns = min(lines[-1].time_ns for lines in held.values())
                yield sorted(_take(held, until_ns), key=lambda line: line.time_ns)


def _take(held: dict[Batches, list[TaskLogLine]], until_ns: int) -> list[TaskLogLine]:
    """Remove and return the buffered lines up to `until_ns`."""
    taken: list[TaskLogLine] = []
    for lines in held.values():
        count = next((at for at, line in enumerate(lines) if line.time_ns > until_ns), len(lines))
        taken += lines[:count]
        del lines[:count]
    return taken
