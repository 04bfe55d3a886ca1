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

from msgspec import Struct
from msgspec.structs import replace

from sampan.backup.model import SavedTree
from sampan.backup.stale_mounts import list_stale_mounts
from sampan.engine.backups.model import read_record, write_record
from sampan.engine.backups.sources import ELSEWHERE, MISSING, DataSource, EngineData, is_within
from sampan.linux.mountinfo import find_mount
from sampan.linux.mounts import list_mounts_below

_WITHOUT_DATA = frozenset({"autofs", "overlay", "nsfs", "proc", "sysfs", "devtmpfs", "squashfs"})


class KnownPlace(Struct, frozen=True):
    """A source as of the last `backup` that has its content. `disks` are mount points.

    `is_passing`: only `--rm` containers used it. `is_dropped`: no container uses it any more.
    """

    disks: list[str]
    entries: int
    has_data: bool
    backup: str
    is_passing: bool = False
    is_dropped: bool = False


class KnownPlaces:
    """The sources of earlier backups by name, except those that the user has `confirmed`."""

    def __init__(
        self,
        folder: Path,
        engine: EngineData,
        sources: Sequence[DataSource],
        settled: Collection[str],
    ) -> None:
        self._file = folder / "places.json"
        self._known = read_record(self._file, dict[str, KnownPlace])
        self._listed = {source.path for source in sources}
        self._passing = {user.name for user in engine.users if user.is_passing}
        self._sources = [
            source for source in sources if source.left_out in {"", MISSING, ELSEWHERE}
        ]
        paths = [os.path.realpath(name) for name in settled if name.startswith("/")]
        for source in self._sources:
            known = self._known.get(source.name)
            is_named = source.name in settled or is_within(source.path, paths)
            if known and (is_named or set(known.disks) & set(paths)):
                del self._known[source.name]

    def find_lost(self, engine: EngineData) -> dict[str, str]:
        """Map each source whose path no longer leads to its data to the reason.

        Either a file system is no longer mounted, or a running container sees another directory.
        """
        mounted = _list_disks(list_mounts_below(Path("/")), self._list_known_disks())
        lost = {}
        for source in self._sources:
            known = self._known.get(source.name)
            for disk in known.disks if known else ():
                if disk not in mounted and not is_within(disk, source.excluded):
                    lost[source.name] = (
                        f"the disk at {disk} isn't mounted: mount it, or accept that with "
                        f"--{'exclude' if source.lack else 'include'} {source.name}"
                    )
        for stale in list_stale_mounts(engine, [source.path for source in self._sources]):
            for source in self._sources if stale.holds_data else ():
                is_own = stale.container in source.users and is_within(stale.path, [source.path])
                if is_own and not is_within(stale.path, source.excluded):
                    lost[source.name] = (
                        f"{stale.reason}: copy its data out of the container, and restart "
                        "the container"
                    )
        return lost

    def find_dropped(
        self, trees: Sequence[SavedTree], backups: Collection[str], excluded: Collection[str]
    ) -> dict[str, str]:
        """Return for each path that no container uses any more which of the `backups` has it.

        A path that was deleted together with its containers is omitted. A Compose file that is gone
        while its containers exist is included: it may have moved, or have been in a CI job's
        checkout.
        """
        mounted = _list_disks(list_mounts_below(Path("/")), self._list_known_disks())
        left_out = [os.path.realpath(name) for name in excluded if name.startswith("/")]
        gone = {source.path for source in self._sources if source.left_out == ELSEWHERE}
        used = self._listed - gone
        dropped = {}
        for path, known in self._known.items():
            if path[0] != "/" or path in used or is_within(path, left_out):
                continue
            is_kept = known.has_data and not known.is_passing and known.backup in backups
            is_missed = known.is_dropped or os.path.lexists(path) or set(known.disks) - mounted
            is_saved = any(tree.holds(path) for tree in trees)
            if is_kept and (is_missed or path in gone) and not is_saved:
                dropped[path] = known.backup
        return dropped

    def _list_known_disks(self) -> set[str]:
        return {disk for known in self._known.values() for disk in known.disks}

    def find_emptied(self, trees: Sequence[SavedTree], backups: Collection[str]) -> dict[str, str]:
        """Map each source that has lost 90% of its files to the backup that still has them."""
        by_path = _map_trees(trees)
        emptied = {}
        for source in self._sources:
            known = self._known.get(source.name)
            tree = by_path.get(source.path)
            if not known or not known.has_data or known.backup not in backups:
                continue
            is_less = tree and (not tree.has_data or 10 * tree.entries < known.entries)
            if is_less or source.left_out == MISSING:
                emptied[source.name] = known.backup
        return emptied

    def store(
        self,
        trees: Sequence[SavedTree],
        backup: str,
        lacking: Collection[str],
        dropped: Collection[str],
    ) -> None:
        """Write a new backup's sources to places.json; `incomplete` ones keep their record."""
        by_path = _map_trees(trees)
        points = list_mounts_below(Path("/"))
        for source in self._sources:
            tree = by_path.get(source.path)
            if tree and source.name not in lacking:
                around = [point for point in points if is_within(tree.path, [point])]
                above = max(around, key=len, default="/")
                near = {above, *filter(tree.holds, points)} - {"/"}
                disks = sorted(_list_disks(points, near))
                is_passing = bool(source.users) and source.users <= self._passing
                known = KnownPlace(disks, tree.entries, bool(tree.has_data), backup, is_passing)
                self._known[source.name] = known
        names = {source.name for source in self._sources}
        # Retain records with disks: a project may return after `down` while its disk isn't mounted.
        kept = {name: known for name, known in self._known.items() if name in names or known.disks}
        unused = set(dropped) - names
        kept |= {path: replace(self._known[path], is_dropped=True) for path in unused}
        write_record(self._file, kept)


def _map_trees(trees: Sequence[SavedTree]) -> dict[str, SavedTree]:
    return {part.path: part for tree in trees for part in (*tree.inner, tree)}


def _list_disks(points: Collection[str], wanted: set[str]) -> set[str]:
    """Return the `candidates` at which a file system with data is mounted."""
    mounted = wanted.intersection(points)
    return {point for point in mounted if find_mount(Path(point)).fstype not in _WITHOUT_DATA}
