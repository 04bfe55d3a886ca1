"""Records of finished builds, for `docker buildx history`: request, outcome and log.

    <root>/<key>/record       a HistoryRecord; written last, so a directory without it is garbage
    <root>/<key>/<digest>     blobs that the record refers to: log, error, attestations

The newest records and all pinned records are retained. A build that is running when the daemon
crashes leaves no record.
"""

import asyncio
import hashlib
import logging
import re
import shutil
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from sampan.errors import NotFound
from sampan.lib.atomicfile import write_atomic
from sampan.lib.concurrency.workers import Workers
from sampan.lib.go import gotime
from sampan.lib.web.url_secrets import redact_credentials
from sampan.oci.digest import sha256_of
from sampan.wire.buildkit.common import Status, make_timestamp
from sampan.wire.buildkit.control import StatusResponse
from sampan.wire.buildkit.history import (
    ERROR_TYPE,
    LOGS_TYPE,
    BlobDescriptor,
    HistoryEvent,
    HistoryEventType,
    HistoryRecord,
    ResultInfo,
)
from sampan.wire.buildkit.protobuf import BadMessage, decode, encode

MAX_RECORDS = 50
_RECORD_FILE = "record"
_DIGEST = re.compile(r"sha256:[0-9a-f]{64}")
_LENGTH_BYTES = 4
_MAX_QUEUED_EVENTS = 1000  # a listener with a full queue misses further events

log = logging.getLogger(__name__)


class BuildRecordNotFound(NotFound):
    def __init__(self, reference: str) -> None:
        super().__init__(f"build record {reference} not found")


class FinishedBuild(Struct, frozen=True, kw_only=True):
    """A finished build. `attestations` are (media type, annotations, bytes)."""

    record: HistoryRecord
    updates: Sequence[StatusResponse]
    error: Status | None = None
    attestations: Sequence[tuple[str, dict[str, str], bytes]] = ()


class BuildHistory:
    """The build records below `root`.

    `remove_incomplete` and `find_blob` block; the other methods run on the event loop.
    """

    def __init__(self, root: Path, workers: Workers) -> None:
        self._root = root
        self._workers = workers
        self._running: dict[str, HistoryRecord] = {}
        self._listeners: set[asyncio.Queue[HistoryEvent]] = set()
        self._lock = asyncio.Lock()

    def remove_incomplete(self) -> None:
        """Create the root directory, and remove incomplete records of a crash. Call at startup."""
        self._root.mkdir(parents=True, exist_ok=True, mode=0o700)
        for directory in self._root.iterdir():
            if not (directory / _RECORD_FILE).exists():
                shutil.rmtree(directory, ignore_errors=True)

    def record_start(self, record: HistoryRecord) -> None:
        """Track a running build and notify listeners.

        Sets the start time in `record` and redacts its credentials.
        """
        record.CreatedAt = make_timestamp(gotime.now_ns())
        _hide_secrets(record)
        self._running[record.Ref] = record
        self._notify(HistoryEventType.STARTED, record)

    async def record_finish(self, finished: FinishedBuild) -> None:
        """Store a finished build, drop the oldest records, and notify listeners.

        Sets the completion time in the record and redacts its credentials. A write failure is only
        logged.
        """
        record = finished.record
        record.CompletedAt = make_timestamp(gotime.now_ns())
        _hide_secrets(record)
        async with self._lock:
            try:
                await self._workers.run(self._save, finished)
            except OSError as error:
                log.warning("a build isn't kept in the history: %s", error)
            finally:
                self._running.pop(record.Ref, None)
        self._notify(HistoryEventType.COMPLETE, record)

    async def listen(
        self, *, reference: str = "", active: bool = False, follow: bool = False, limit: int = 0
    ) -> AsyncIterator[HistoryEvent]:
        """Yield events for running builds, then for finished builds, newest first.

        `reference` selects one build, `active` omits finished builds, and `limit` caps their
        number. With `follow`, continue yielding new events until closed.
        """
        queue = asyncio.Queue[HistoryEvent](_MAX_QUEUED_EVENTS)
        self._listeners.add(queue)
        try:
            async with self._lock:
                running = [
                    record for record in self._running.values() if reference in {"", record.Ref}
                ]
                finished = [] if active else await self._workers.run(self._list)
            for record in running:
                yield HistoryEvent(HistoryEventType.STARTED, record)
            records = [record for record in finished if reference in {"", record.Ref}]
            for record in records[: limit or None]:
                yield HistoryEvent(HistoryEventType.COMPLETE, record)
            while follow:
                event = await queue.get()
                if event.record is not None and reference in {"", event.record.Ref}:
                    yield event
        finally:
            self._listeners.discard(queue)

    async def remove(self, reference: str) -> None:
        """Remove a build's record and log, and notify listeners. Raises BuildRecordNotFound."""
        async with self._lock:
            record = await self._workers.run(self._read, self._get_record_dir(reference), reference)
            await self._workers.run(
                shutil.rmtree, self._get_record_dir(reference), ignore_errors=True
            )
        self._notify(HistoryEventType.DELETED, record)

    async def pin(self, reference: str, *, pinned: bool) -> None:
        """Pin or unpin a record; a pinned record never expires. Raises BuildRecordNotFound."""
        directory = self._get_record_dir(reference)
        async with self._lock:
            record = await self._workers.run(self._read, directory, reference)
            record = replace(record, pinned=pinned)
            await self._workers.run(write_atomic, directory / _RECORD_FILE, encode(record))

    async def read_log(self, reference: str) -> list[StatusResponse]:
        """Return the log of a finished build. Raises BuildRecordNotFound."""
        directory = self._get_record_dir(reference)
        record = await self._workers.run(self._read, directory, reference)
        if record.logs is None:
            return []
        return await self._workers.run(_read_log, directory / record.logs.digest)

    def find_blob(self, digest: str) -> Path | None:
        """Return the path of a blob in any record, or None. Blocks."""
        if not _DIGEST.fullmatch(digest):
            return None
        return next(iter(list(self._root.glob(f"*/{digest}"))), None)

    def _notify(self, kind: HistoryEventType, record: HistoryRecord) -> None:
        """Queue a history event for each listener whose queue isn't full."""
        for queue in self._listeners:
            with suppress(asyncio.QueueFull):
                queue.put_nowait(HistoryEvent(kind, record))

    def _get_record_dir(self, reference: str) -> Path:
        """Return the directory that holds the record of the build with this reference."""
        return self._root / hashlib.sha256(reference.encode()).hexdigest()

    # --- in a worker ------------------------------------------------------------------------

    def _save(self, finished: FinishedBuild) -> None:
        """Write a finished build's record, log, error and attestations; trim old records.

        Replaces an existing record with the same reference. Adds descriptors and counts to the
        record.
        """
        record = finished.record
        directory = self._get_record_dir(finished.record.Ref)
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(mode=0o700)
        record.logs = _write_blob(directory, _encode_log(finished.updates), LOGS_TYPE)
        _set_counts(record, finished.updates)
        if finished.error is not None:
            record.error = Status(finished.error.code, finished.error.message)
            record.externalError = _write_blob(directory, encode(finished.error), ERROR_TYPE)
        if finished.attestations:
            descriptors = [
                replace(_write_blob(directory, data, kind), annotations=annotations)
                for kind, annotations, data in finished.attestations
            ]
            record.Result = ResultInfo(descriptors)
        write_atomic(directory / _RECORD_FILE, encode(record), durable=False)
        self._trim()

    def _trim(self) -> None:
        """Remove unpinned records other than the newest `MAX_RECORDS`; skip unreadable ones."""
        directories = sorted(
            self._root.iterdir(), key=lambda directory: directory.stat().st_mtime_ns
        )
        for directory in directories[:-MAX_RECORDS]:
            with suppress(BuildRecordNotFound):
                if not self._read(directory).pinned:
                    shutil.rmtree(directory, ignore_errors=True)

    def _list(self) -> list[HistoryRecord]:
        """Return all readable records, newest first."""
        records = []
        for directory in self._root.iterdir():
            with suppress(BuildRecordNotFound):
                records.append(self._read(directory))
        return sorted(records, key=_get_start_time, reverse=True)

    def _read(self, directory: Path, reference: str = "") -> HistoryRecord:
        """Read a record. Raises BuildRecordNotFound for `reference` if it is missing or corrupt."""
        try:
            return decode(HistoryRecord, (directory / _RECORD_FILE).read_bytes())
        except (OSError, BadMessage) as error:
            raise BuildRecordNotFound(reference) from error


def _hide_secrets(record: HistoryRecord) -> None:
    """Redact credentials in the record's attributes in place, such as in a context's URL."""
    attributes = record.FrontendAttrs
    record.FrontendAttrs = {name: redact_credentials(value) for name, value in attributes.items()}


def _get_start_time(record: HistoryRecord) -> tuple[int, int]:
    """Return a build's creation time as (seconds, nanoseconds), for sorting."""
    created = record.CreatedAt
    return (0, 0) if created is None else (created.seconds, created.nanos)


def _write_blob(directory: Path, data: bytes, media_type: str) -> BlobDescriptor:
    """Write a blob into the directory under its digest, and return its descriptor."""
    digest = sha256_of(data)
    (directory / digest).write_bytes(data)
    return BlobDescriptor(media_type=media_type, digest=digest, size=len(data))


def _encode_log(updates: Iterable[StatusResponse]) -> bytes:
    """Encode the updates in BuildKit's length-prefixed format."""
    encoded = (encode(update) for update in updates)
    return b"".join(len(message).to_bytes(_LENGTH_BYTES, "little") + message for message in encoded)


def _read_log(path: Path) -> list[StatusResponse]:
    """Read the status updates from a log in BuildKit's length-prefixed format."""
    data = path.read_bytes()
    offset = 0
    statuses = []
    while offset < len(data):
        start = offset + _LENGTH_BYTES
        offset = start + int.from_bytes(data[offset:start], "little")
        statuses.append(decode(StatusResponse, data[start:offset]))
    return statuses


def _set_counts(record: HistoryRecord, updates: Iterable[StatusResponse]) -> None:
    """Set the record's numbers of steps and warnings."""
    last = {vertex.digest: vertex for update in updates for vertex in update.vertexes}
    record.numTotalSteps = len(last)
    record.numCompletedSteps = sum(vertex.completed is not None for vertex in last.values())
    record.numCachedSteps = sum(vertex.cached for vertex in last.values())
    record.numWarnings = sum(len(update.warnings) for update in updates)
