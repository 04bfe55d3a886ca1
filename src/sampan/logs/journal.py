"""Read a container's `journald` log back from the systemd journal.

The journal's file format is internal, so it is read with `journalctl --output=json`. Each line is
one JSON object. A value is a string, a list of bytes if it is not UTF-8, or a list of such values
if the field is repeated. `read` yields the existing entries. With `stop`, it follows the journal
until `stop` is done and all entries are read.
"""

import asyncio
import shutil
from asyncio.subprocess import DEVNULL, PIPE, Process
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from typing import Any

import msgspec

from sampan.errors import Unavailable, Unsupported
from sampan.logs.jsonfile import JsonLogRecord

_ID_FIELD = "CONTAINER_ID_FULL"
_STDERR_PRIORITY = "3"
_MAX_LINE_BYTES = 4 << 20  # limit for one JSON entry; binary data expands up to five times
_BATCH_SIZE = 500
_KILL_AFTER_S = 5.0
_SYNC_TIMEOUT_S = 10.0
_BUILTIN_FIELDS = frozenset(
    {
        *("MESSAGE", "MESSAGE_ID", "PRIORITY", "CODE_FILE", "CODE_LINE", "CODE_FUNC", "ERRNO"),
        *("SYSLOG_FACILITY", "SYSLOG_IDENTIFIER", "SYSLOG_PID", "SYSLOG_TIMESTAMP"),
        *("CONTAINER_NAME", "CONTAINER_ID", _ID_FIELD, "CONTAINER_TAG", "IMAGE_NAME"),
        *("CONTAINER_PARTIAL_MESSAGE", "CONTAINER_PARTIAL_ID"),
        *("CONTAINER_PARTIAL_ORDINAL", "CONTAINER_PARTIAL_LAST"),
    }
)


class JournalctlNotInstalled(Unsupported):
    def __init__(self) -> None:
        super().__init__(
            "configured logging driver does not support reading",
            hint="journald's entries are read by journalctl, which isn't installed",
        )


class JournalReadError(Unavailable):
    def __init__(self, detail: str) -> None:
        super().__init__(f"error reading the journal: {detail}")


def parse_entry(line: bytes) -> tuple[JsonLogRecord, str] | None:
    """Return the record and the cursor of a line of journalctl; None if it isn't an entry.

    A newline is appended unless the message is partial. Priority 3 means stderr, and custom fields
    become `attrs`.
    """
    try:
        # Any: the module docstring lists the possible value types
        fields: dict[str, Any] = msgspec.json.decode(line)
        time_ns = int(fields["__REALTIME_TIMESTAMP"]) * 1000
        text = _decode_value(fields["MESSAGE"])
        cursor = str(fields["__CURSOR"])
    except (msgspec.DecodeError, KeyError, TypeError, ValueError):
        return None
    if fields.get("CONTAINER_PARTIAL_MESSAGE") != "true":
        text += b"\n"
    stream = "stderr" if fields.get("PRIORITY") == _STDERR_PRIORITY else "stdout"
    attrs = {
        name: _decode_value(value).decode(errors="replace")
        for name, value in fields.items()
        if not name.startswith("_") and name not in _BUILTIN_FIELDS
    }
    return JsonLogRecord.make(stream, time_ns, text, attrs or None), cursor


def _decode_value(value: object) -> bytes:
    """Return a field's bytes, or a repeated field's first value. Raises TypeError."""
    if isinstance(value, str):
        return value.encode()
    if value is None:  # journalctl omitted a long value; can't happen with --all
        return b""
    if isinstance(value, list):
        if all(isinstance(part, int) for part in value):
            return bytes(value)
        return _decode_value(value[0])
    raise TypeError(type(value))


def _format_seconds(time_ns: int) -> str:
    """Format the time as seconds with six decimals."""
    return f"{time_ns // 1_000_000_000}.{time_ns % 1_000_000_000 // 1000:06d}"


class JournalReader:
    """A reader of the systemd journal. `program` is journalctl, perhaps with options."""

    def __init__(self, program: Sequence[str] = ("journalctl",)) -> None:
        self._program = tuple(program)

    def check_installed(self) -> None:
        """Raise JournalctlNotInstalled unless journalctl is installed."""
        if shutil.which(self._program[0]) is None:
            raise JournalctlNotInstalled

    async def read(
        self,
        container_id: str,
        *,
        tail: int | None = None,
        since_ns: int = 0,
        until_ns: int = 0,
        stop: "asyncio.Future[Any] | None" = None,
    ) -> AsyncGenerator[list[JsonLogRecord], None]:
        """Yield the container's records in batches, oldest first.

        With `stop`, follows the journal until that future is done. Raises JournalReadError.
        """
        tail_args = [f"--lines={tail}"] if tail is not None and tail >= 0 else []
        since = [f"--since=@{_format_seconds(since_ns)}"] if since_ns else []
        if stop is None:
            until = [f"--until=@{_format_seconds(until_ns)}"] if until_ns else []
            async for batch, _ in self._read_entries(container_id, [*tail_args, *since, *until]):
                yield batch
            return
        cursor = ""
        follow_args = [*(tail_args or ["--no-tail"]), *since, "--follow"]
        async for batch, last_cursor in self._read_entries(container_id, follow_args, stop):
            cursor = last_cursor
            in_range = [entry for entry in batch if not until_ns or entry.time_ns <= until_ns]
            yield in_range
            if len(in_range) < len(batch):
                return
        await self._sync()
        remaining_args = [f"--after-cursor={cursor}"] if cursor else [*tail_args, *since]
        async for batch, _ in self._read_entries(container_id, remaining_args):
            yield [entry for entry in batch if not until_ns or entry.time_ns <= until_ns]

    async def _sync(self) -> None:
        """Ask journald to write all received entries to its files; give up after 10 seconds."""
        process = await asyncio.create_subprocess_exec(
            *(*self._program, "--sync"), stdin=DEVNULL, stdout=DEVNULL, stderr=DEVNULL
        )
        try:
            async with asyncio.timeout(_SYNC_TIMEOUT_S):
                await process.wait()
        except TimeoutError:
            await _terminate(process)

    async def _read_entries(
        self,
        container_id: str,
        options: Sequence[str],
        stop: "asyncio.Future[Any] | None" = None,
    ) -> AsyncIterator[tuple[list[JsonLogRecord], str]]:
        """Yield journalctl's batches with their last cursor, until it ends or `stop` is done.

        Without `stop`, a nonzero exit raises JournalReadError. The process is always terminated at
        the end.
        """
        process = await asyncio.create_subprocess_exec(
            *(*self._program, "--quiet", "--no-pager", "--all", "--output=json"),
            *(*options, f"{_ID_FIELD}={container_id}"),
            stdin=DEVNULL,
            stdout=PIPE,
            stderr=PIPE,
            limit=_MAX_LINE_BYTES,
        )
        try:
            async for lines in _read_batches(process, stop):
                entries = [entry for entry in map(parse_entry, lines) if entry is not None]
                if entries:
                    yield [record for record, _ in entries], entries[-1][1]
            if stop is None and await process.wait():
                assert process.stderr is not None
                detail = (await process.stderr.read()).decode(errors="replace").strip()
                raise JournalReadError(detail or f"journalctl exited with {process.returncode}")
        finally:
            await _terminate(process)


async def _read_batches(
    process: Process, stop: "asyncio.Future[Any] | None"
) -> AsyncIterator[list[bytes]]:
    """Yield the process's available lines in batches, until EOF or `stop` is done."""
    assert process.stdout is not None
    lines: list[bytes] = []
    read_task = asyncio.ensure_future(process.stdout.readline())
    try:
        while True:
            futures: set[asyncio.Future[Any]] = {read_task} if stop is None else {read_task, stop}
            done, _ = await asyncio.wait(
                futures, timeout=0 if lines else None, return_when=asyncio.FIRST_COMPLETED
            )
            if read_task in done:
                line = read_task.result()
                if not line:
                    break
                lines.append(line)
                read_task = asyncio.ensure_future(process.stdout.readline())
            if lines and (len(lines) >= _BATCH_SIZE or read_task not in done):
                yield lines
                lines = []
            if stop is not None and stop.done() and read_task not in done:
                break
        if lines:
            yield lines
    finally:
        read_task.cancel()


async def _terminate(process: Process) -> None:
    """Terminate the process, and kill it if it doesn't exit in time."""
    if process.returncode is None:
        process.terminate()
        try:
            async with asyncio.timeout(_KILL_AFTER_S):
                await process.wait()
        except TimeoutError:
            process.kill()
            await process.wait()
