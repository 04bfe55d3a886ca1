"""`logs --all`: merge the logs of services' current and removed containers by time.

A log is opened only when the merge reaches its container's creation, so the number of open files
depends on the containers that ran at the same time, not on the number of deploys.
"""

import heapq
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, aclosing
from functools import partial
from operator import attrgetter

import msgspec
from msgspec.structs import replace

from sampan.engine.containers.io.logs import ContainerLogs, LogSelection
from sampan.errors import InvalidArgument, Unsupported
from sampan.lib.go.gotime import format_ns
from sampan.lib.ids import SHORT_ID_LENGTH
from sampan.lib.structs import BaseComponent
from sampan.logs.archive import LogArchive
from sampan.logs.jsonfile import JsonLogRecord
from sampan.wire.recorder.records import ServiceLogLine

_CHUNK_BYTES = 64 << 10
_MAX_TAIL = 100_000  # the tail is held in memory
_MAX_LINE_LENGTH = 1 << 20  # a longer line is split
_WARNING = "warning"

_Lines = AsyncGenerator[ServiceLogLine, None]


class _Source(BaseComponent):
    id: str
    name: str
    service: str
    created_ns: int
    read: Callable[[LogSelection], AsyncGenerator[list[JsonLogRecord], None]]


class ServiceLogs(BaseComponent):
    logs: ContainerLogs
    archive: LogArchive

    def find_service(self, name: str) -> str:
        """Return the service of a container's name or ID, or ""; a known key is unchanged."""
        sources = self._list_sources()
        is_project = name.endswith("/")
        if is_project or any(name == source.service for source in sources):
            return name
        for source in reversed(sources):
            if name == source.name or (len(name) >= SHORT_ID_LENGTH and source.id.startswith(name)):
                return source.service
        return ""

    def _list_sources(self) -> list[_Source]:
        """Return all logs by their creation time. A container takes precedence over its archive."""
        sources = {}
        for log in self.archive.list_logs():
            read = partial(self.logs.read_file, self.archive.locate(log.id))
            sources[log.id] = _Source(log.id, log.name, log.service, log.created_ns, read)
        for container in self.logs.registry.list_all():
            read = partial(self.logs.read_records, container)
            sources[container.id] = _Source(
                container.id, container.display_name, container.service, container.created_ns, read
            )
        return sorted(sources.values(), key=attrgetter("created_ns"))

    async def read(
        self, services: Sequence[str], selection: LogSelection, *, only_removed: bool = False
    ) -> AsyncIterator[bytes]:
        """Yield the lines as JSON. `tail` counts the merged lines within the time range.

        Raises InvalidArgument if `tail` is too large.
        """
        projects = tuple(service for service in services if service.endswith("/"))
        skipped = {container.id for container in self.logs.registry.list() if only_removed}
        sources = [
            source
            for source in self._list_sources()
            if (source.service in services or source.service.startswith(projects))
            and source.id not in skipped
        ]
        tail = selection.tail
        if tail and tail > _MAX_TAIL:
            raise InvalidArgument(
                f"the tail of merged logs is limited to {_MAX_TAIL} lines", hint="use --since"
            )
        if selection.until_ns:  # a reader applies `tail` first
            selection = replace(selection, tail=None)
        lines = _merge(sources, selection)
        if tail is not None:
            lines = _keep_last(lines, tail)
        chunk = bytearray()
        async with aclosing(lines):
            async for line in lines:
                chunk += msgspec.json.encode(line) + b"\n"
                if len(chunk) >= _CHUNK_BYTES:
                    yield bytes(chunk)
                    chunk.clear()
        if chunk:
            yield bytes(chunk)


async def _keep_last(lines: _Lines, count: int) -> _Lines:
    """Yield all warnings, and then the last `count` lines."""
    last = deque[ServiceLogLine](maxlen=count)
    async with aclosing(lines):
        async for line in lines:
            if line.Stream == _WARNING:
                yield line
            else:
                last.append(line)
    for line in last:
        yield line


async def _merge(sources: Sequence[_Source], selection: LogSelection) -> _Lines:
    """Yield the sources' lines by time. Times have a fixed width, so they sort as text."""
    # A source's first entry has no line, and stands for opening its log.
    heap: list[tuple[str, int, ServiceLogLine | None]] = [
        (format_ns(source.created_ns, fixed=True), index, None)
        for index, source in enumerate(sources)
    ]
    heapq.heapify(heap)
    async with AsyncExitStack() as stack:
        readers = [
            await stack.enter_async_context(aclosing(_read_lines(source, selection)))
            for source in sources
        ]
        while heap:
            _, index, line = heapq.heappop(heap)
            if line:
                yield line
            if following := await anext(readers[index], None):
                heapq.heappush(heap, (following.Time, index, following))


async def _read_lines(source: _Source, selection: LogSelection) -> _Lines:
    """Yield a log's lines, with the records of a long line joined."""
    pending: dict[str, ServiceLogLine] = {}  # by stream
    try:
        async with aclosing(source.read(selection)) as batches:
            async for batch in batches:
                for record in batch:
                    text = record.line.decode(errors="replace")
                    if start := pending.pop(record.stream, None):
                        text = start.Text + text
                    line = ServiceLogLine(source.name, record.fixed_time, record.stream, text)
                    if record.is_partial and len(text) < _MAX_LINE_LENGTH:
                        pending[record.stream] = line
                    else:
                        yield line
    except Unsupported as error:
        yield ServiceLogLine(source.name, "", _WARNING, error.message)
    for line in pending.values():
        yield line
