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
from sampan.volumes.folders import remove_folder, sign_tree
from sampan.volumes.model import LocalVolume

BEFORE_ROLLBACK = "before-rollback"
BEFORE_UPDATE, REPLACED = "before-update-", "replaced-"  # of automatic snapshots
RESUMED = ".resumed"  # of a snapshot taken in the middle of a deploy
KEPT, KEPT_NS = 3, 7 * 86400 * NANOS  # for each of these three kinds
DATA = "_data"

_OWN = re.compile(rf"({BEFORE_UPDATE}|{REPLACED})\d{{8}}-\d{{6}}\..+")
_NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]{0,127}")
_COPIED = attrgetter("st_mode", "st_uid", "st_gid", "st_mtime_ns")


class VolumeSnapshot(Struct, frozen=True):
    name: str
    taken_ns: int
    folder: Path

    @property
    def is_automatic(self) -> bool:
        return bool(_OWN.fullmatch(self.name))

    @property
    def kind(self) -> str | None:
        """The kind of an automatic snapshot, which displaces only others of that kind."""
        match = _OWN.fullmatch(self.name)
        if match is None:
            return None
        return RESUMED if self.name.endswith(RESUMED) else match[1]

    @property
    def is_users(self) -> bool:
        return self.name != BEFORE_ROLLBACK and not self.is_automatic


def format_time(moment_ns: int) -> str:
    """Format a timestamp in UTC for use in a snapshot's name."""
    return re.sub(r"[-:]", "", gotime.format_ns(moment_ns)[:19]).replace("T", "-")


def name_replaced() -> str:
    """Return a new snapshot name for content that is about to be replaced."""
    return f"{REPLACED}{format_time(gotime.now_ns())}.{shorten_id(random_id())}"


class VolumeSnapshots:
    """The snapshots of one volume."""

    def __init__(self, volume: LocalVolume) -> None:
        self._volume = volume
        self._root = volume.mountpoint.with_name("_snapshots")

    def list_all(self) -> list[VolumeSnapshot]:
        """Return the snapshots, oldest first."""
        snapshots = []
        for folder in self._root.iterdir() if self._root.exists() else ():
            with suppress(FileNotFoundError):
                snapshots.append(VolumeSnapshot(folder.name, folder.stat().st_mtime_ns, folder))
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
                if snapshot.name == name or (not name and snapshot.is_users)
            ),
            None,
        )

    def find_first(self, pattern: str) -> VolumeSnapshot | None:
        """Return the oldest snapshot whose name matches a regular expression."""
        matching = (
            snapshot for snapshot in self.list_all() if re.fullmatch(pattern, snapshot.name)
        )
        return next(matching, None)

    def was_returned_to(self, name: str) -> bool:
        """Return whether the volume's last rollback went to this snapshot."""
        return (self._root / BEFORE_ROLLBACK / f"for-{name}").exists()

    def find_users_before(self, time_s: int) -> VolumeSnapshot | None:
        """Return the last snapshot that a user has taken up to a time."""
        for snapshot in reversed(self.list_all()):
            if snapshot.is_users and snapshot.taken_ns // NANOS <= time_s:
                return snapshot
        return None

    def expire(self, scratch: Path, spared: Collection[str] = ()) -> None:
        """Delete the automatic snapshots that are too old or too many, except `exempt`."""
        for kind in (BEFORE_UPDATE, REPLACED, RESUMED):
            own = [snapshot for snapshot in self.list_all() if snapshot.kind == kind]
            # Snapshots dated in the future by a wrong clock count as the oldest.
            own.sort(key=lambda snapshot: not is_in_future(snapshot.taken_ns, gotime.now_ns()))
            for rank, snapshot in enumerate(reversed(own)):
                is_due = rank >= KEPT or snapshot.taken_ns + KEPT_NS < gotime.now_ns()
                if is_due and snapshot.name not in spared:
                    self.remove(snapshot.name, scratch)

    def choose_name(self, asked: str) -> str:
        """Return a name for a new snapshot: `requested`, or else the current time.

        Raises InvalidArgument if `requested` is invalid, and Conflict if it is taken.
        """
        if not asked:
            asked = format_time(gotime.now_ns())
            names = (f"{asked}.{number}" if number else asked for number in range(1000))
            return next(name for name in names if not (self._root / name).exists())
        if not _NAME.fullmatch(asked) or asked == BEFORE_ROLLBACK:
            hint = f"use up to 128 letters, digits, _ . and -; {BEFORE_ROLLBACK} is reserved"
            raise InvalidArgument(f"invalid snapshot name: {asked}", hint=hint)
        if (self._root / asked).exists():
            raise Conflict(f"volume {self._volume.name} already has a snapshot {asked}")
        return asked

    def add(self, name: str, draft: Path) -> None:
        """Commit a synced draft as the snapshot `name`, by renaming it."""
        self._root.mkdir(parents=True, exist_ok=True, mode=0o700)
        os.utime(draft, ns=(gotime.now_ns(),) * 2)
        draft.rename(self._root / name)
        fsync_dir(self._root)

    def remove(self, name: str, scratch: Path) -> None:
        """Delete a snapshot via the unused path `scratch`; needs no disk space. Raises NotFound."""
        folder = self.get(name).folder
        scratch.parent.mkdir(exist_ok=True, mode=0o700)
        folder.rename(scratch)
        fsync_dir(self._root)
        remove_folder(scratch)

    def roll_back(self, name: str, draft: Path) -> None:
        """Give the volume the content of a synced draft, which is a copy of the snapshot `name`.

        The current content becomes `before-rollback`, unless the same rollback has just put it
        there: repeating a killed command must not lose the data that its first run saved.
        """
        kept = self._root / BEFORE_ROLLBACK
        data = self._volume.mountpoint
        is_repeated = self.was_returned_to(name)
        if is_repeated and sign_tree(data, _COPIED) == sign_tree(draft / DATA, _COPIED):
            self.exchange(draft)
            return
        if is_repeated:  # a container has run in between
            kept.rename(self._root / name_replaced())
        (draft / f"for-{name}").touch()
        if kept.exists():
            libc.exchange(libc.AT_FDCWD, str(draft), libc.AT_FDCWD, str(kept))
        else:
            draft.rename(kept)
        fsync_dir(self._root)
        self.exchange(kept)  # the commit point: the replaced content is never in a draft
        os.utime(kept, ns=(gotime.now_ns(),) * 2)

    def undo_roll_back(self) -> None:
        """Restore the content that the last rollback replaced, and delete the current content.

        Needs no disk space.
        """
        kept = self._root / BEFORE_ROLLBACK
        self.exchange(kept)
        remove_folder(kept)

    def exchange(self, draft: Path) -> None:
        """Swap the volume's content with that of a synced draft, atomically."""
        self._volume.mountpoint.mkdir(exist_ok=True)
        libc.exchange(libc.AT_FDCWD, str(draft / DATA), libc.AT_FDCWD, str(self._volume.mountpoint))
        fsync_dir(self._volume.mountpoint.parent)


def write_archive(folder: Path, out: BlockingSink) -> None:
    """Write the `_data` of a volume's directory, or of a draft, as a tar."""
    held = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        write_path(held, DATA, out, as_name=".")
    finally:
        os.close(held)


def read_archive(draft: Path, source: BlockingSource) -> None:
    """Unpack a tar into a draft; its member `.` gives the volume its owner and mode."""
    reader = TarReader(open_decompressed(source)[1])
    data = draft / DATA
    with Extractor(data, layer=False) as extractor:
        for entry in reader:
            extractor.add(entry, reader)
            if not split_clean(entry.name):
                os.chown(data, entry.uid, entry.gid)
                data.chmod(entry.mode & 0o7777)
        reader.drain()
        extractor.finish()
