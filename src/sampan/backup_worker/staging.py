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

from sampan.backup_worker.layers import restore_trees
from sampan.backup_worker.model import SavedTree
from sampan.backup_worker.parents import pin_directory
from sampan.backup_worker.session import BackupSession
from sampan.engine.backups.sources import is_within
from sampan.engine.trash.rules import compute_reserve_bytes
from sampan.errors import NotFound, Unavailable
from sampan.lib.units import format_human_size
from sampan.linux.mountinfo import find_mount
from sampan.linux.sync import sync_file_system
from sampan.volumes.directories import remove_directory

_RESERVE_BYTES = 1 << 30  # kept free on each disk, or 5% of the disk if that is less
STAGE_PREFIX = ".sampan-restore-"


class InsufficientDiskSpace(Unavailable):
    """The files don't fit on the disk."""


class NotInBackup(NotFound):
    def __init__(self, name: str) -> None:
        hint = "`sampan backup files` lists what it has; for an earlier backup, use --backup"
        super().__init__(f"the backup doesn't have {name}", hint=hint)


def fetch_trees(
    session: BackupSession, targets: Sequence[tuple[SavedTree, Path]], mounted: Collection[str]
) -> list[Path]:
    """Restore the trees into staging directories outside `mounted`; return their paths.

    Raises InsufficientDiskSpace up front if they don't fit, and NotInBackup.
    """
    stages: dict[Path, list[SavedTree]] = {}
    paths = []
    token = secrets.token_hex(4)
    for tree, target in targets:
        stage = _choose_stage(session.work, target, mounted)
        stages.setdefault(stage, []).append(tree)
        paths.append(stage / f"{token}{tree.snapshot}" / tree.stored.lstrip("/"))
    for stage, trees in stages.items():
        _check_space_for_trees(session, stage, trees)
    for stage, trees in stages.items():
        _fetch(session, stage, token, trees)
    for (tree, _), path in zip(targets, paths, strict=True):
        if not os.path.lexists(path):
            raise NotInBackup(tree.title)
    return paths


def find_top_directory(work_dir: Path, target: Path) -> Path | None:
    """Return the topmost writable directory on the target's file system.

    Returns None if `work_dir` is on that file system, or if there is no such directory.
    """
    is_mount = find_mount(target).mount_point == str(target)
    candidates = [target, *target.parents] if is_mount else target.parents
    nearest = next(directory for directory in candidates if directory.is_dir()).resolve()
    point = find_mount(nearest).mount_point
    device = nearest.stat().st_dev
    if (point, device) == (find_mount(work_dir).mount_point, work_dir.stat().st_dev):
        return None
    for directory in reversed([nearest, *nearest.parents]):
        is_same = directory.is_relative_to(point) and directory.stat().st_dev == device
        if is_same and os.access(directory, os.W_OK):
            return directory
    return None


def _choose_stage(work_dir: Path, target: Path, mounted: Collection[str]) -> Path:
    """Return the staging directory for a target, creating and registering it if necessary.

    Another file system gets one in its top directory, unless that is within `mounted`; all other
    targets use `work_dir`.
    """
    top = find_top_directory(work_dir, target)
    if top is None or is_within(str(top), mounted):
        return work_dir
    for link in work_dir.glob("stage-*"):
        if link.readlink().parent == top:
            return link.readlink()
    stage = top / register_stage(work_dir, top, "stage")
    stage.mkdir(0o700)
    return stage


def register_stage(work_dir: Path, directory: Path, kind: str) -> str:
    """Return a new entry name for the directory, and register it for cleanup after the job."""
    token = secrets.token_hex(8)
    (work_dir / f"{kind}-{token}").symlink_to(directory / f"{STAGE_PREFIX}{token}")
    return f"{STAGE_PREFIX}{token}"


def remove_stages(work_dir: Path) -> None:
    """Delete the staging directories that are registered in the work directory."""
    for link in [*work_dir.glob("stage-*"), *work_dir.glob("copy-*")]:
        stage = link.readlink()
        with (
            suppress(FileNotFoundError, NotADirectoryError),
            pin_directory(stage.parent) as directory,
        ):
            remove_directory(directory / stage.name)


def _measure_free_bytes(stage: Path) -> int:
    """Return the disk's free bytes minus its reserve; the result may be negative."""
    disk = shutil.disk_usage(stage)
    return disk.free - min(_RESERVE_BYTES, disk.total // 20)


def _check_space_for_trees(session: BackupSession, stage: Path, trees: list[SavedTree]) -> None:
    """Raise InsufficientDiskSpace if the trees don't fit into `stage`.

    Holes count if restic can't restore sparse files.
    """
    needed_bytes = sum(tree.disk_bytes for tree in trees)
    holes_bytes = sum(max(tree.size_bytes - tree.disk_bytes, 0) for tree in trees)
    if holes_bytes and not session.restic.supports_sparse:
        needed_bytes += holes_bytes
    check_free_space(session, stage, needed_bytes)


def check_free_space(session: BackupSession, directory: Path, needed_bytes: int) -> None:
    """Raise InsufficientDiskSpace if the bytes would nearly fill the disk, or evict the trash."""
    disk = shutil.disk_usage(directory)
    free_bytes = _measure_free_bytes(directory)
    qualifier = ""
    free_with_trash_bytes = disk.free - compute_reserve_bytes(disk.total)
    is_trash_disk = directory.stat().st_dev == session.work.stat().st_dev
    if (
        needed_bytes > free_with_trash_bytes
        and is_trash_disk
        and session.client.get("/trash")["Items"]
    ):
        free_bytes = free_with_trash_bytes
        qualifier = " without emptying the trash"
    if needed_bytes > max(free_bytes, 0):
        raise InsufficientDiskSpace(
            f"not enough disk space: the files need {format_human_size(needed_bytes)}, and "
            f"{directory.parent} can spare {format_human_size(max(free_bytes, 0))}{qualifier}"
        )


def _fetch(session: BackupSession, stage: Path, token: str, trees: list[SavedTree]) -> None:
    """Restore the trees into `stage` and sync them to disk, reporting progress.

    Raises InsufficientDiskSpace if the disk's reserve is reached.
    """
    before_bytes = _measure_free_bytes(stage)
    total_bytes = sum(tree.disk_bytes for tree in trees)

    def check_abort() -> None:
        free_bytes = _measure_free_bytes(stage)
        if free_bytes < 0:
            raise InsufficientDiskSpace(
                f"not enough disk space to restore the files in {stage.parent}"
            )
        session.steps.report_progress(max(before_bytes - free_bytes, 0), total_bytes)

    for snapshot in {tree.snapshot for tree in trees}:
        batch = [tree for tree in trees if tree.snapshot == snapshot]
        restore_trees(session.restic, batch, stage / f"{token}{snapshot}", check_abort)
    sync_file_system(stage)
