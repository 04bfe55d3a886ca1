"""Merge the logs of several tasks by timestamp."""

from collections.abc import AsyncGenerator, Sequence
from contextlib import AsyncExitStack, aclosing

from sampan.swarm.messages import TaskLogLine

LogBatchStream = AsyncGenerator[Sequence[TaskLogLine], None]


async def merge_by_time(streams: Sequence[LogBatchStream]) -> LogBatchStream:
    """Merge sorted streams, buffering only one batch of each.

    Closes the streams. An empty batch ends its stream.
    """
    async with AsyncExitStack() as stack:
        buffers: dict[LogBatchStream, list[TaskLogLine]] = {}
        for stream in streams:
            buffers[await stack.enter_async_context(aclosing(stream))] = []
        while buffers:
            for stream in [stream for stream, lines in buffers.items() if not lines]:
                if batch := await anext(stream, None):
                    buffers[stream] = list(batch)
                else:
                    del buffers[stream]
            if buffers:  # Hold back later lines: another stream's next batch may precede them.
                until_ns = min(lines[-1].time_ns for lines in buffers.values())
                yield sorted(_pop_until(buffers, until_ns), key=lambda line: line.time_ns)


def _pop_until(
    buffers: dict[LogBatchStream, list[TaskLogLine]], until_ns: int
) -> list[TaskLogLine]:
    """Remove and return the buffered lines up to `until_ns`."""
    popped: list[TaskLogLine] = []
    for lines in buffers.values():
        count = next(
            (index for index, line in enumerate(lines) if line.time_ns > until_ns), len(lines)
        )
        popped += lines[:count]
        del lines[:count]
    return popped
