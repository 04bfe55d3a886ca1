"""A build's progress: a log in memory, which any number of watchers read from its start.

The newest updates are retained for clients that subscribe late. While a watcher is far behind,
`wait_for_readers` blocks the processes that produce output. With no watcher or a stalled watcher,
the oldest updates are dropped. The limits count bytes of process output.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator
from functools import partial

from msgspec import Struct, field

from sampan.engine.builds.backpressure import ReaderBackpressure
from sampan.wire.buildkit.control import StatusResponse

MAX_RETAINED_BYTES = 4 << 20
MAX_UNREAD_BYTES = 1 << 20  # unread output at which writers must wait

_UPDATE_OVERHEAD_BYTES = 256  # overhead counted per update


class _Reader(Struct, eq=False):
    """A watcher's position: `index` counts updates from the log's start, `offset` is in bytes."""

    index: int
    offset: int
    backpressure: ReaderBackpressure = field(default_factory=ReaderBackpressure)


class StatusLog:
    """The log of one build. Use it on the event loop only."""

    def __init__(self) -> None:
        self._updates: deque[tuple[StatusResponse, int]] = deque()  # with their sizes
        self._first_index = 0  # index of the oldest retained update
        self._retained_bytes = 0
        self._written_bytes = 0
        self._readers: set[_Reader] = set()
        self._closed = False
        self._changed = asyncio.Event()

    def add(self, update: StatusResponse) -> None:
        """Append an update and wake the readers, dropping the oldest beyond the size limit."""
        size = _UPDATE_OVERHEAD_BYTES + sum(len(log.msg) for log in update.logs)
        self._updates.append((update, size))
        self._retained_bytes += size
        self._written_bytes += size
        while self._retained_bytes > MAX_RETAINED_BYTES and len(self._updates) > 1:
            self._retained_bytes -= self._updates.popleft()[1]
            self._first_index += 1
        self._wake()

    @property
    def updates(self) -> list[StatusResponse]:
        return [update for update, _ in self._updates]

    def close(self) -> None:
        """Mark the log as complete; watchers return after reading the remaining updates."""
        self._closed = True
        self._wake()

    async def wait_for_readers(self) -> None:
        """Wait while a watcher is far behind, unless it has stalled."""
        for reader in list(self._readers):
            await reader.backpressure.wait_while(partial(self._is_behind, reader))

    async def watch(self) -> AsyncIterator[StatusResponse]:
        """Yield all retained updates, then new ones, until the build ends.

        Updates that are dropped before the watcher reads them are skipped silently.
        """
        reader = _Reader(self._first_index, self._written_bytes - self._retained_bytes)
        self._readers.add(reader)
        try:
            while True:
                if reader.index < self._first_index:  # unread updates were dropped
                    reader.index = self._first_index
                    reader.offset = self._written_bytes - self._retained_bytes
                if reader.index - self._first_index < len(self._updates):
                    update, size = self._updates[reader.index - self._first_index]
                    reader.index += 1
                    reader.offset += size
                    reader.backpressure.record_read()
                    yield update
                elif self._closed:
                    return
                else:
                    await self._changed.wait()
        finally:
            self._readers.remove(reader)
            reader.backpressure.record_read()

    def _is_behind(self, reader: _Reader) -> bool:
        """Return whether an active reader has more than `MAX_UNREAD_BYTES` left to read."""
        return reader in self._readers and self._written_bytes - reader.offset > MAX_UNREAD_BYTES

    def _wake(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()
