"""Stream a volume's tree, even while a program keeps writing to it.

    first time     everything; the signature of each file (inode, change time, size) is kept
    next time      files whose signature is the same are only named, others sent again

The stream is a tar archive with two extensions: a hard link without a target means "unchanged", and
the root directory is the last member, so that a truncated stream is detected.

A file modified within the last second before it was read counts as changed, since its timestamps
may not advance again. Mapped pages are flushed first, since the kernel records only the first write
to each. Everything is opened through descriptors confined to the tree. Sockets are skipped.
"""

import errno
import os
import stat
import time
from collections.abc import Iterator, Mapping
from pathlib import Path

from msgspec.structs import replace

from sampan.errors import DataLoss
from sampan.lib.tar.file_entries import find_kind, make_entry
from sampan.lib.tar.reader import Readable, TarEntry, TarKind, TarReader
from sampan.lib.tar.sparse_maps import MAX_RUNS
from sampan.lib.tar.writer import TarWriter, Writable
from sampan.linux.beneath import open_beneath
from sampan.linux.sync import write_back
from sampan.store.trees.directories import DirectoryFdCache
from sampan.store.trees.extractor import Extractor, split_clean

ROOT = "."
# File timestamps have a granularity of milliseconds to seconds.
TIMESTAMP_GRANULARITY_NS = 1_500_000_000
_DIRECTORY_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC
_FILE_FLAGS = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
_BLOCK_BYTES = 512
# The entry was removed or replaced meanwhile.
_GONE_ERRNOS = frozenset({errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.ENXIO})

Signatures = dict[str, int]


class TreeSender:
    """One pass over the tree below `root`; `base_signatures` are from the previous pass."""

    def __init__(self, root: Path, base_signatures: Mapping[str, int]) -> None:
        self._root = root
        self._base_signatures = base_signatures
        self._links: dict[tuple[int, int], str] = {}
        self.signatures: Signatures = {}
        self.sent_bytes = 0

    def write(self, out: Writable) -> None:
        """Write the tree as a tar stream, and fill in `signatures` and `sent_bytes`."""
        writer = TarWriter(out)
        for dir_fd, name in self._walk():
            self._send(writer, dir_fd, name)
        fd = os.open(self._root, _DIRECTORY_FLAGS)
        try:
            writer.add(_make_entry(ROOT, os.fstat(fd), TarKind.DIRECTORY, _read_xattrs(fd)))
        finally:
            os.close(fd)
        writer.finish()

    def _walk(self) -> Iterator[tuple[int, str]]:
        """Yield each entry's directory descriptor and path from the root, parents first."""
        pending = [""]
        while pending:
            directory = pending.pop()
            try:
                fd = open_beneath(
                    self._root, directory or ROOT, _DIRECTORY_FLAGS, reject_escapes=True
                )
            except (FileNotFoundError, NotADirectoryError):  # removed meanwhile
                continue
            try:
                with os.scandir(fd) as listing:
                    entries = [
                        (entry.name, entry.is_dir(follow_symlinks=False)) for entry in listing
                    ]
                for name, is_directory in entries:
                    child = f"{directory}/{name}" if directory else name
                    if is_directory:
                        pending.append(child)
                    yield fd, child
            finally:
                os.close(fd)

    def _send(self, writer: TarWriter, dir_fd: int, path: str) -> None:
        """Write one entry; skip sockets and entries that were removed meanwhile."""
        name = path.rpartition("/")[2]
        try:
            file_stat = os.stat(name, dir_fd=dir_fd, follow_symlinks=False)
            kind = find_kind(file_stat)
            if kind is TarKind.REGULAR:
                if not self._send_if_link(writer, path, file_stat) and not self._send_if_unchanged(
                    writer, path, file_stat
                ):
                    self._send_file(writer, dir_fd, path)
            elif kind is TarKind.DIRECTORY:
                fd = os.open(name, _DIRECTORY_FLAGS | os.O_NOFOLLOW, dir_fd=dir_fd)
                try:
                    writer.add(_make_entry(path, os.fstat(fd), kind, _read_xattrs(fd)))
                finally:
                    os.close(fd)
            elif kind is not None and not self._send_if_link(writer, path, file_stat):
                link = os.readlink(name, dir_fd=dir_fd) if kind is TarKind.SYMLINK else ""
                writer.add(make_entry(path, file_stat, kind, link=link))
        except OSError as error:
            if error.errno not in _GONE_ERRNOS:
                raise

    def _send_file(self, writer: TarWriter, dir_fd: int, path: str) -> None:
        """Flush a regular file and write it, sparsely if it has holes; skip any other type.

        Records its signature, and adds its data to `sent_bytes`.
        """
        fd = os.open(path.rpartition("/")[2], _FILE_FLAGS, dir_fd=dir_fd)
        try:
            file_stat = os.fstat(fd)
            if not stat.S_ISREG(file_stat.st_mode):
                return
            write_back(fd)
            file_stat = os.fstat(fd)
            self._record_signature(path, file_stat)
            extents = _find_extents(fd, file_stat)
            entry = _make_entry(path, file_stat, TarKind.REGULAR, _read_xattrs(fd), extents)
            writer.add(entry, _ExtentReader(fd, extents or ((0, file_stat.st_size),)))
            self.sent_bytes += (
                sum(length for _, length in extents) if extents else file_stat.st_size
            )
        finally:
            os.close(fd)

    def _send_if_unchanged(self, writer: TarWriter, path: str, file_stat: os.stat_result) -> bool:
        """Write only the name of a file that the receiver has unchanged; return whether it did.

        Its signature is carried over to `signatures`.
        """
        signature = self._base_signatures.get(path)
        if signature != _compute_signature(file_stat):
            return False
        self.signatures[path] = signature
        writer.add(TarEntry(name=path, kind=TarKind.HARD_LINK))
        return True

    def _send_if_link(self, writer: TarWriter, path: str, file_stat: os.stat_result) -> bool:
        """Write a further name of a sent file as a hard link; return whether it did.

        Remembers the first name of each inode, and records the signature of a further name.
        """
        if file_stat.st_nlink < 2:
            return False
        first = self._links.setdefault((file_stat.st_dev, file_stat.st_ino), path)
        if first == path:
            return False
        self._record_signature(path, file_stat)
        writer.add(TarEntry(name=path, kind=TarKind.HARD_LINK, link=first))
        return True

    def _record_signature(self, path: str, file_stat: os.stat_result) -> None:
        """Record a file's signature, unless its ctime is within the timestamp granularity."""
        if time.time_ns() - file_stat.st_ctime_ns > TIMESTAMP_GRANULARITY_NS:
            self.signatures[path] = _compute_signature(file_stat)


class _ExtentReader:
    """Reads a file's data extents in sequence."""

    def __init__(self, fd: int, extents: tuple[tuple[int, int], ...]) -> None:
        self._fd = fd
        self._extents = list(reversed(extents))

    def read(self, size: int, /) -> bytes:
        """Return the next bytes, or zeros where the file was truncated meanwhile."""
        while self._extents:
            offset, length = self._extents.pop()
            if not length:
                continue
            count = min(size, length)
            chunk = os.pread(self._fd, count, offset) or bytes(count)
            self._extents.append((offset + len(chunk), length - len(chunk)))
            return chunk
        return b""


def _compute_signature(file_stat: os.stat_result) -> int:
    """Return a hash of the file's inode, ctime and size, by which changes are detected."""
    return hash((file_stat.st_ino, file_stat.st_ctime_ns, file_stat.st_size))


def _make_entry(
    path: str,
    file_stat: os.stat_result,
    kind: TarKind,
    xattrs: dict[str, bytes],
    extents: tuple[tuple[int, int], ...] | None = None,
) -> TarEntry:
    return replace(make_entry(path, file_stat, kind, xattrs=xattrs), sparse=extents)


def _read_xattrs(fd: int) -> dict[str, bytes]:
    return {name: os.getxattr(fd, name) for name in os.listxattr(fd)}


def _find_extents(fd: int, file_stat: os.stat_result) -> tuple[tuple[int, int], ...] | None:
    """Return offset and length of each part of a sparse file that has data.

    A trailing hole adds an empty part at the file's end. Returns None if the file isn't sparse, or
    has more than `MAX_RUNS` parts.
    """
    if file_stat.st_blocks * _BLOCK_BYTES >= file_stat.st_size:
        return None
    extents = []
    offset = 0
    while offset < file_stat.st_size:
        try:
            begin = os.lseek(fd, offset, os.SEEK_DATA)
        except OSError:  # ENXIO: only a hole is left
            break
        offset = min(os.lseek(fd, begin, os.SEEK_HOLE), file_stat.st_size)
        if begin >= offset:
            break
        extents.append((begin, offset - begin))
    if not extents or sum(extents[-1]) < file_stat.st_size:
        extents.append((file_stat.st_size, 0))  # so GNU tar knows where the file ends
    return tuple(extents) if len(extents) <= MAX_RUNS else None


class TruncatedStream(DataLoss):
    def __init__(self) -> None:
        super().__init__("the volume's content is incomplete")


def read_tree(source: Readable, target: Path, base: Path | None) -> None:
    """Fill the empty directory `target`, hard-linking unchanged files from `base`.

    Raises TruncatedStream, CorruptTar, InvalidArgument, OSError.
    """
    root_entry: TarEntry | None = None
    base_dirs = None if base is None else DirectoryFdCache(base, layer=False, keep_directories=True)
    try:
        with Extractor(target, layer=False, keep_overlay_xattrs=True) as extractor:
            reader = TarReader(source)
            for entry in reader:
                if entry.name.rstrip("/") == ROOT:
                    root_entry = entry
                elif entry.kind is TarKind.HARD_LINK and not entry.link:
                    _link_unchanged(extractor, entry.name, base_dirs)
                else:
                    extractor.add(entry, reader)
            extractor.finish()
    finally:
        if base_dirs is not None:
            base_dirs.close()
    if root_entry is None:
        raise TruncatedStream
    _set_root_attributes(target, root_entry)


def _link_unchanged(extractor: Extractor, name: str, base_dirs: DirectoryFdCache | None) -> None:
    """Hard-link the unchanged file from the base copy. Raises TruncatedStream without a base."""
    if base_dirs is None:
        raise TruncatedStream
    base_dirs.trim()
    extractor.link_from(name, base_dirs.open(split_clean(name)[:-1], create=False))


def _set_root_attributes(target: Path, root_entry: TarEntry) -> None:
    """Give the tree's root the owner, mode, attributes and times of its entry."""
    fd = os.open(target, _DIRECTORY_FLAGS)
    try:
        os.fchown(fd, root_entry.uid, root_entry.gid)
        os.fchmod(fd, stat.S_IMODE(root_entry.mode))
        for key, value in root_entry.xattrs.items():
            os.setxattr(fd, key, value)
        os.utime(fd, ns=(root_entry.mtime_ns, root_entry.mtime_ns))
    finally:
        os.close(fd)
