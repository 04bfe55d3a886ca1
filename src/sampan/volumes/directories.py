"""Delete and compare the directories of volumes and of their copies. All functions block."""

import fcntl
import os
import tempfile
from collections.abc import Callable, Hashable
from contextlib import suppress
from pathlib import Path

from sampan.store.disk import walk_tree
from sampan.store.removal import remove_tree

_FICLONE = 0x40049409  # <linux/fs.h>


def remove_directory(path: Path) -> None:
    """Delete a directory tree if it exists. A symlink is removed, not followed."""
    with suppress(FileNotFoundError):
        if path.is_symlink():
            path.unlink()
        else:
            remove_tree(path)


def can_clone(directory: str | Path, target: Path) -> bool:
    """Return whether the directory's files can be cloned into `target` by reflinks."""
    with (
        suppress(OSError),
        tempfile.TemporaryFile(dir=directory) as source,
        tempfile.TemporaryFile(dir=target) as copy,
    ):
        fcntl.ioctl(copy, _FICLONE, source.fileno())
        return True
    return False


def compute_tree_signature(
    root: str | Path, stat_key: Callable[[os.stat_result], Hashable]
) -> int | None:
    """Return a hash of a tree's paths and their `stat_key`; None if any part is unreadable."""
    try:
        return sum(hash((path, stat_key(file_stat))) for path, file_stat in walk_tree(root))
    except OSError:
        return None
