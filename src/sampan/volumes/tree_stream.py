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
SETTLED_NS = 1_500_000_000  # file timestamps have a granularity of milliseconds to seconds
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC
_FILE = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
_BLOCK = 512
_GONE = frozenset({errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.ENXIO})  # removed or replaced

Signatures = dict[str, int]


class TreeSender:
    """One pass over the tree below `root`; `base_signatures` are from the previous pass."""

    def __init__(self, root: Path, known: Mapping[str, int]) -> None:
        self._root = root
        self._known = known
        self._links: dict[tuple[int, int], str] = {}
        self.signatures: Signatures = {}
        self.sent_bytes = 0

    def write(self, out: Writable) -> None:
        """Write the tree as a tar stream, and fill in `signatures` and `sent_bytes`."""
        writer = TarWriter(out)
        for folder, name in self._walk():
            self._send(writer, folder, name)
        held = os.open(self._root, _DIRECTORY)
        try:
            writer.add(_make_entry(ROOT, os.fstat(held), TarKind.DIRECTORY, _read_xattrs(held)))
        finally:
            os.close(held)
        writer.finish()

    def _walk(self) -> Iterator[tuple[int, str]]:
        """Yield each entry's directory descriptor and path from the root, parents first."""
        pending = [""]
        while pending:
            folder = pending.pop()
            try:
                held = open_beneath(self._root, folder or ROOT, _DIRECTORY, reject_escapes=True)
            except (FileNotFoundError, NotADirectoryError):  # removed meanwhile
                continue
            try:
                with os.scandir(held) as listing:
                    entries = [
                        (entry.name, entry.is_dir(follow_symlinks=False)) for entry in listing
                    ]
                for name, is_folder in entries:
                    inner = f"{folder}/{name}" if folder else name
                    if is_folder:
                        pending.append(inner)
                    yield held, inner
            finally:
                os.close(held)

    def _send(self, writer: TarWriter, folder: int, path: str) -> None:
        """Write one entry; skip sockets and entries that were removed meanwhile."""
        name = path.rpartition("/")[2]
        try:
            file_stat = os.stat(name, dir_fd=folder, follow_symlinks=False)
            kind = find_kind(file_stat)
            if kind is TarKind.REGULAR:
                if not self._send_if_link(writer, path, file_stat) and not self._send_if_known(
                    writer, path, file_stat
                ):
                    self._send_file(writer, folder, path)
            elif kind is TarKind.DIRECTORY:
                held = os.open(name, _DIRECTORY | os.O_NOFOLLOW, dir_fd=folder)
                try:
                    writer.add(_make_entry(path, os.fstat(held), kind, _read_xattrs(held)))
                finally:
                    os.close(held)
            elif kind is not None and not self._send_if_link(writer, path, file_stat):
                link = os.readlink(name, dir_fd=folder) if kind is TarKind.SYMLINK else ""
                writer.add(make_entry(path, file_stat, kind, link=link))
        except OSError as error:
            if error.errno not in _GONE:
                raise

    def _send_file(self, writer: TarWriter, folder: int, path: str) -> None:
        held = os.open(path.rpartition("/")[2], _FILE, dir_fd=folder)
        try:
            file_stat = os.fstat(held)
            if not stat.S_ISREG(file_stat.st_mode):
                return
            write_back(held)
            file_stat = os.fstat(held)
            self._note(path, file_stat)
            runs = _find_data_runs(held, file_stat)
            entry = _make_entry(path, file_stat, TarKind.REGULAR, _read_xattrs(held), runs)
            writer.add(entry, _Data(held, runs or ((0, file_stat.st_size),)))
            self.sent_bytes += sum(length for _, length in runs) if runs else file_stat.st_size
        finally:
            os.close(held)

    def _send_if_known(self, writer: TarWriter, path: str, file_stat: os.stat_result) -> bool:
        """Write only the name of a file that the receiver has unchanged; return whether it did."""
        signature = self._known.get(path)
        if signature != _compute_signature(file_stat):
            return False
        self.signatures[path] = signature
        writer.add(TarEntry(name=path, kind=TarKind.HARD_LINK))
        return True

    def _send_if_link(self, writer: TarWriter, path: str, file_stat: os.stat_result) -> bool:
        """Write a further name of a sent file as a hard link; return whether it did."""
        if file_stat.st_nlink < 2:
            return False
        first = self._links.setdefault((file_stat.st_dev, file_stat.st_ino), path)
        if first == path:
            return False
        self._note(path, file_stat)
        writer.add(TarEntry(name=path, kind=TarKind.HARD_LINK, link=first))
        return True

    def _note(self, path: str, file_stat: os.stat_result) -> None:
        """Keep a file's signature, unless it changed so recently that it may change unseen."""
        if time.time_ns() - file_stat.st_ctime_ns > SETTLED_NS:
            self.signatures[path] = _compute_signature(file_stat)


class _Data:
    """Reads a file's data extents in sequence."""

    def __init__(self, descriptor: int, runs: tuple[tuple[int, int], ...]) -> None:
        self._descriptor = descriptor
        self._runs = list(reversed(runs))

    def read(self, size: int, /) -> bytes:
        """Return the next bytes, or zeros where the file was truncated meanwhile."""
        while self._runs:
            offset, length = self._runs.pop()
            if not length:
                continue
            wanted = min(size, length)
            piece = os.pread(self._descriptor, wanted, offset) or bytes(wanted)
            self._runs.append((offset + len(piece), length - len(piece)))
            return piece
        return b""


def _compute_signature(file_stat: os.stat_result) -> int:
    """Return a hash of the file's inode, ctime and size, by which changes are detected."""
    return hash((file_stat.st_ino, file_stat.st_ctime_ns, file_stat.st_size))


def _make_entry(
    path: str,
    file_stat: os.stat_result,
    kind: TarKind,
    xattrs: dict[str, bytes],
    runs: tuple[tuple[int, int], ...] | None = None,
) -> TarEntry:
    return replace(make_entry(path, file_stat, kind, xattrs=xattrs), sparse=runs)


def _read_xattrs(descriptor: int) -> dict[str, bytes]:
    return {name: os.getxattr(descriptor, name) for name in os.listxattr(descriptor)}


def _find_data_runs(
    descriptor: int, file_stat: os.stat_result
) -> tuple[tuple[int, int], ...] | None:
    """Return offset and length of each part of a sparse file that has data; None if not sparse."""
    if file_stat.st_blocks * _BLOCK >= file_stat.st_size:
        return None
    runs = []
    offset = 0
    while offset < file_stat.st_size:
        try:
            begin = os.lseek(descriptor, offset, os.SEEK_DATA)
        except OSError:  # ENXIO: only a hole is left
            break
        offset = min(os.lseek(descriptor, begin, os.SEEK_HOLE), file_stat.st_size)
        if begin >= offset:
            break
        runs.append((begin, offset - begin))
    if not runs or sum(runs[-1]) < file_stat.st_size:
        runs.append((file_stat.st_size, 0))  # so GNU tar knows where the file ends
    return tuple(runs) if len(runs) <= MAX_RUNS else None


class TruncatedStream(DataLoss):
    def __init__(self) -> None:
        super().__init__("the volume's content is incomplete")


def read_tree(source: Readable, target: Path, before: Path | None) -> None:
    """Fill the empty directory `target`, hard-linking unchanged files from `base`.

    Raises TruncatedStream, CorruptTar, InvalidArgument, OSError.
    """
    own: TarEntry | None = None
    earlier = (
        None if before is None else DirectoryFdCache(before, layer=False, keep_directories=True)
    )
    try:
        with Extractor(target, layer=False, keep_overlay_xattrs=True) as extractor:
            reader = TarReader(source)
            for entry in reader:
                if entry.name.rstrip("/") == ROOT:
                    own = entry
                elif entry.kind is TarKind.HARD_LINK and not entry.link:
                    _share(extractor, entry.name, earlier)
                else:
                    extractor.add(entry, reader)
            extractor.finish()
    finally:
        if earlier is not None:
            earlier.close()
    if own is None:
        raise TruncatedStream
    _set_root_attributes(target, own)


def _share(extractor: Extractor, name: str, earlier: DirectoryFdCache | None) -> None:
    """Hard-link the unchanged file from the base copy. Raises TruncatedStream without a base."""
    if earlier is None:
        raise TruncatedStream
    earlier.trim()
    extractor.link_from(name, earlier.open(split_clean(name)[:-1], create=False))


def _set_root_attributes(target: Path, own: TarEntry) -> None:
    """Give the tree's root the owner, mode, attributes and times of its entry."""
    held = os.open(target, _DIRECTORY)
    try:
        os.fchown(held, own.uid, own.gid)
        os.fchmod(held, stat.S_IMODE(own.mode))
        for key, value in own.xattrs.items():
            os.setxattr(held, key, value)
        os.utime(held, ns=(own.mtime_ns, own.mtime_ns))
    finally:
        os.close(held)
