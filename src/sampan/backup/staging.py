"""Fetch saved trees into staging directories that no container can access.

Where possible, a staging directory is on its target's file system, so that a rename puts the tree
in place. Symlinks in the work directory track the staging directories outside it.
"""

import os
import secrets
import shutil
from collections.abc import Collection, Sequence
from contextlib import suppress
from pathlib import Path

from sampan.backup.layers import restore_trees
from sampan.backup.model import SavedTree
from sampan.backup.parents import hold_folder
from sampan.backup.session import BackupSession
from sampan.engine.backups.sources import is_within
from sampan.engine.trash.rules import compute_reserve_bytes
from sampan.errors import NotFound, Unavailable
from sampan.lib.units import human_size
from sampan.linux.mountinfo import find_mount
from sampan.linux.sync import sync_folder
from sampan.volumes.folders import remove_folder

_RESERVE_BYTES = 1 << 30  # kept free on each disk, or 5% of the disk if that is less
STAGE = ".sampan-restore-"


class NoRoomForFiles(Unavailable):
    """The files don't fit on the disk."""


class NotInBackup(NotFound):
    def __init__(self, name: str) -> None:
        hint = "`sampan backup files` lists what it has; for an earlier backup, use --backup"
        super().__init__(f"the backup doesn't have {name}", hint=hint)


def fetch_trees(
    session: BackupSession, wanted: Sequence[tuple[SavedTree, Path]], reached: Collection[str]
) -> list[Path]:
    """Restore the trees into staging directories outside `mounted`; return their paths.

    Raises NoRoomForFiles up front if they don't fit, and NotInBackup.
    """
    stages: dict[Path, list[SavedTree]] = {}
    places = []
    token = secrets.token_hex(4)
    for tree, target in wanted:
        stage = _choose_stage(session.work, target, reached)
        stages.setdefault(stage, []).append(tree)
        places.append(stage / f"{token}{tree.snapshot}" / tree.stored.lstrip("/"))
    for stage, trees in stages.items():
        _check_room(session, stage, trees)
    for stage, trees in stages.items():
        _fetch(session, stage, token, trees)
    for (tree, _), place in zip(wanted, places, strict=True):
        if not os.path.lexists(place):
            raise NotInBackup(tree.title)
    return places


def find_top(work: Path, target: Path) -> Path | None:
    """Return the topmost writable directory on the target's file system.

    Returns None if `work` is on that file system, or if there is no such directory.
    """
    is_mount = find_mount(target).point == str(target)
    candidates = [target, *target.parents] if is_mount else target.parents
    near = next(folder for folder in candidates if folder.is_dir()).resolve()
    point = find_mount(near).point
    device = near.stat().st_dev
    if (point, device) == (find_mount(work).point, work.stat().st_dev):
        return None
    for folder in reversed([near, *near.parents]):
        is_same = folder.is_relative_to(point) and folder.stat().st_dev == device
        if is_same and os.access(folder, os.W_OK):
            return folder
    return None


def _choose_stage(work: Path, target: Path, reached: Collection[str]) -> Path:
    """Return the staging directory for a target, creating it if necessary."""
    top = find_top(work, target)
    if top is None or is_within(str(top), reached):
        return work
    for link in work.glob("stage-*"):
        if link.readlink().parent == top:
            return link.readlink()
    stage = top / note_stage(work, top, "stage")
    stage.mkdir(0o700)
    return stage


def note_stage(work: Path, folder: Path, kind: str) -> str:
    """Return a new entry name for the directory, and register it for cleanup after the job."""
    token = secrets.token_hex(8)
    (work / f"{kind}-{token}").symlink_to(folder / f"{STAGE}{token}")
    return f"{STAGE}{token}"


def remove_stages(work: Path) -> None:
    """Delete the staging directories that are registered in the work directory."""
    for link in [*work.glob("stage-*"), *work.glob("copy-*")]:
        stage = link.readlink()
        with suppress(FileNotFoundError, NotADirectoryError), hold_folder(stage.parent) as folder:
            remove_folder(folder / stage.name)


def _measure_room(stage: Path) -> int:
    disk = shutil.disk_usage(stage)
    return disk.free - min(_RESERVE_BYTES, disk.total // 20)


def _check_room(session: BackupSession, stage: Path, trees: list[SavedTree]) -> None:
    needed_bytes = sum(tree.disk_bytes for tree in trees)
    holes_bytes = sum(max(tree.size_bytes - tree.disk_bytes, 0) for tree in trees)
    if holes_bytes and not session.restic.keeps_holes:
        needed_bytes += holes_bytes
    check_room(session, stage, needed_bytes)


def check_room(session: BackupSession, folder: Path, needed_bytes: int) -> None:
    """Raise NoRoomForFiles if the bytes would nearly fill the disk, or evict the trash."""
    disk = shutil.disk_usage(folder)
    room_bytes = _measure_room(folder)
    how = ""
    spared_bytes = disk.free - compute_reserve_bytes(disk.total)
    is_beside_trash = folder.stat().st_dev == session.work.stat().st_dev
    if needed_bytes > spared_bytes and is_beside_trash and session.client.get("/trash")["Items"]:
        room_bytes = spared_bytes
        how = " without emptying the trash"
    if needed_bytes > max(room_bytes, 0):
        raise NoRoomForFiles(
            f"not enough disk space: the files need {human_size(needed_bytes)}, and "
            f"{folder.parent} can spare {human_size(max(room_bytes, 0))}{how}"
        )


def _fetch(session: BackupSession, stage: Path, token: str, trees: list[SavedTree]) -> None:
    """Restore the trees into `stage` and sync them to disk, reporting progress.

    Raises InsufficientDiskSpace if the disk's reserve is reached.
    """
    before_bytes = _measure_room(stage)
    total_bytes = sum(tree.disk_bytes for tree in trees)

    def watch() -> None:
        room_bytes = _measure_room(stage)
        if room_bytes < 0:
            raise NoRoomForFiles(f"not enough disk space to restore the files in {stage.parent}")
        session.steps.show(max(before_bytes - room_bytes, 0), total_bytes)

    for snapshot in {tree.snapshot for tree in trees}:
        together = [tree for tree in trees if tree.snapshot == snapshot]
        restore_trees(session.restic, together, stage / f"{token}{snapshot}", watch)
    sync_folder(stage)
