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

CHUNK_BYTES = 1 << 20  # engines accept messages of at most 4 MiB
_MAX_SYMLINKS = 255
_GLOB_CHARS = re.compile(r"[*?\[\\]")


class UnreadableContext(Denied):
    def __init__(self, path: str) -> None:
        super().__init__(
            f"cannot read {path}: permission denied. "
            "If the build does not need it, add it to .dockerignore"
        )


class LocalTree:
    """The files below `root` that one transfer requests."""

    def __init__(
        self, root: str, *, exclude: Sequence[str] = (), include: Sequence[str] = ()
    ) -> None:
        self._root = os.path.realpath(root)
        self._rules = IgnoreRules("\n".join(exclude))
        self._requested_paths = self._expand_patterns(include) if include else None
        self._paths_by_inode: dict[tuple[int, int], str] = {}

    def iter_entries(self) -> Iterator[TarEntry]:
        """Yield the requested entries, sorted, each directory before its contents.

        All are owned by root, and further names of an inode are hard links. Raises
        UnreadableContext.
        """
        yield from self._walk_below("", [])

    def read_content(self, entry: TarEntry) -> Iterator[bytes]:
        """Yield a file's content in chunks. Raises UnreadableContext if permission is denied."""
        path = os.path.join(self._root, entry.name)
        try:
            with open(path, "rb", buffering=0) as file:
                while chunk := file.read(CHUNK_BYTES):
                    yield chunk
        except PermissionError as error:
            raise UnreadableContext(path) from error

    # --- walking ----------------------------------------------------------------------------

    def _walk_below(self, directory: str, unsent: list[TarEntry]) -> Iterator[TarEntry]:
        """Yield the requested entries below a directory. Raises UnreadableContext.

        `unsent` holds pending parent directories; they are yielded before the first entry and
        cleared.
        """
        try:
            with os.scandir(os.path.join(self._root, directory)) as entries:
                children = sorted(entries, key=lambda entry: entry.name)
        except FileNotFoundError:
            return
        except PermissionError as error:
            if directory and self._rules.is_excluded(directory):  # visited only for a `!` pattern
                return
            raise UnreadableContext(os.path.join(self._root, directory)) from error
        for child in children:
            path = f"{directory}/{child.name}" if directory else child.name
            is_requested, is_ancestor = self._classify(path)
            if not (is_requested or is_ancestor):
                continue
            is_excluded = self._rules.is_excluded(path)
            is_directory = child.is_dir(follow_symlinks=False)
            if is_excluded and not (is_directory and self._rules.can_include_below(path)):
                continue
            entry = self._make_entry(child, path)
            if entry is None:
                continue
            is_included = is_requested and not is_excluded
            if is_included:
                yield from unsent
                unsent.clear()
                yield entry
            if entry.kind is TarKind.DIRECTORY:
                pending_parents = unsent if is_included else [*unsent, entry]
                for descendant in self._walk_below(path, pending_parents):
                    unsent.clear()
                    yield descendant

    def _classify(self, path: str) -> tuple[bool, bool]:
        """Return whether a path is requested, and whether it is a parent of a requested path."""
        if self._requested_paths is None or "" in self._requested_paths:
            return True, False
        if any(
            path == pattern or path.startswith(f"{pattern}/") for pattern in self._requested_paths
        ):
            return True, False
        return False, any(pattern.startswith(f"{path}/") for pattern in self._requested_paths)

    def _make_entry(self, child: os.DirEntry[str], path: str) -> TarEntry | None:
        """Describe a file as a tar entry owned by root; None if it is gone or a socket.

        Records inodes, so that a regular file's later names become hard links to its first.
        """
        try:
            file_stat = child.stat(follow_symlinks=False)
            kind = find_kind(file_stat)
            if kind is None:
                return None
            link = os.readlink(child.path) if kind is TarKind.SYMLINK else ""
        except FileNotFoundError:
            return None
        if kind is TarKind.REGULAR and file_stat.st_nlink > 1:
            first = self._paths_by_inode.setdefault((file_stat.st_dev, file_stat.st_ino), path)
            if first != path:
                kind = TarKind.HARD_LINK
                link = first
        return make_entry(path, file_stat, kind, link=link, owner=(0, 0))

    # --- requested paths --------------------------------------------------------------------

    def _expand_patterns(self, include: Sequence[str]) -> set[str]:
        """Expand the patterns; return the matching paths and their symlink targets."""
        matched: set[str] = set()
        for path in include:
            self._match_parts("", _split_path(path), matched, _MAX_SYMLINKS)
        return matched

    def _match_parts(
        self, directory: str, parts: list[str], matched: set[str], symlinks_left: int
    ) -> None:
        """Add the paths below `directory` that match the pattern's `parts` to `matched`.

        A part with `**` adds the whole directory. Literal parts are added even if they do not
        exist, and unreadable directories are skipped.
        """
        if not parts:
            matched.add(directory)
            return
        first = parts[0]
        parts = parts[1:]
        if "**" in first:  # any depth; sending extra files is harmless
            matched.add(directory)
            return
        if not _GLOB_CHARS.search(first):
            self._match_child(directory, first, parts, matched, symlinks_left)
            return
        matches = make_matcher(first)
        try:
            names = os.listdir(os.path.join(self._root, directory))
        except OSError:
            return
        for name in sorted(names):
            if matches(name):
                self._match_child(directory, name, parts, matched, symlinks_left)

    def _match_child(
        self, directory: str, name: str, parts: list[str], matched: set[str], symlinks_left: int
    ) -> None:
        """Continue the pattern walk into `name`, following up to `symlinks_left` symlinks.

        A symlink is itself added to `matched`, and its target is resolved within the root.
        """
        path = f"{directory}/{name}" if directory else name
        try:
            target = os.readlink(os.path.join(self._root, path))
        except OSError:
            self._match_parts(path, parts, matched, symlinks_left)
            return
        matched.add(path)
        if symlinks_left:
            base = "" if target.startswith("/") else directory
            self._match_parts(
                "", [*_split_path(f"{base}/{target}"), *parts], matched, symlinks_left - 1
            )


def _split_path(path: str) -> list[str]:
    """Split a path into names; `..` stops at the root."""
    cleaned = posixpath.normpath(f"/{path}").lstrip("/")
    return cleaned.split("/") if cleaned else []
