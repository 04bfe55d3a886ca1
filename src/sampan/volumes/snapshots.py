"""Copies of a volume's content: snapshots, clones and imports.

    <volumes>/<name>/_snapshots/<snapshot>/_data   the time of <snapshot> is when it was taken
    .../before-rollback/for-<snapshot>             names the rollback that replaced this content
    .../before-update-*, .../replaced-*            taken by an update; content replaced by a restore

Every copy is made as a draft beside the volumes, synced, and then renamed into place: that is
the commit point. The next start deletes drafts. Snapshots are in their volume's directory, so they
are renamed, removed and restored with it.

All methods block. Callers hold a claim on the volume (engine/containers/claims).
"""

import os
import re
from collections.abc import Collection
from contextlib import suppress
from operator import attrgetter
from pathlib import Path

from msgspec import Struct

from sampan.errors import Conflict, InvalidArgument, NotFound
from sampan.lib.atomicfile import fsync_dir
from sampan.lib.concurrency.clock import is_in_future
from sampan.lib.concurrency.thread_streams import BlockingSink, BlockingSource
from sampan.lib.go import gotime
from sampan.lib.ids import random_id, shorten_id
from sampan.lib.tar.reader import TarReader
from sampan.lib.units import NANOS
from sampan.linux import libc
from sampan.store.trees.decompress import open_decompressed
from sampan.store.trees.diff import write_path
from sampan.store.trees.extractor import Extractor, split_clean
from sampan.volumes.directories import compute_tree_signature, remove_directory
from sampan.volumes.model import LocalVolume

BEFORE_ROLLBACK = "before-rollback"
# The name prefixes of automatic snapshots.
BEFORE_UPDATE_PREFIX = "before-update-"
REPLACED_PREFIX = "replaced-"
RESUMED_SUFFIX = ".resumed"  # of a snapshot taken in the middle of a deploy
# The retention for each of these three kinds.
RETAINED_COUNT = 3
RETENTION_NS = 7 * 86400 * NANOS
DATA_DIRECTORY = "_data"

_AUTOMATIC_NAME = re.compile(rf"({BEFORE_UPDATE_PREFIX}|{REPLACED_PREFIX})\d{{8}}-\d{{6}}\..+")
_NAME_PATTERN = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]{0,127}")
_COMPARISON_KEY = attrgetter("st_mode", "st_uid", "st_gid", "st_mtime_ns")


class VolumeSnapshot(Struct, frozen=True):
    name: str
    taken_ns: int
    directory: Path

    @property
    def is_automatic(self) -> bool:
        return bool(_AUTOMATIC_NAME.fullmatch(self.name))

    @property
    def kind(self) -> str | None:
        """The kind of an automatic snapshot, which displaces only others of that kind."""
        match = _AUTOMATIC_NAME.fullmatch(self.name)
        if match is None:
            return None
        return RESUMED_SUFFIX if self.name.endswith(RESUMED_SUFFIX) else match[1]

    @property
    def is_manual(self) -> bool:
        return self.name != BEFORE_ROLLBACK and not self.is_automatic


def format_time(time_ns: int) -> str:
    """Format a timestamp in UTC as YYYYMMDD-HHMMSS, for use in a snapshot's name."""
    return re.sub(r"[-:]", "", gotime.format_ns(time_ns)[:19]).replace("T", "-")


def make_replaced_name() -> str:
    """Return a new snapshot name, `replaced-TIME.RANDOM`, for content about to be replaced."""
    return f"{REPLACED_PREFIX}{format_time(gotime.now_ns())}.{shorten_id(random_id())}"


class VolumeSnapshots:
    """The snapshots of one volume."""

    def __init__(self, volume: LocalVolume) -> None:
        self._volume = volume
        self._root = volume.mountpoint.with_name("_snapshots")

    def list_all(self) -> list[VolumeSnapshot]:
        """Return the snapshots, oldest first."""
        snapshots = []
        for directory in self._root.iterdir() if self._root.exists() else ():
            with suppress(FileNotFoundError):
                snapshots.append(
                    VolumeSnapshot(directory.name, directory.stat().st_mtime_ns, directory)
                )
        return sorted(snapshots, key=lambda snapshot: snapshot.taken_ns)

    def get(self, name: str) -> VolumeSnapshot:
        """Return the named snapshot; for "" the last one that a user took. Raises NotFound."""
        if snapshot := self.find(name):
            return snapshot
        raise NotFound(f"volume {self._volume.name} has no snapshot {name}".rstrip())

    def find(self, name: str) -> VolumeSnapshot | None:
        """Return the named snapshot, or for "" the last one that a user took; None if missing."""
        newest = reversed(self.list_all())
        return next(
            (
                snapshot
                for snapshot in newest
                if snapshot.name == name or (not name and snapshot.is_manual)
            ),
            None,
        )

    def find_first(self, pattern: str) -> VolumeSnapshot | None:
        """Return the oldest snapshot whose name matches a regular expression."""
        matching = (
            snapshot for snapshot in self.list_all() if re.fullmatch(pattern, snapshot.name)
        )
        return next(matching, None)

    def was_rolled_back_to(self, name: str) -> bool:
        """Return whether the volume's last rollback went to this snapshot."""
        return (self._root / BEFORE_ROLLBACK / f"for-{name}").exists()

    def find_manual_before(self, time_s: int) -> VolumeSnapshot | None:
        """Return the last snapshot that a user took at or before Unix time `time_s`, or None."""
        for snapshot in reversed(self.list_all()):
            if snapshot.is_manual and snapshot.taken_ns // NANOS <= time_s:
                return snapshot
        return None

    def expire(self, scratch: Path, exempt: Collection[str] = ()) -> None:
        """Delete the automatic snapshots that are too old or too many, except `exempt`.

        Each kind retains its newest `RETAINED_COUNT` for `RETENTION_NS`. `scratch` is an unused
        path.
        """
        for kind in (BEFORE_UPDATE_PREFIX, REPLACED_PREFIX, RESUMED_SUFFIX):
            automatic = [snapshot for snapshot in self.list_all() if snapshot.kind == kind]
            # Snapshots dated in the future by a wrong clock count as the oldest.
            automatic.sort(
                key=lambda snapshot: not is_in_future(snapshot.taken_ns, gotime.now_ns())
            )
            for rank, snapshot in enumerate(reversed(automatic)):
                is_expired = (
                    rank >= RETAINED_COUNT or snapshot.taken_ns + RETENTION_NS < gotime.now_ns()
                )
                if is_expired and snapshot.name not in exempt:
                    self.remove(snapshot.name, scratch)

    def choose_name(self, requested: str) -> str:
        """Return a name for a new snapshot: `requested`, or else the time, with `.N` if taken.

        Raises InvalidArgument if `requested` is invalid or reserved, and Conflict if it is taken.
        """
        if not requested:
            requested = format_time(gotime.now_ns())
            names = (f"{requested}.{number}" if number else requested for number in range(1000))
            return next(name for name in names if not (self._root / name).exists())
        if not _NAME_PATTERN.fullmatch(requested) or requested == BEFORE_ROLLBACK:
            hint = f"use up to 128 letters, digits, _ . and -; {BEFORE_ROLLBACK} is reserved"
            raise InvalidArgument(f"invalid snapshot name: {requested}", hint=hint)
        if (self._root / requested).exists():
            raise Conflict(f"volume {self._volume.name} already has a snapshot {requested}")
        return requested

    def add(self, name: str, draft: Path) -> None:
        """Commit a synced draft as the snapshot `name`, taken now, by renaming it."""
        self._root.mkdir(parents=True, exist_ok=True, mode=0o700)
        os.utime(draft, ns=(gotime.now_ns(),) * 2)
        draft.rename(self._root / name)
        fsync_dir(self._root)

    def remove(self, name: str, scratch: Path) -> None:
        """Delete a snapshot via the unused path `scratch`; needs no disk space. Raises NotFound."""
        directory = self.get(name).directory
        scratch.parent.mkdir(exist_ok=True, mode=0o700)
        directory.rename(scratch)
        fsync_dir(self._root)
        remove_directory(scratch)

    def roll_back(self, name: str, draft: Path) -> None:
        """Give the volume the content of a synced draft, which is a copy of the snapshot `name`.

        The current content becomes `before-rollback`. Repeating a killed command must not lose the
        data that its first run saved, so the same rollback leaves `before-rollback` unchanged, or
        retains it as `replaced-*` if the volume has changed since.
        """
        previous = self._root / BEFORE_ROLLBACK
        data = self._volume.mountpoint
        is_repeated = self.was_rolled_back_to(name)
        if is_repeated and compute_tree_signature(data, _COMPARISON_KEY) == compute_tree_signature(
            draft / DATA_DIRECTORY, _COMPARISON_KEY
        ):
            self.exchange(draft)
            return
        if is_repeated:  # a container has run in between
            previous.rename(self._root / make_replaced_name())
        (draft / f"for-{name}").touch()
        if previous.exists():
            libc.exchange(libc.AT_FDCWD, str(draft), libc.AT_FDCWD, str(previous))
        else:
            draft.rename(previous)
        fsync_dir(self._root)
        self.exchange(previous)  # the commit point: the replaced content is never in a draft
        os.utime(previous, ns=(gotime.now_ns(),) * 2)

    def undo_roll_back(self) -> None:
        """Restore the content that the last rollback replaced, and delete the current content.

        Needs no disk space.
        """
        previous = self._root / BEFORE_ROLLBACK
        self.exchange(previous)
        remove_directory(previous)

    def exchange(self, draft: Path) -> None:
        """Swap the volume's content with that of a synced draft, atomically."""
        self._volume.mountpoint.mkdir(exist_ok=True)
        libc.exchange(
            libc.AT_FDCWD, str(draft / DATA_DIRECTORY), libc.AT_FDCWD, str(self._volume.mountpoint)
        )
        fsync_dir(self._volume.mountpoint.parent)


def write_archive(directory: Path, out: BlockingSink) -> None:
    """Write the `_data` of a volume's directory, or of a draft, as a tar."""
    fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        write_path(fd, DATA_DIRECTORY, out, as_name=".")
    finally:
        os.close(fd)


def read_archive(draft: Path, source: BlockingSource) -> None:
    """Unpack a possibly compressed tar into a draft; `.` gives the volume its owner and mode."""
    reader = TarReader(open_decompressed(source)[1])
    data = draft / DATA_DIRECTORY
    with Extractor(data, layer=False) as extractor:
        for entry in reader:
            extractor.add(entry, reader)
            if not split_clean(entry.name):
                os.chown(data, entry.uid, entry.gid)
                data.chmod(entry.mode & 0o7777)
        reader.drain()
        extractor.finish()
