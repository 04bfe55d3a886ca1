"""Build logs: one file per build, readable while the build runs.

    <root>/builds/ID.log     text; at most `MAX_LOG_BYTES`, then a line that says so

Written at least twice a second, read in chunks. Escape sequences are stripped, so that a log is
plain text wherever it is shown.
"""

import os
import re
import time
from pathlib import Path

from sampan.lib.concurrency.workers import Workers

MAX_LOG_BYTES = 4 << 20
FLUSH_INTERVAL_S = 0.4
_TRUNCATION_NOTICE = "\n[the log is too long and was truncated]\n"
_CONTROL_SEQUENCES = re.compile(
    r"\x1b\[[0-9;?]*[ -/]*[@-~]|\x1b\][^\x07\x1b]*(?:\x07|\x1b\\)|\x1b.|\r+(?=\n)"
    r"|[\x00-\x08\x0b\x0c\x0e-\x1f\x7f]"
)


class BuildLogs:
    """The build log directory. Reading, listing and removing block."""

    def __init__(self, directory: Path, workers: Workers) -> None:
        self._directory = directory
        self._workers = workers

    def path(self, build_id: int) -> Path:
        return self._directory / f"{build_id}.log"

    def make_writer(self, build_id: int) -> "LogWriter":
        """Return a writer that appends to the build's log."""
        return LogWriter(self.path(build_id), self._workers)

    def read(self, build_id: int, offset: int = 0, size: int = MAX_LOG_BYTES) -> bytes:
        """Return a part of the build's log; empty if there is none yet."""
        try:
            with self.path(build_id).open("rb") as source:
                source.seek(offset)
                return source.read(size)
        except FileNotFoundError:
            return b""

    def list_ids(self) -> list[int]:
        """Return the IDs of the builds that have a log file, in no particular order."""
        return [int(path.stem) for path in self._directory.glob("*.log") if path.stem.isdecimal()]

    def remove(self, build_id: int) -> None:
        """Delete the build's log file, if it exists."""
        self.path(build_id).unlink(missing_ok=True)


class LogWriter:
    """Buffers one task's output for a log; another task calls `flush` periodically."""

    def __init__(self, path: Path, workers: Workers) -> None:
        self._path = path
        self._workers = workers
        self._buffer: list[str] = []
        self._is_truncated = False

    def write(self, text: str) -> None:
        """Buffer the text until the next `flush`."""
        if text:
            self._buffer.append(text)

    def write_line(self, text: str) -> None:
        """Buffer a line with the prefix "[HH:MM:SS]", in UTC."""
        self.write(f"[{time.strftime('%H:%M:%S', time.gmtime())}] {text}\n")

    async def flush(self) -> None:
        """Empty the buffer into the log file, in a worker thread; see `_append`."""
        if self._buffer:
            text = "".join(self._buffer)
            self._buffer = []
            await self._workers.run(self._append, text)

    def _append(self, text: str) -> None:
        """Append the text without control sequences, creating the file with mode 0600.

        At MAX_LOG_BYTES, writes a truncation notice and discards all further text.
        """
        if self._is_truncated:
            return
        content = _CONTROL_SEQUENCES.sub("", text).encode("utf-8", "replace")
        descriptor = os.open(
            self._path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o600
        )
        with os.fdopen(descriptor, "ab") as out:
            remaining = MAX_LOG_BYTES - os.fstat(descriptor).st_size
            if len(content) > remaining:
                self._is_truncated = True
                content = content[: max(remaining, 0)] + _TRUNCATION_NOTICE.encode()
            out.write(content)
