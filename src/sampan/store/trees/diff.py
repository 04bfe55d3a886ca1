"""Compute a layer directory's changes against its lower layers, and archive trees.

`list_changes` lists what `docker diff` shows. `write_layer` turns the directory of one snapshot
back into a layer archive, and `write_tree` writes a whole (mounted) tree. See
store/trees/archive.py for the archive format.
"""

import os
import stat
from collections.abc import Callable
from enum import IntEnum
from pathlib import Path

from msgspec import Struct

from sampan.lib.tar.writer import Writable
from sampan.linux.idmap import IdMap
from sampan.store.trees.archive import DirectoryFiller, TreeWriter, is_opaque, is_whiteout


class ChangeKind(IntEnum):
    """The kinds of changes, numbered as in the Engine API."""

    MODIFIED = 0
    ADDED = 1
    DELETED = 2


class PathChange(Struct, frozen=True):
    kind: ChangeKind
    path: str  # absolute inside the container


# --- what changed ---------------------------------------------------------------------------


def list_changes(upper: Path, lowers: list[Path]) -> list[PathChange]:
    """Return the changes of `upper` against `lowers` (uppermost first), sorted by path.

    Directories that are in `upper` only because something in them changed count as modified. Names
    that an opaque directory hides count as deleted.
    """
    changes: list[PathChange] = []
    # (directory of upper, directories of the stack that make up the lower view of it, its path)
    pending = [(os.fspath(upper), [os.fspath(lower) for lower in lowers], "")]
    while pending:
        directory, lower_dirs, path = pending.pop()
        entries = _list_sorted_entries(directory)
        for entry in entries:
            change = _classify_change(entry, lower_dirs, path)
            if change is not None:
                changes.append(change)
            if entry.is_dir(follow_symlinks=False):
                pending.append(
                    (
                        entry.path,
                        _list_merged_subdirs(lower_dirs, entry.name),
                        f"{path}/{entry.name}",
                    )
                )
        if path and is_opaque(directory):
            deleted = _list_visible_names(lower_dirs) - {entry.name for entry in entries}
            changes.extend(PathChange(ChangeKind.DELETED, f"{path}/{name}") for name in deleted)
    return sorted(changes, key=lambda change: change.path)


def _classify_change(
    entry: os.DirEntry[str], lower_dirs: list[str], path: str
) -> PathChange | None:
    """Classify an entry as added, modified or deleted; None for a needless whiteout."""
    previous = _stat_in_lowers(lower_dirs, entry.name)
    entry_path = f"{path}/{entry.name}"
    if is_whiteout(entry.stat(follow_symlinks=False)):
        return None if previous is None else PathChange(ChangeKind.DELETED, entry_path)
    return PathChange(ChangeKind.ADDED if previous is None else ChangeKind.MODIFIED, entry_path)


def _stat_in_lowers(lower_dirs: list[str], name: str) -> os.stat_result | None:
    """Return the uppermost lstat of a name in the lower directories; None if missing or deleted."""
    for directory in lower_dirs:
        try:
            file_stat = os.lstat(f"{directory}/{name}")
        except (FileNotFoundError, NotADirectoryError):
            continue
        return None if is_whiteout(file_stat) else file_stat
    return None


def _list_merged_subdirs(lower_dirs: list[str], name: str) -> list[str]:
    """Return the lower directories that overlay merges under the name."""
    subdirectories = []
    for directory in lower_dirs:
        path = f"{directory}/{name}"
        try:
            file_stat = os.lstat(path)
        except (FileNotFoundError, NotADirectoryError):
            continue
        if not stat.S_ISDIR(file_stat.st_mode):
            break
        subdirectories.append(path)
        if is_opaque(path):
            break
    return subdirectories


def _list_visible_names(lower_dirs: list[str]) -> set[str]:
    """Return the names in these stacked directories, top first, that no whiteout hides."""
    visible: set[str] = set()
    hidden: set[str] = set()
    for directory in lower_dirs:
        for entry in _list_sorted_entries(directory):
            if entry.name in visible or entry.name in hidden:
                continue
            is_deleted = is_whiteout(entry.stat(follow_symlinks=False))
            (hidden if is_deleted else visible).add(entry.name)
    return visible


def _list_sorted_entries(directory: str) -> list[os.DirEntry[str]]:
    """Return a directory's entries sorted by name; none if the directory is missing."""
    try:
        with os.scandir(directory) as entries:
            return sorted(entries, key=lambda entry: entry.name)
    except FileNotFoundError:  # removed by a running container
        return []


# --- archives -------------------------------------------------------------------------------


def write_layer(
    upper: Path,
    out: Writable,
    *,
    include: Callable[[str], bool] | None = None,
    max_mtime_ns: int | None = None,
    is_static: bool = False,
    fill: DirectoryFiller | None = None,
) -> tuple[int, int]:
    """Write a snapshot's directory as a layer archive: whiteouts become `.wh.` files.

    `include` filters paths relative to `upper`. Modification times are clamped to `max_mtime_ns`.
    See TreeWriter for `is_static` and `fill`. Returns the size of the regular files and the number
    of members.
    """
    writer = TreeWriter(
        out, layer=True, include=include, max_mtime_ns=max_mtime_ns, is_static=is_static, fill=fill
    )
    writer.add_root(upper)
    return writer.finish()


def write_tree(
    root: Path | int,
    out: Writable,
    *,
    prefix: str = "",
    include: Callable[[str], bool] | None = None,
    max_mtime_ns: int | None = None,
    ids: IdMap | None = None,
) -> None:
    """Write a tree (a path or descriptor) as an archive, without its root directory.

    `prefix` is prepended to all names. `include` filters relative paths; an excluded directory is
    skipped with its content. `ids` is the ID map of the tree's user namespace.
    """
    writer = TreeWriter(
        out, layer=False, prefix=prefix, include=include, max_mtime_ns=max_mtime_ns, ids=ids
    )
    writer.add_root(root)
    writer.finish()


def write_path(
    directory: int,
    name: str,
    out: Writable,
    *,
    as_name: str,
    include: Callable[[str], bool] | None = None,
    ids: IdMap | None = None,
) -> None:
    """Write one file or tree in the open directory `directory` as an archive, named `as_name`.

    A symlink isn't followed. `include` and `ids` are as in `write_tree`. Raises FileNotFoundError.
    """
    writer = TreeWriter(out, layer=False, include=include, ids=ids)
    writer.add_path(directory, name, as_name)
    writer.finish()
