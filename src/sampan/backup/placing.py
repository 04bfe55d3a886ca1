"""Fetch saved trees from the repository, and move them into place.

Files are restored into a folder on their target's file system and then renamed, so nothing is half
there. A link in the job's folder names each such folder outside it. Nothing is deleted: what gives
way is renamed to NAME.replaced-TIME.
"""

import os
import secrets
import shutil
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

from sampan.backup.model import SavedTree
from sampan.backup.session import BackupSession
from sampan.engine.trash.rules import compute_reserve_bytes
from sampan.errors import Conflict, NotFound, Unavailable
from sampan.lib.units import human_size
from sampan.linux import libc
from sampan.linux.beneath import open_beneath
from sampan.linux.mountinfo import find_mount
from sampan.linux.mounts import list_mounts_below
from sampan.linux.sync import sync_folder
from sampan.volumes.folders import remove_folder
from sampan.volumes.snapshots import name_replaced

_RESERVE_BYTES = 1 << 30  # of a disk, or a twentieth if that is less, stay free for the others
_FOLDER = os.O_RDONLY | os.O_DIRECTORY
_STAGE = ".sampan-restore-"
UNFINISHED = f"{_STAGE}unfinished"  # lies in a mount point while its entries are moved


def fetch_trees(session: BackupSession, wanted: Sequence[tuple[SavedTree, Path]]) -> list[Path]:
    """Restore each tree near its target, and return their places. Raises Unavailable beforehand if
    they don't fit, and NotFound.
    """
    stages: dict[Path, list[SavedTree]] = {}
    places, token = [], secrets.token_hex(2)
    for tree, target in wanted:
        stage = _choose_stage(session.work, target)
        stages.setdefault(stage, []).append(tree)
        places.append(stage / f"{token}{tree.snapshot}" / tree.stored.lstrip("/"))
    for stage, trees in stages.items():
        _check_room(session, stage, trees)
    for stage, trees in stages.items():
        _fetch(session, stage, token, trees)
    for (tree, _), place in zip(wanted, places, strict=True):
        if not os.path.lexists(place):
            raise NotFound(f"the backup doesn't have {tree.title}")
    return places


def _choose_stage(work: Path, target: Path) -> Path:
    """Return the folder from which a rename reaches `target`: as high up as it can be."""
    is_mount = find_mount(target).point == str(target)
    near = next(one for one in (target, *target.parents)[not is_mount :] if one.is_dir()).resolve()
    point, device = find_mount(near).point, near.stat().st_dev
    if (point, device) == (find_mount(work).point, work.stat().st_dev):
        return work
    above = [one for one in (near, *near.parents) if one.is_relative_to(point)]
    usable = [one for one in above if one.stat().st_dev == device and os.access(one, os.W_OK)]
    if not usable:
        return work
    for stage in (link.readlink() for link in work.glob("stage-*")):
        if stage.parent == usable[-1]:
            return stage
    token = secrets.token_hex(8)
    (work / f"stage-{token}").symlink_to(stage := usable[-1] / f"{_STAGE}{token}")
    stage.mkdir(0o700)
    return stage


def remove_stages(work: Path) -> None:
    for link in work.glob("stage-*"):
        remove_folder(link.readlink())


def _measure_room(stage: Path) -> int:
    disk = shutil.disk_usage(stage)
    return disk.free - min(_RESERVE_BYTES, disk.total // 20)


def _check_room(session: BackupSession, stage: Path, trees: list[SavedTree]) -> None:
    needed_bytes = sum(tree.disk_bytes for tree in trees)
    holes_bytes = sum(max(tree.size_bytes - tree.disk_bytes, 0) for tree in trees)
    needed_bytes += holes_bytes if holes_bytes and not session.restic.keeps_holes else 0
    disk, room_bytes, how = shutil.disk_usage(stage), _measure_room(stage), ""
    spared_bytes = disk.free - compute_reserve_bytes(disk.total)
    is_near = needed_bytes > spared_bytes and stage.stat().st_dev == session.work.stat().st_dev
    if is_near and session.client.get("/trash")["Items"]:
        room_bytes, how = spared_bytes, " without emptying the trash"
    if needed_bytes > max(room_bytes, 0):
        raise Unavailable(
            f"no room: the files need {human_size(needed_bytes)}, and {stage.parent} can spare "
            f"{human_size(max(room_bytes, 0))}{how}"
        )


def _fetch(session: BackupSession, stage: Path, token: str, trees: list[SavedTree]) -> None:
    before_bytes = _measure_room(stage)

    def watch() -> None:
        if (room_bytes := _measure_room(stage)) < 0:
            raise Unavailable(f"no room to restore the files in {stage.parent}")
        session.steps.show(max(before_bytes - room_bytes, 0), sum(one.disk_bytes for one in trees))

    for snapshot in {tree.snapshot for tree in trees}:
        stored = [tree.stored for tree in trees if tree.snapshot == snapshot]
        session.restic.restore(snapshot, stored, stage / f"{token}{snapshot}", watch)
    sync_folder(stage)


def _name_kept(name: str) -> str:
    return f"{name.encode()[:200].decode(errors='ignore')}.{name_replaced()}"


def list_own_entries(folder: Path) -> list[str]:
    """Return the paths in a folder that are the file system's or a restore's."""
    return [str(one) for one in (folder / "lost+found", *folder.glob(f"{_STAGE}*"))]


def put_tree(source: Path, target: Path) -> Path | None:
    """Move a file or folder to a path whose folder exists; return where the present one is kept."""
    mounts = list_mounts_below(target)
    if mounts == [str(target)] and target.is_dir():
        return _fill_mount(source, target)
    if mounts:
        raise Conflict(f"{target} can't be replaced: {mounts[-1]} is mounted")
    if not os.path.lexists(target) or (source.is_dir() and _is_empty(target)):
        source.rename(target)
        return None
    kept = source.rename(target.with_name(_name_kept(target.name)))
    libc.exchange(libc.AT_FDCWD, kept, libc.AT_FDCWD, target)
    return kept


def _is_empty(folder: Path) -> bool:
    return not folder.is_symlink() and folder.is_dir() and not any(folder.iterdir())


def _fill_mount(source: Path, target: Path) -> Path | None:
    """Give a disk of its own the folder's entries and attributes, as it can't be renamed."""
    own, kept, facts = list_own_entries(target), target / name_replaced(), source.stat()
    present = [one for one in target.iterdir() if str(one) not in own]
    (target / UNFINISHED).touch()
    for entry in present:
        kept.mkdir(0o700, exist_ok=True)
        entry.rename(kept / entry.name)
    for entry in source.iterdir():
        if str(target / entry.name) not in own:
            entry.rename(target / entry.name)
    (target / UNFINISHED).unlink()
    os.chown(target, facts.st_uid, facts.st_gid)
    shutil.copystat(source, target)
    return kept if present else None


def put_part(source: Path, target: Path, parts: Sequence[str], *, replace: bool) -> str:
    """Move a file or folder from one tree into another, with those of its parents that are gone.

    Return the name under which the present one is kept, or "". Raises Conflict without `replace`.
    """
    with ExitStack() as stack:
        for depth, name in enumerate(parts):
            parent = "/".join(parts[:depth])
            old, new = _open(stack, source, parent), _open(stack, target, parent)
            with suppress(FileNotFoundError):
                os.lstat(name, dir_fd=new)
                continue
            os.rename(name, name, src_dir_fd=old, dst_dir_fd=new)
            return ""
        if not replace:
            raise refuse_overwriting("/".join(parts))
        os.rename(name, kept := _name_kept(name), src_dir_fd=old, dst_dir_fd=new)
        libc.exchange(new, kept, new, name)
        return kept


def refuse_overwriting(what: str) -> Conflict:
    return Conflict(f"{what} exists", hint="overwrite it with --replace, or use --as NAME")


def _open(stack: ExitStack, root: Path, path: str) -> int:
    descriptor = open_beneath(root, path, _FOLDER)
    stack.callback(os.close, descriptor)
    return descriptor
