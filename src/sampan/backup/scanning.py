"""Measure a file or tree, and tell whether it changes."""

import os
import stat
from collections.abc import Collection, Iterator

from msgspec import Struct

from sampan.backup.model import SavedTree
from sampan.backup.restic import Watch

_PLACEHOLDERS = frozenset({".gitkeep", ".gitignore", ".keep"})


class TreeScan(Struct):
    """`entries` counts files and folders, as restic does, and `size_bytes` each inode once.

    `sign` differs after any change; it is None if the tree couldn't be read as a whole. A tree
    `has_data` unless it is an empty file, or has only folders and the files that keep these in Git.
    """

    entries: int = 0
    size_bytes: int = 0
    disk_bytes: int = 0
    sign: int | None = 0
    has_data: bool = False


def scan_tree(
    root: str, excluded: Collection[str] = (), watch: Watch = lambda: None, most_bytes: int = 0
) -> TreeScan:
    """Scan a tree without the `excluded` paths; stop once it exceeds `most_bytes`, if given."""
    scan, linked, errors, sign = TreeScan(), set(), list[OSError](), 0
    for path, found in _walk(root, excluded, errors, watch):
        sign += hash((path, found.st_ino, found.st_ctime_ns, found.st_size))
        is_file, is_folder = stat.S_ISREG(found.st_mode), stat.S_ISDIR(found.st_mode)
        scan.entries += is_file or is_folder
        scan.has_data = scan.has_data or not (is_folder or path.rpartition("/")[2] in _PLACEHOLDERS)
        if (found.st_dev, found.st_ino) not in linked:
            scan.size_bytes += found.st_size * is_file
            scan.disk_bytes += found.st_blocks * 512
        if is_file and found.st_nlink > 1:
            linked.add((found.st_dev, found.st_ino))
        if 0 < most_bytes < scan.size_bytes:
            break
    scan.has_data &= bool(scan.size_bytes) or not os.path.isfile(root)  # noqa: PTH113 - never raises
    scan.sign = None if errors else sign % 2**63
    scan.has_data |= any(not isinstance(error, FileNotFoundError) for error in errors)
    return scan


def rescan(tree: SavedTree, watch: Watch = lambda: None, most_bytes: int = 0) -> bool:
    """Note a tree's present figures in it, and return whether it may have changed."""
    scan, before = (
        scan_tree(tree.stored, tree.list_excluded(tree.stored), watch, most_bytes),
        tree.sign,
    )
    tree.entries, tree.sign = scan.entries, scan.sign
    tree.size_bytes, tree.disk_bytes = scan.size_bytes, scan.disk_bytes
    return scan.sign is None or scan.sign != before


def _walk(
    root: str, excluded: Collection[str], errors: list[OSError], watch: Watch
) -> Iterator[tuple[str, os.stat_result]]:
    pending = [root]
    while pending:
        path = pending.pop()
        try:
            yield path, (found := os.lstat(path))
            if stat.S_ISDIR(found.st_mode):
                watch()
                below = (f"{path}/{name}" for name in os.listdir(path))  # noqa: PTH208 - quicker
                pending += [one for one in below if one not in excluded]
        except OSError as error:
            errors.append(error)
