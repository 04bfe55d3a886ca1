"""Pass the output of a running restore to its clients. The restore never waits for a client."""

import asyncio
from collections.abc import AsyncGenerator

from sampan.engine.backups.job_process import parse_outcome


class RestoreOutput:
    def __init__(self) -> None:
        self._lines: list[bytes] = []  # for clients that attach later
        self._queues: dict[asyncio.Queue[bytes], bool] = {}  # the value: whether it wants progress

    @property
    def has_client(self) -> bool:
        return bool(self._queues)

    def send(self, line: bytes) -> None:
        """Queue a line for all clients. Progress lines are dropped for slow or later clients."""
        is_progress = line.startswith(b'{"progress":')
        if not is_progress:
            self._lines.append(line)
        for queue, wants_progress in self._queues.items():
            if not is_progress or (wants_progress and queue.empty()):
                queue.put_nowait(line)

    async def follow(self, *, with_progress: bool) -> AsyncGenerator[bytes, None]:
        """Yield all lines, from the first to the outcome."""
        queue = asyncio.Queue[bytes]()
        for line in self._lines:
            queue.put_nowait(line)
        self._queues[queue] = with_progress
        try:
            while not parse_outcome(line := await queue.get()):
                yield line
            yield line
        finally:
            del self._queues[queue]
