"""Remove untrusted directory trees.

Containers and archives can nest directories beyond the recursion limit, the open file limit and
PATH_MAX. Removal therefore uses directory descriptors, never follows symlinks, and moves overly
deep subtrees to the top, where a later pass removes them.
"""

import os
import secrets
import stat
from pathlib import Path

_MAX_DEPTH = 64
_DIR_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC


def remove_tree(path: Path | str, *, dir_fd: int | None = None) -> None:
    """Remove a directory recursively. Raises OSError, possibly after a partial removal."""
    root_fd = os.open(path, _DIR_FLAGS, dir_fd=dir_fd)
    try:
        while names := os.listdir(root_fd):  # noqa: PTH208 - a descriptor
            for name in names:
                _remove_entry(root_fd, name, root_fd)
    finally:
        os.close(root_fd)
    os.rmdir(path, dir_fd=dir_fd)


def _remove_entry(directory: int, name: str, root_fd: int) -> None:
    """Remove the tree `name` in the open directory, moving too deep subtrees up into `root_fd`."""
    stack = _unlink_or_push(directory, name, [])
    try:
        while stack:
            current, names, parent, current_name = stack[-1]
            if not names:
                os.close(stack.pop()[0])
                os.rmdir(current_name, dir_fd=parent)
            elif len(stack) < _MAX_DEPTH:
                _unlink_or_push(current, names.pop(), stack)
            else:
                child = names.pop()
                if _is_directory(current, child):
                    os.rename(child, secrets.token_hex(16), src_dir_fd=current, dst_dir_fd=root_fd)
                else:
                    os.unlink(child, dir_fd=current)
    finally:
        for fd, _, _, _ in stack:
            os.close(fd)


Level = tuple[int, list[str], int, str]  # fd, remaining names, parent's fd, name


def _unlink_or_push(directory: int, name: str, stack: list[Level]) -> list[Level]:
    """Unlink a file, or open a directory and push it onto `stack`; return `stack`."""
    if _is_directory(directory, name):
        fd = os.open(name, _DIR_FLAGS, dir_fd=directory)
        names = os.listdir(fd)  # noqa: PTH208 - a descriptor
        stack.append((fd, names, directory, name))
    else:
        os.unlink(name, dir_fd=directory)
    return stack


def _is_directory(directory: int, name: str) -> bool:
    """Return whether `name` in the open directory is a directory, not following a symlink."""
    return stat.S_ISDIR(os.stat(name, dir_fd=directory, follow_symlinks=False).st_mode)
