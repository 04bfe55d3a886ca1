"""Fast path for COPY into new directories: writes the files and the layer tar in one pass.

A new directory has no content from lower layers. Its files can therefore bypass the overlay mount,
which takes 50% longer per file, and do not have to be read again for the layer's archive:

    copy_selected(root, selected, rules, deferred)   creates the directory, and leaves it empty
    work.commit(deferred)                            unmounts; the archive writer fills the
                                                     directory on reaching it
                                                     (`NewDirectories.fill`)

The archive is identical to one made by walking the finished directory. Regular files and
directories are archived from known metadata; other entries are read back. Directories and small
files are written in batches, which saves 20% because system calls evict the CPU caches.
"""

import io
import os
from collections.abc import Callable, Hashable, Iterator
from pathlib import Path

import msgspec
from msgspec import Struct

from sampan.builder.files.trees import FileTree, walk
from sampan.errors import InvalidArgument
from sampan.lib.atomicfile import write_all
from sampan.lib.tar.reader import CHUNK, TarEntry, TarKind, TarReader
from sampan.store.trees.archive import TreeWriter
from sampan.store.trees.extractor import BadEntry, Extractor

_NO_DATA = TarReader(io.BytesIO())
_WHITEOUT_DEVICE = (0, 0)
_ENTRY_COST_BYTES = 16 << 10  # creating a file costs about as much as writing this
_SMALL_FILE_BYTES = 32 << 10
_BATCH_ENTRIES = 64
_ROOT_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC

CopyTransform = Callable[[TarEntry, str], TarEntry]  # (entry, target path) -> the entry to write


class CopyFailed(InvalidArgument):
    def __init__(self, reason: str) -> None:
        super().__init__(f"failed to copy files: {reason}")


class NewDirectory(Struct, frozen=True):
    """A directory that is still to be filled with the files below `source` in `tree`."""

    tree: FileTree
    source: str
    transform: CopyTransform


class NewDirectories:
    """The deferred directories of one copy, and the first path of each hard-linked file."""

    def __init__(self) -> None:
        self.first_paths: dict[Hashable, str] = {}
        self._archived: set[str] = set()  # first paths that are already in the archive
        self._pending: dict[str, NewDirectory] = {}

    def add(self, path: str, directory: NewDirectory) -> None:
        """Defer filling a directory; `path` is relative to the root and has no symlinks."""
        self._pending[path] = directory

    def fill(
        self, root: Path, on_written: Callable[[int], None], path: str, archive: TreeWriter
    ) -> bool:
        """Write a deferred directory to disk and to the archive; return False for other paths.

        `on_written` receives each entry's estimated I/O cost in bytes. The directory's own times
        are preserved. Raises CopyFailed, NoSpace.
        """
        directory = self._pending.pop(path, None)
        if directory is None:
            return False
        file_stat = (root / path).stat()
        root_fd = os.open(root, _ROOT_FLAGS)
        try:
            with Extractor(root, layer=False) as extractor:
                filler = _DirectoryFiller(
                    self.first_paths, self._archived, extractor, archive, root_fd
                )
                filler.add_all(directory, path, on_written)
                extractor.finish()
        except BadEntry as error:
            raise CopyFailed(error.message) from error
        finally:
            os.close(root_fd)
        os.utime(root / path, ns=(file_stat.st_atime_ns, file_stat.st_mtime_ns))
        return True


class _DirectoryFiller(Struct, frozen=True):
    first_paths: dict[Hashable, str]
    archived: set[str]
    extractor: Extractor
    archive: TreeWriter
    root_fd: int
    batch: list[tuple[TarEntry, TarReader]] = []  # in the archive, and not yet on the disk

    def add_all(
        self, directory: NewDirectory, path: str, on_written: Callable[[int], None]
    ) -> None:
        """Write the directory's source files below `path`, both to disk and to the archive."""
        tree = directory.tree
        prefix_length = len(directory.source) + 1 if directory.source else 0
        for entry in walk(tree, directory.source):
            target_entry = directory.transform(entry, f"{path}/{entry.name[prefix_length:]}")
            if entry.kind is TarKind.REGULAR:
                self._add_file(tree, entry, target_entry)
            elif entry.kind is TarKind.DIRECTORY:
                self.archive.add_entry(target_entry)
                self.batch.append((target_entry, _NO_DATA))
            else:
                self._add_other(target_entry)
            on_written(entry.size_bytes + _ENTRY_COST_BYTES)
            if len(self.batch) >= _BATCH_ENTRIES:
                self._write_batch()
        self._write_batch()

    def _write_batch(self) -> None:
        for target_entry, data in self.batch:
            self.extractor.add(target_entry, data)
        self.batch.clear()

    def _write_now(self, target_entry: TarEntry, data: TarReader = _NO_DATA) -> None:
        """Create an entry after flushing the batch, which may hold its parent or link target."""
        self._write_batch()
        self.extractor.add(target_entry, data)

    def _add_file(self, tree: FileTree, entry: TarEntry, target_entry: TarEntry) -> None:
        """Write a regular file to disk and archive, as a hard link if its inode was seen.

        The disk write of a small file is deferred to the next batch.
        """
        path = target_entry.name
        inode = tree.inode(entry)
        first = path if inode is None else self.first_paths.setdefault(inode, path)
        if first == path:
            if entry.size_bytes <= _SMALL_FILE_BYTES:
                data = b"".join(tree.data(entry))
                self.archive.add_entry(target_entry, io.BytesIO(data))
                self.batch.append((target_entry, _BytesReader(data)))
            else:
                self._write_now(
                    target_entry, _TeeReader(tree.data(entry), target_entry, self.archive)
                )
            self.archived.add(path)
            return
        link = msgspec.structs.replace(target_entry, kind=TarKind.HARD_LINK, link=first, xattrs={})
        if first in self.archived:
            self._write_now(link)
            self.archive.add_entry(link)
        else:
            self._add_other(link)

    def _add_other(self, target_entry: TarEntry) -> None:
        """Create an entry without content on disk, then archive it.

        Raises BadEntry for a 0:0 character device, which would be a whiteout.
        """
        if target_entry.kind is TarKind.CHARACTER and target_entry.device == _WHITEOUT_DEVICE:
            # In a layer, this device is a whiteout; overlayfs also forbids creating it.
            raise BadEntry("mknod", target_entry.name, "operation not permitted")
        self._write_now(target_entry)
        self.archive.add_path(self.root_fd, target_entry.name, target_entry.name)


class _BytesReader(TarReader):
    """Gives the extractor a small file's data from memory."""

    def __init__(self, data: bytes) -> None:
        self._data = data

    def copy_to(self, descriptor: int) -> None:
        write_all(descriptor, self._data)


class _TeeReader(TarReader):
    """Writes a file's data to the archive while the extractor writes it to the disk."""

    def __init__(
        self, chunks: Iterator[bytes | memoryview], target_entry: TarEntry, archive: TreeWriter
    ) -> None:
        self._data = chunks
        self._target_entry = target_entry
        self._archive = archive
        self._descriptor = -1

    def copy_to(self, descriptor: int) -> None:
        """Write the file's content both to `descriptor` and to the archive."""
        self._descriptor = descriptor
        self._archive.add_entry(self._target_entry, self)

    def read(self, size: int = CHUNK) -> memoryview:
        """Return the file's next chunk, after also writing the chunk to the disk."""
        chunk = memoryview(next(self._data, b""))  # at most CHUNK bytes, the requested size
        write_all(self._descriptor, chunk)
        return chunk
