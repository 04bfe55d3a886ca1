"""The build context: a tar stream, read once, into an index and one spool of file contents.

The archive is never extracted on the host. Member names are index keys, contents are concatenated
in an anonymous file, and symlinks are resolved only within the index. Each file's SHA-256 is
computed during spooling, so COPY does not have to read it again to hash it.

A context that isn't a tar but one Dockerfile (a `remote` URL may return one) comes from
`make_single_file`.
"""

import hashlib
import os
import tempfile
import time
from collections.abc import Callable, Hashable, Iterable, Iterator
from pathlib import Path
from typing import Any, Self

import msgspec

from sampan.builder.dockerfile.ignore import IgnoreRules
from sampan.builder.files.directory import DirectoryTree
from sampan.builder.files.trees import resolve, walk
from sampan.errors import InvalidArgument
from sampan.lib.atomicfile import write_all
from sampan.lib.tar.reader import CHUNK, Readable, TarEntry, TarKind, TarReader
from sampan.store.trees.decompress import open_decompressed
from sampan.store.trees.members import BadEntry, split_clean, split_strict

_BUFFER_BYTES = 1 << 20
_MAX_TEXT_BYTES = 8 << 20  # a Dockerfile or .dockerignore longer than this is a mistake
_MAX_DEPTH = 255
_ROOT_ENTRY = TarEntry(name="", kind=TarKind.DIRECTORY, mode=0o755)


class ContextFileMissing(InvalidArgument):
    def __init__(self, path: str) -> None:
        super().__init__(f"Cannot locate specified Dockerfile: {path}")


class ContextPathForbidden(InvalidArgument):
    def __init__(self, path: str) -> None:
        super().__init__(f"forbidden path outside the build context: {path} ()")


class NotRegularFile(InvalidArgument):
    def __init__(self, path: str) -> None:
        super().__init__(f"unexpected error reading Dockerfile: read {path}: is a directory")


class SpooledFile(msgspec.Struct, frozen=True):
    """The offset of a file's content in the spool, and its SHA-256."""

    offset: int
    digest: str


class ContextTree:
    """The FileTree of a build context. Exiting the `with` block closes the spool, if `owned`.

    Trees from `without` share the spool. `memo` caches hashes and filtered trees.
    """

    def __init__(
        self,
        spool: int,
        entries: dict[str, TarEntry],
        blobs: dict[str, SpooledFile],
        *,
        owned: bool = True,
    ) -> None:
        self.memo: dict[Hashable, Any] = {}  # the value type depends on the key
        self._spool_fd = spool
        self._owns_spool = owned
        self._blobs = blobs
        self._entries = {"": _ROOT_ENTRY}
        self._names: dict[str, list[str]] = {"": []}
        for path, entry in entries.items():
            self._add_entry(path, entry)
        for names in self._names.values():
            names.sort()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if self._owns_spool:
            os.close(self._spool_fd)

    def find(self, path: str) -> TarEntry | None:
        return self._entries.get(path)

    def names(self, path: str) -> list[str]:
        """Return the sorted names in the directory `path`; none if it is not a directory."""
        return self._names.get(path, [])

    def digest(self, entry: TarEntry) -> str:
        return self._blobs[entry.name].digest

    def data(self, entry: TarEntry) -> Iterator[bytes]:
        """Yield a file's content in chunks."""
        offset = self._blobs[entry.name].offset
        end = offset + entry.size_bytes
        while offset < end:
            chunk = os.pread(self._spool_fd, min(end - offset, CHUNK), offset)
            yield chunk
            offset += len(chunk)

    def inode(self, entry: TarEntry) -> int | None:
        """Return the spool offset, which hard links share; None for an empty file."""
        return self._blobs[entry.name].offset if entry.size_bytes else None

    def without(self, excluded: Callable[[str], bool]) -> "ContextTree":
        """Return a view without the excluded paths; parents of retained paths remain.

        The view shares this tree's spool, so close only one of them.
        """
        retained = {
            path: entry for path, entry in self._entries.items() if path and not excluded(path)
        }
        return ContextTree(self._spool_fd, retained, self._blobs)

    def read_text(self, path: str) -> str:
        """Return a text file of the context, by a name that the client gave; follows symlinks.

        Raises ContextPathForbidden, ContextFileMissing, NotRegularFile, and InvalidArgument above 8
        MiB.
        """
        try:
            relative_path = "/".join(split_strict(path))
        except InvalidArgument:
            raise ContextPathForbidden(path) from None
        resolved = resolve(self, relative_path)
        if resolved is None:
            raise ContextFileMissing(path)
        if resolved.entry.kind is not TarKind.REGULAR:
            raise NotRegularFile(path)
        if resolved.entry.size_bytes > _MAX_TEXT_BYTES:
            raise InvalidArgument(f"{path} is too large")
        return b"".join(self.data(resolved.entry)).decode("utf-8", "surrogateescape")

    def find_text(self, path: str) -> str | None:
        """Return a file's text, or None if it is missing, forbidden or not a regular file.

        Raises InvalidArgument above 8 MiB.
        """
        try:
            return self.read_text(path)
        except (ContextFileMissing, ContextPathForbidden, NotRegularFile):
            return None

    def _add_entry(self, path: str, entry: TarEntry) -> None:
        """Add or replace an entry, and add the directories above it that are missing.

        Raises BadEntry if its parent is not a directory.
        """
        if path in self._entries:
            self._entries[path] = entry
            return
        directory, _, name = path.rpartition("/")
        parent = self._entries.get(directory)
        if parent is not None and parent.kind is not TarKind.DIRECTORY:
            raise BadEntry("open", path, "not a directory")
        if directory not in self._names:
            now_ns = time.time_ns()
            implied = TarEntry(name=directory, kind=TarKind.DIRECTORY, mode=0o755, mtime_ns=now_ns)
            self._add_entry(directory, implied)
        self._entries[path] = entry
        self._names[directory].append(name)
        if entry.kind is TarKind.DIRECTORY:
            self._names.setdefault(path, [])


def read_context(source: Readable, scratch: Path) -> ContextTree:
    """Read a tar, plain or compressed, into a new context; the caller closes it.

    All files become owned by root. Raises InvalidArgument or DataLoss for a bad archive.
    """
    reader = TarReader(open_decompressed(source)[1])
    with _SpoolWriter(scratch) as spool:
        entries, blobs = _index_archive(reader, spool, scratch)
        reader.drain()
        return spool.make_tree(entries, blobs)


def read_directory(directory: Path, scratch: Path) -> ContextTree:
    """Copy a directory into a new context, with all files owned by root.

    The directory may be removed afterwards.
    """
    files = DirectoryTree(directory)
    entries = {}
    blobs = {}
    with _SpoolWriter(scratch) as spool:
        for entry in walk(files, ""):
            if entry.kind is TarKind.REGULAR:
                blobs[entry.name] = spool.add(files.data(entry))
            entries[entry.name] = msgspec.structs.replace(entry, uid=0, gid=0)
        return spool.make_tree(entries, blobs)


def make_single_file(text: bytes, name: str, scratch: Path) -> ContextTree:
    """Return a context that holds one file."""
    entry = TarEntry(name=name, size_bytes=len(text))
    with _SpoolWriter(scratch) as spool:
        return spool.make_tree({name: entry}, {name: spool.add([text])})


def read_ignore_rules(context: ContextTree, dockerfile: str) -> IgnoreRules:
    """Return the rules of `<Dockerfile>.dockerignore`, or else of `.dockerignore`."""
    specific = context.find_text(f"{dockerfile}.dockerignore")
    return IgnoreRules(context.find_text(".dockerignore") or "" if specific is None else specific)


class _SpoolWriter:
    """Appends contents through a buffer, so that small files don't cost a write each."""

    def __init__(self, scratch: Path) -> None:
        self._descriptor = os.open(scratch, os.O_RDWR | os.O_TMPFILE | os.O_CLOEXEC, 0o600)
        self._buffer = bytearray()
        self.size_bytes = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, exc_type: object, *_: object) -> None:
        """Close the spool only after an exception; otherwise the tree owns it."""
        if exc_type is not None:
            os.close(self._descriptor)

    def add(self, chunks: Iterable[bytes | memoryview]) -> SpooledFile:
        """Append one file's content, and return its offset and SHA-256."""
        offset = self.size_bytes
        digest = hashlib.sha256()
        for chunk in chunks:
            digest.update(chunk)
            self._buffer += chunk
            self.size_bytes += len(chunk)
            if len(self._buffer) >= _BUFFER_BYTES:
                write_all(self._descriptor, self._buffer)
                self._buffer = bytearray()
        return SpooledFile(offset, digest.hexdigest())

    def make_tree(self, entries: dict[str, TarEntry], blobs: dict[str, SpooledFile]) -> ContextTree:
        """Flush the buffer and transfer ownership of the spool to a new tree."""
        write_all(self._descriptor, self._buffer)
        return ContextTree(self._descriptor, entries, blobs)


def _index_archive(
    reader: TarReader, spool: _SpoolWriter, scratch: Path
) -> tuple[dict[str, TarEntry], dict[str, SpooledFile]]:
    """Spool the files of a tar; return its entries and their spool locations, by path.

    Owners become root, hard links share their target's content, and members of unknown type are
    skipped. Raises InvalidArgument for a missing link target or a path deeper than 255 levels.
    """
    entries: dict[str, TarEntry] = {}
    blobs: dict[str, SpooledFile] = {}
    for entry in reader:
        parts = split_clean(entry.name)
        if len(parts) > _MAX_DEPTH:
            raise InvalidArgument("the build context has too many levels of directories")
        path = "/".join(parts)
        kind = entry.kind
        if not path or kind is TarKind.UNKNOWN:
            continue
        if kind is TarKind.HARD_LINK:
            target = "/".join(split_clean(entry.link))
            if target not in blobs:
                raise InvalidArgument(f"link target {entry.link!r} doesn't exist in the context")
            blobs[path] = blobs[target]
            entry = entries[target]
        elif kind is TarKind.REGULAR:
            blobs[path] = _spool_file(reader, entry, spool, scratch)
        entries[path] = msgspec.structs.replace(entry, name=path, uid=0, gid=0, sparse=None)
    return entries, blobs


def _spool_file(
    reader: TarReader, entry: TarEntry, spool: _SpoolWriter, scratch: Path
) -> SpooledFile:
    """Append a tar member's content to the spool; return its offset and SHA-256.

    The holes of a sparse file are stored as zeros.
    """
    if entry.sparse is None:
        return spool.add(iter(reader.read, b""))
    # A sparse file is expanded into a temporary file first, because its holes have no data in the
    # tar.
    with tempfile.TemporaryFile(dir=scratch) as expanded:
        reader.copy_to(expanded.fileno())
        expanded.seek(0)
        return spool.add(iter(lambda: expanded.read(CHUNK), b""))
