"""The content of the trash.

    documents of kind "trash"      an entry, and the record of the removed object
    containers/<id>, its snapshot  remain in place
    volumes/.trash/<entry id>      a volume's directory, with its snapshots
    a container's pruned image     see store/pruned_images.py and sweeper.py
    logs/<id>                      a removed service container's log; see logs/archive.py

An entry is written before its object's removal is committed, and deleted after its restoration is.
So the object's own record decides: after a crash `recover` drops the entries of objects that exist.
An entry is deleted before its files; files without an entry are deleted at start.

Methods block unless they say otherwise, and may be called from any thread. A caller that restores
or deletes an entry reserves it first (`reserving`), to exclude other callers.
"""

import asyncio
import logging
import os
import threading
import time
from collections.abc import AsyncIterator, Container, Iterable, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from operator import attrgetter
from pathlib import Path
from typing import Any, Protocol

import msgspec
from msgspec import field
from msgspec.structs import replace

from sampan.engine.trash import rules
from sampan.engine.trash.rules import CONTAINER, VOLUME, TrashEntry, TrashLimits
from sampan.errors import SampanError
from sampan.lib.concurrency.cleanup import call_logging_errors
from sampan.lib.concurrency.workers import Workers
from sampan.lib.go import gotime
from sampan.lib.log import fields
from sampan.lib.structs import BaseComponent
from sampan.lib.units import NANOS, format_human_size
from sampan.logs.archive import LogArchive
from sampan.store.disk import measure_allocated
from sampan.store.metadata import Documents
from sampan.store.snapshots import Snapshotter
from sampan.volumes.directories import remove_directory
from sampan.volumes.store import VolumeStore

log = logging.getLogger(__name__)

# Entries in one commit: it must fit into the log's reserve (lib/sqlite_reserve.py).
_DELETE_BATCH_SIZE = 16
_MIN_CLOCK_STEP_NS = 10 * NANOS
_FREE_INODE_DIVISOR = 50  # 1/50 of the inodes must remain free


class _Document(msgspec.Struct, frozen=True):
    entry: TrashEntry
    record: msgspec.Raw


def _encode(records: Mapping[TrashEntry, bytes]) -> dict[str, bytes]:
    """Return the JSON document of each entry with its object's record, by entry id."""
    return {
        entry.id: msgspec.json.encode(_Document(entry, msgspec.Raw(record)))
        for entry, record in records.items()
    }


class Trash(BaseComponent, kw_only=True):
    documents: Documents
    snapshots: Snapshotter
    containers_dir: Path
    directory: Path  # holds the removed volumes
    logs: LogArchive
    limits: TrashLimits
    workers: Workers
    entries_added: asyncio.Event = field(default_factory=asyncio.Event)  # cleared by the sweeper
    # by entry, the sizes of the parts that only its pruned images use; the sweeper replaces it
    image_parts: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    _booted_ns: int = 0  # boot time, on the wall clock that the entries use
    _clock_lock: threading.Lock = field(default_factory=threading.Lock)
    _lock: threading.Lock = field(default_factory=threading.Lock)  # never held over I/O
    _entries: dict[str, TrashEntry] = field(default_factory=dict)
    _sizes: dict[str, int] = field(default_factory=dict)
    _reserved: set[str] = field(default_factory=set)
    _incoming: dict[str, TrashEntry] = field(default_factory=dict)

    def recover(self, containers: Container[str], volumes: VolumeStore) -> None:
        """Load the entries, and finish or undo what a crash interrupted. Call at startup.

        Moves back the directory of a volume whose removal was not committed. Drops the entries of
        existing containers and those without files. Deletes volume directories that have no entry.
        """
        entries = [
            msgspec.json.decode(document, type=_Document).entry
            for _, document in self.documents.list_all()
        ]
        directories = {
            entry.created_ns: self.locate(entry) for entry in entries if entry.kind == VOLUME
        }
        for volume in volumes.list() if directories else ():
            directory = directories.get(volume.created_ns)
            home = volume.mountpoint.parent
            if directory and os.path.lexists(directory) and not os.path.lexists(home):
                directory.rename(home)
        self._entries = {entry.id: entry for entry in entries}
        self.drop_entries(
            [entry for entry in entries if entry.id in containers or not self._has_files(entry)]
        )
        for directory in list(self.directory.iterdir()) if self.directory.exists() else ():
            if directory.name not in self._entries:
                call_logging_errors(
                    remove_directory, directory, what="delete a volume of the trash"
                )
        self.adjust_for_clock_step()
        call_logging_errors(self.logs.load, what="load the retained logs")

    def trim_logs(self) -> None:
        """Delete the retained logs beyond their limits; all of them if the trash is disabled."""
        if self.logs.has_logs():
            self.logs.trim(gotime.now_ns(), self.measure_max_bytes() if self.limits.keep_ns else 0)

    def adjust_for_clock_step(self) -> None:
        """Shift the removal times after a wall-clock step, preserving ages; clamp future times.

        Steps under 10 s are ignored, and reserved entries are skipped. If the new times can't be
        stored, they apply in memory only.
        """
        with self._clock_lock:
            now_ns = gotime.now_ns()
            booted_ns = now_ns - time.clock_gettime_ns(time.CLOCK_BOOTTIME)
            if abs(booted_ns - self._booted_ns) < _MIN_CLOCK_STEP_NS:
                return
            step_ns = self._booted_ns and booted_ns - self._booted_ns
            self._booted_ns = booted_ns
            stale = [entry for entry in self.list_entries() if step_ns or entry.removed_ns > now_ns]
            with self.reserving(stale) as reserved, suppress(SampanError):  # a full disk
                shifted = [
                    replace(entry, removed_ns=min(entry.removed_ns + step_ns, now_ns + offset))
                    for offset, entry in enumerate(reserved, -len(reserved))
                ]
                self._entries.update({entry.id: entry for entry in shifted})
                if shifted:
                    self.documents.put_many(
                        _encode({entry: self.read_record(entry) for entry in shifted})
                    )

    def _has_files(self, entry: TrashEntry) -> bool:
        """Return whether the entry's snapshot or volume directory exists; True for a network."""
        if entry.kind == CONTAINER:
            return self.snapshots.exists(entry.id)
        return entry.kind != VOLUME or os.path.lexists(self.locate(entry))

    # --- queries: from memory ---------------------------------------------------------------------

    def list_entries(self) -> list[TrashEntry]:
        """Return the entries that aren't reserved, oldest first."""
        with self._lock:
            entries = [entry for key, entry in self._entries.items() if key not in self._reserved]
        return sorted(entries, key=attrgetter("removed_ns"))

    def find(self, identifier: str) -> TrashEntry | None:
        """Return an entry by full ID, even if it is reserved, or None."""
        return self._entries.get(identifier)

    def list_ids(self) -> set[str]:
        """Return the IDs of all entries, including incoming ones, whose snapshots must remain."""
        with self._lock:
            return {*self._incoming, *self._entries}

    def is_empty(self) -> bool:
        """Return whether there are neither entries nor retained logs."""
        return not (self._incoming or self._entries or self.logs.has_logs())

    def list_images(self) -> set[str]:
        """Return the images of all entries, including incoming and reserved ones."""
        with self._lock:
            entries = [*self._incoming.values(), *self._entries.values()]
        return {image for entry in entries for image in entry.images}

    def locate(self, entry: TrashEntry) -> Path:
        """Return the path of a removed volume's directory."""
        return self.directory / entry.id

    # --- adding: on the event loop ----------------------------------------------------------------

    @asynccontextmanager
    async def receiving(self, records: Mapping[TrashEntry, bytes]) -> AsyncIterator[set[str]]:
        """Put the objects that the block removes into the trash, and yield the set of their IDs.

        The set is empty if the trash is disabled or the disk is full. The block must discard the
        IDs of objects that it didn't remove. If the block raises, the entries are withdrawn.
        """
        retained: set[str] = set()
        if not (records and self.limits.keep_ns and await self.workers.run(self._put, records)):
            yield retained
            return
        retained.update(entry.id for entry in records)
        with self._lock:
            self._incoming.update((entry.id, entry) for entry in records)
        try:
            yield retained
        except Exception:  # a cancellation leaves the outcome to `recover`
            await self._finish_receiving(list(records), set())
            raise
        await self._finish_receiving(list(records), retained)

    async def _finish_receiving(self, entries: Sequence[TrashEntry], retained: set[str]) -> None:
        """Publish the `retained` entries, withdraw the others, and wake the sweeper."""
        with self._lock:
            self._entries.update((entry.id, entry) for entry in entries if entry.id in retained)
            for entry in entries:
                self._incoming.pop(entry.id, None)
        self.entries_added.set()
        if unused := [entry for entry in entries if entry.id not in retained]:
            await self.workers.run(
                call_logging_errors, self._withdraw, unused, what="withdraw entries"
            )

    def _put(self, records: Mapping[TrashEntry, bytes]) -> bool:
        """Write entries; log a warning and return False if the disk has no space for a trash.

        Adjusts for a clock step first. A single container's entry is written without a sync.
        """
        self.adjust_for_clock_step()
        bodies = _encode(records)
        first = next(iter(records))
        with suppress(SampanError):  # a full disk mustn't keep anybody from removing things
            if self.measure_spare_bytes() > 0:
                if first.kind == CONTAINER and len(bodies) == 1:  # synced with its removal
                    self.documents.put_unsynced(first.id, bodies[first.id])
                else:
                    self.documents.put_many(bodies)
                return True
        log.warning(fields("trash.no_room", kind=first.kind, name=first.name))
        return False

    def _withdraw(self, entries: Sequence[TrashEntry]) -> None:
        """Delete incoming entries, except for a volume that wasn't moved back: see `recover`."""
        unmoved = [entry.id for entry in entries if not os.path.lexists(self.locate(entry))]
        self.documents.remove_many(unmoved)

    # --- taking out -------------------------------------------------------------------------------

    @contextmanager
    def reserving(self, entries: Iterable[TrashEntry]) -> Iterator[list[TrashEntry]]:
        """Reserve entries for the block; yield those that still exist and weren't reserved."""
        with self._lock:
            reserved = [
                entry
                for entry in entries
                if self._entries.get(entry.id) is entry and entry.id not in self._reserved
            ]
            self._reserved.update(entry.id for entry in reserved)
        try:
            yield reserved
        finally:
            with self._lock:
                self._reserved.difference_update(entry.id for entry in reserved)

    def read_record(self, entry: TrashEntry) -> bytes:
        """Return the stored record of the removed object. Raises NotFound."""
        return bytes(msgspec.json.decode(self.documents.get(entry.id), type=_Document).record)

    def drop_entries(self, entries: Sequence[TrashEntry]) -> None:
        """Delete entries, but not their files."""
        with self._lock:  # first, so that no failure lets a restored object's files be deleted
            for entry in entries:
                self._entries.pop(entry.id, None)
                self._sizes.pop(entry.id, None)
        if entries:
            self.documents.remove_many(entry.id for entry in entries)

    def delete(self, entries: Sequence[TrashEntry], reason: str) -> None:
        """Permanently delete entries and their files, logging each with `reason`.

        Reserved entries are skipped. An error in deleting files is only logged.
        """
        for start in range(0, len(entries), _DELETE_BATCH_SIZE):
            with self.reserving(entries[start : start + _DELETE_BATCH_SIZE]) as reserved:
                self.drop_entries(reserved)
            for entry in reserved:
                call_logging_errors(
                    self._delete_files, entry, what=f"delete {entry.name} from the trash"
                )
                log.info(fields("trash.deleted", kind=entry.kind, name=entry.name, why=reason))

    def _delete_files(self, entry: TrashEntry) -> None:
        """Delete a container's snapshot and directory, or a volume's directory."""
        if entry.kind == CONTAINER:
            self.snapshots.remove(entry.id)
            remove_directory(self.containers_dir / entry.id)
        elif entry.kind == VOLUME:
            remove_directory(self.locate(entry))

    # --- space ------------------------------------------------------------------------------------

    def measure(self, entries: Sequence[TrashEntry]) -> dict[str, int]:
        """Return by ID the space that deletion frees; an image counts toward its newest entry."""
        sizes = self.measure_own(entries)
        images = self.image_parts
        counted = {part for key in images.keys() - sizes if self.find(key) for part in images[key]}
        for entry in sorted(entries, key=attrgetter("removed_ns"), reverse=True):
            parts = images.get(entry.id, {})
            sizes[entry.id] += sum(parts[part] for part in parts.keys() - counted)
            counted.update(parts)
        return sizes

    def measure_own(self, entries: Iterable[TrashEntry]) -> dict[str, int]:
        """Return the disk space of entries by id, without images. Each is measured once."""
        sizes = {}
        for entry in entries:
            size_bytes = self._sizes.get(entry.id)
            sizes[entry.id] = self._measure(entry) if size_bytes is None else size_bytes
        return sizes

    def _measure(self, entry: TrashEntry) -> int:
        """Measure and cache an entry's disk space; log a warning if it alone exceeds the limit."""
        size_bytes = measure_allocated(self.locate(entry))
        if entry.kind == CONTAINER:
            with suppress(SampanError):  # deleted meanwhile
                layer = self.snapshots.get_upper_dir(entry.id)
                size_bytes = measure_allocated(layer) + measure_allocated(
                    self.containers_dir / entry.id
                )
        if size_bytes > self.measure_max_bytes():
            log.warning(fields("trash.too_large", name=entry.name, kept="until space is needed"))
        with self._lock:
            if self._entries.get(entry.id) is entry:
                self._sizes[entry.id] = size_bytes
        return size_bytes

    def list_measured(self) -> dict[str, int]:
        """Return the sizes that are known already. Doesn't block."""
        with self._lock:
            return dict(self._sizes)

    def count_image_bytes(self) -> int:
        """Return the space of the pruned images, as last measured. Doesn't block."""
        return sum(
            {
                part: size for parts in self.image_parts.values() for part, size in parts.items()
            }.values()
        )

    def summarize(self) -> str:
        """Return "SIZE (entries: N, max: LIMIT)" for `info`, or "off" if the trash is disabled.

        The size is what has been measured so far, with "at least" if that is incomplete.
        """
        sizes = self.list_measured()
        count = len(self._entries)
        used = format_human_size(sum(sizes.values()) + self.count_image_bytes())
        used = f"{'at least ' * (len(sizes) < count)}{used}"
        limit = format_human_size(self.measure_max_bytes())
        return f"{used} (entries: {count}, max: {limit})" if self.limits.keep_ns else "off"

    def measure_max_bytes(self) -> int:
        """Return the trash's size limit in bytes, given the size of the volumes' disk."""
        disk = os.statvfs(self.directory.parent)
        return self.limits.compute_max_bytes(disk.f_blocks * disk.f_frsize)

    def measure_spare_bytes(self) -> int:
        """Return the free space beyond the reserve, on the fuller disk of layers and volumes.

        The result may be negative. A disk that is short of inodes counts as 0.
        """
        spare_bytes = []
        for disk in map(os.statvfs, (self.snapshots.root, self.directory.parent)):
            reserve_bytes = rules.compute_reserve_bytes(disk.f_blocks * disk.f_frsize)
            has_inodes = disk.f_favail >= disk.f_files // _FREE_INODE_DIVISOR
            spare_bytes.append(disk.f_bavail * disk.f_frsize - reserve_bytes if has_inodes else 0)
        return min(spare_bytes)


class Removable(Protocol):
    """A container, volume or network."""

    @property
    def name(self) -> str: ...
    @property
    def created_ns(self) -> int: ...


def plan_entry(
    kind: str, identifier: str, removed: Removable, labels: Mapping[str, str], **extra: Any
) -> TrashEntry | None:
    """Return the entry for an object that is being removed; None if the removal is final.

    The removal time is now. `extra` sets further fields of the entry.
    """
    if not (client := rules.find_client(labels)):
        return None
    return TrashEntry(
        id=identifier,
        kind=kind,
        name=removed.name,
        created_ns=removed.created_ns,
        removed_ns=gotime.now_ns(),
        client=client,
        **extra,
    )
