"""Cached copies of client directories, so that a rebuild transfers only changed files.

    <root>/<key>/files     concatenated file contents, with holes where old files were
    <root>/<key>/index     each file's announced metadata, and the offset of its content

A client announces each file with its `stat` metadata (size, times, mode). If the metadata is
unchanged, the content is not requested. A build may select only part of the directory; the latest
few selections are retained, and files in none of them are dropped.

The copies are only an optimization and are never synced to disk, so a copy from a previous boot is
not trusted. Concurrent builds of a directory share its copy. The copy stays in memory for a minute,
along with everything computed about its unchanged files.
"""

import asyncio
import hashlib
import logging
import os
import re
import shutil
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

import msgspec
from msgspec import field

from sampan.builder.cache.mounts import CacheDirectory
from sampan.builder.files.context import ContextTree, SpooledFile
from sampan.lib.atomicfile import write_atomic
from sampan.lib.concurrency.cleanup import run_shielded
from sampan.lib.concurrency.workers import Workers
from sampan.lib.structs import BaseComponent
from sampan.lib.tar.reader import TarEntry, TarKind
from sampan.linux.libc import punch_hole

_FORMAT_VERSION = 1
_MAX_SELECTIONS = 4
_MEMORY_RETENTION_S = 60.0
_SPOOL_FILE = "files"
_INDEX_FILE = "index"
_KEY_PATTERN = re.compile(r"[0-9a-f]{64}")
_BOOT_ID = Path("/proc/sys/kernel/random/boot_id")

log = logging.getLogger(__name__)


class CopiedFile(msgspec.Struct, frozen=True, gc=False):
    """One announced file; `blob` is None if it has no content of its own."""

    entry: TarEntry
    blob: SpooledFile | None = None


class _StoredFile(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A copied file as it is stored, with the bytes of its announcement."""

    # The file's `stat` message as the client announced it; the cache key.
    stat_message: bytes
    kind: str
    name: str
    mode: int
    size_bytes: int
    mtime_ns: int
    link: str
    device: tuple[int, int]
    xattrs: dict[str, bytes]
    offset: int
    digest: str

    def to_copied_file(self) -> CopiedFile:
        """Convert this stored record back to a CopiedFile."""
        entry = TarEntry(
            name=self.name,
            kind=TarKind[self.kind],
            mode=self.mode,
            size_bytes=self.size_bytes,
            mtime_ns=self.mtime_ns,
            link=self.link,
            device=self.device,
            xattrs=self.xattrs,
        )
        return CopiedFile(entry, SpooledFile(self.offset, self.digest) if self.digest else None)


def _encode_file(announcement: bytes, copied: CopiedFile) -> _StoredFile:
    """Convert a copied file and the client's announcement of it to a stored record."""
    entry = copied.entry
    blob = copied.blob or SpooledFile(0, "")
    return _StoredFile(
        stat_message=announcement,
        kind=entry.kind.name,
        name=entry.name,
        mode=entry.mode,
        size_bytes=entry.size_bytes,
        mtime_ns=entry.mtime_ns,
        link=entry.link,
        device=entry.device,
        xattrs=entry.xattrs,
        offset=blob.offset,
        digest=blob.digest,
    )


class _Index(msgspec.Struct, frozen=True, array_like=True):
    """The on-disk index of a copy; `selections` refer to `files` by index.

    `format` is the format version, `boot` the kernel's boot ID, and `title` the display name.
    """

    format: int
    boot: str
    title: str
    files: list[_StoredFile]
    selections: dict[str, list[int]]


Selections = dict[str, list[bytes]]  # announcements, in order


class ContextCopy(BaseComponent, kw_only=True):
    """The cached copy of one directory. Close it when nothing reads from it any more.

    `files` is keyed by announcement. `spool_end` is the offset for new content.
    """

    store: "ContextCopies"
    directory: Path
    title: str
    descriptor: int
    spool_end: int = 0
    files: dict[bytes, CopiedFile] = field(default_factory=dict)
    selections: Selections = field(default_factory=dict)
    trees: dict[str, ContextTree] = field(default_factory=dict)  # by selection
    ref_count: int = 0
    expiry: asyncio.TimerHandle | None = None

    def reserve(self, size_bytes: int) -> int:
        """Reserve space for a file's content, and return its offset."""
        offset, self.spool_end = self.spool_end, self.spool_end + size_bytes
        return offset

    async def save(self, selection: str, copied_files: Mapping[bytes, CopiedFile | None]) -> None:
        """Store the files that a build has fetched, skipping those that are None."""
        await self.store.save(self, selection, copied_files)

    def close(self) -> None:
        """Release one reference; the copy stays in memory for a minute after the last."""
        self.store.close(self)

    def update_selection(
        self, selection: str, copied_files: Mapping[bytes, CopiedFile | None]
    ) -> bool:
        """Replace the files of a selection, in memory; return whether anything changed.

        A change drops the selection's cached tree, all but the four latest selections, and the
        files that no selection uses. Files that are None are omitted.
        """
        file_keys = list(copied_files)
        if self.selections.get(selection) == file_keys:
            return False
        self.trees.pop(selection, None)
        files = {file_key: file for file_key, file in copied_files.items() if file is not None}
        file_keys = list(files)
        self.selections.pop(selection, None)
        self.selections[selection] = file_keys  # most recent last
        for old in list(self.selections)[:-_MAX_SELECTIONS]:
            del self.selections[old]
            self.trees.pop(old, None)
        self.files.update(files)
        referenced = {file_key for keys in self.selections.values() for file_key in keys}
        self.files = {
            file_key: file for file_key, file in self.files.items() if file_key in referenced
        }
        return True


class ContextCopies:
    """The copies below `root`. All methods but `remove_stale` run on the event loop."""

    def __init__(self, root: Path, workers: Workers) -> None:
        self._root = root
        self._workers = workers
        self._open_copies: dict[str, ContextCopy] = {}
        self._open_lock = asyncio.Lock()
        self._boot_id = _BOOT_ID.read_text().strip()

    def remove_stale(self) -> None:
        """Create the root if missing; remove copies of earlier boots and unreadable ones.

        Blocks.
        """
        self._root.mkdir(parents=True, exist_ok=True, mode=0o700)
        for directory in self._root.iterdir():
            if self._read_index(directory) is None:
                shutil.rmtree(directory, ignore_errors=True)

    async def open(self, owner: Sequence[str], title: str) -> ContextCopy:
        """Open or create the copy of the directory identified by `owner`; the caller closes it."""
        key = hashlib.sha256(msgspec.json.encode(owner)).hexdigest()
        async with self._open_lock:
            copy = self._open_copies.get(key)
            if copy is None:
                copy = await self._open_new(key, title)
            if copy.expiry is not None:
                copy.expiry.cancel()
                copy.expiry = None
            copy.ref_count += 1
            return copy

    async def _open_new(self, key: str, title: str) -> ContextCopy:
        """Load or create the copy of a context directory, and register it as open."""
        loaded: list[ContextCopy] = []
        try:
            await self._workers.run(lambda: loaded.append(self._load(self._root / key, title)))
        except asyncio.CancelledError:  # the worker may have opened the copy already
            for copy in loaded:
                os.close(copy.descriptor)
            raise
        self._open_copies[key] = loaded[0]
        return loaded[0]

    def close(self, copy: ContextCopy) -> None:
        """Release a copy; it stays in memory for a minute after its last user."""
        copy.ref_count -= 1
        if not copy.ref_count:
            loop = asyncio.get_running_loop()
            copy.expiry = loop.call_later(_MEMORY_RETENTION_S, self._evict, copy)

    def _evict(self, copy: ContextCopy) -> None:
        """Close an open copy and drop it from memory; its files remain on disk."""
        del self._open_copies[copy.directory.name]
        os.close(copy.descriptor)

    async def save(
        self, copy: ContextCopy, selection: str, copied_files: Mapping[bytes, CopiedFile | None]
    ) -> None:
        """Merge a transfer's files into the copy, and save its index if anything changed.

        Otherwise only the last-used time is updated. If no other build uses the copy and no file is
        None, the space of dropped files is freed. Cancellation does not interrupt the write.
        """
        index = copy.directory / _INDEX_FILE
        if not copy.update_selection(selection, copied_files):
            await self._workers.run(_touch, index)
            return
        # Free space only if no other build may be reading old content, and this build has no
        # content outside the index.
        can_free = copy.ref_count == 1 and None not in copied_files.values()
        files = copy.files
        selections = copy.selections
        save = partial(
            self._write_index,
            copy,
            dict(files),
            dict(selections),
            end=copy.spool_end if can_free else 0,
        )
        await run_shielded(lambda: self._workers.run(save), what="context's copy")

    async def list(self) -> Sequence[CacheDirectory]:
        """Describe the copies on disk, with their allocated size and whether a build uses them."""
        in_use = frozenset(key for key, copy in self._open_copies.items() if copy.ref_count)
        return await self._workers.run(self._list, in_use)

    async def remove(self, keys: Sequence[str]) -> int:
        """Remove the copies, skipping those in use, and return the number removed.

        Malformed keys are skipped. A well-formed key counts even if it has no copy.
        """
        async with self._open_lock:
            used = {key for key, copy in self._open_copies.items() if copy.ref_count}
            unused = [key for key in keys if key not in used and _KEY_PATTERN.fullmatch(key)]
            for key in unused:
                copy = self._open_copies.get(key)
                if copy is not None and copy.expiry is not None:
                    copy.expiry.cancel()
                    self._evict(copy)
                await self._workers.run(shutil.rmtree, self._root / key, ignore_errors=True)
            return len(unused)

    # --- in a worker ------------------------------------------------------------------------

    def _load(self, directory: Path, title: str) -> ContextCopy:
        """Open the copy in `directory`; start an empty copy if it has no valid index."""
        index = self._read_index(directory)
        if index is None:
            shutil.rmtree(directory, ignore_errors=True)
            directory.mkdir(parents=True, mode=0o700)
        flags = os.O_RDWR | os.O_CREAT | os.O_CLOEXEC
        descriptor = os.open(directory / _SPOOL_FILE, flags, 0o600)
        copy = ContextCopy(store=self, directory=directory, title=title, descriptor=descriptor)
        if index is not None:
            copy.spool_end = os.fstat(copy.descriptor).st_size
            copy.files = {file.stat_message: file.to_copied_file() for file in index.files}
            copy.selections = {
                name: [index.files[position].stat_message for position in positions]
                for name, positions in index.selections.items()
            }
        return copy

    def _read_index(self, directory: Path) -> _Index | None:
        """Read a copy's index; return None if unreadable or of another format or boot."""
        try:
            index = msgspec.msgpack.decode((directory / _INDEX_FILE).read_bytes(), type=_Index)
        except (OSError, msgspec.DecodeError):
            return None
        return index if (index.format, index.boot) == (_FORMAT_VERSION, self._boot_id) else None

    def _write_index(
        self,
        copy: ContextCopy,
        files: dict[bytes, CopiedFile],
        selections: Selections,
        *,
        end: int,
    ) -> None:
        """Write the index and free unused space up to offset `end`; I/O errors are only logged."""
        positions = {file_key: position for position, file_key in enumerate(files)}
        index = _Index(
            format=_FORMAT_VERSION,
            boot=self._boot_id,
            title=copy.title,
            files=[
                _encode_file(announced, copied_file) for announced, copied_file in files.items()
            ],
            selections={
                name: [positions[part] for part in announced]
                for name, announced in selections.items()
            },
        )
        try:
            write_atomic(copy.directory / _INDEX_FILE, msgspec.msgpack.encode(index), durable=False)
            _punch_unused(copy.descriptor, files, end)
        except OSError as error:  # the build continues without the copy
            log.warning("the copy of a build context is not kept: %s", error)

    def _list(self, in_use: frozenset[str]) -> Sequence[CacheDirectory]:
        """Describe the copies on disk; `in_use` has the keys of those that builds use.

        Sizes are allocated bytes. A copy whose files are missing is skipped.
        """
        copies = []
        for directory in sorted(self._root.iterdir()) if self._root.exists() else ():
            index = self._read_index(directory)
            with suppress(OSError):
                spool_stat = (directory / _SPOOL_FILE).stat()
                index_stat = (directory / _INDEX_FILE).stat()
                copies.append(
                    CacheDirectory(
                        key=directory.name,
                        id=index.title if index is not None else "",
                        size_bytes=(spool_stat.st_blocks + index_stat.st_blocks) * 512,
                        created_ns=spool_stat.st_ctime_ns,
                        last_used_ns=index_stat.st_mtime_ns,
                        in_use=directory.name in in_use,
                    )
                )
        return copies


def _touch(path: Path) -> None:
    """Set the file's times to now; ignore a missing file."""
    with suppress(FileNotFoundError):  # pruned concurrently
        os.utime(path)


def _punch_unused(descriptor: int, files: dict[bytes, CopiedFile], end: int) -> None:
    """Punch holes in the spool's unreferenced ranges up to offset `end`. Raises OSError."""
    used = [(file.blob.offset, file.entry.size_bytes) for file in files.values() if file.blob]
    position = 0
    for offset, size_bytes in sorted([*used, (end, 0)]):
        if position < offset <= end:
            punch_hole(descriptor, position, offset - position)
        position = max(position, offset + size_bytes)
