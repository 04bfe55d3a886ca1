"""Take and restore the snapshots of volumes and bind mounts that updates use.

    <volumes>/.binds/<hash of the path>/_snapshots/    a bind mount's, in the same layout as a
    volume's

A restore overwrites in place, since others may have the directory mounted. It saves the current
content first, reverts to that on failure, and can be repeated after a crash.

A location is opened once for each step, without following any symlink, and reached by that
descriptor: a container that may write a directory above it can't redirect a copy. All functions
block.
"""

import hashlib
import os
import shutil
import stat
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from operator import attrgetter
from pathlib import Path

from msgspec import Struct

from sampan.lib.go import gotime
from sampan.lib.units import NANOS, format_human_size
from sampan.linux.beneath import open_beneath
from sampan.linux.sync import sync_file_system
from sampan.store.disk import walk_tree
from sampan.store.trees.tree_copy import Progress, TreeCopy
from sampan.volumes.folders import can_clone, remove_folder, sign_tree
from sampan.volumes.model import LocalVolume
from sampan.volumes.mount_sources import DataPlace
from sampan.volumes.open_files import find_holder
from sampan.volumes.snapshots import DATA, VolumeSnapshot, VolumeSnapshots, name_replaced
from sampan.volumes.store import VolumeStore

COPIED_BYTES = 1_000_000_000  # does not apply to explicitly requested snapshots
COPIED_FILES = 200_000
BINDS = ".binds"  # not a valid volume name

_TICK_NS = 2 * NANOS  # the coarsest granularity among file systems
_OF_HOST = {"/", "/etc", "/home", "/root", "/tmp", "/usr", "/var", "/var/log", "/var/tmp"}  # noqa: S108
_COMPARED = attrgetter("st_mode", "st_uid", "st_gid", "st_mtime_ns")


class SnapshotObstacle(Struct, frozen=True):
    """The reason why a volume or bind mount gets no snapshot."""

    reason: str
    is_lack_of_room: bool = False


class PlaceMoved(OSError):
    """A path resolves to a different location than when it was mounted."""


class LeftHalfway(OSError):
    """Restoring a snapshot failed, and so did reverting to the previous content."""


class PlaceSnapshots:
    """The snapshots of one volume or bind mount."""

    def __init__(self, store: VolumeStore, place: DataPlace) -> None:
        self._store = store
        self._place = place
        key = hashlib.sha256(bytes(place.path)).hexdigest()
        home = place.path if place.is_volume else store.mountpoint(f"{BINDS}/{key}")
        self.stored = VolumeSnapshots(LocalVolume(place.name, "local", home, 0))

    # --- inspecting -------------------------------------------------------------------------------

    def find_obstacle(self, *, is_limited: bool) -> SnapshotObstacle | None:
        """Return why no snapshot can be taken; None if one can."""
        place = self._place
        volumes = self._store.mountpoint("").parent.resolve()
        if place.is_remote:
            return SnapshotObstacle("it is on a file server, or on an unresponsive disk")
        is_engines = place.holds(volumes) or place.path.is_relative_to(volumes)
        if not place.is_volume and (is_engines or str(place.path) in _OF_HOST):
            return SnapshotObstacle("the host also writes to it")
        with self._open() as opened:
            device = opened.stat().st_dev
            is_cloned = opened.is_dir() and can_clone(opened, volumes)
            size_bytes = 0
            for count, facts in enumerate(_walk(opened)):
                if facts.st_dev != device:
                    return SnapshotObstacle("another file system is mounted in it")
                if not is_cloned:
                    size_bytes += facts.st_blocks * 512
                if is_limited and (size_bytes > COPIED_BYTES or count > COPIED_FILES):
                    limits = f"{format_human_size(COPIED_BYTES)} or {COPIED_FILES:,} files"
                    return SnapshotObstacle(f"it has over {limits}")
        if shutil.disk_usage(volumes).free <= 2 * size_bytes:  # restoring needs space too
            return SnapshotObstacle(
                "the disk doesn't have enough free space for it", is_lack_of_room=True
            )
        return None

    def check_unmoved(self) -> None:
        """Raise PlaceMoved if a symlink has appeared in the path, or OSError if it is gone."""
        with self._open():
            return

    def is_written_since(self, moment_ns: int) -> bool:
        with self._open() as opened:
            return any(facts.st_ctime_ns > moment_ns for facts in _walk(opened))

    def equals(self, snapshot: VolumeSnapshot) -> bool:
        """Return whether the location has the snapshot's names, modes, owners and times."""
        with self._open() as opened:
            present = _sign(opened)
            return present is not None and present == _sign(self._locate(snapshot.folder, opened))

    def find_holder(self, *, writers_only: bool) -> str:
        """Return the name of another process that has a file open in the location, or ""."""
        with self._open() as opened:
            files = {
                (facts.st_dev, facts.st_ino)
                for facts in _walk(opened)
                if stat.S_ISREG(facts.st_mode)
            }
        return find_holder(files, writers_only=writers_only)

    # --- taking a snapshot ------------------------------------------------------------------------

    def begin_copy(self, draft: Path, progress: Progress) -> None:
        """Pre-copy idle files into a draft while containers run; `finish_copy` does the rest.

        A write to a mapped file updates its mtime only if the page was flushed before. So the
        source is synced first, and files that have changed since then are dropped from the draft.
        """
        with self._open() as opened:
            if not opened.is_dir():
                return
            begun_ns = gotime.now_ns() - _TICK_NS
            sync_file_system(opened)
            with suppress(FileNotFoundError):  # the next pass copies what this one misses
                TreeCopy(opened, draft / DATA, progress).run()
        _remove_files(draft / DATA, lambda facts: facts.st_mtime_ns > begun_ns)
        sync_file_system(draft)

    def finish_copy(self, draft: Path, progress: Progress) -> None:
        """Bring the draft up to date with the location. Raises OSError."""
        with self._open() as opened:
            _copy(opened, self._locate(draft, opened), progress)

    def keep(self, name: str, draft: Path) -> None:
        """Sync a finished draft to disk and commit it as the snapshot `name`."""
        sync_file_system(draft)
        self.stored.add(name, draft)

    # --- restoring --------------------------------------------------------------------------------

    def set_back(self, snapshot: VolumeSnapshot, kept_name: str) -> VolumeSnapshot:
        """Restore a snapshot completely or not at all; return a snapshot of the replaced data.

        The caller must have exclusive access. Raises OSError, or LeftHalfway if the previous
        content couldn't be restored either.
        """
        first = self.stored.find(kept_name)  # left by an attempt that crashed
        if first and self.equals(first):
            present = first
        else:
            present = self._keep_present(name_replaced() if first else kept_name)
        try:
            self._overwrite(snapshot)
        except OSError as error:
            try:
                self._overwrite(present)
            except OSError:
                if not self._has_files_of(present):
                    raise LeftHalfway(*error.args) from error
            raise
        return first or present

    def _keep_present(self, name: str) -> VolumeSnapshot:
        """Save the current content as the snapshot `name`."""
        draft = self._store.make_draft()
        try:
            self.finish_copy(draft, _ignore)
            self.keep(name, draft)
        finally:
            remove_folder(draft)
        return self.stored.get(name)

    def _overwrite(self, snapshot: VolumeSnapshot) -> None:
        """Overwrite the location in place with the snapshot's content, and sync it to disk."""
        with self._open() as opened:
            saved = self._locate(snapshot.folder, opened)
            if opened.is_dir():
                _remove_differing(opened, saved, snapshot.taken_ns - _TICK_NS)
            _copy(saved, opened, _ignore)
            sync_file_system(opened if opened.is_dir() else self._place.path.parent)

    def _has_files_of(self, snapshot: VolumeSnapshot) -> bool:
        """Return whether the data equals a snapshot, ignoring directory attributes."""

        def describe(facts: os.stat_result) -> object:
            return stat.S_ISDIR(facts.st_mode) or _COMPARED(facts)

        with self._open() as opened:
            saved = self._locate(snapshot.folder, opened)
            return _sign(opened, describe) == _sign(saved, describe)

    def _locate(self, folder: Path, opened: Path) -> Path:
        """Return where a draft or a snapshot has its copy of the location. Raises OSError."""
        if opened.is_dir():
            return folder / DATA
        copy = folder / DATA / self._place.path.name
        if copy.is_symlink() or copy.is_dir():  # saved when the location was a directory
            raise PlaceMoved(f"a file has replaced the directory {self._place.path}")
        return copy

    @contextmanager
    def _open(self) -> Iterator[Path]:
        """Yield a path to the data that is unaffected by renames. Raises PlaceMoved, OSError."""
        descriptor = open_beneath(Path("/"), str(self._place.path), os.O_PATH)
        try:
            opened = Path(f"/proc/self/fd/{descriptor}")
            if opened.readlink() != self._place.path:
                raise PlaceMoved(f"a symlink has replaced {self._place.path}")
            yield opened
        finally:
            os.close(descriptor)


def expire_snapshots(store: VolumeStore, spared: Collection[str] = ()) -> None:
    """Delete the expired automatic snapshots of all volumes and bind mounts, except `exempt`."""
    binds = store.mountpoint(BINDS).parent.glob("*")
    homes = [LocalVolume("", "local", folder / DATA, 0) for folder in binds]
    for volume in (*store.list(), *homes):
        VolumeSnapshots(volume).expire(store.name_scratch(), spared)


def _walk(opened: Path) -> Iterator[os.stat_result]:
    """Yield the status of a file, or of all entries of a directory."""
    if opened.is_dir():
        yield from (facts for _, facts in walk_tree(f"{opened}/.", is_changing=True))
    else:
        yield opened.stat()


def _sign(path: Path, describe: Callable[[os.stat_result], object] = _COMPARED) -> int | None:
    """Return a hash of a file's or a tree's names and attributes; None if it can't be read."""
    if path.is_dir():
        return sign_tree(f"{path}/.", describe)
    return hash(describe(path.stat())) if path.exists() else None


def _remove_differing(root: Path, saved: Path, since_ns: int) -> None:
    """Remove files changed after `since_ns` that a copy would skip for equal size and mtime."""
    times = {path: (facts.st_size, facts.st_mtime_ns) for path, facts in walk_tree(saved)}
    for path, facts in walk_tree(f"{root}/.", is_changing=True):
        looks_copied = times.get(path) == (facts.st_size, facts.st_mtime_ns)
        if looks_copied and facts.st_ctime_ns > since_ns and not stat.S_ISDIR(facts.st_mode):
            _unlink_beneath(root, path)


def _remove_files(root: Path, is_stale: Callable[[os.stat_result], bool]) -> None:
    for path, facts in walk_tree(root, is_changing=True):
        if is_stale(facts) and not stat.S_ISDIR(facts.st_mode):
            _unlink_beneath(root, path)


def _unlink_beneath(root: Path, path: str) -> None:
    folder, _, name = path.rpartition("/")
    descriptor = open_beneath(root, folder, os.O_PATH | os.O_DIRECTORY)
    try:
        os.unlink(name, dir_fd=descriptor)
    finally:
        os.close(descriptor)


def _copy(source: Path, target: Path, progress: Progress) -> None:
    if source.is_dir():
        TreeCopy(source, target, progress).run()
    else:
        facts = source.stat()
        shutil.copyfile(source, target)
        os.chown(target, facts.st_uid, facts.st_gid)
        shutil.copystat(source, target)


def _ignore(_size_bytes: int) -> None:
    return
