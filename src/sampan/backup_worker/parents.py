"""Resolve restore targets safely, and create their parent directories and symlinks.

A container can create a symlink anywhere in its mounts at any time. A saved path may therefore
contain only the symlinks that the backup recorded and those directly in `/`, such as a /home that
points to another disk. Directories are pinned by file descriptors while their entries change.
"""

import os
import stat
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from sampan.backup_worker.model import SavedParent
from sampan.engine.backups.sources import is_within
from sampan.errors import Conflict
from sampan.linux.beneath import follow_links, open_beneath

_DIRECTORY_FLAGS = os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW


class UnsafeSymlink(Conflict):
    """A restore target's path contains a symlink that a container may have created."""

    def __init__(self, link: Path) -> None:
        super().__init__(
            f"{link} is a symlink that the backup doesn't have: remove it, or restore with --as "
            "PATH"
        )


@contextmanager
def pin_directory(path: Path, *, below: Path = Path("/")) -> Iterator[Path]:
    """Open a directory and yield a /proc/self/fd path that is unaffected by renames.

    Raises NotADirectoryError if a component after `below` is a symlink.
    """
    fd = os.open(below, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        for name in path.relative_to(below).parts:
            child_fd = open_beneath(fd, name, _DIRECTORY_FLAGS)
            os.close(fd)
            fd = child_fd
        yield Path(f"/proc/self/fd/{fd}")
    finally:
        os.close(fd)


def resolve_saved_path(name: str) -> Path:
    """Resolve a saved path on this host.

    Raises UnsafeSymlink for any symlink that isn't directly in `/`.
    """

    def read_link(parts: list[str]) -> str | None:
        path = Path("/", *parts)
        link = _read_symlink(path)
        if link and len(parts) > 1:
            raise UnsafeSymlink(path)
        return link

    return Path("/", *follow_links(name, read_link))


def resolve_user_path(name: str, writable: Collection[str]) -> Path:
    """Resolve a path that a user has typed.

    Raises Conflict for a symlink in a `writable` directory.
    """

    def read_link(parts: list[str]) -> str | None:
        path = Path("/", *parts)
        link = _read_symlink(path)
        if link and is_within(str(path.parent), writable):
            hint = "to use the symlink's target, specify that path"
            raise Conflict(
                f"{path} is a symlink in a directory that containers write to", hint=hint
            )
        return link

    return Path("/", *follow_links(name, read_link))


def _read_symlink(path: Path) -> str | None:
    return str(path.readlink()) if path.is_symlink() else None


def record_parents(parents: dict[str, SavedParent], name: str, root: Path = Path("/")) -> None:
    """Record in `parents` the existing directories and symlinks along a path below `root`."""

    def record(parts: list[str]) -> str | None:
        path = root.joinpath(*parts)
        file_stat = path.lstat()
        link = _read_symlink(path)
        if link or stat.S_ISDIR(file_stat.st_mode):
            saved = SavedParent(file_stat.st_uid, file_stat.st_gid, file_stat.st_mode, link or "")
            parents["/".join(["", *parts])] = saved
            with suppress(OSError):  # the file system has no extended attributes
                for key in () if link else os.listxattr(path):
                    saved.attributes[key] = os.getxattr(path, key)
        return link

    with suppress(FileNotFoundError):
        follow_links(name, record)


def create_parents(
    parents: dict[str, SavedParent], name: str, *, create_unrecorded: bool = True
) -> None:
    """Recreate a path's missing directories and symlinks from `parents`.

    With `create_unrecorded`, unrecorded directories are created too, with mode 0755. Raises
    UnsafeSymlink.
    """

    def create(parts: list[str]) -> str | None:
        path = Path("/", *parts)
        saved = parents.get(str(path), SavedParent(os.geteuid(), os.getegid(), 0o755))
        if not os.path.lexists(path) and (create_unrecorded or str(path) in parents):
            with pin_directory(path.parent) as directory:
                _create_entry(directory / path.name, saved)
        link = _read_symlink(path)
        if link and link != saved.link and len(parts) > 1:
            raise UnsafeSymlink(path)
        return link

    follow_links(name, create)


def _create_entry(path: Path, saved: SavedParent) -> None:
    """Create a symlink or directory with its saved attributes, in a pinned directory."""
    if saved.link:
        path.symlink_to(saved.link)
        os.chown(path, saved.uid, saved.gid, follow_symlinks=False)
        return
    path.mkdir(0o700)
    with pin_directory(path, below=path.parent) as pinned:
        os.chown(pinned, saved.uid, saved.gid)
        for key, value in saved.attributes.items():
            with suppress(OSError):  # like restic, ignore rejected attributes
                os.setxattr(pinned, key, value)
        pinned.chmod(stat.S_IMODE(saved.mode))
