"""Read, tail and follow a json-file log.

`read_log` blocks, so run it in a worker thread. It reads only what `tail` or `since_ns` require.
`follow_log` continues across rotations without loss or duplication (follower_links.py), until
`stop` is done and the file is drained. As in Docker, `tail` is applied before the stream and time
filters.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

from msgspec import Struct

from sampan.linux.inotify import DirectoryWatch
from sampan.logs.follower_links import FollowerLinks
from sampan.logs.jsonfile import JsonLogParser, JsonLogRecord
from sampan.logs.segments import Segment, close_all, open_segments

POLL_INTERVAL_S = 1.0  # fallback in case an inotify event is lost
POLL_INTERVAL_NO_INOTIFY_S = 0.1


class _RecordFilter(Struct, frozen=True):
    since_ns: int
    until_ns: int
    stdout: bool
    stderr: bool

    def select(self, records: list[JsonLogRecord]) -> tuple[list[JsonLogRecord], bool]:
        """Return the matching records, and whether `until_ns` has been passed."""
        if self.stdout and self.stderr and not self.since_ns and not self.until_ns:
            return records, False
        selected: list[JsonLogRecord] = []
        for record in records:
            is_early = self.since_ns and record.time_ns < self.since_ns
            if is_early or not (self.stdout if record.stream == "stdout" else self.stderr):
                continue
            if self.until_ns and record.time_ns > self.until_ns:
                return selected, True
            selected.append(record)
        return selected, False


def read_log(
    path: Path,
    *,
    tail: int | None = None,
    since_ns: int = 0,
    until_ns: int = 0,
    stdout: bool = True,
    stderr: bool = True,
) -> Iterator[list[JsonLogRecord]]:
    """Yield non-empty batches of the records that are in the log now, oldest first.

    A `tail` of None or below 0 means all, and a time of 0 means no limit. Rotated files are
    included, and damaged lines are skipped. Ends at the first selected record after `until_ns`.
    """
    record_filter = _RecordFilter(since_ns, until_ns, stdout, stderr)
    segments = open_segments(path)
    parser = JsonLogParser()
    try:
        for segment in segments:
            segment.freeze()
        for segment, skip in _plan_start(segments, tail, since_ns):
            for lines in _skip_lines(segment.read_lines(), skip):
                records, is_past_until = record_filter.select(parser.parse_all(lines))
                if records:
                    yield records
                if is_past_until:
                    return
    finally:
        close_all(segments)


def _plan_start(
    segments: list[Segment], tail: int | None, since_ns: int
) -> list[tuple[Segment, int]]:
    """Return the files to read, oldest first, each with the number of lines to skip.

    Plain files are positioned by moving their offsets. `since_ns` is used only if `tail` is None or
    negative.
    """
    if tail is None or tail < 0:
        return [(segment, 0) for segment in _seek_since(segments, since_ns)]
    plan: list[tuple[Segment, int]] = []
    remaining = tail
    for segment in reversed(segments):
        if remaining <= 0:
            break
        if segment.is_compressed:
            count = segment.count_lines()
            plan.append((segment, max(0, count - remaining)))
        else:
            count = segment.seek_tail(remaining)
            plan.append((segment, 0))
        remaining -= count
    return plan[::-1]


def _seek_since(segments: list[Segment], since_ns: int) -> list[Segment]:
    """Drop the files that end before `since_ns`, and seek near that time in the first one left."""
    if not since_ns:
        return segments
    for index in range(len(segments) - 1, -1, -1):
        first_ns = segments[index].read_first_time_ns()
        if first_ns is not None and first_ns < since_ns:
            if not segments[index].is_compressed:
                segments[index].seek_time(since_ns)
            return segments[index:]
    return segments


def _skip_lines(batches: Iterator[list[bytes]], skip: int) -> Iterator[list[bytes]]:
    """Yield the batches without the first `skip` lines; wholly skipped batches are omitted."""
    for batch in batches:
        if skip >= len(batch):
            skip -= len(batch)
            continue
        yield batch[skip:]
        skip = 0


async def follow_log(
    path: Path,
    *,
    tail: int | None = None,
    since_ns: int = 0,
    until_ns: int = 0,
    stdout: bool = True,
    stderr: bool = True,
    stop: "asyncio.Future[Any]",
) -> AsyncIterator[list[JsonLogRecord]]:
    """Yield batches of stored records, then of new ones, until `stop` is done and all is read.

    Also ends at the first record after `until_ns`.
    """
    record_filter = _RecordFilter(since_ns, until_ns, stdout, stderr)
    follower = _Follower(path, tail, since_ns)
    try:
        with _open_watch(path.parent) as watch:
            while True:
                is_stopped = stop.done()  # check before reading, so that the last lines are read
                async for batch in follower.read_batches():
                    records, is_past_until = record_filter.select(batch)
                    if records:
                        yield records
                    if is_past_until:
                        return
                if is_stopped:
                    return
                await _wait_for_change(watch, stop)
    finally:
        follower.close()


def _open_watch(directory: Path) -> contextlib.AbstractContextManager[DirectoryWatch | None]:
    """Return a watch of the directory, or a context that yields None if inotify is exhausted."""
    try:
        return DirectoryWatch(directory)
    except OSError:  # out of inotify instances
        return contextlib.nullcontext()


async def _wait_for_change(watch: DirectoryWatch | None, stop: "asyncio.Future[Any]") -> None:
    """Wait until the directory changes, `stop` is done, or the polling interval is over."""
    if watch is None:
        await asyncio.wait([stop], timeout=POLL_INTERVAL_NO_INOTIFY_S)
        return
    changed = asyncio.ensure_future(watch.wait_for_change())
    try:
        await asyncio.wait(
            [stop, changed], timeout=POLL_INTERVAL_S, return_when=asyncio.FIRST_COMPLETED
        )
    finally:
        changed.cancel()


class _Follower:
    """The open files of a log that is followed; the last one is the one being written."""

    def __init__(self, path: Path, tail: int | None, since_ns: int) -> None:
        self._path = path
        self._parser = JsonLogParser()
        self._links = FollowerLinks(path)
        self._segments = open_segments(path)
        self._lines_to_skip = dict(_plan_start(self._segments, tail, since_ns))
        self._close_skipped()

    def _close_skipped(self) -> None:
        """Close the files that aren't to be read, except the newest, which is read from its end."""
        if self._segments and self._segments[-1] not in self._lines_to_skip:
            self._segments[-1].seek_tail(0)
        keep = [s for s in self._segments if s in self._lines_to_skip or s is self._segments[-1]]
        close_all([segment for segment in self._segments if segment not in keep])
        self._segments = keep

    def close(self) -> None:
        close_all(self._segments)
        self._links.close()

    async def read_batches(self) -> AsyncIterator[list[JsonLogRecord]]:
        """Yield all records that can be read now, moving on through rotated files.

        Finished files are closed. A truncated file is read again from its start.
        """
        if not self._segments:
            self._segments = open_segments(self._path)
        while self._segments:
            current = self._segments[0]
            if not current.is_compressed and current.offset > current.size_bytes:  # truncated
                current.offset = 0
            # Check before reading: once a newer file exists, this file is complete.
            if len(self._segments) == 1:
                self._segments += self._links.open_next_segments(current)
            for lines in _skip_lines(current.read_lines(), self._lines_to_skip.pop(current, 0)):
                yield self._parser.parse_all(lines)
                await asyncio.sleep(0)
            if len(self._segments) == 1:
                return
            self._segments.pop(0).close()
