"""Selects the entries that COPY and ADD take, and hashes them.

A source is a path or a pattern (Go's filepath.Match, one element at a time). A directory selects
its contents. Symlinks in a source's own path are followed inside the tree; symlinks inside a
selected directory are copied as symlinks.

The hash covers name, mode, owner, size, kind, link target, device and xattrs of every entry and
the content of files; times don't count. One file is `file:HASH`, one directory `dir:HASH`, more
sources `multi:HASH`.
"""

import hashlib
import re
from collections.abc import Container, Iterator, Sequence

from msgspec import Struct
from msgspec.structs import replace

from sampan.builder.dockerfile.glob import make_matcher
from sampan.builder.dockerfile.ignore import IgnoreRules
from sampan.builder.files.context import ContextTree
from sampan.builder.files.trees import FileTree, resolve, walk
from sampan.errors import InvalidArgument
from sampan.lib.tar.reader import TarEntry, TarKind
from sampan.store.trees.members import split_clean

_DIRECTORY_ENTRY = TarEntry(name="", kind=TarKind.DIRECTORY, mode=0o755)
_WILDCARD = re.compile(r"[*?\[\\]")


class SourceMissing(InvalidArgument):
    """A COPY source doesn't exist. With `from_context`, .dockerignore may be the reason."""

    def __init__(self, keyword: str, path: str, *, from_context: bool) -> None:
        hint = "file not found in build context or excluded by .dockerignore: "
        super().__init__(
            f"{keyword} failed: {hint if from_context else ''}stat {path}: file does not exist"
        )


class SelectedSource(Struct, frozen=True):
    """One expanded source: `path` in `tree`, with symlinks resolved.

    `written_path` is the path as written, and `name` is its last component. `parents` lists the
    paths that --parents creates in the destination, outermost first and ending with the entry
    itself. `excluded` has the --exclude patterns. If `included` is set, only matching entries and
    their parent directories are selected.
    """

    tree: FileTree
    path: str
    name: str
    entry: TarEntry
    written_path: str = ""
    parents: tuple[str, ...] = ()
    excluded: IgnoreRules | None = None
    included: IgnoreRules | None = None

    @property
    def is_directory(self) -> bool:
        return self.entry.kind is TarKind.DIRECTORY

    @property
    def is_filtered(self) -> bool:
        """Return whether include or exclude patterns apply to this source."""
        return self.excluded is not None or self.included is not None

    @property
    def is_merged(self) -> bool:
        """Return whether the source's entries are merged into a destination directory."""
        return self.is_directory or bool(self.parents)

    def entries(self, skipped: Container[str] = ()) -> Iterator[tuple[str, TarEntry]]:
        """Yield each entry with its path below the destination, which is "" for a lone file.

        The contents of the directories in `skipped` are left out.
        """
        if self.included is None:
            yield from self._list_entries(skipped)
            return
        pending: list[tuple[str, TarEntry]] = []  # directories without a match so far
        for path, entry in self._list_entries():
            while pending and not path.startswith(f"{pending[-1][0]}/"):
                pending.pop()
            if self.included.is_excluded(path or self.name):
                yield from pending
                pending.clear()
                yield path, entry
            elif entry.kind is TarKind.DIRECTORY:
                pending.append((path, entry))

    def _list_entries(self, skipped: Container[str] = ()) -> Iterator[tuple[str, TarEntry]]:
        """Yield non-excluded entries with relative paths, not entering `skipped` directories."""
        if not self.is_merged:
            if not self._is_excluded(self.name):
                yield "", self.entry
            return
        prefix = ""
        if self.parents:
            prefix = self.parents[-1]
            if self._is_excluded(prefix):
                return
            yield from self._list_parents()
            yield prefix, self.entry
            if not self.is_directory:
                return
            prefix += "/"
        prefix_length = len(self.path) + 1 if self.path else 0
        for entry in walk(self.tree, self.path, skipped):
            path = prefix + entry.name[prefix_length:]
            if not self._is_excluded(path):
                yield path, entry

    def _list_parents(self) -> Iterator[tuple[str, TarEntry]]:
        """Yield the parent directories that --parents keeps; symlinks become directories."""
        depth = len(self.parents) - 1
        for index, path in enumerate(self.parents[:-1]):
            directory = "/".join(self.path.split("/")[: index - depth])
            entry = self.tree.find(directory)
            is_directory = entry is not None and entry.kind is TarKind.DIRECTORY
            yield path, entry if entry is not None and is_directory else _DIRECTORY_ENTRY

    def _is_excluded(self, path: str) -> bool:
        return self.excluded is not None and self.excluded.is_excluded(path)


def select_with_parents(
    tree: FileTree, source: str, *, keyword: str, from_context: bool
) -> list[SelectedSource]:
    """Expand a COPY --parents source, keeping its parent directories (those after any `/./`).

    Raises the same errors as `select`.
    """
    stripped = source.partition("/./")[0] if "/./" in source else ""
    start = max(len(split_clean(stripped)), 1) if stripped else 0
    selections = []
    for selection in select(tree, source, keyword=keyword, from_context=from_context):
        parts = selection.written_path.split("/")[start:]
        parents = tuple("/".join(parts[: length + 1]) for length in range(len(parts)))
        selections.append(replace(selection, parents=parents) if any(parts) else selection)
    return selections


def select(
    tree: FileTree, source: str, *, keyword: str, from_context: bool
) -> list[SelectedSource]:
    """Return the entries that match a path or pattern; a pattern may match nothing.

    Raises SourceMissing for a missing path, and InvalidArgument for a bad pattern.
    """
    path = "/".join(split_clean(source))  # `..` stops at the root, as in BuildKit
    if not _WILDCARD.search(path):
        return [select_literal(tree, path, keyword=keyword, from_context=from_context)]
    try:
        parts = path.split("/")
        for part in parts:
            make_matcher(part)
    except re.error as error:
        raise InvalidArgument(f"{keyword} failed: syntax error in pattern") from error
    matches = (_select_path(tree, match) for match in _match_parts(tree, "", parts))
    return [match for match in matches if match is not None]


def select_literal(
    tree: FileTree, path: str, *, keyword: str, from_context: bool
) -> SelectedSource:
    """Return the entry at a path, which is never read as a pattern. Raises SourceMissing."""
    selection = _select_path(tree, path)
    if selection is None:
        raise SourceMissing(keyword, path, from_context=from_context)
    return selection


def match_paths(tree: FileTree, pattern: str) -> list[str]:
    """Return the paths that match a pattern, without following a final symlink."""
    return list(_match_parts(tree, "", list(split_clean(pattern)) or [""]))


def _select_path(tree: FileTree, path: str) -> SelectedSource | None:
    """Resolve a path in the tree to a COPY source, or None if it doesn't exist."""
    resolved = resolve(tree, path)
    if resolved is None:
        return None
    return SelectedSource(
        tree, resolved.path, path.rpartition("/")[2], resolved.entry, written_path=path
    )


def _match_parts(tree: FileTree, directory: str, parts: list[str]) -> Iterator[str]:
    """Yield the paths that match the non-empty pattern `parts`; `**` matches at any depth.

    Symlink components are left unresolved.
    """
    first = parts[0]
    rest = parts[1:]
    if first == "**":
        yield from _match_at_any_depth(tree, directory, rest)
        return
    resolved = resolve(tree, directory)
    if resolved is None or resolved.entry.kind is not TarKind.DIRECTORY:
        return
    matches = make_matcher(first)
    for name in tree.names(resolved.path):
        if not matches(name):
            continue
        path = f"{directory}/{name}" if directory else name
        if rest:
            yield from _match_parts(tree, path, rest)
        else:
            yield path


def _match_at_any_depth(tree: FileTree, start: str, rest: list[str]) -> Iterator[str]:
    """Match `rest` in a directory and in all below it, as `**` does; links aren't followed.

    Each path is yielded once. An empty `rest` matches every entry below the directory.
    """
    resolved = resolve(tree, start)
    if resolved is None or resolved.entry.kind is not TarKind.DIRECTORY:
        return
    if not rest:
        yield from (entry.name for entry in walk(tree, resolved.path))
        return
    seen: set[str] = set()
    directories = [resolved.path]
    directories += [
        entry.name for entry in walk(tree, resolved.path) if entry.kind is TarKind.DIRECTORY
    ]
    for directory in directories:
        for path in _match_parts(tree, directory, rest):
            if path not in seen:
                seen.add(path)
                yield path


def hash_selection(selected: Sequence[SelectedSource], files: dict[str, str] | None = None) -> str:
    """Return the hash that the history shows; add each entry's hash to `files`, by path."""
    hashes = [_hash_source(selection, {} if files is None else files) for selection in selected]
    if len(hashes) == 1:
        return hashes[0]
    joined = ",".join(hashes).encode()
    return f"multi:{hashlib.sha256(joined).hexdigest()}"


def _hash_source(selected: SelectedSource, files: dict[str, str]) -> str:
    """Hash one COPY source, and add each of its files' hashes to `files` by path.

    Returns `file:HASH` or `dir:HASH`. Unfiltered directories of a ContextTree are memoized.
    """
    tree = selected.tree
    if not selected.is_merged:
        source_hash = files[selected.path] = _hash_entry(tree, selected.name, selected.entry)
        return f"file:{source_hash}"
    memo = tree.memo if isinstance(tree, ContextTree) and not selected.is_filtered else {}
    key = (selected.path, selected.parents)
    if key not in memo:
        memo[key] = _hash_directory(selected)
    source_hash, cached_files = memo[key]
    files.update(cached_files)
    return f"dir:{source_hash}"


def _hash_directory(selected: SelectedSource) -> tuple[str, dict[str, str]]:
    """Return the hash of a directory source, and its entries' hashes by path."""
    digest = hashlib.sha256()
    prefix = f"{selected.path}/" if selected.path else ""
    files = {}
    for name, entry in selected.entries():
        entry_hash = files[prefix + name] = _hash_entry(selected.tree, name, entry)
        digest.update(entry_hash.encode())
    return digest.hexdigest(), files


def _hash_entry(tree: FileTree, name: str, entry: TarEntry) -> str:
    content = tree.digest(entry) if entry.kind is TarKind.REGULAR else ""
    fields = (
        f"{name}\0{entry.kind.name}\0{entry.mode:o}\0{entry.uid}\0{entry.gid}\0{entry.size_bytes}"
        f"\0{entry.link}\0{entry.device}\0{content}"
    )
    text = fields.encode("utf-8", "surrogateescape")
    for key in sorted(entry.xattrs):
        text += key.encode() + b"=" + entry.xattrs[key]
    return hashlib.sha256(text).hexdigest()
