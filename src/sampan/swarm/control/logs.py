"""Combines service and task logs from all nodes into one stream.

With `details`, each record carries its node, service and task ids, which CLIs need to display it.
Records are sorted by time, except with `follow`, where they come in arrival order. `tail` applies
per task.
"""

from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import aclosing
from typing import Protocol
from urllib.parse import quote_plus

from msgspec import Struct

from sampan.errors import Internal, SampanError
from sampan.lib.go import gotime
from sampan.swarm.control.lookup import get_object
from sampan.swarm.messages import TaskLogLine, TaskLogOptions
from sampan.swarm.model import Service, Task
from sampan.swarm.store.interface import Store
from sampan.swarm.store.tables import Tables
from sampan.wire.services import TaskSpec
from sampan.wire.stdcopy import Stream, encode_frame

LABEL_PREFIX = "com.docker.swarm"


class LogSource(Protocol):
    def read(
        self,
        tasks: Sequence[Task],
        options: TaskLogOptions,
        *,
        select_new: Callable[[Task], bool] | None = None,
    ) -> AsyncGenerator[Sequence[TaskLogLine], None]:
        """Stream the records of tasks on any nodes; `select_new` picks new tasks to follow too.

        Raises SampanError at the end if some logs couldn't be read.
        """
        ...


class LogRequest(Struct, frozen=True):
    """A client's request: `options` select records, the others say how to write them."""

    options: TaskLogOptions
    timestamps: bool = False
    details: bool = False
    attributes: bool = True  # the details include those of `--log-opt env` and similar options


class Logs:
    def __init__(self, store: Store, source: LogSource) -> None:
        self._store = store
        self._source = source

    def open_service_logs(
        self, reference: str, request: LogRequest
    ) -> tuple[bool, AsyncIterator[bytes]]:
        """Return whether the service's output is raw (a TTY), and its log chunks.

        Raises at once: ObjectMissing, AmbiguousReference, or Internal if no stream is requested.
        """
        service = get_object(self._store.tables, Service, reference)
        return self._open(
            lambda task: task.service_id == service.id, service.spec.TaskTemplate, request
        )

    def open_task_logs(
        self, reference: str, request: LogRequest
    ) -> tuple[bool, AsyncIterator[bytes]]:
        """Return whether the task's output is raw (a TTY) and its chunks, as for a service."""
        target = get_object(self._store.tables, Task, reference)
        return self._open(lambda task: task.id == target.id, target.spec, request)

    def _open(
        self, select: Callable[[Task], bool], spec: TaskSpec, request: LogRequest
    ) -> tuple[bool, AsyncIterator[bytes]]:
        """Return whether the output is raw (a TTY), and the selected tasks' log chunks.

        Raises Internal if neither stdout nor stderr is requested.
        """
        is_raw = spec.ContainerSpec is not None and spec.ContainerSpec.TTY
        if not (request.options.stdout or request.options.stderr):
            raise Internal("Bad parameters: you must choose at least one stream")  # as dockerd
        return is_raw, self._stream(select, request, is_raw=is_raw)

    async def _stream(
        self, select: Callable[[Task], bool], request: LogRequest, *, is_raw: bool
    ) -> AsyncIterator[bytes]:
        """Yield formatted log chunks. A SampanError is written to the stream, not raised."""
        tasks = [task for task in self._store.tables.all(Task) if select(task)]
        formatter = _LineFormatter(self._store.tables, request, is_raw=is_raw)
        try:
            async with aclosing(
                self._source.read(tasks, request.options, select_new=select)
            ) as batches:
                async for batch in batches:
                    if chunk := b"".join(map(formatter.format_line, batch)):
                        yield chunk
        except SampanError as error:
            # The HTTP status is already sent. Clients print errors from the system stream.
            text = f"{error.message}\n".encode()
            yield text if is_raw else encode_frame(Stream.SYSTEM, text)


class _LineFormatter:
    """Formats records for the API: time, details, text. Caches each task's details."""

    def __init__(self, tables: Tables, request: LogRequest, *, is_raw: bool) -> None:
        self._tables = tables
        self._request = request
        self._is_raw = is_raw
        self._details_cache: dict[str, tuple[dict[str, str], bytes]] = {}  # by task id

    def format_line(self, line: TaskLogLine) -> bytes:
        """Return the line with any requested timestamp and details, framed unless it is raw.

        Returns b"" if details are requested and the task is unknown.
        """
        text = line.data
        if self._request.details:
            details = self._format_details(line)
            if not details:
                return b""
            text = details + text
        if self._request.timestamps:
            text = f"{gotime.format_ns(line.time_ns, fixed=True)} ".encode() + text
        if self._is_raw:
            return text
        return encode_frame(Stream.STDERR if line.stream == "stderr" else Stream.STDOUT, text)

    def _format_details(self, line: TaskLogLine) -> bytes:
        """Return the line's details with its node, service and task ids, as `key=value,... `.

        The pairs are sorted and URL-encoded. The line's own details need `attributes`. Returns b""
        for an unknown task.
        """
        cached = self._details_cache.get(line.task_id)
        if cached is not None and cached[0] == line.details:
            return cached[1]
        task = self._tables.find(Task, line.task_id)
        if task is None:
            return b""
        details = {
            **(line.details if self._request.attributes else {}),
            f"{LABEL_PREFIX}.node.id": task.node_id,
            f"{LABEL_PREFIX}.service.id": task.service_id,
            f"{LABEL_PREFIX}.task.id": task.id,
        }
        pairs = sorted(details.items())
        text = ",".join(f"{quote_plus(key)}={quote_plus(value)}" for key, value in pairs) + " "
        self._details_cache[line.task_id] = (line.details, text.encode())
        return text.encode()
