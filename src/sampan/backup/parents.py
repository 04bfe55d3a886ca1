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

from sampan.backup.model import SavedParent
from sampan.engine.backups.sources import is_within
from sampan.errors import Conflict
from sampan.linux.beneath import follow_links, open_beneath

_FOLDER = os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW


class LinkRefused(Conflict):
    """A restore target's path contains a symlink that a container may have created."""

    def __init__(self, link: Path) -> None:
        super().__init__(
            f"{link} is a symlink that the backup doesn't have: remove it, or restore with --as "
            "PATH"
        )


@contextmanager
def hold_folder(path: Path, *, below: Path = Path("/")) -> Iterator[Path]:
    """Open a directory and yield a /proc/self/fd path that is unaffected by renames.

    Raises NotADirectoryError if a component after `below` is a symlink.
    """
    held = os.open(below, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        for name in path.relative_to(below).parts:
            inner = open_beneath(held, name, _FOLDER)
            os.close(held)
            held = inner
        yield Path(f"/proc/self/fd/{held}")
    finally:
        os.close(held)


def resolve_saved(name: str) -> Path:
    """Resolve a saved path on this host. Raises LinkRefused."""

    def read_link(parts: list[str]) -> str | None:
        path = Path("/", *parts)
        link = _find_link(path)
        if link and len(parts) > 1:
            raise LinkRefused(path)
        return link

    return Path("/", *follow_links(name, read_link))


def resolve_typed(name: str, writable: Collection[str]) -> Path:
    """Resolve a path that a user has typed.

    Raises Conflict for a symlink in a `writable` directory.
    """

    def read_link(parts: list[str]) -> str | None:
        path = Path("/", *parts)
        link = _find_link(path)
        if link and is_within(str(path.parent), writable):
            hint = "to use the symlink's target, specify that path"
            raise Conflict(
                f"{path} is a symlink in a directory that containers write to", hint=hint
            )
        return link

    return Path("/", *follow_links(name, read_link))


def _find_link(path: Path) -> str | None:
    return str(path.readlink()) if path.is_symlink() else None


def note_parents(parents: dict[str, SavedParent], name: str, root: Path = Path("/")) -> None:
    """Record in `parents` the existing directories and symlinks along a path below `root`."""

    def note(parts: list[str]) -> str | None:
        path = root.joinpath(*parts)
        file_stat = path.lstat()
        link = _find_link(path)
        if link or stat.S_ISDIR(file_stat.st_mode):
            saved = SavedParent(file_stat.st_uid, file_stat.st_gid, file_stat.st_mode, link or "")
            parents["/".join(["", *parts])] = saved
            with suppress(OSError):  # the file system has no extended attributes
                for key in () if link else os.listxattr(path):
                    saved.attributes[key] = os.getxattr(path, key)
        return link

    with suppress(FileNotFoundError):
        follow_links(name, note)


def make_parents(parents: dict[str, SavedParent], name: str, *, any_other: bool = True) -> None:
    """Recreate a path's missing directories and symlinks from `parents`.

    With `any_other`, unrecorded directories are created too, with mode 0755. Raises LinkRefused.
    """

    def make(parts: list[str]) -> str | None:
        path = Path("/", *parts)
        saved = parents.get(str(path), SavedParent(os.geteuid(), os.getegid(), 0o755))
        if not os.path.lexists(path) and (any_other or str(path) in parents):
            with hold_folder(path.parent) as folder:
                _make_entry(folder / path.name, saved)
        link = _find_link(path)
        if link and link != saved.link and len(parts) > 1:
            raise LinkRefused(path)
        return link

    follow_links(name, make)


def _make_entry(path: Path, saved: SavedParent) -> None:
    """Create a symlink or directory with its saved attributes, in a pinned directory."""
    if saved.link:
        path.symlink_to(saved.link)
        os.chown(path, saved.uid, saved.gid, follow_symlinks=False)
        return
    path.mkdir(0o700)
    with hold_folder(path, below=path.parent) as made:
        os.chown(made, saved.uid, saved.gid)
        for key, value in saved.attributes.items():
            with suppress(OSError):  # like restic, ignore rejected attributes
                os.setxattr(made, key, value)
        made.chmod(stat.S_IMODE(saved.mode))
