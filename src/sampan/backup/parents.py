"""Note the folders and links that lead to a saved path, and make those that a machine lacks."""

import os
import stat
from contextlib import suppress
from pathlib import Path

from sampan.backup.model import SavedParent
from sampan.linux.beneath import follow_links


def note_parents(parents: dict[str, SavedParent], name: str, root: Path = Path("/")) -> None:
    """Add to `parents` what the resolution of a path below `root` passes, as far as it exists."""

    def note(parts: list[str]) -> str | None:
        path, key = root.joinpath(*parts), "/".join(["", *parts])
        found = path.lstat()
        link = str(path.readlink()) if stat.S_ISLNK(found.st_mode) else ""
        if link or stat.S_ISDIR(found.st_mode):
            parents[key] = saved = SavedParent(found.st_uid, found.st_gid, found.st_mode, link)
            with suppress(OSError):  # the file system has none
                for one in () if link else os.listxattr(path):
                    saved.attributes[one] = os.getxattr(path, one)
        return link or None

    with suppress(FileNotFoundError):
        follow_links(name, note)


def make_parents(parents: dict[str, SavedParent], name: str, *, any_other: bool = True) -> None:
    """Make a path's missing folders and links as they were, and `any_other` folder as usual."""

    def make(parts: list[str]) -> str | None:
        path = Path("/", *parts)
        saved = parents.get(str(path), SavedParent(os.geteuid(), os.getegid(), 0o755))
        if not os.path.lexists(path) and (any_other or str(path) in parents):
            path.symlink_to(saved.link) if saved.link else path.mkdir(0o700)
            os.chown(path, saved.uid, saved.gid, follow_symlinks=False)
            for key, value in saved.attributes.items():
                with suppress(OSError):  # as restic treats those of the files
                    os.setxattr(path, key, value, follow_symlinks=False)
            if not saved.link:
                path.chmod(stat.S_IMODE(saved.mode))
        return str(path.readlink()) if path.is_symlink() else None

    follow_links(name, make)
