"""Trees of files that COPY reads: the build context, or the file system of another stage.

Paths are relative to the tree's root: "" is the root, and there is no leading slash. Symlinks are
resolved within the tree: an absolute target starts at the root, and ".." stops there.
"""

from collections.abc import Container, Hashable, Iterable, Iterator
from typing import Protocol

from msgspec import Struct

from sampan.errors import InvalidArgument
from sampan.lib.tar.reader import TarEntry, TarKind

_MAX_SYMLINKS = 255  # as Go's filepath.EvalSymlinks


class FileTree(Protocol):
    """A tree of files whose entries are named by their paths. All methods block."""

    def find(self, path: str) -> TarEntry | None:
        """Return the entry at `path` without following symlinks, or None."""
        ...

    def names(self, path: str) -> list[str]:
        """Return the names in a directory, sorted."""
        ...

    def digest(self, entry: TarEntry) -> str:
        """Return the sha256 of a regular file's content, in hexadecimal."""
        ...

    def data(self, entry: TarEntry) -> Iterator[bytes | memoryview]:
        """Yield a regular file's content in chunks."""
        ...

    def inode(self, entry: TarEntry) -> Hashable | None:
        """Return a value that all hard links of a file share; None if it has only one name."""
        ...


class SymlinkLoop(InvalidArgument):
    def __init__(self, path: str) -> None:
        super().__init__(f"too many links: {path}")


class ResolvedEntry(Struct, frozen=True):
    """An entry and its `path`, with all symlinks resolved."""

    path: str
    entry: TarEntry


def resolve(tree: FileTree, path: str) -> ResolvedEntry | None:
    """Resolve all symlinks in `path` within the tree; None if missing. Raises SymlinkLoop."""
    resolved: list[str] = []
    rest = path.split("/")[::-1]
    links = 0
    entry = tree.find("")
    while rest:
        part = rest.pop()
        if part in {"", "."}:
            continue
        if part == "..":
            del resolved[-1:]
            continue
        entry = tree.find("/".join([*resolved, part]))
        if entry is None:
            return None
        if entry.kind is not TarKind.SYMLINK:
            resolved.append(part)
            continue
        links += 1
        if links > _MAX_SYMLINKS:
            raise SymlinkLoop(path)
        if entry.link.startswith("/"):
            resolved.clear()
        rest.extend(entry.link.split("/")[::-1])
    final = "/".join(resolved)
    entry = tree.find(final)
    return None if entry is None else ResolvedEntry(final, entry)


def walk(tree: FileTree, path: str, skipped: Container[str] = ()) -> Iterable[TarEntry]:
    """Yield all entries below a directory, parents first and sorted; links aren't followed.

    The contents of directories in `skipped` are skipped; the caller may add one when it is yielded.
    """
    pending = [iter(_list_children(tree, path))]  # no recursion: images can nest deeply
    while pending:
        name = next(pending[-1], None)
        if name is None:
            pending.pop()
            continue
        entry = tree.find(name)
        if entry is None:
            continue
        yield entry
        if entry.kind is TarKind.DIRECTORY and name not in skipped:
            pending.append(iter(_list_children(tree, name)))


def _list_children(tree: FileTree, path: str) -> list[str]:
    return [f"{path}/{name}" if path else name for name in tree.names(path)]


class ChunkStreamReader:
    """Adapts an iterator of chunks to a stream with `read`."""

    def __init__(self, chunks: Iterator[bytes | memoryview]) -> None:
        self._chunks = chunks
        self._rest = memoryview(b"")

    def read(self, size: int, /) -> bytes:
        """Return up to `size` bytes from a single chunk, or b"" at the end."""
        chunk = self._rest or memoryview(next(self._chunks, b""))
        self._rest = chunk[size:]
        return bytes(chunk[:size])
