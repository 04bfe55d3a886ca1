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
from sampan.volumes.directories import can_clone, compute_tree_signature, remove_directory
from sampan.volumes.model import LocalVolume
from sampan.volumes.mount_sources import DataLocation
from sampan.volumes.open_files import find_holder
from sampan.volumes.snapshots import (
    DATA_DIRECTORY,
    VolumeSnapshot,
    VolumeSnapshots,
    make_replaced_name,
)
from sampan.volumes.store import VolumeStore

MAX_AUTO_SNAPSHOT_BYTES = 1_000_000_000  # does not apply to explicitly requested snapshots
MAX_AUTO_SNAPSHOT_FILES = 200_000
BINDS_DIRECTORY = ".binds"  # not a valid volume name

_TIMESTAMP_GRANULARITY_NS = 2 * NANOS  # the coarsest granularity among file systems
_HOST_DIRECTORIES = {"/", "/etc", "/home", "/root", "/tmp", "/usr", "/var", "/var/log", "/var/tmp"}  # noqa: S108
_COMPARISON_KEY = attrgetter("st_mode", "st_uid", "st_gid", "st_mtime_ns")


class SnapshotBlocker(Struct, frozen=True):
    """The reason why a volume or bind mount gets no snapshot."""

    reason: str
    is_disk_full: bool = False


class LocationReplaced(OSError):
    """A path resolves to a different location than when it was mounted."""


class RevertFailed(OSError):
    """Restoring a snapshot failed, and so did reverting to the previous content."""


class LocationSnapshots:
    """The snapshots of one volume or bind mount."""

    def __init__(self, store: VolumeStore, location: DataLocation) -> None:
        self._store = store
        self._location = location
        key = hashlib.sha256(bytes(location.path)).hexdigest()
        mountpoint = (
            location.path if location.is_volume else store.mountpoint(f"{BINDS_DIRECTORY}/{key}")
        )
        self.stored = VolumeSnapshots(LocalVolume(location.name, "local", mountpoint, 0))

    # --- inspecting -------------------------------------------------------------------------------

    def find_blocker(self, *, apply_limits: bool) -> SnapshotBlocker | None:
        """Return why no snapshot can be taken; None if one can.

        Blockers are remote storage, a directory that the host also uses, a nested mount, and less
        free space than two copies need. With `apply_limits`, the size limits for automatic
        snapshots apply too. Raises OSError.
        """
        location = self._location
        volumes_root = self._store.mountpoint("").parent.resolve()
        if location.is_remote:
            return SnapshotBlocker("it is on a file server, or on an unresponsive disk")
        overlaps_volumes = location.contains(volumes_root) or location.path.is_relative_to(
            volumes_root
        )
        if not location.is_volume and (overlaps_volumes or str(location.path) in _HOST_DIRECTORIES):
            return SnapshotBlocker("the host also writes to it")
        with self._open() as opened:
            device = opened.stat().st_dev
            can_reflink = opened.is_dir() and can_clone(opened, volumes_root)
            size_bytes = 0
            for count, file_stat in enumerate(_walk(opened)):
                if file_stat.st_dev != device:
                    return SnapshotBlocker("another file system is mounted in it")
                if not can_reflink:
                    size_bytes += file_stat.st_blocks * 512
                if apply_limits and (
                    size_bytes > MAX_AUTO_SNAPSHOT_BYTES or count > MAX_AUTO_SNAPSHOT_FILES
                ):
                    size_limit = format_human_size(MAX_AUTO_SNAPSHOT_BYTES)
                    limits = f"{size_limit} or {MAX_AUTO_SNAPSHOT_FILES:,} files"
                    return SnapshotBlocker(f"it has over {limits}")
        if shutil.disk_usage(volumes_root).free <= 2 * size_bytes:  # restoring needs space too
            return SnapshotBlocker(
                "the disk doesn't have enough free space for it", is_disk_full=True
            )
        return None

    def check_not_replaced(self) -> None:
        """Raise LocationReplaced if a symlink appeared in the path, or OSError if it is gone."""
        with self._open():
            return

    def is_written_since(self, time_ns: int) -> bool:
        """Return whether any entry's ctime is after `time_ns`. Raises OSError."""
        with self._open() as opened:
            return any(file_stat.st_ctime_ns > time_ns for file_stat in _walk(opened))

    def equals(self, snapshot: VolumeSnapshot) -> bool:
        """Return whether the location has the snapshot's names, modes, owners and times."""
        with self._open() as opened:
            current = _compute_signature(opened)
            return current is not None and current == _compute_signature(
                self._locate(snapshot.directory, opened)
            )

    def find_holder(self, *, writers_only: bool) -> str:
        """Return the name of another process that has a file open in the location, or ""."""
        with self._open() as opened:
            files = {
                (file_stat.st_dev, file_stat.st_ino)
                for file_stat in _walk(opened)
                if stat.S_ISREG(file_stat.st_mode)
            }
        return find_holder(files, writers_only=writers_only)

    # --- taking a snapshot ------------------------------------------------------------------------

    def begin_copy(self, draft: Path, progress: Progress) -> None:
        """Pre-copy a directory's idle files into a draft while containers run.

        `finish_copy` does the rest, and copies a single file. A write to a mapped file updates its
        mtime only if the page was flushed before. So the source is synced first, and files that
        have changed since then are dropped from the draft.
        """
        with self._open() as opened:
            if not opened.is_dir():
                return
            cutoff_ns = gotime.now_ns() - _TIMESTAMP_GRANULARITY_NS
            sync_file_system(opened)
            with suppress(FileNotFoundError):  # the next pass copies what this one misses
                TreeCopy(opened, draft / DATA_DIRECTORY, progress).run()
        _remove_files(draft / DATA_DIRECTORY, lambda file_stat: file_stat.st_mtime_ns > cutoff_ns)
        sync_file_system(draft)

    def finish_copy(self, draft: Path, progress: Progress) -> None:
        """Bring the draft up to date with the location. Raises OSError."""
        with self._open() as opened:
            _copy(opened, self._locate(draft, opened), progress)

    def commit_snapshot(self, name: str, draft: Path) -> None:
        """Sync a finished draft to disk and commit it as the snapshot `name`."""
        sync_file_system(draft)
        self.stored.add(name, draft)

    # --- restoring --------------------------------------------------------------------------------

    def restore_snapshot(self, snapshot: VolumeSnapshot, replaced_name: str) -> VolumeSnapshot:
        """Restore a snapshot completely or not at all; return a snapshot of the replaced data.

        That snapshot is `replaced_name`; one left by a crashed attempt is retained and returned.
        The caller must have exclusive access. Raises OSError, or RevertFailed if the previous
        content couldn't be restored either.
        """
        earlier = self.stored.find(replaced_name)  # left by an attempt that crashed
        if earlier and self.equals(earlier):
            current = earlier
        else:
            current = self._snapshot_current(make_replaced_name() if earlier else replaced_name)
        try:
            self._overwrite(snapshot)
        except OSError as error:
            try:
                self._overwrite(current)
            except OSError:
                if not self._has_same_files(current):
                    raise RevertFailed(*error.args) from error
            raise
        return earlier or current

    def _snapshot_current(self, name: str) -> VolumeSnapshot:
        """Save the current content as the snapshot `name`."""
        draft = self._store.create_draft()
        try:
            self.finish_copy(draft, _ignore_progress)
            self.commit_snapshot(name, draft)
        finally:
            remove_directory(draft)
        return self.stored.get(name)

    def _overwrite(self, snapshot: VolumeSnapshot) -> None:
        """Overwrite the location in place with the snapshot's content, and sync it to disk."""
        with self._open() as opened:
            saved = self._locate(snapshot.directory, opened)
            if opened.is_dir():
                _remove_differing(opened, saved, snapshot.taken_ns - _TIMESTAMP_GRANULARITY_NS)
            _copy(saved, opened, _ignore_progress)
            sync_file_system(opened if opened.is_dir() else self._location.path.parent)

    def _has_same_files(self, snapshot: VolumeSnapshot) -> bool:
        """Return whether the data equals a snapshot, ignoring directory attributes."""

        def stat_key(file_stat: os.stat_result) -> object:
            return stat.S_ISDIR(file_stat.st_mode) or _COMPARISON_KEY(file_stat)

        with self._open() as opened:
            saved = self._locate(snapshot.directory, opened)
            return _compute_signature(opened, stat_key) == _compute_signature(saved, stat_key)

    def _locate(self, directory: Path, opened: Path) -> Path:
        """Return where a draft or a snapshot has its copy of the location.

        That is `_data` for a directory, and `_data/NAME` for a file. Raises LocationReplaced if a
        file has replaced the saved directory.
        """
        if opened.is_dir():
            return directory / DATA_DIRECTORY
        copy = directory / DATA_DIRECTORY / self._location.path.name
        if copy.is_symlink() or copy.is_dir():  # saved when the location was a directory
            raise LocationReplaced(f"a file has replaced the directory {self._location.path}")
        return copy

    @contextmanager
    def _open(self) -> Iterator[Path]:
        """Yield a path to the data that is unaffected by renames.

        Raises LocationReplaced, OSError.
        """
        fd = open_beneath(Path("/"), str(self._location.path), os.O_PATH)
        try:
            opened = Path(f"/proc/self/fd/{fd}")
            if opened.readlink() != self._location.path:
                raise LocationReplaced(f"a symlink has replaced {self._location.path}")
            yield opened
        finally:
            os.close(fd)


def expire_snapshots(store: VolumeStore, exempt: Collection[str] = ()) -> None:
    """Delete the expired automatic snapshots of all volumes and bind mounts, except `exempt`."""
    binds = store.mountpoint(BINDS_DIRECTORY).parent.glob("*")
    bind_volumes = [LocalVolume("", "local", directory / DATA_DIRECTORY, 0) for directory in binds]
    for volume in (*store.list(), *bind_volumes):
        VolumeSnapshots(volume).expire(store.make_scratch_path(), exempt)


def _walk(opened: Path) -> Iterator[os.stat_result]:
    """Yield the status of a file, or of all entries of a directory."""
    if opened.is_dir():
        yield from (file_stat for _, file_stat in walk_tree(f"{opened}/.", is_changing=True))
    else:
        yield opened.stat()


def _compute_signature(
    path: Path, stat_key: Callable[[os.stat_result], object] = _COMPARISON_KEY
) -> int | None:
    """Return a hash of a file's or a tree's names and attributes; None if it can't be read."""
    if path.is_dir():
        return compute_tree_signature(f"{path}/.", stat_key)
    return hash(stat_key(path.stat())) if path.exists() else None


def _remove_differing(root: Path, saved: Path, since_ns: int) -> None:
    """Remove files changed after `since_ns` that a copy would skip for equal size and mtime."""
    times = {
        path: (file_stat.st_size, file_stat.st_mtime_ns) for path, file_stat in walk_tree(saved)
    }
    for path, file_stat in walk_tree(f"{root}/.", is_changing=True):
        looks_copied = times.get(path) == (file_stat.st_size, file_stat.st_mtime_ns)
        if (
            looks_copied
            and file_stat.st_ctime_ns > since_ns
            and not stat.S_ISDIR(file_stat.st_mode)
        ):
            _unlink_beneath(root, path)


def _remove_files(root: Path, is_stale: Callable[[os.stat_result], bool]) -> None:
    """Remove the entries below `root`, except directories, for which `is_stale` is true."""
    for path, file_stat in walk_tree(root, is_changing=True):
        if is_stale(file_stat) and not stat.S_ISDIR(file_stat.st_mode):
            _unlink_beneath(root, path)


def _unlink_beneath(root: Path, path: str) -> None:
    """Unlink `path` without letting symlinks lead outside `root`."""
    directory, _, name = path.rpartition("/")
    fd = open_beneath(root, directory, os.O_PATH | os.O_DIRECTORY)
    try:
        os.unlink(name, dir_fd=fd)
    finally:
        os.close(fd)


def _copy(source: Path, target: Path, progress: Progress) -> None:
    """Make `target` a copy of a directory tree or a single file, with owners, modes and times."""
    if source.is_dir():
        TreeCopy(source, target, progress).run()
    else:
        file_stat = source.stat()
        shutil.copyfile(source, target)
        os.chown(target, file_stat.st_uid, file_stat.st_gid)
        shutil.copystat(source, target)


def _ignore_progress(_size_bytes: int) -> None:
    return
