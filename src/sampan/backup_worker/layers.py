"""Read a tree that is stored in two snapshots: restic's first pass, and the later changes."""

import json
import os
from pathlib import Path

from msgspec.structs import replace

from sampan.backup_worker.attributes import read_attributes, write_attributes
from sampan.backup_worker.model import CHANGED_FILES, CHANGED_NAMES, SavedChanges, SavedTree
from sampan.backup_worker.restic import AbortCheck, Restic, ResticFile
from sampan.store.removal import remove_tree

DirectoryListings = dict[str, set[str]]  # by path suffix; subdirectory names end in "/"


def restore_trees(
    restic: Restic, trees: list[SavedTree], target: Path, check_abort: AbortCheck
) -> None:
    """Restore trees of the same `snapshot`, each at its full path below the new `target`.

    If they have a second snapshot, it is restored to the sibling directory `TARGET-changes` and
    merged into `target`. The caller must remove that directory.
    """
    first, _, second = trees[0].snapshot.partition("+")
    restic.restore(first, [tree.stored for tree in trees], target, check_abort)
    if not second:
        return
    paths = []
    roots = {}
    for tree in trees:
        assert tree.changes is not None
        paths += [_locate_changed(tree.changes, tree), f"{tree.changes.stored}/{CHANGED_NAMES}"]
        roots[tree.changes.root] = tree.changes.stored
    changes_dir = target.with_name(f"{target.name}-changes")
    restic.restore(second, paths, changes_dir, check_abort)
    for root, stored in roots.items():
        listings = _parse_listings(Path(f"{changes_dir}{stored}", CHANGED_NAMES).read_bytes())
        _remove_deleted(Path(f"{target}{root}"), listings)
        _move_changed(Path(f"{changes_dir}{stored}", CHANGED_FILES), Path(f"{target}{root}"))


def _locate_changed(changes: SavedChanges, tree: SavedTree) -> str:
    """Return the path of the tree's changed files in the second snapshot."""
    return f"{changes.stored}/{CHANGED_FILES}{tree.stored.removeprefix(changes.root)}"


def _parse_listings(content: bytes) -> DirectoryListings:
    """Decode the content of names.json."""
    return {suffix: set(listings) for suffix, listings in json.loads(content).items()}


def _is_directory(path: Path) -> bool:
    return not path.is_symlink() and path.is_dir()


def _remove(path: Path) -> None:
    """Remove a file, symlink or directory tree, if it exists."""
    if _is_directory(path):
        remove_tree(path)
    else:
        path.unlink(missing_ok=True)


def _remove_deleted(root: Path, listings: DirectoryListings) -> None:
    """Remove the entries that had been deleted or had changed type by the time of the pause.

    Parents are processed before their children, so no stale symlink is followed.
    """
    if not _is_directory(root):
        return
    for suffix in sorted(listings):
        directory = Path(f"{root}{suffix}")
        for entry in list(directory.iterdir()) if directory.is_dir() else ():
            if entry.name + ("/" if _is_directory(entry) else "") not in listings[suffix]:
                _remove(entry)


def _move_changed(changed: Path, root: Path) -> None:
    """Move the changed entries over those of the first pass, if `changed` exists.

    Directories are merged, and get the attributes of the changed directory.
    """
    if not os.path.lexists(changed):
        return
    root.parent.mkdir(0o700, parents=True, exist_ok=True)
    pending = [(changed, root)]
    directories = []
    while pending:
        new, old = pending.pop()
        if _is_directory(new) and _is_directory(old):
            directories.append((old, new.stat(), read_attributes(new)))
            pending += [(entry, old / entry.name) for entry in new.iterdir()]
        else:
            _remove(old)
            new.rename(old)
    for directory, file_stat, attributes in reversed(directories):
        write_attributes(directory, file_stat, attributes)


def list_files(restic: Restic, tree: SavedTree, *, is_recursive: bool = False) -> list[ResticFile]:
    """List a tree's root and its entries, with the root's path stripped from their paths.

    The list is sorted and includes the changes in a second snapshot. It is empty if the backup
    doesn't contain the tree.
    """
    first, _, second = tree.snapshot.partition("+")
    files = {}
    for file in restic.list_files(first, tree.stored, is_recursive=is_recursive):
        files[file.path.removeprefix(tree.stored)] = file
    if changes := tree.changes:
        content = b"".join(restic.read_file(second, f"{changes.stored[1:]}/{CHANGED_NAMES}"))
        listings = _parse_listings(content)
        files = {
            suffix: file
            for suffix, file in files.items()
            if _existed_at_pause(file, changes, listings)
        }
        stored = _locate_changed(changes, tree)
        for file in restic.list_files(second, stored, is_recursive=is_recursive):
            files[file.path.removeprefix(stored)] = file
    return [replace(file, path=suffix) for suffix, file in sorted(files.items())]


def _existed_at_pause(file: ResticFile, changes: SavedChanges, listings: DirectoryListings) -> bool:
    """Return whether an entry of the first pass still existed at the time of the pause.

    A name that isn't valid UTF-8 can't be compared, and is assumed to have existed.
    """
    suffix = file.path.removeprefix(changes.root)
    dir_marker = "/" if file.type == "dir" else ""
    while suffix:
        suffix, _, name = suffix.rpartition("/")
        if (
            suffix in listings
            and name + dir_marker not in listings[suffix]
            and "\ufffd" not in name
        ):
            return False
        dir_marker = "/"
    return True
