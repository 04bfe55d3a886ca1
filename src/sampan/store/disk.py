"""Walk and measure trees. Files that vanish during the walk or exceed PATH_MAX are not counted."""

import os
import stat
from collections.abc import Iterator
from contextlib import nullcontext, suppress
from pathlib import Path

_STAT_BLOCK_BYTES = 512  # the unit of st_blocks, regardless of the file system's block size


def measure_allocated(path: Path, *, below_only: bool = False) -> int:
    """Return the disk space of a file or tree as `du` counts it: blocks, each inode once.

    `below_only` excludes the directory itself, so that an empty directory measures 0. A missing
    path measures 0.
    """
    try:
        root_stat = path.lstat()
    except OSError:
        return 0
    entries = _walk(path) if stat.S_ISDIR(root_stat.st_mode) else ()
    blocks = sum(file_stat.st_blocks for file_stat, is_first in entries if is_first)
    return (blocks + (0 if below_only else root_stat.st_blocks)) * _STAT_BLOCK_BYTES


def measure_files(path: Path) -> tuple[int, int]:
    """Return the apparent size of a tree's regular files, each inode once, and its entry count."""
    total = count = 0
    for file_stat, is_first in _walk(path):
        count += 1
        total += file_stat.st_size if is_first and stat.S_ISREG(file_stat.st_mode) else 0
    return total, count


def _walk(path: Path) -> Iterator[tuple[os.stat_result, bool]]:
    """Yield the status of each entry below `path`, and whether it is its inode's first name."""
    seen: set[tuple[int, int]] = set()
    for name, file_stat in walk_tree(path, is_changing=True):
        if name:
            inode = file_stat.st_dev, file_stat.st_ino
            yield file_stat, inode not in seen
            if file_stat.st_nlink > 1 and not stat.S_ISDIR(file_stat.st_mode):
                seen.add(inode)


def walk_tree(
    root: str | Path, *, is_changing: bool = False
) -> Iterator[tuple[str, os.stat_result]]:
    """Yield each entry's path below `root`, as "/a/b", and its lstat, starting with "" for `root`.

    If the tree `is_changing`, unreadable entries are skipped. Otherwise they raise OSError.
    """
    error_policy = suppress(OSError) if is_changing else nullcontext()
    with error_policy:
        yield "", os.lstat(root)
    pending = [""] if os.path.isdir(root) else []  # noqa: PTH112 - never raises
    while pending:
        directory = pending.pop()
        with error_policy, os.scandir(f"{root}{directory}") as entries:
            for entry in entries:
                with error_policy:
                    path = f"{directory}/{entry.name}"
                    file_stat = entry.stat(follow_symlinks=False)
                    yield path, file_stat
                    if stat.S_ISDIR(file_stat.st_mode):
                        pending.append(path)
