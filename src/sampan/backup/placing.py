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

from sampan.backup.attributes import read_attributes, write_attributes
from sampan.backup.model import SavedTree
from sampan.backup.output import send
from sampan.backup.parents import hold_folder
from sampan.backup.scanning import scan_tree
from sampan.backup.session import BackupSession, explain
from sampan.backup.staging import STAGE, NoRoomForFiles, check_room, find_top, note_stage
from sampan.engine.backups.patterns import is_matched
from sampan.engine.backups.sources import is_within
from sampan.errors import Conflict
from sampan.linux import libc
from sampan.linux.mounts import list_mounts_below
from sampan.linux.sync import sync_folder
from sampan.store.trees.tree_copy import TreeCopy
from sampan.volumes.folders import remove_folder
from sampan.volumes.snapshots import REPLACED, name_replaced

UNFINISHED = f"{STAGE}unfinished"  # exists in a mount point while its entries are moved
_KEPT = ".sampan-"  # followed by `replaced-TIME`


def list_own_entries(folder: Path) -> list[str]:
    """Return the paths in a directory that belong to the file system or to a restore."""
    own = [folder / "lost+found", *folder.glob(f"{STAGE}*"), *folder.glob(f"{_KEPT}{REPLACED}*")]
    return list(map(str, own))


def is_empty(folder: Path) -> bool:
    return not folder.is_symlink() and folder.is_dir() and not any(folder.iterdir())


def refuse_overwriting(what: str) -> Conflict:
    return Conflict(f"{what} exists", hint="overwrite it with --replace, or use --as NAME")


def put_tree(work: Path, source: Path, target: Path, *, replace: bool) -> Path | None:
    """Move `source` to `target`; return where the replaced content is kept, if any.

    The target's parent must exist. Raises Conflict if the target exists and `replace` is false, or
    if a mount prevents the replacement.
    """
    mounts = [] if target.is_symlink() else list_mounts_below(target)
    is_disk = mounts == [str(target)] and target.is_dir() and source.is_dir()
    if mounts and not is_disk:
        raise Conflict(f"{target} can't be replaced: {mounts[-1]} is mounted")
    if is_disk and not replace:
        raise refuse_overwriting(str(target))
    with ExitStack() as stack:
        place = target if is_disk else target.parent
        folder = stack.enter_context(hold_folder(place))
        source = _bring_near(stack, work, source, place, folder)
        if is_disk:
            return _fill_disk(source, target, folder)
        entry = folder / target.name
        if not os.path.lexists(entry) or (replace and source.is_dir() and is_empty(entry)):
            source.rename(entry)
            return None
        if not replace:
            raise refuse_overwriting(str(target))
        kept = _make_keep(work, target) / target.name
        with hold_folder(kept.parent) as keep:
            # Move first and then swap, so that the replaced content is never in a staging
            # directory, which cleanup deletes.
            source.rename(keep / kept.name)
            libc.exchange(libc.AT_FDCWD, keep / kept.name, libc.AT_FDCWD, entry)
        return kept


def _bring_near(stack: ExitStack, work: Path, source: Path, place: Path, held: Path) -> Path:
    """Return a path to the source from which it can be renamed into `destination`.

    `pinned` is the pinned `destination`. A source that was staged on another disk is copied, into a
    directory that `stack` removes.
    """
    if not source.is_relative_to(work) or find_top(work, place / "entry") is None:
        return source
    wrapper = Path(tempfile.mkdtemp(dir=work))
    source.rename(wrapper / source.name)
    near = held / note_stage(work, place, "copy")
    near.mkdir(0o700)
    stack.callback(remove_folder, near)
    copy = stack.enter_context(hold_folder(near, below=held))
    TreeCopy(wrapper, copy, lambda _: None).run()
    sync_folder(copy)
    return copy / source.name


def _make_keep(work: Path, target: Path) -> Path:
    """Create a directory for the target's current content, on the same file system."""
    top = find_top(work, target)
    keep = top / f"{_KEPT}{name_replaced()}" if top else _name_own_keep(work)
    keep.mkdir(0o700)
    return keep


def _name_own_keep(work: Path) -> Path:
    """Return a new path in the engine's `backup/replaced`; create only that parent directory."""
    keeps = work.with_name("replaced")
    keeps.mkdir(0o700, exist_ok=True)
    return keeps / name_replaced().removeprefix(REPLACED)


def _fill_disk(source: Path, target: Path, held: Path) -> Path | None:
    """Replace a mount point's entries and attributes, since it can't be renamed.

    Returns where the previous entries are kept, or None if there were none.
    """
    own = list_own_entries(held)
    facts = source.stat()
    present = [entry for entry in held.iterdir() if str(entry) not in own]
    keep = f"{_KEPT}{name_replaced()}"
    os.close(os.open(held / UNFINISHED, os.O_CREAT | os.O_NOFOLLOW | os.O_NONBLOCK, 0o600))
    if present:
        (held / keep).mkdir(0o700)
        (held / keep / target.name).mkdir(0o700)
        with hold_folder(held / keep / target.name, below=held) as kept:
            for entry in present:
                entry.rename(kept / entry.name)
    for entry in source.iterdir():
        if str(held / entry.name) not in own:
            entry.rename(held / entry.name)
    (held / UNFINISHED).unlink()
    os.chown(held, facts.st_uid, facts.st_gid)
    shutil.copystat(source, held)
    return target / keep / target.name if present else None


def shorten_to_missing(root: Path, parts: Sequence[str]) -> Sequence[str]:
    """Return the path components up to the first that is missing below `root`, or all."""
    for depth in range(len(parts)):
        if not os.path.lexists(root.joinpath(*parts[:depth])):
            return parts[:depth]
    return parts


def move_back(tree: SavedTree, kept: Path, target: Path, end: str = "") -> None:
    """Move excluded files from the `replaced` content into `target`, unless they exist there.

    `suffix` is the path of both directories within the tree.
    """
    left_out = [path.removeprefix(end) for path in tree.excluded if is_within(path, [end])]
    if tree.patterns and not kept.is_symlink():
        for folder, subfolders, files in os.walk(kept):
            above = folder.removeprefix(str(kept))
            names = subfolders + files
            matched = {name for name in names if is_matched(f"{end}{above}/{name}", tree.patterns)}
            left_out += [f"{above}/{name}" for name in matched]
            subfolders[:] = set(subfolders) - matched
    for path in filter(None, left_out):
        with suppress(FileNotFoundError, NotADirectoryError):
            _move_entry(kept, target, path.split("/")[1:])


def _move_entry(kept: Path, target: Path, parts: Sequence[str]) -> None:
    """Move an entry to the same path in `target`, recreating missing parent directories."""
    kept.joinpath(*parts).lstat()
    for depth, name in enumerate(parts):
        with (
            hold_folder(kept.joinpath(*parts[:depth])) as old_folder,
            hold_folder(target.joinpath(*parts[:depth])) as new_folder,
        ):
            old = old_folder / name
            new = new_folder / name
            if os.path.lexists(new):
                continue
            if depth == len(parts) - 1:
                old.rename(new)
            elif not old.is_symlink():
                new.mkdir(0o700)
                write_attributes(new, old.lstat(), read_attributes(old))


def hide_kept(session: BackupSession, kept: Path, mounted: Collection[str]) -> Path:
    """Move replaced content that containers can see to the data root; return its location.

    If the copy fails or doesn't fit, warns and leaves the content where it is.
    """
    keep = kept.parent
    if not keep.name.startswith(_KEPT) or not is_within(str(keep), mounted):
        return kept
    own = _name_own_keep(session.work)
    try:
        check_room(session, own.parent, scan_tree(str(keep)).disk_bytes)
        own.mkdir(0o700)
        with hold_folder(keep) as held:
            TreeCopy(held, own, lambda _: None).run()
        sync_folder(own)
    except (NoRoomForFiles, OSError) as error:
        remove_folder(own)
        send(
            warning=f"Warning: {keep} is visible to containers, because it can't be moved: "
            f"{explain(error)}"
        )
        return kept
    with suppress(FileNotFoundError), hold_folder(keep.parent) as top:
        remove_folder(top / keep.name)
    return own / kept.name
