"""Detect data that has disappeared since an earlier backup.

A source whose file system is no longer mounted makes the backup incomplete. A source that was only
emptied may be a cache: the backup is complete, but the last backup with the content is retained.
Both states last until the data returns or `--include` or `--exclude` names the source. The same
retention applies to a path whose containers are gone, as after `compose down`. The state is stored
in places.json in the backup directory.
"""

import os
from collections.abc import Collection, Sequence
from pathlib import Path

from msgspec import Struct, field
from msgspec.structs import replace

from sampan.backup_worker.model import SavedTree
from sampan.backup_worker.stale_mounts import list_stale_mounts
from sampan.engine.backups.model import read_record, write_record
from sampan.engine.backups.sources import (
    REASON_MISSING,
    REASON_REMOTE_COMPOSE_FILE,
    DataSource,
    EngineData,
    is_within,
)
from sampan.linux.mountinfo import find_mount
from sampan.linux.mounts import list_mounts_below

_VIRTUAL_FSTYPES = frozenset({"autofs", "overlay", "nsfs", "proc", "sysfs", "devtmpfs", "squashfs"})


class SourceRecord(Struct, frozen=True):
    """A source as of the last `backup` that has its content. `disks` are mount points.

    `is_ephemeral` means that only `--rm` containers used it. `is_dropped`
    means that no container uses it any more.
    """

    disks: list[str]
    entries: int
    has_data: bool
    backup: str
    is_ephemeral: bool = field(name="is_passing", default=False)
    is_dropped: bool = False


class SourceHistory:
    """The sources of earlier backups by name, except those that the user has `confirmed`."""

    def __init__(
        self,
        directory: Path,
        engine: EngineData,
        sources: Sequence[DataSource],
        confirmed: Collection[str],
    ) -> None:
        self._file = directory / "places.json"
        self._records = read_record(self._file, dict[str, SourceRecord])
        self._source_paths = {source.path for source in sources}
        self._ephemeral_users = {user.name for user in engine.users if user.is_ephemeral}
        self._sources = [
            source
            for source in sources
            if source.skip_reason in {"", REASON_MISSING, REASON_REMOTE_COMPOSE_FILE}
        ]
        paths = [os.path.realpath(name) for name in confirmed if name.startswith("/")]
        for source in self._sources:
            record = self._records.get(source.name)
            is_named = source.name in confirmed or is_within(source.path, paths)
            if record and (is_named or set(record.disks) & set(paths)):
                del self._records[source.name]

    def find_lost(self, engine: EngineData) -> dict[str, str]:
        """Map each source whose path no longer leads to its data to the reason.

        Either a file system is no longer mounted, or a running container sees another directory.
        """
        mounted = _list_disks(list_mounts_below(Path("/")), self._list_known_disks())
        lost = {}
        for source in self._sources:
            record = self._records.get(source.name)
            for disk in record.disks if record else ():
                if disk not in mounted and not is_within(disk, source.excluded):
                    lost[source.name] = (
                        f"the disk at {disk} isn't mounted: mount it, or accept that with "
                        f"--{'exclude' if source.error else 'include'} {source.name}"
                    )
        for stale in list_stale_mounts(engine, [source.path for source in self._sources]):
            for source in self._sources if stale.holds_data else ():
                uses_source = stale.container in source.users and is_within(
                    stale.path, [source.path]
                )
                if uses_source and not is_within(stale.path, source.excluded):
                    lost[source.name] = (
                        f"{stale.reason}: copy its data out of the container, and restart "
                        "the container"
                    )
        return lost

    def find_dropped(
        self, trees: Sequence[SavedTree], backups: Collection[str], excluded: Collection[str]
    ) -> dict[str, str]:
        """Return for each path that no container uses any more which of the `backups` has it.

        Omits paths that had no data, were ephemeral, are `excluded`, are in `trees`, or were
        deleted together with their containers. A Compose file that is gone while its containers
        exist is included: it may have moved, or have been in a CI job's checkout.
        """
        mounted = _list_disks(list_mounts_below(Path("/")), self._list_known_disks())
        excluded_paths = [os.path.realpath(name) for name in excluded if name.startswith("/")]
        gone = {
            source.path
            for source in self._sources
            if source.skip_reason == REASON_REMOTE_COMPOSE_FILE
        }
        used = self._source_paths - gone
        dropped = {}
        for path, record in self._records.items():
            if path[0] != "/" or path in used or is_within(path, excluded_paths):
                continue
            is_retained = record.has_data and not record.is_ephemeral and record.backup in backups
            should_report = (
                record.is_dropped or os.path.lexists(path) or set(record.disks) - mounted
            )
            is_saved = any(tree.contains(path) for tree in trees)
            if is_retained and (should_report or path in gone) and not is_saved:
                dropped[path] = record.backup
        return dropped

    def _list_known_disks(self) -> set[str]:
        return {disk for record in self._records.values() for disk in record.disks}

    def find_emptied(self, trees: Sequence[SavedTree], backups: Collection[str]) -> dict[str, str]:
        """Map each source that has lost its content to the backup that still has it.

        Such a source is missing, empty, or has lost over 90% of its files. Only sources whose
        recorded backup had data and is among `backups` count.
        """
        by_path = _index_trees_by_path(trees)
        emptied = {}
        for source in self._sources:
            record = self._records.get(source.name)
            tree = by_path.get(source.path)
            if not record or not record.has_data or record.backup not in backups:
                continue
            has_shrunk = tree and (not tree.has_data or 10 * tree.entries < record.entries)
            if has_shrunk or source.skip_reason == REASON_MISSING:
                emptied[source.name] = record.backup
        return emptied

    def store(
        self,
        trees: Sequence[SavedTree],
        backup: str,
        incomplete: Collection[str],
        dropped: Collection[str],
    ) -> None:
        """Write a new backup's sources to places.json; `incomplete` ones keep their record.

        Records of removed sources are deleted, unless they have disks or are in `dropped`, which
        marks them as dropped.
        """
        by_path = _index_trees_by_path(trees)
        mount_points = list_mounts_below(Path("/"))
        for source in self._sources:
            tree = by_path.get(source.path)
            if tree and source.name not in incomplete:
                enclosing = [point for point in mount_points if is_within(tree.path, [point])]
                own_mount = max(enclosing, key=len, default="/")
                relevant = {own_mount, *filter(tree.contains, mount_points)} - {"/"}
                disks = sorted(_list_disks(mount_points, relevant))
                is_ephemeral = bool(source.users) and source.users <= self._ephemeral_users
                record = SourceRecord(
                    disks, tree.entries, bool(tree.has_data), backup, is_ephemeral
                )
                self._records[source.name] = record
        names = {source.name for source in self._sources}
        # Retain records with disks: a project may return after `down` while its disk isn't mounted.
        records = {
            name: record for name, record in self._records.items() if name in names or record.disks
        }
        unused = set(dropped) - names
        records |= {path: replace(self._records[path], is_dropped=True) for path in unused}
        write_record(self._file, records)


def _index_trees_by_path(trees: Sequence[SavedTree]) -> dict[str, SavedTree]:
    """Return the trees and their nested trees by path."""
    return {part.path: part for tree in trees for part in (*tree.nested, tree)}


def _list_disks(mount_points: Collection[str], candidates: set[str]) -> set[str]:
    """Return the `candidates` at which a file system with data is mounted."""
    mounted = candidates.intersection(mount_points)
    return {point for point in mounted if find_mount(Path(point)).fstype not in _VIRTUAL_FSTYPES}
