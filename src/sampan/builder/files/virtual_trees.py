"""File trees that are not backed by a single directory or archive.

JoinedTree puts each tree in a named subdirectory, for the platforms of `-o type=local`. MergedTree
overlays trees that have no files in common. FlatTree holds a few files without directories:
heredocs, downloads or attestations.
"""

import hashlib
from collections.abc import Hashable, Iterable, Iterator, Mapping
from pathlib import Path

import msgspec

from sampan.builder.files.trees import FileTree, walk
from sampan.errors import InvalidArgument
from sampan.lib.tar.reader import CHUNK, TarEntry, TarKind

_ROOT_ENTRY = TarEntry(name="", kind=TarKind.DIRECTORY, mode=0o755)


class JoinedTree:
    """A FileTree that has each of the given trees in a subdirectory of that name."""

    def __init__(self, trees: Mapping[str, FileTree]) -> None:
        self._trees = trees

    def find(self, path: str) -> TarEntry | None:
        """Return the entry at `path`, named by its full path, or None; the root is synthetic."""
        directory, _, inner_path = path.partition("/")
        if not directory:
            return _ROOT_ENTRY
        tree = self._trees.get(directory)
        entry = None if tree is None else tree.find(inner_path)
        return None if entry is None else msgspec.structs.replace(entry, name=path)

    def names(self, path: str) -> list[str]:
        """Return the names in the directory `path`; the root lists the subtrees' names."""
        directory, _, inner_path = path.partition("/")
        return self._trees[directory].names(inner_path) if directory else sorted(self._trees)

    def digest(self, entry: TarEntry) -> str:
        tree, inner_entry = self._split_entry(entry)
        return tree.digest(inner_entry)

    def data(self, entry: TarEntry) -> Iterator[bytes | memoryview]:
        """Yield a file's content in chunks."""
        tree, inner_entry = self._split_entry(entry)
        return tree.data(inner_entry)

    def inode(self, entry: TarEntry) -> Hashable | None:
        """Return the identity that a file's hard links share in its own tree, or None."""
        tree, inner_entry = self._split_entry(entry)
        return tree.inode(inner_entry)

    def _split_entry(self, entry: TarEntry) -> tuple[FileTree, TarEntry]:
        """Return the subtree that holds the entry, and the entry as named in that subtree."""
        directory, _, inner_path = entry.name.partition("/")
        return self._trees[directory], msgspec.structs.replace(entry, name=inner_path)


class DuplicateFile(InvalidArgument):
    def __init__(self, path: str, first: str, second: str) -> None:
        super().__init__(
            f"cannot overwrite {path} from {first} with {second} when split option is disabled"
        )


class MergedTree:
    """The union of several FileTrees. The constructor walks them all and raises DuplicateFile."""

    def __init__(self, trees: Mapping[str, FileTree]) -> None:
        self._owners: dict[str, FileTree] = {"": next(iter(trees.values()))}
        self._children: dict[str, list[str]] = {"": []}
        names: dict[str, str] = {}
        for name, tree in trees.items():
            for entry in walk(tree, ""):
                path = entry.name
                is_directory = entry.kind is TarKind.DIRECTORY
                if path in self._owners:
                    if is_directory and path in self._children:
                        continue
                    raise DuplicateFile(path, names[path], name)
                self._owners[path] = tree
                names[path] = name
                self._children[path.rpartition("/")[0]].append(path.rpartition("/")[2])
                if is_directory:
                    self._children[path] = []

    def find(self, path: str) -> TarEntry | None:
        owner = self._owners.get(path)
        return None if owner is None else owner.find(path)

    def names(self, path: str) -> list[str]:
        """Return the sorted names in the directory `path`."""
        return sorted(self._children[path])

    def digest(self, entry: TarEntry) -> str:
        return self._owners[entry.name].digest(entry)

    def data(self, entry: TarEntry) -> Iterator[bytes | memoryview]:
        """Yield a file's content in chunks."""
        return self._owners[entry.name].data(entry)

    def inode(self, entry: TarEntry) -> Hashable | None:
        """Return the identity that a file's hard links share, or None if it has none."""
        return self._owners[entry.name].inode(entry)


class FlatTree:
    """A FileTree without subdirectories; contents are bytes in memory or host files."""

    def __init__(self, files: Iterable[tuple[TarEntry, bytes | Path]] = ()) -> None:
        self._entries: dict[str, TarEntry] = {"": _ROOT_ENTRY}
        self._contents: dict[str, bytes | Path] = {}
        for entry, content in files:
            self.add(entry, content)

    def add(self, entry: TarEntry, content: bytes | Path) -> None:
        """Add a file, whose name has no slash."""
        self._entries[entry.name] = entry
        self._contents[entry.name] = content

    def find(self, path: str) -> TarEntry | None:
        return self._entries.get(path)

    def names(self, path: str) -> list[str]:
        """Return the sorted file names for the root, and no names for any other path."""
        return sorted(self._contents) if not path else []

    def digest(self, entry: TarEntry) -> str:
        digest = hashlib.sha256()
        for chunk in self.data(entry):
            digest.update(chunk)
        return digest.hexdigest()

    def data(self, entry: TarEntry) -> Iterator[bytes]:
        """Yield a file's content in chunks."""
        content = self._contents[entry.name]
        if isinstance(content, bytes):
            yield content
            return
        with content.open("rb") as source:
            while chunk := source.read(CHUNK):
                yield chunk

    def inode(self, entry: TarEntry) -> None:
        """Return None, because this tree has no hard links."""
