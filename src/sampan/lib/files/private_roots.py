"""Restrict a program's state directory to its owner, at each start.

`mkdir(mode=...)` is not enough: the directory may be a mount point or a copy. A root that contains
only the program's entries gets the configured mode. A root that also contains other files (`/srv`)
keeps its mode and owner. The program's entries are made private in both cases, and are created in
advance if other users can enter the root.
"""

import os
import stat
from collections.abc import Mapping
from contextlib import suppress
from fnmatch import fnmatchcase
from pathlib import Path

from msgspec import Struct

from sampan.errors import Denied

_GROUP_OTHER_BITS = stat.S_IRWXG | stat.S_IRWXO
_TRAVERSE_BITS = stat.S_IXGRP | stat.S_IXOTH
_LOST_AND_FOUND = "lost+found"


class RootLayout(Struct, frozen=True, kw_only=True):
    """A program's entries in its root.

    The program itself must create the entries of `patterns` and `directory_markers` with private
    modes.
    """

    mode: int  # the root's mode, if it contains nothing else
    directories: tuple[str, ...] = ()
    files: tuple[str, ...] = ()
    patterns: tuple[str, ...] = ()
    # Optional directories whose names other programs also use. Such a directory belongs to this
    # program only if it contains an entry that matches one of the patterns.
    directory_markers: Mapping[str, tuple[str, ...]] = {}
    public: tuple[str, ...] = ()  # the program's entries whose modes are not changed


class PathNotPrivate(Denied):
    def __init__(self, path: Path) -> None:
        super().__init__(
            f"other accounts can use {path}, and its mode or owner can't be changed",
            hint=f"chmod o-rwx {path}, or use a file system that keeps modes and owners",
        )


def make_root_private(root: Path, layout: RootLayout, *, owner: int = -1) -> None:
    """Create the root if needed, and make the program's entries private. Blocks.

    Raises PathNotPrivate if an entry remains accessible to other users, and OSError.

    The program's entries, and a root that contains nothing else, are chowned to the uid `owner`.
    """
    root.mkdir(parents=True, exist_ok=True, mode=layout.mode)
    entries = [
        path for path in root.iterdir() if path.name not in {_LOST_AND_FOUND, *layout.public}
    ]
    program_entries = [path for path in entries if _is_program_entry(path, layout)]
    is_shared = any(
        path not in program_entries and not _is_unused(path, layout) for path in entries
    )
    if not is_shared:
        with suppress(OSError):  # a network file system may refuse; the entries' modes then apply
            os.chown(root, owner, -1)
        with suppress(OSError):
            root.chmod(root.stat().st_mode & stat.S_ISGID | layout.mode)
    root_mode = root.stat().st_mode
    for path in program_entries:
        if not _make_private(path, owner) and root_mode & stat.S_IXOTH:
            raise PathNotPrivate(path)
    if root_mode & _TRAVERSE_BITS:
        _create_private_entries(root, layout)


def _is_program_entry(path: Path, layout: RootLayout) -> bool:
    """Return whether the layout matches the name, or the content for `directory_markers`."""
    if path.name in layout.directory_markers:
        return any(any(path.glob(name)) for name in layout.directory_markers[path.name])
    names = (*layout.directories, *layout.files, *layout.patterns)
    return any(fnmatchcase(path.name, name) for name in names)


def _is_unused(path: Path, layout: RootLayout) -> bool:
    """Return whether a path is an empty `directory_markers` directory of the current user."""
    is_named = path.name in layout.directory_markers and path.is_dir()
    return is_named and path.stat().st_uid == os.geteuid() and not any(path.glob("*"))


def _make_private(path: Path, owner: int) -> bool:
    """Set `owner` and clear group and other permissions on a path.

    Returns False if the path remains world-accessible or has the wrong owner, and True if it no
    longer exists.

    A symlink, such as one to a directory moved to another disk, is followed only if the current
    user or root owns it; otherwise the result is False.
    """
    try:
        if path.is_symlink() and path.lstat().st_uid not in {0, os.geteuid()}:
            return False
        if owner not in {-1, path.stat().st_uid}:
            with suppress(OSError):
                os.chown(path, owner, -1)
        mode = stat.S_IMODE(path.stat().st_mode)
        if mode & _GROUP_OTHER_BITS:
            with suppress(OSError):  # the result is checked: some file systems ignore modes
                path.chmod(mode & ~_GROUP_OTHER_BITS)
        info = path.stat()
        return owner in {-1, info.st_uid} and not info.st_mode & stat.S_IRWXO
    except FileNotFoundError:  # a temporary file that was removed in the meantime
        return True


def _create_private_entries(root: Path, layout: RootLayout) -> None:
    """Create the layout's missing directories (mode 0700) and empty files (mode 0600)."""
    for name in layout.directories:
        with suppress(FileExistsError):
            (root / name).mkdir(mode=0o700)
    for name in layout.files:
        with suppress(FileExistsError):
            (root / name).touch(mode=0o600, exist_ok=False)
