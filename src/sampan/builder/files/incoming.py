"""A build context that arrives file by file: names first, then contents, interleaved in any order.

    index = incoming.announce(entry)     # for regular files; None when no content is expected
    incoming.write(index, chunk) ...; incoming.finish_file(index)
    tree = incoming.build_tree()

Like a tar context (context.py), it consists of an index and a spool. Each file reserves its
announced size in the spool; a file that turns out larger is moved to the end.

With a cached copy (context_copies.py), that copy's spool is used and `reuse_cached` reuses files
with unchanged metadata.
"""

import hashlib
import os
from pathlib import Path

import msgspec
from msgspec import Struct, field

from sampan.builder.files.context import ContextTree, SpooledFile
from sampan.builder.files.context_copies import ContextCopy, CopiedFile
from sampan.errors import InvalidArgument
from sampan.lib.atomicfile import write_all
from sampan.lib.tar.reader import TarEntry, TarKind
from sampan.store.trees.members import split_strict

_MAX_DEPTH = 255
_MAX_GROWTH_BYTES = 64 << 20  # of a file that grows during the transfer


class UnexpectedFileContent(InvalidArgument):
    def __init__(self, index: int) -> None:
        super().__init__(f"content of file {index} was not asked for")


class _IncomingFile(Struct):
    """A file whose content is being received."""

    path: str
    offset: int
    reserved_bytes: int
    announcement: bytes
    size_bytes: int = 0
    excess: bytearray = field(default_factory=bytearray)
    digest: "hashlib._Hash" = field(default_factory=hashlib.sha256)


class IncomingContext:
    """Collects the files of one transfer. Close it, unless `build_tree` took over the spool."""

    def __init__(self, scratch: Path, copy: ContextCopy | None = None) -> None:
        self._copy = copy
        if copy is None:
            self._spool_fd = os.open(scratch, os.O_RDWR | os.O_TMPFILE | os.O_CLOEXEC, 0o600)
        else:
            self._spool_fd = copy.descriptor
        self._cached = {} if copy is None else copy.files
        self._spool_end = 0
        self.received: dict[bytes, CopiedFile | None] = {}  # None: must not be cached
        self._entries: dict[str, TarEntry] = {}
        self._blobs: dict[str, SpooledFile] = {}
        self._incoming: dict[int, _IncomingFile] = {}
        self._count = 0

    def close(self) -> None:
        """Close the spool, unless it belongs to a cached copy."""
        if self._copy is None:
            os.close(self._spool_fd)

    def reuse_cached(self, message: bytes) -> bool:
        """Add the cached file with this announced metadata; return whether it was added.

        A reused file takes the next index, as in `announce`. A hard link is reused only if its
        target was already added.
        """
        cached = self._cached.get(message)
        if cached is None:
            return False
        entry = cached.entry
        if entry.kind is TarKind.HARD_LINK and entry.link not in self._entries:
            return False
        self._count += 1
        self.received[message] = cached
        self._entries[entry.name] = entry
        if cached.blob is not None:
            self._blobs[entry.name] = cached.blob
        return True

    def announce(self, entry: TarEntry, message: bytes = b"") -> int | None:
        """Add an entry, owned by root; for a regular file return the index of its content.

        Indexes count all entries from 0. The root and entries of unknown type are ignored. Raises
        InvalidArgument for a name that leaves the context or is too deep, or a missing link target.
        """
        index = self._count
        self._count += 1
        parts = split_strict(entry.name)
        if len(parts) > _MAX_DEPTH:
            raise InvalidArgument("the build context has too many levels of directories")
        path = "/".join(parts)
        if not path or entry.kind is TarKind.UNKNOWN:
            return None
        if entry.kind is TarKind.HARD_LINK:
            target = "/".join(split_strict(entry.link))
            if target not in self._entries:
                raise InvalidArgument(f"link target {entry.link!r} doesn't exist in the context")
            entry = msgspec.structs.replace(entry, kind=TarKind.HARD_LINK, link=target)
        entry = self._entries[path] = msgspec.structs.replace(entry, name=path, uid=0, gid=0)
        if entry.kind is not TarKind.REGULAR:
            self.received[message] = CopiedFile(entry)
            return None
        self.received[message] = None
        self._incoming[index] = _IncomingFile(
            path, self._reserve(entry.size_bytes), entry.size_bytes, message
        )
        return index

    def write(self, index: int, chunk: bytes) -> int:
        """Append to a file's content, and return its size so far.

        Raises UnexpectedFileContent, and InvalidArgument if the file exceeds its announced size by
        more than 64 MiB.
        """
        file = self._incoming.get(index)
        if file is None:
            raise UnexpectedFileContent(index)
        fitting_bytes = max(min(len(chunk), file.reserved_bytes - file.size_bytes), 0)
        write_all(self._spool_fd, chunk[:fitting_bytes], file.offset + file.size_bytes)
        file.excess += chunk[fitting_bytes:]
        if len(file.excess) > _MAX_GROWTH_BYTES:
            raise InvalidArgument(f"{file.path} changed while it was sent")
        file.digest.update(chunk)
        file.size_bytes += len(chunk)
        return file.size_bytes

    def finish_file(self, index: int) -> None:
        """Finish a fully received file.

        Raises UnexpectedFileContent. A file whose size differs from the announced size gets its
        actual size, and is not cached.
        """
        file = self._incoming.pop(index, None)
        if file is None:
            raise UnexpectedFileContent(index)
        if file.excess:
            content = os.pread(self._spool_fd, file.reserved_bytes, file.offset) + file.excess
            file.offset = self._reserve(len(content))
            write_all(self._spool_fd, content, file.offset)
        blob = self._blobs[file.path] = SpooledFile(file.offset, file.digest.hexdigest())
        entry = self._entries[file.path]
        if file.size_bytes == entry.size_bytes:
            self.received[file.announcement] = CopiedFile(entry, blob)
        else:
            self._entries[file.path] = msgspec.structs.replace(entry, size_bytes=file.size_bytes)

    def build_tree(self) -> ContextTree:
        """Resolve hard links and return the context. Call after all content has arrived."""
        for path, entry in self._entries.items():
            if entry.kind is TarKind.HARD_LINK:
                target = self._entries[entry.link]
                if target.kind is TarKind.REGULAR:
                    self._blobs[path] = self._blobs[entry.link]
                self._entries[path] = msgspec.structs.replace(target, name=path)
        return ContextTree(self._spool_fd, self._entries, self._blobs, owned=self._copy is None)

    def _reserve(self, size_bytes: int) -> int:
        """Reserve space in the spool, which may be shared between builds; return its offset."""
        if self._copy is not None:
            return self._copy.reserve(size_bytes)
        offset, self._spool_end = self._spool_end, self._spool_end + size_bytes
        return offset
