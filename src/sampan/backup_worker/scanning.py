"""Measure a file or tree, and detect changes to it."""

import errno
import os
import stat
from collections.abc import Callable, Container, Iterator

from msgspec import Struct

from sampan.backup_worker.model import SavedTree
from sampan.backup_worker.restic import AbortCheck

# An entry was removed or replaced meanwhile.
GONE_ERRNOS = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)
_PLACEHOLDERS = frozenset({".gitkeep", ".gitignore", ".keep"})

EntryCallback = Callable[[str, os.stat_result], None]  # called for each entry, parents first


class TreeScan(Struct):
    """The result of scanning a tree.

    `entries` counts files and directories, as restic does; `size_bytes` counts each inode once.
    `signature` differs after any change. It is None if the tree couldn't be read
    completely, and `failure` then names an unreadable entry. `has_data` is false for an empty file,
    and for a tree with only directories and placeholders such as .gitkeep.
    """

    entries: int = 0
    size_bytes: int = 0
    disk_bytes: int = 0
    signature: int | None = 0
    has_data: bool = False
    failure: str = ""

    def copy_to(self, tree: SavedTree) -> None:
        """Set the tree's counts, signature and `has_data` from this scan."""
        tree.entries = self.entries
        tree.size_bytes = self.size_bytes
        tree.disk_bytes = self.disk_bytes
        tree.signature = self.signature
        tree.has_data = self.has_data


def compute_signature(file_stat: os.stat_result) -> int:
    """Return a signature that changes whenever a file or a directory's listing changes."""
    return hash((file_stat.st_dev, file_stat.st_ino, file_stat.st_ctime_ns, file_stat.st_size))


def explain_unread(path: str, root: str, reason: str) -> str:
    """Return "NAME wasn't read: REASON", with the last 200 characters of the path below `root`."""
    name = os.fsencode(path.removeprefix(root)[-200:]).decode(errors="backslashreplace")
    return f"{name or '/'} wasn't read: {reason}"


def scan_tree(
    root: str,
    excluded: Container[str] = (),
    check_abort: AbortCheck = lambda: None,
    max_bytes: int = 0,
    on_entry: EntryCallback | None = None,
) -> TreeScan:
    """Scan a tree without the `excluded` paths; stop once it exceeds `max_bytes`, if given.

    Doesn't follow symlinks. Read errors are reported in the result, not raised; a tree with an
    unreadable entry counts as having data.
    """
    scan = TreeScan()
    seen_inodes = set()
    errors: list[OSError] = []
    signature = 0
    for path, file_stat in _walk(root, excluded, errors, check_abort):
        if on_entry:
            on_entry(path, file_stat)
        signature += hash((path, compute_signature(file_stat)))
        is_file = stat.S_ISREG(file_stat.st_mode)
        is_directory = stat.S_ISDIR(file_stat.st_mode)
        scan.entries += is_file or is_directory
        scan.has_data = scan.has_data or not (
            is_directory or path.rpartition("/")[2] in _PLACEHOLDERS
        )
        if is_file and file_stat.st_nlink > 1:
            if (file_stat.st_dev, file_stat.st_ino) in seen_inodes:
                continue
            seen_inodes.add((file_stat.st_dev, file_stat.st_ino))
        scan.size_bytes += file_stat.st_size if is_file else 0
        scan.disk_bytes += file_stat.st_blocks * 512
        if 0 < max_bytes < scan.size_bytes:
            break
    scan.has_data &= bool(scan.size_bytes) or not os.path.isfile(root)  # noqa: PTH113 - never raises
    scan.signature = None if errors else signature % 2**63
    if error := next((error for error in errors if error.errno not in GONE_ERRNOS), None):
        scan.has_data = True
        scan.failure = explain_unread(error.filename or root, root, str(error.strerror).lower())
    return scan


def rescan(
    tree: SavedTree,
    check_abort: AbortCheck = lambda: None,
    max_bytes: int = 0,
    on_entry: EntryCallback | None = None,
) -> bool:
    """Update a tree's counts and signature, and return whether it may have changed."""
    before = tree.signature
    scan = scan_tree(
        tree.stored, tree.get_exclusions(tree.stored), check_abort, max_bytes, on_entry
    )
    scan.copy_to(tree)
    return scan.signature is None or scan.signature != before


def _walk(
    root: str, excluded: Container[str], errors: list[OSError], check_abort: AbortCheck
) -> Iterator[tuple[str, os.stat_result]]:
    """Yield each entry and its lstat, parents first; append failures to `errors`."""
    pending = [root]
    while pending:
        path = pending.pop()
        try:
            file_stat = os.lstat(path)
            yield path, file_stat
            if stat.S_ISDIR(file_stat.st_mode):
                check_abort()
                children = (f"{path}/{name}" for name in os.listdir(path))  # noqa: PTH208 - quicker
                pending += [entry for entry in children if entry not in excluded]
        except OSError as error:
            errors.append(error)
