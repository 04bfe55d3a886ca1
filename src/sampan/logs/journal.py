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
_LINE_BYTES = 4 << 20  # limit for one JSON entry; binary data expands up to five times
_BATCH = 500
_KILL_AFTER_S = 5.0
_SYNC_S = 10.0
_OWN = frozenset(
    {
        *("MESSAGE", "MESSAGE_ID", "PRIORITY", "CODE_FILE", "CODE_LINE", "CODE_FUNC", "ERRNO"),
        *("SYSLOG_FACILITY", "SYSLOG_IDENTIFIER", "SYSLOG_PID", "SYSLOG_TIMESTAMP"),
        *("CONTAINER_NAME", "CONTAINER_ID", _ID_FIELD, "CONTAINER_TAG", "IMAGE_NAME"),
        *("CONTAINER_PARTIAL_MESSAGE", "CONTAINER_PARTIAL_ID"),
        *("CONTAINER_PARTIAL_ORDINAL", "CONTAINER_PARTIAL_LAST"),
    }
)


class NoJournal(Unsupported):
    def __init__(self) -> None:
        super().__init__(
            "configured logging driver does not support reading",
            hint="journald's entries are read by journalctl, which isn't installed",
        )


class JournalFailed(Unavailable):
    def __init__(self, said: str) -> None:
        super().__init__(f"error reading the journal: {said}")


def parse_entry(line: bytes) -> tuple[JsonLogRecord, str] | None:
    """Return the record and the cursor of a line of journalctl; None if it isn't an entry."""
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
        if not name.startswith("_") and name not in _OWN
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

    def check(self) -> None:
        """Raise NoJournal unless journalctl is installed."""
        if shutil.which(self._program[0]) is None:
            raise NoJournal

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

        With `stop`, follows the journal until that future is done. Raises JournalFailed.
        """
        last = [f"--lines={tail}"] if tail is not None and tail >= 0 else []
        since = [f"--since=@{_format_seconds(since_ns)}"] if since_ns else []
        if stop is None:
            until = [f"--until=@{_format_seconds(until_ns)}"] if until_ns else []
            async for batch, _ in self._read_entries(container_id, [*last, *since, *until]):
                yield batch
            return
        cursor = ""
        following = [*(last or ["--no-tail"]), *since, "--follow"]
        async for batch, last_cursor in self._read_entries(container_id, following, stop):
            cursor = last_cursor
            wanted = [entry for entry in batch if not until_ns or entry.time_ns <= until_ns]
            yield wanted
            if len(wanted) < len(batch):
                return
        await self._sync()
        rest = [f"--after-cursor={cursor}"] if cursor else [*last, *since]
        async for batch, _ in self._read_entries(container_id, rest):
            yield batch

    async def _sync(self) -> None:
        """Ask journald to write all entries that it has received to its files."""
        process = await asyncio.create_subprocess_exec(
            *(*self._program, "--sync"), stdin=DEVNULL, stdout=DEVNULL, stderr=DEVNULL
        )
        try:
            async with asyncio.timeout(_SYNC_S):
                await process.wait()
        except TimeoutError:
            await _end(process)

    async def _read_entries(
        self,
        container_id: str,
        options: Sequence[str],
        stop: "asyncio.Future[Any] | None" = None,
    ) -> AsyncIterator[tuple[list[JsonLogRecord], str]]:
        """Yield journalctl's batches with their last cursor, until it ends or `stop` is done."""
        process = await asyncio.create_subprocess_exec(
            *(*self._program, "--quiet", "--no-pager", "--all", "--output=json"),
            *(*options, f"{_ID_FIELD}={container_id}"),
            stdin=DEVNULL,
            stdout=PIPE,
            stderr=PIPE,
            limit=_LINE_BYTES,
        )
        try:
            async for lines in _read_batches(process, stop):
                entries = [entry for entry in map(parse_entry, lines) if entry is not None]
                if entries:
                    yield [record for record, _ in entries], entries[-1][1]
            if stop is None and await process.wait():
                assert process.stderr is not None
                said = (await process.stderr.read()).decode(errors="replace").strip()
                raise JournalFailed(said or f"journalctl exited with {process.returncode}")
        finally:
            await _end(process)


async def _read_batches(
    process: Process, stop: "asyncio.Future[Any] | None"
) -> AsyncIterator[list[bytes]]:
    """Yield the process's available lines in batches, until EOF or `stop` is done."""
    assert process.stdout is not None
    lines: list[bytes] = []
    reading = asyncio.ensure_future(process.stdout.readline())
    try:
        while True:
            waits: set[asyncio.Future[Any]] = {reading} if stop is None else {reading, stop}
            done, _ = await asyncio.wait(
                waits, timeout=0 if lines else None, return_when=asyncio.FIRST_COMPLETED
            )
            if reading in done:
                line = reading.result()
                if not line:
                    break
                lines.append(line)
                reading = asyncio.ensure_future(process.stdout.readline())
            if lines and (len(lines) >= _BATCH or reading not in done):
                yield lines
                lines = []
            if stop is not None and stop.done() and reading not in done:
                break
        if lines:
            yield lines
    finally:
        reading.cancel()


async def _end(process: Process) -> None:
    """Terminate the process, and kill it if it doesn't exit in time."""
    if process.returncode is None:
        process.terminate()
        try:
            async with asyncio.timeout(_KILL_AFTER_S):
                await process.wait()
        except TimeoutError:
            process.kill()
            await process.wait()
