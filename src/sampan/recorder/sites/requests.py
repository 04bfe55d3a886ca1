"""Count each domain's requests from Caddy's log of time, host, status and duration. Blocks.

The file stays open, so its last lines are still read after Caddy rotates it. A new daemon resumes
after the last request that the previous daemon counted.
"""

import os
import stat
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec import Struct

_CHUNK_BYTES = 1 << 20
_CLIENT_CLOSED_STATUSES = (0, 499)  # the client disconnected before the response


class _Request(Struct, gc=False):
    host: str = ""


class _Entry(Struct, gc=False):
    ts: float
    request: _Request
    duration: float
    status: int


class RequestTally(Struct):
    """Request totals. `served` excludes redirects and 4xx, which Caddy itself may send."""

    count: int = 0
    errors: int = 0
    served: int = 0
    seconds: float = 0.0

    def add(self, other: "RequestTally") -> None:
        self.count += other.count
        self.errors += other.errors
        self.served += other.served
        self.seconds += other.seconds


class RequestLog:
    """Reads Caddy's request log. `last_s` is the time of the newest counted request."""

    def __init__(self, path: Path, last_s: float) -> None:
        self.last_s = last_s
        self._path = path
        self._file: int | None = None
        self._partial_line = b""
        self._resume_after_s = last_s  # counted by an earlier daemon
        self._decoder = msgspec.json.Decoder(_Entry)

    def read(self, domains: Collection[str]) -> dict[tuple[int, str], RequestTally]:
        """Return the new requests for these domains, keyed by (start of the minute, domain).

        Hosts match without case, port or trailing dot. Skips requests that the client abandoned,
        counts 5xx as errors, and advances `last_s`.
        """
        tallies: dict[tuple[int, str], RequestTally] = {}
        for entry in self._read_entries():
            domain = entry.request.host
            if domain not in domains:
                domain = domain.lower().partition(":")[0].removesuffix(".")
            if (
                domain not in domains
                or entry.status in _CLIENT_CLOSED_STATUSES
                or entry.ts <= self._resume_after_s
            ):
                continue
            key = int(entry.ts) // 60 * 60, domain
            tally = tallies.get(key) or tallies.setdefault(key, RequestTally())
            tally.count += 1
            tally.errors += entry.status >= 500
            tally.served += 200 <= entry.status < 300 or entry.status in {101, 304}
            if entry.status != 101:  # a WebSocket is logged when it closes
                tally.seconds += entry.duration
            self.last_s = entry.ts
        self._resume_after_s = 0.0
        return tallies

    def close(self) -> None:
        if self._file is not None:
            os.close(self._file)
        self._file = None
        self._partial_line = b""

    def _read_entries(self) -> Iterator[_Entry]:
        """Yield the new log entries, following rotation; skip an unreadable or non-regular file."""
        if self._file is not None:
            is_current = self._is_current(self._file)  # check first: Caddy may rotate it meanwhile
            yield from self._read_to_end(self._file)
            if is_current:
                return
            self.close()
        with suppress(OSError):  # Caddy's user owns the directory and could put anything there
            self._file = os.open(self._path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
            if stat.S_ISREG(os.fstat(self._file).st_mode):
                yield from self._read_to_end(self._file)
            else:
                self.close()

    def _is_current(self, fd: int) -> bool:
        """Return whether the open file is still the one at the log's path."""
        try:
            return os.path.samestat(os.fstat(fd), self._path.lstat())
        except FileNotFoundError:
            return False

    def _read_to_end(self, fd: int) -> Iterator[_Entry]:
        """Yield the remaining entries, skipping malformed lines and buffering a partial one."""
        while chunk := os.read(fd, _CHUNK_BYTES):
            lines, _, rest = (self._partial_line + chunk).rpartition(b"\n")
            self._partial_line = rest[-_CHUNK_BYTES:]
            try:
                yield from self._decoder.decode_lines(lines)
            except (msgspec.DecodeError, UnicodeDecodeError):  # a full disk truncated a line
                for line in lines.splitlines():
                    with suppress(msgspec.DecodeError, UnicodeDecodeError):
                        yield self._decoder.decode(line)
