"""Move fetched files into place by renaming, so that no partial content is visible.

Nothing is deleted. Replaced content is kept outside the user's data: in the engine's
`backup/replaced`, or in `.sampan-replaced-TIME` at the root of another disk. Callers pass paths
without symlinks, and each directory is pinned while its entries change (parents.py).
"""

import os
import shutil
import tempfile
from collections.abc import Collection, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

from sampan.backup_worker.attributes import read_attributes, write_attributes
from sampan.backup_worker.model import SavedTree
from sampan.backup_worker.output import send
from sampan.backup_worker.parents import pin_directory
from sampan.backup_worker.scanning import scan_tree
from sampan.backup_worker.session import BackupSession, format_error
from sampan.backup_worker.staging import (
    STAGE_PREFIX,
    InsufficientDiskSpace,
    check_free_space,
    find_top_directory,
    register_stage,
)
from sampan.engine.backups.patterns import is_matched
from sampan.engine.backups.sources import is_within
from sampan.errors import Conflict
from sampan.linux import libc
from sampan.linux.mounts import list_mounts_below
from sampan.linux.sync import sync_file_system
from sampan.store.trees.tree_copy import TreeCopy
from sampan.volumes.directories import remove_directory
from sampan.volumes.snapshots import REPLACED_PREFIX, make_replaced_name

# Exists in a mount point while its entries are moved.
UNFINISHED_MARKER = f"{STAGE_PREFIX}unfinished"
_REPLACED_DIR_PREFIX = ".sampan-"  # followed by `replaced-TIME`


def list_internal_entries(directory: Path) -> list[str]:
    """Return the paths in a directory that belong to the file system or to a restore.

    These are `lost+found`, even if it is missing, and the staging and replaced-content directories.
    """
    entries = [
        directory / "lost+found",
        *directory.glob(f"{STAGE_PREFIX}*"),
        *directory.glob(f"{_REPLACED_DIR_PREFIX}{REPLACED_PREFIX}*"),
    ]
    return list(map(str, entries))


def is_empty_directory(directory: Path) -> bool:
    """Return whether the path is a directory without entries; false for a symlink."""
    return not directory.is_symlink() and directory.is_dir() and not any(directory.iterdir())


def make_overwrite_error(name: str) -> Conflict:
    """Return the error "NAME exists", with a hint to use --replace or --as."""
    return Conflict(f"{name} exists", hint="overwrite it with --replace, or use --as NAME")


def install_tree(work_dir: Path, source: Path, target: Path, *, replace: bool) -> Path | None:
    """Move `source` to `target`; return where the replaced content is kept, if any.

    The target's parent must exist. If the target is a mount point, its entries are replaced
    instead. An empty directory that is replaced isn't kept. Raises Conflict if the target exists
    and `replace` is false, or if a mount prevents the replacement.
    """
    mounts = [] if target.is_symlink() else list_mounts_below(target)
    is_mount_point = mounts == [str(target)] and target.is_dir() and source.is_dir()
    if mounts and not is_mount_point:
        raise Conflict(f"{target} can't be replaced: {mounts[-1]} is mounted")
    if is_mount_point and not replace:
        raise make_overwrite_error(str(target))
    with ExitStack() as stack:
        destination = target if is_mount_point else target.parent
        pinned = stack.enter_context(pin_directory(destination))
        source = _stage_on_target_disk(stack, work_dir, source, destination, pinned)
        if is_mount_point:
            return _replace_mount_content(source, target, pinned)
        entry = pinned / target.name
        if not os.path.lexists(entry) or (
            replace and source.is_dir() and is_empty_directory(entry)
        ):
            source.rename(entry)
            return None
        if not replace:
            raise make_overwrite_error(str(target))
        replaced = _create_replaced_dir(work_dir, target) / target.name
        with pin_directory(replaced.parent) as replaced_dir:
            # Move first and then swap, so that the replaced content is never in a staging
            # directory, which cleanup deletes.
            source.rename(replaced_dir / replaced.name)
            libc.exchange(libc.AT_FDCWD, replaced_dir / replaced.name, libc.AT_FDCWD, entry)
        return replaced


def _stage_on_target_disk(
    stack: ExitStack, work_dir: Path, source: Path, destination: Path, pinned: Path
) -> Path:
    """Return a path to the source from which it can be renamed into `destination`.

    `pinned` is the pinned `destination`. A source that was staged on another disk is copied, into a
    directory that `stack` removes.
    """
    if (
        not source.is_relative_to(work_dir)
        or find_top_directory(work_dir, destination / "entry") is None
    ):
        return source
    wrapper = Path(tempfile.mkdtemp(dir=work_dir))
    source.rename(wrapper / source.name)
    stage = pinned / register_stage(work_dir, destination, "copy")
    stage.mkdir(0o700)
    stack.callback(remove_directory, stage)
    copy = stack.enter_context(pin_directory(stage, below=pinned))
    TreeCopy(wrapper, copy, lambda _: None).run()
    sync_file_system(copy)
    return copy / source.name


def _create_replaced_dir(work_dir: Path, target: Path) -> Path:
    """Create a directory for the target's current content, on the same file system."""
    top = find_top_directory(work_dir, target)
    replaced_dir = (
        top / f"{_REPLACED_DIR_PREFIX}{make_replaced_name()}"
        if top
        else _prepare_replaced_path(work_dir)
    )
    replaced_dir.mkdir(0o700)
    return replaced_dir


def _prepare_replaced_path(work_dir: Path) -> Path:
    """Return a new path in the engine's `backup/replaced`; create only that parent directory."""
    parent = work_dir.with_name("replaced")
    parent.mkdir(0o700, exist_ok=True)
    return parent / make_replaced_name().removeprefix(REPLACED_PREFIX)


def _replace_mount_content(source: Path, target: Path, pinned: Path) -> Path | None:
    """Replace a mount point's entries and attributes, since it can't be renamed.

    Internal entries such as `lost+found` remain, and `UNFINISHED_MARKER` exists during the move.
    Returns where in the mount the previous entries are kept, or None if there were none.
    """
    internal = list_internal_entries(pinned)
    source_stat = source.stat()
    old_entries = [entry for entry in pinned.iterdir() if str(entry) not in internal]
    replaced_name = f"{_REPLACED_DIR_PREFIX}{make_replaced_name()}"
    os.close(os.open(pinned / UNFINISHED_MARKER, os.O_CREAT | os.O_NOFOLLOW | os.O_NONBLOCK, 0o600))
    if old_entries:
        (pinned / replaced_name).mkdir(0o700)
        (pinned / replaced_name / target.name).mkdir(0o700)
        with pin_directory(pinned / replaced_name / target.name, below=pinned) as replaced:
            for entry in old_entries:
                entry.rename(replaced / entry.name)
    for entry in source.iterdir():
        if str(pinned / entry.name) not in internal:
            entry.rename(pinned / entry.name)
    (pinned / UNFINISHED_MARKER).unlink()
    os.chown(pinned, source_stat.st_uid, source_stat.st_gid)
    shutil.copystat(source, pinned)
    return target / replaced_name / target.name if old_entries else None


def shorten_to_missing(root: Path, parts: Sequence[str]) -> Sequence[str]:
    """Return the path components up to the first that is missing below `root`, or all."""
    for depth in range(len(parts)):
        if not os.path.lexists(root.joinpath(*parts[:depth])):
            return parts[:depth]
    return parts


def preserve_excluded(tree: SavedTree, replaced: Path, target: Path, suffix: str = "") -> None:
    """Move excluded files from the `replaced` content into `target`, unless they exist there.

    `suffix` is the path of both directories within the tree. Creates missing parent directories,
    and skips files that are missing or behind a symlink.
    """
    excluded = [path.removeprefix(suffix) for path in tree.excluded if is_within(path, [suffix])]
    if tree.patterns and not replaced.is_symlink():
        for directory, subdirectories, files in os.walk(replaced):
            relative_dir = directory.removeprefix(str(replaced))
            names = subdirectories + files
            matched = {
                name
                for name in names
                if is_matched(f"{suffix}{relative_dir}/{name}", tree.patterns)
            }
            excluded += [f"{relative_dir}/{name}" for name in matched]
            subdirectories[:] = set(subdirectories) - matched
    for path in filter(None, excluded):
        with suppress(FileNotFoundError, NotADirectoryError):
            _move_entry(replaced, target, path.split("/")[1:])


def _move_entry(replaced: Path, target: Path, parts: Sequence[str]) -> None:
    """Move an entry to the same path in `target`, recreating missing parent directories.

    Never overwrites an entry. Raises FileNotFoundError if the entry is missing, and
    NotADirectoryError if a parent is a symlink.
    """
    replaced.joinpath(*parts).lstat()
    for depth, name in enumerate(parts):
        with (
            pin_directory(replaced.joinpath(*parts[:depth])) as old_directory,
            pin_directory(target.joinpath(*parts[:depth])) as new_directory,
        ):
            old = old_directory / name
            new = new_directory / name
            if os.path.lexists(new):
                continue
            if depth == len(parts) - 1:
                old.rename(new)
            elif not old.is_symlink():
                new.mkdir(0o700)
                write_attributes(new, old.lstat(), read_attributes(old))


def hide_replaced(session: BackupSession, replaced: Path, mounted: Collection[str]) -> Path:
    """Move replaced content that containers can see to the data root; return its location.

    If the copy fails or doesn't fit, warns and leaves the content where it is.
    """
    replaced_dir = replaced.parent
    if not replaced_dir.name.startswith(_REPLACED_DIR_PREFIX) or not is_within(
        str(replaced_dir), mounted
    ):
        return replaced
    private_dir = _prepare_replaced_path(session.work)
    try:
        check_free_space(session, private_dir.parent, scan_tree(str(replaced_dir)).disk_bytes)
        private_dir.mkdir(0o700)
        with pin_directory(replaced_dir) as pinned:
            TreeCopy(pinned, private_dir, lambda _: None).run()
        sync_file_system(private_dir)
    except (InsufficientDiskSpace, OSError) as error:
        remove_directory(private_dir)
        send(
            warning=f"Warning: {replaced_dir} is visible to containers, because it can't be moved: "
            f"{format_error(error)}"
        )
        return replaced
    with suppress(FileNotFoundError), pin_directory(replaced_dir.parent) as top:
        remove_directory(top / replaced_dir.name)
    return private_dir / replaced.name
