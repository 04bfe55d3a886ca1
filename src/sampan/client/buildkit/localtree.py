"""List the files of a local build context, filtered by requested paths and exclusions.

Requested paths may be patterns. Symlinks in them are followed within the directory, and both the
symlink and its target are included. Parents of requested or re-included files are also included.
Entries are sorted, with each directory before its contents. Sockets are skipped.
"""

import os
import posixpath
import re
from collections.abc import Iterator, Sequence

from sampan.builder.dockerfile.glob import make_matcher
from sampan.builder.dockerfile.ignore import IgnoreRules
from sampan.errors import Denied
from sampan.lib.tar.file_entries import find_kind, make_entry
from sampan.lib.tar.reader import TarEntry, TarKind

CHUNK = 1 << 20  # engines accept messages of at most 4 MiB
_LINKS = 255
_MAGIC = re.compile(r"[*?\[\\]")


class UnreadableContext(Denied):
    def __init__(self, path: str) -> None:
        super().__init__(
            f"cannot read {path}: permission denied. "
            "If the build does not need it, add it to .dockerignore"
        )


class LocalTree:
    """The files below `root` that one transfer requests."""

    def __init__(self, root: str, *, without: Sequence[str] = (), only: Sequence[str] = ()) -> None:
        self._root = os.path.realpath(root)
        self._rules = IgnoreRules("\n".join(without))
        self._wanted = self._follow(only) if only else None
        self._seen: dict[tuple[int, int], str] = {}

    def entries(self) -> Iterator[TarEntry]:
        """Yield the requested entries, sorted, each directory before its contents."""
        yield from self._walk_below("", [])

    def content(self, entry: TarEntry) -> Iterator[bytes]:
        """Yield a file's content in chunks. Raises UnreadableContext if permission is denied."""
        path = os.path.join(self._root, entry.name)
        try:
            with open(path, "rb", buffering=0) as file:
                while piece := file.read(CHUNK):
                    yield piece
        except PermissionError as error:
            raise UnreadableContext(path) from error

    # --- walking ----------------------------------------------------------------------------

    def _walk_below(self, folder: str, unsent: list[TarEntry]) -> Iterator[TarEntry]:
        """Yield the requested entries below a directory. Raises UnreadableContext.

        `unsent` holds pending parent directories; they are yielded before the first entry and
        cleared.
        """
        try:
            with os.scandir(os.path.join(self._root, folder)) as entries:
                children = sorted(entries, key=lambda entry: entry.name)
        except FileNotFoundError:
            return
        except PermissionError as error:
            if folder and self._rules.is_excluded(folder):  # visited only for a `!` pattern
                return
            raise UnreadableContext(os.path.join(self._root, folder)) from error
        for child in children:
            path = f"{folder}/{child.name}" if folder else child.name
            inside, leads = self._classify(path)
            if not (inside or leads):
                continue
            is_excluded = self._rules.is_excluded(path)
            is_directory = child.is_dir(follow_symlinks=False)
            if is_excluded and not (is_directory and self._rules.can_include_below(path)):
                continue
            entry = self._make_entry(child, path)
            if entry is None:
                continue
            kept = inside and not is_excluded
            if kept:
                yield from unsent
                unsent.clear()
                yield entry
            if entry.kind is TarKind.DIRECTORY:
                waiting = unsent if kept else [*unsent, entry]
                for below in self._walk_below(path, waiting):
                    unsent.clear()
                    yield below

    def _classify(self, path: str) -> tuple[bool, bool]:
        """Return whether a path is requested, and whether it is a parent of a requested path."""
        if self._wanted is None or "" in self._wanted:
            return True, False
        if any(path == pattern or path.startswith(f"{pattern}/") for pattern in self._wanted):
            return True, False
        return False, any(pattern.startswith(f"{path}/") for pattern in self._wanted)

    def _make_entry(self, child: os.DirEntry[str], path: str) -> TarEntry | None:
        """Describe a file as a tar entry owned by root; None if gone or unsupported."""
        try:
            file_stat = child.stat(follow_symlinks=False)
            kind = find_kind(file_stat)
            if kind is None:
                return None
            link = os.readlink(child.path) if kind is TarKind.SYMLINK else ""
        except FileNotFoundError:
            return None
        if kind is TarKind.REGULAR and file_stat.st_nlink > 1:
            first = self._seen.setdefault((file_stat.st_dev, file_stat.st_ino), path)
            if first != path:
                kind = TarKind.HARD_LINK
                link = first
        return make_entry(path, file_stat, kind, link=link, owner=(0, 0))

    # --- requested paths --------------------------------------------------------------------

    def _follow(self, only: Sequence[str]) -> set[str]:
        """Expand the patterns; return the matching paths and their symlink targets."""
        followed: set[str] = set()
        for path in only:
            self._walk("", _split_path(path), followed, _LINKS)
        return followed

    def _walk(self, folder: str, rest: list[str], followed: set[str], links: int) -> None:
        """Add the paths below `folder` that match the pattern's `parts` to `matched`."""
        if not rest:
            followed.add(folder)
            return
        first = rest[0]
        rest = rest[1:]
        if "**" in first:  # any depth; sending extra files is harmless
            followed.add(folder)
            return
        if not _MAGIC.search(first):
            self._step(folder, first, rest, followed, links)
            return
        matches = make_matcher(first)
        try:
            names = os.listdir(os.path.join(self._root, folder))
        except OSError:
            return
        for name in sorted(names):
            if matches(name):
                self._step(folder, name, rest, followed, links)

    def _step(
        self, folder: str, name: str, rest: list[str], followed: set[str], links: int
    ) -> None:
        """Continue the pattern walk into `name`, following up to `symlinks_left` symlinks."""
        path = f"{folder}/{name}" if folder else name
        try:
            target = os.readlink(os.path.join(self._root, path))
        except OSError:
            self._walk(path, rest, followed, links)
            return
        followed.add(path)
        if links:
            base = "" if target.startswith("/") else folder
            self._walk("", [*_split_path(f"{base}/{target}"), *rest], followed, links - 1)


def _split_path(path: str) -> list[str]:
    """Split a path into names; `..` stops at the root."""
    cleaned = posixpath.normpath(f"/{path}").lstrip("/")
    return cleaned.split("/") if cleaned else []
