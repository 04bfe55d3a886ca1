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
from sampan.lib.web.url_secrets import hide_credentials
from sampan.oci.digest import sha256_of
from sampan.wire.buildkit.common import Status, timestamp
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

KEPT = 50
_RECORD = "record"
_DIGEST = re.compile(r"sha256:[0-9a-f]{64}")
_LENGTH_BYTES = 4
_UNREAD_EVENTS = 1000  # a listener with a full queue misses further events

log = logging.getLogger(__name__)


class NoRecord(NotFound):
    def __init__(self, reference: str) -> None:
        super().__init__(f"build record {reference} not found")


class EndedBuild(Struct, frozen=True, kw_only=True):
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
        self._saving = asyncio.Lock()

    def clean(self) -> None:
        """Remove incomplete records left by a daemon crash. Call at startup."""
        self._root.mkdir(parents=True, exist_ok=True, mode=0o700)
        for folder in self._root.iterdir():
            if not (folder / _RECORD).exists():
                shutil.rmtree(folder, ignore_errors=True)

    def begin(self, record: HistoryRecord) -> None:
        """Track a running build and notify listeners.

        Sets the start time in `record` and redacts its credentials.
        """
        record.CreatedAt = timestamp(gotime.now_ns())
        _hide_secrets(record)
        self._running[record.Ref] = record
        self._notify(HistoryEventType.STARTED, record)

    async def end(self, ended: EndedBuild) -> None:
        """Store a finished build, drop the oldest records, and notify listeners.

        Sets the completion time in the record and redacts its credentials. A write failure is only
        logged.
        """
        record = ended.record
        record.CompletedAt = timestamp(gotime.now_ns())
        _hide_secrets(record)
        async with self._saving:
            try:
                await self._workers.run(self._save, ended)
            except OSError as error:
                log.warning("a build isn't kept in the history: %s", error)
            finally:
                self._running.pop(record.Ref, None)
        self._notify(HistoryEventType.COMPLETE, record)

    async def listen(
        self, *, reference: str = "", active: bool = False, stays: bool = False, limit: int = 0
    ) -> AsyncIterator[HistoryEvent]:
        """Yield events for running builds, then for finished builds, newest first.

        `reference` selects one build, `active` omits finished builds, and `limit` caps their
        number. With `follow`, continue yielding new events until closed.
        """
        queue = asyncio.Queue[HistoryEvent](_UNREAD_EVENTS)
        self._listeners.add(queue)
        try:
            async with self._saving:
                running = [
                    record for record in self._running.values() if reference in {"", record.Ref}
                ]
                ended = [] if active else await self._workers.run(self._list)
            for record in running:
                yield HistoryEvent(HistoryEventType.STARTED, record)
            records = [record for record in ended if reference in {"", record.Ref}]
            for record in records[: limit or None]:
                yield HistoryEvent(HistoryEventType.COMPLETE, record)
            while stays:
                event = await queue.get()
                if event.record is not None and reference in {"", event.record.Ref}:
                    yield event
        finally:
            self._listeners.discard(queue)

    async def remove(self, reference: str) -> None:
        """Remove a build's record and log, and notify listeners. Raises BuildRecordNotFound."""
        async with self._saving:
            record = await self._workers.run(self._read, self._locate(reference))
            await self._workers.run(shutil.rmtree, self._locate(reference), ignore_errors=True)
        self._notify(HistoryEventType.DELETED, record)

    async def pin(self, reference: str, *, pinned: bool) -> None:
        """Pin or unpin a record; a pinned record never expires. Raises BuildRecordNotFound."""
        folder = self._locate(reference)
        async with self._saving:
            record = replace(await self._workers.run(self._read, folder), pinned=pinned)
            await self._workers.run(write_atomic, folder / _RECORD, encode(record))

    async def updates(self, reference: str) -> list[StatusResponse]:
        """Return the log of a finished build. Raises NoRecord."""
        folder = self._locate(reference)
        record = await self._workers.run(self._read, folder)
        if record.logs is None:
            return []
        return await self._workers.run(_read_log, folder / record.logs.digest)

    def blob(self, digest: str) -> Path | None:
        """Return the path of a blob in any record, or None. Blocks."""
        if not _DIGEST.fullmatch(digest):
            return None
        return next(iter(list(self._root.glob(f"*/{digest}"))), None)

    def _notify(self, kind: HistoryEventType, record: HistoryRecord) -> None:
        """Queue a history event for each listener whose queue isn't full."""
        for queue in self._listeners:
            with suppress(asyncio.QueueFull):
                queue.put_nowait(HistoryEvent(kind, record))

    def _locate(self, reference: str) -> Path:
        """Return the directory that holds the record of the build with this reference."""
        return self._root / hashlib.sha256(reference.encode()).hexdigest()

    # --- in a worker ------------------------------------------------------------------------

    def _save(self, ended: EndedBuild) -> None:
        """Write a finished build's record, log, error and attestations; trim old records.

        Replaces an existing record with the same reference. Adds descriptors and counts to the
        record.
        """
        record = ended.record
        folder = self._locate(ended.record.Ref)
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(mode=0o700)
        record.logs = _put(folder, _encode_log(ended.updates), LOGS_TYPE)
        _count(record, ended.updates)
        if ended.error is not None:
            record.error = Status(ended.error.code, ended.error.message)
            record.externalError = _put(folder, encode(ended.error), ERROR_TYPE)
        if ended.attestations:
            descriptors = [
                replace(_put(folder, data, kind), annotations=annotations)
                for kind, annotations, data in ended.attestations
            ]
            record.Result = ResultInfo(descriptors)
        write_atomic(folder / _RECORD, encode(record), durable=False)
        self._trim()

    def _trim(self) -> None:
        """Remove unpinned records other than the newest `KEPT`."""
        folders = sorted(self._root.iterdir(), key=lambda folder: folder.stat().st_mtime_ns)
        for folder in folders[:-KEPT]:
            with suppress(NoRecord):
                if not self._read(folder).pinned:
                    shutil.rmtree(folder, ignore_errors=True)

    def _list(self) -> list[HistoryRecord]:
        """Return all readable records, newest first."""
        records = []
        for folder in self._root.iterdir():
            with suppress(NoRecord):
                records.append(self._read(folder))
        return sorted(records, key=_get_start, reverse=True)

    def _read(self, folder: Path) -> HistoryRecord:
        """Read a record. Raises BuildRecordNotFound if it is missing or corrupt."""
        try:
            return decode(HistoryRecord, (folder / _RECORD).read_bytes())
        except (OSError, BadMessage) as error:
            raise NoRecord(folder.name) from error


def _hide_secrets(record: HistoryRecord) -> None:
    """Redact credentials in the record's attributes in place, such as in a context's URL."""
    given = record.FrontendAttrs
    record.FrontendAttrs = {name: hide_credentials(value) for name, value in given.items()}


def _get_start(record: HistoryRecord) -> tuple[int, int]:
    """Return a build's creation time as (seconds, nanoseconds), for sorting."""
    created = record.CreatedAt
    return (0, 0) if created is None else (created.seconds, created.nanos)


def _put(folder: Path, data: bytes, media_type: str) -> BlobDescriptor:
    """Write a blob into the directory under its digest, and return its descriptor."""
    digest = sha256_of(data)
    (folder / digest).write_bytes(data)
    return BlobDescriptor(media_type=media_type, digest=digest, size=len(data))


def _encode_log(updates: Iterable[StatusResponse]) -> bytes:
    """Encode the updates in BuildKit's length-prefixed format."""
    encoded = (encode(update) for update in updates)
    return b"".join(len(message).to_bytes(_LENGTH_BYTES, "little") + message for message in encoded)


def _read_log(path: Path) -> list[StatusResponse]:
    data = path.read_bytes()
    at = 0
    statuses = []
    while at < len(data):
        start = at + _LENGTH_BYTES
        at = start + int.from_bytes(data[at:start], "little")
        statuses.append(decode(StatusResponse, data[start:at]))
    return statuses


def _count(record: HistoryRecord, updates: Iterable[StatusResponse]) -> None:
    """Set the record's numbers of steps and warnings."""
    last = {vertex.digest: vertex for update in updates for vertex in update.vertexes}
    record.numTotalSteps = len(last)
    record.numCompletedSteps = sum(vertex.completed is not None for vertex in last.values())
    record.numCachedSteps = sum(vertex.cached for vertex in last.values())
    record.numWarnings = sum(len(update.warnings) for update in updates)
