"""`docker logs`: read and follow a container's output.

Worker threads read the records in batches. Following waits for the log file to grow, and ends when
the container has exited and its log is drained. Logs of the journald driver are read from the
systemd journal (`logs.journal`).
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from contextlib import aclosing, suppress
from pathlib import Path
from typing import Any
from urllib.parse import quote_plus

from msgspec import Struct

from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.errors import InvalidArgument, SampanError, Unsupported
from sampan.logs import reader
from sampan.logs.journal import JournalReader
from sampan.logs.jsonfile import JsonLogRecord
from sampan.wire.stdcopy import HEADER, Stream

_MIN_CHUNK_BYTES = 80 << 10  # a stalled client keeps two of them alive
_READ_LAST_TIMEOUT_S = 3.0
_MAX_LINE_BYTES = 2000
STREAMS = {"stdout": Stream.STDOUT, "stderr": Stream.STDERR}


class LogSelection(Struct, frozen=True, kw_only=True):
    """`tail` None means all; times in nanoseconds, 0 for no bound."""

    stdout: bool = True
    stderr: bool = True
    follow: bool = False
    timestamps: bool = False
    details: bool = False
    tail: int | None = None
    since_ns: int = 0
    until_ns: int = 0


class ContainerLogs(ContainerOperation, kw_only=True):
    journal: JournalReader

    def open(self, name_or_id: str, options: LogSelection) -> tuple[bool, AsyncIterator[bytes]]:
        """Return whether the log is raw (of a terminal) or framed, and its chunks.

        Raises NoSuchContainer, InvalidArgument (no stream chosen) and Unsupported at once.
        """
        container = self.registry.get(name_or_id)
        if not (options.stdout or options.stderr):
            raise InvalidArgument("must specify at least one of 'stdout' or 'stderr'")
        self._check_readable(container)
        return container.config.Tty, self.read(container, options)

    def _check_readable(self, container: Container) -> None:
        """Raise Unsupported if the container's log driver can't be read."""
        if _is_in_journal(container):
            self.journal.check_installed()
        elif not container.log_path:
            raise Unsupported("configured logging driver does not support reading")

    async def read_records(
        self, container: Container, options: LogSelection
    ) -> AsyncGenerator[list[JsonLogRecord], None]:
        """Yield the container's log in batches of records. Raises Unsupported."""
        self._check_readable(container)
        if not (options.follow or _is_in_journal(container)):
            async for batch in self.read_file(Path(container.log_path), options):
                yield batch
            return
        async for batch in self._read_live(container, options):
            yield batch

    async def read_file(
        self, path: Path, options: LogSelection
    ) -> AsyncGenerator[list[JsonLogRecord], None]:
        """Yield the records of a log file and its rotated files in batches, without following."""
        stored = reader.read_log(path, **_make_reader_options(options))
        while batch := await self.workers.run(next, stored, None):
            yield batch

    async def read_last(self, container: Container, count: int) -> list[JsonLogRecord]:
        """Return the last `count` records of the current or last run, truncating long lines.

        After an error or a timeout, returns the records read so far, possibly none. The records
        have no attributes.
        """
        records: list[JsonLogRecord] = []
        state = container.state
        selection = LogSelection(
            tail=count, since_ns=state.finished_ns if state.pid else state.started_ns
        )
        with suppress(SampanError, OSError):
            async with asyncio.timeout(_READ_LAST_TIMEOUT_S):
                async for batch in self.read_records(container, selection):
                    records += map(_truncate, batch)
        return records

    async def read(self, container: Container, options: LogSelection) -> AsyncIterator[bytes]:
        """Yield the container's log in wire format; nothing if its driver stores no log."""
        renderer = _Renderer(options, tty=container.config.Tty)
        if _is_in_journal(container) or (container.log_path and options.follow):
            async for batch in self._read_live(container, options):
                yield renderer.render_batch(batch)
        elif container.log_path:
            stored = reader.read_log(Path(container.log_path), **_make_reader_options(options))
            while chunk := await self.workers.run(renderer.render_chunk, stored):
                yield chunk

    async def _read_live(
        self, container: Container, options: LogSelection
    ) -> AsyncIterator[list[JsonLogRecord]]:
        """Yield batches from the journal, or from a followed log file until the run ends.

        The journal is followed only with `options.follow`.
        """
        exited = self._watch_exit(container)
        reader_options = _make_reader_options(options)
        try:
            if not _is_in_journal(container):
                async for batch in reader.follow_log(
                    Path(container.log_path), **reader_options, stop=exited
                ):
                    yield batch
                return
            del reader_options["stdout"], reader_options["stderr"]
            journal_batches = self.journal.read(
                container.id, **reader_options, stop=exited if options.follow else None
            )
            async with aclosing(journal_batches) as batches:
                async for batch in batches:
                    yield [record for record in batch if getattr(options, record.stream)]
        finally:
            exited.cancel()

    def _watch_exit(self, container: Container) -> "asyncio.Future[object]":
        """Return a future that completes when the current run ends, or now if there is none."""
        task = self.live.tasks.get(container.id)
        if task is None:
            exited: asyncio.Future[object] = asyncio.get_running_loop().create_future()
            exited.set_result(None)
            return exited
        return asyncio.ensure_future(task.wait())


def _truncate(record: JsonLogRecord) -> JsonLogRecord:
    """Return a copy of the record without attributes, cutting a long line and adding "..."."""
    line = (
        record.line
        if len(record.line) <= _MAX_LINE_BYTES
        else record.line[:_MAX_LINE_BYTES] + b"...\n"
    )
    return JsonLogRecord(line.decode(errors="replace"), record.stream, record.time)


def _is_in_journal(container: Container) -> bool:
    return container.host.LogConfig.Type == "journald"


def _make_reader_options(options: LogSelection) -> dict[str, Any]:
    """Return the options that select records, as keyword arguments for the readers."""
    names = ("tail", "since_ns", "until_ns", "stdout", "stderr")
    return {name: getattr(options, name) for name in names}


class _Renderer:
    """Renders each log record as a frame, optionally prefixed with timestamp and details.

    A line that spans several records is prefixed only once.
    """

    def __init__(self, options: LogSelection, *, tty: bool) -> None:
        self._options = options
        self._tty = tty
        self._is_mid_line: dict[str, bool] = {}  # by stream

    def render_chunk(self, batches: Iterator[list[JsonLogRecord]]) -> bytes:
        """Render batches until the chunk reaches _MIN_CHUNK_BYTES; return b"" at the end."""
        chunk = b""
        while len(chunk) < _MIN_CHUNK_BYTES and (batch := next(batches, None)):
            chunk += self.render_batch(batch)
        return chunk

    def render_batch(self, records: list[JsonLogRecord]) -> bytes:
        """Render log records as bytes: raw for a terminal, else one frame each.

        Empties `records`, which the generators would hold for as long as the client doesn't read.
        """
        if self._options.details or self._options.timestamps:
            lines = [self._add_prefix(record) for record in records]
        else:
            lines = [record.line for record in records]
        if not self._tty:
            pairs = zip(records, lines, strict=True)
            lines = []
            for record, line in pairs:
                lines += (HEADER.pack(STREAMS[record.stream], len(line)), line)
        records.clear()
        return b"".join(lines)

    def _add_prefix(self, record: JsonLogRecord) -> bytes:
        """Prefix a record with the requested timestamp and details, unless it continues a line."""
        line = record.line
        is_mid_line = self._is_mid_line.get(record.stream, False)
        self._is_mid_line[record.stream] = record.is_partial
        if is_mid_line:
            return line
        if self._options.details:
            line = _render_details(record) + b" " + line
        if self._options.timestamps:
            line = record.fixed_time.encode() + b" " + line
        return line


def _render_details(record: JsonLogRecord) -> bytes:
    """Join a record's attributes as URL-escaped `key=value` pairs, sorted by key."""
    attrs = record.attrs or {}
    return ",".join(f"{quote_plus(key)}={quote_plus(attrs[key])}" for key in sorted(attrs)).encode()
