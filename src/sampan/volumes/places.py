"""The snapshots that updates take of volumes and of bind mounts, and the way back to them.

    <volumes>/.binds/<hash of the path>/_snapshots/    those of a bind mount, laid out as a volume's

The way back overwrites in place, since others may have the folder mounted. It keeps the present
content first, and can be repeated after a crash. All functions block.
"""

import hashlib
import os
import shutil
import stat
from collections.abc import Callable
from contextlib import suppress
from operator import attrgetter
from pathlib import Path

from msgspec import Struct

from sampan.errors import NotFound
from sampan.lib.go import gotime
from sampan.lib.units import NANOS, human_size
from sampan.linux.sync import sync_folder
from sampan.store.disk import walk_tree
from sampan.store.trees.tree_copy import Progress, TreeCopy
from sampan.volumes.drivers import is_host_bind
from sampan.volumes.folders import can_clone, remove_folder, sign_tree
from sampan.volumes.model import LocalVolume
from sampan.volumes.snapshots import DATA, VolumeSnapshots
from sampan.volumes.store import VolumeStore

COPIED_BYTES, COPIED_FILES = 1_000_000_000, 200_000  # at most, unless a snapshot is asked for
NO_ROOM = "the disk has no room for it"
_TICK_NS = 2 * NANOS  # the coarsest times of files
BINDS = ".binds"  # no volume can be called so
_NO_DATA = ("/dev", "/proc", "/run", "/sys")
_OF_HOST = {"/", "/etc", "/home", "/root", "/tmp", "/usr", "/var", "/var/log", "/var/tmp"}  # noqa: S108
_COMPARED = attrgetter("st_mode", "st_uid", "st_gid", "st_mtime_ns")


class DataPlace(Struct, frozen=True):
    """A volume, or a folder or file of the host. `name` is the volume's name, or else the path."""

    name: str
    path: Path
    store: VolumeStore
    is_volume: bool = False  # in the engine's directory
    is_remote: bool = False

    @property
    def snapshots(self) -> VolumeSnapshots:
        key = hashlib.sha256(bytes(self.path)).hexdigest()
        home = self.path if self.is_volume else self.store.mountpoint(f"{BINDS}/{key}")
        return VolumeSnapshots(LocalVolume(self.name, "local", home, 0))

    def overlaps(self, path: Path) -> bool:
        return path.is_relative_to(self.path) or self.path.is_relative_to(path)

    def find_obstacle(self, *, is_limited: bool) -> str:
        """Return why no snapshot can be taken; "" if one can."""
        volumes = self.store.mountpoint("").parent.resolve()
        if self.is_remote:
            return "it lies on a file server, or on a disk that doesn't answer"
        if not self.is_volume and (str(self.path) in _OF_HOST or self.overlaps(volumes)):
            return "the host writes there too"
        is_cloned = can_clone(self.path if self.path.is_dir() else self.path.parent, volumes)
        size_bytes, device = 0, self.path.stat().st_dev
        for count, (_, facts) in enumerate(walk_tree(self.path, is_changing=True)):
            size_bytes += 0 if is_cloned else facts.st_blocks * 512
            if facts.st_dev != device:
                return "another file system is mounted in it"
            if is_limited and (size_bytes > COPIED_BYTES or count > COPIED_FILES):
                return f"it has over {human_size(COPIED_BYTES)} or {COPIED_FILES:,} files"
        has_room = shutil.disk_usage(volumes).free > 2 * size_bytes  # also for the way back
        return "" if has_room else NO_ROOM

    def is_written_since(self, moment_ns: int) -> bool:
        entries = walk_tree(self.path, is_changing=True)
        return any(facts.st_ctime_ns > moment_ns for _, facts in entries)

    def begin_copy(self, draft: Path, progress: Progress) -> None:
        """Copy what is at rest into a draft while containers write; `finish_copy` does the rest.

        A write to a mapped file changes its time only if the page was written out before. So that
        is done first, and files that have changed since then aren't kept.
        """
        if self.path.is_dir():
            begun_ns = gotime.now_ns() - _TICK_NS
            sync_folder(self.path)
            with suppress(FileNotFoundError):  # the next pass mends what this one leaves
                TreeCopy(self.path, draft / DATA, progress).run()
            _remove_files(draft / DATA, lambda facts: facts.st_mtime_ns > begun_ns)
            sync_folder(draft)

    def finish_copy(self, draft: Path, progress: Progress) -> None:
        _copy(self.path, self._locate(draft), progress)

    def set_back(self, name: str, kept: str) -> bool:
        """Return to the snapshot `name`, and keep the present content as the snapshot `kept`.

        Returns False if the content was the snapshot's anyway. Raises NotFound and OSError.
        """
        if not name or (found := self.snapshots.find(name)) is None:
            raise NotFound("it has no snapshot")
        saved, is_kept = self._locate(found.folder), bool(self.snapshots.find(kept))
        if (sign_tree(self.path, _COMPARED) or "unread") == sign_tree(saved, _COMPARED):
            return is_kept
        if not is_kept:
            draft = self.store.make_draft()
            try:
                self.finish_copy(draft, _ignore)
                self.keep(kept, draft)
            finally:
                remove_folder(draft)
        if self.path.is_dir():  # a copy would pass over files that only got another owner
            _remove_files(self.path, lambda facts: facts.st_ctime_ns > found.taken_ns - _TICK_NS)
        _copy(saved, self.path, _ignore)
        sync_folder(self.path if self.path.is_dir() else self.path.parent)
        return True

    def keep(self, name: str, draft: Path) -> None:
        """Make a finished copy the snapshot `name`."""
        sync_folder(draft)
        self.snapshots.add(name, draft)

    def _locate(self, folder: Path) -> Path:
        """Return where a draft or a snapshot has its copy."""
        return folder / DATA if self.path.is_dir() else folder / DATA / self.path.name


def find_place(store: VolumeStore, volume_name: str, source: str) -> DataPlace | None:
    """Return the place behind a mount; None for sockets, devices, memory and the like."""
    if volume := store.find(volume_name) if volume_name else None:
        data = volume.mountpoint
        if is_host_bind(volume.options):
            source = volume.options["device"]
        elif volume.options:
            is_data = volume.options.get("type") != "tmpfs"
            return DataPlace(volume.name, data, store, is_remote=True) if is_data else None
        elif not any(path.is_symlink() or path.is_mount() for path in (data.parent, data)):
            return DataPlace(volume.name, data.resolve(), store, is_volume=True)
    path = Path(source).resolve()
    if source and (path.is_dir() or path.is_file()) and not any(map(path.is_relative_to, _NO_DATA)):
        return DataPlace(str(path), path, store)
    return None


def expire_snapshots(store: VolumeStore) -> None:
    """Delete the updates' snapshots of all volumes and bind mounts whose time is up."""
    binds = store.mountpoint(BINDS).parent.glob("*")
    for volume in (*store.list(), *(LocalVolume("", "local", one / DATA, 0) for one in binds)):
        VolumeSnapshots(volume).expire(store.name_scratch())


def _remove_files(root: Path, is_stale: Callable[[os.stat_result], bool]) -> None:
    for path, facts in walk_tree(root, is_changing=True):
        if is_stale(facts) and not stat.S_ISDIR(facts.st_mode):
            Path(f"{root}{path}").unlink()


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
