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

from sampan.builder.cache.mounts import CacheFolder
from sampan.builder.files.context import ContextTree, SpooledFile
from sampan.lib.atomicfile import write_atomic
from sampan.lib.concurrency.cleanup import run_shielded
from sampan.lib.concurrency.workers import Workers
from sampan.lib.structs import Collaborator
from sampan.lib.tar.reader import TarEntry, TarKind
from sampan.linux.libc import punch_hole

_FORMAT = 1
_SELECTIONS = 4
_IN_MEMORY_S = 60.0
_FILES = "files"
_INDEX = "index"
_KEY = re.compile(r"[0-9a-f]{64}")
_BOOT_ID = Path("/proc/sys/kernel/random/boot_id")

log = logging.getLogger(__name__)


class CopiedFile(msgspec.Struct, frozen=True, gc=False):
    """One announced file; `blob` is None if it has no content of its own."""

    entry: TarEntry
    blob: SpooledFile | None = None


class _File(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A copied file as it is stored, with the bytes of its announcement."""

    said: bytes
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

    def copied(self) -> CopiedFile:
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


def _encode_file(said: bytes, copied: CopiedFile) -> _File:
    """Convert a copied file and the client's announcement of it to a stored record."""
    entry = copied.entry
    blob = copied.blob or SpooledFile(0, "")
    return _File(
        said=said,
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
    """The on-disk index of a copy; `selections` refer to `files` by index."""

    format: int
    boot: str
    title: str
    files: list[_File]
    selections: dict[str, list[int]]


Selections = dict[str, list[bytes]]  # announcements, in order


class ContextCopy(Collaborator, kw_only=True):
    """The cached copy of one directory. Close it when nothing reads from it any more.

    `files` is keyed by announcement. `spool_end` is the offset for new content.
    """

    store: "ContextCopies"
    folder: Path
    title: str
    descriptor: int
    end: int = 0
    files: dict[bytes, CopiedFile] = field(default_factory=dict)
    selections: Selections = field(default_factory=dict)
    trees: dict[str, ContextTree] = field(default_factory=dict)  # by selection
    users: int = 0
    expiry: asyncio.TimerHandle | None = None

    def place(self, size_bytes: int) -> int:
        """Reserve space for a file's content, and return its offset."""
        offset, self.end = self.end, self.end + size_bytes
        return offset

    async def keep(self, selection: str, copied_files: Mapping[bytes, CopiedFile | None]) -> None:
        """Store the files that a build has fetched, skipping those that are None."""
        await self.store.keep(self, selection, copied_files)

    def close(self) -> None:
        self.store.close(self)

    def take(self, selection: str, copied_files: Mapping[bytes, CopiedFile | None]) -> bool:
        """Replace the files of a selection, in memory; return whether anything changed."""
        said = list(copied_files)
        if self.selections.get(selection) == said:
            return False
        self.trees.pop(selection, None)
        files = {file_key: file for file_key, file in copied_files.items() if file is not None}
        said = list(files)
        self.selections.pop(selection, None)
        self.selections[selection] = said  # most recent last
        for old in list(self.selections)[:-_SELECTIONS]:
            del self.selections[old]
            self.trees.pop(old, None)
        self.files.update(files)
        named = {file_key for listed in self.selections.values() for file_key in listed}
        self.files = {file_key: file for file_key, file in self.files.items() if file_key in named}
        return True


class ContextCopies:
    """The copies below `root`. All methods but `clean` run on the event loop."""

    def __init__(self, root: Path, workers: Workers) -> None:
        self._root = root
        self._workers = workers
        self._open: dict[str, ContextCopy] = {}
        self._opening = asyncio.Lock()
        self._boot = _BOOT_ID.read_text().strip()

    def clean(self) -> None:
        """Remove the copies of earlier boots and unreadable ones. Blocks."""
        self._root.mkdir(parents=True, exist_ok=True, mode=0o700)
        for folder in self._root.iterdir():
            if self._read(folder) is None:
                shutil.rmtree(folder, ignore_errors=True)

    async def open(self, owner: Sequence[str], title: str) -> ContextCopy:
        """Open or create the copy of the directory identified by `owner`; the caller closes it."""
        key = hashlib.sha256(msgspec.json.encode(owner)).hexdigest()
        async with self._opening:
            copy = self._open.get(key)
            if copy is None:
                copy = await self._open_new(key, title)
            if copy.expiry is not None:
                copy.expiry.cancel()
                copy.expiry = None
            copy.users += 1
            return copy

    async def _open_new(self, key: str, title: str) -> ContextCopy:
        """Load or create the copy of a context directory, and register it as open."""
        made: list[ContextCopy] = []
        try:
            await self._workers.run(lambda: made.append(self._load(self._root / key, title)))
        except asyncio.CancelledError:  # the worker may have opened the copy already
            for copy in made:
                os.close(copy.descriptor)
            raise
        self._open[key] = made[0]
        return made[0]

    def close(self, copy: ContextCopy) -> None:
        """Release a copy; it stays in memory for a minute after its last user."""
        copy.users -= 1
        if not copy.users:
            loop = asyncio.get_running_loop()
            copy.expiry = loop.call_later(_IN_MEMORY_S, self._drop, copy)

    def _drop(self, copy: ContextCopy) -> None:
        """Close an open copy and drop it from memory; its files remain on disk."""
        del self._open[copy.folder.name]
        os.close(copy.descriptor)

    async def keep(
        self, copy: ContextCopy, selection: str, copied_files: Mapping[bytes, CopiedFile | None]
    ) -> None:
        """Merge a transfer's files into the copy, and save its index if anything changed."""
        index = copy.folder / _INDEX
        if not copy.take(selection, copied_files):
            await self._workers.run(_touch, index)
            return
        # Free space only if no other build may be reading old content, and this build has no
        # content outside the index.
        frees = copy.users == 1 and None not in copied_files.values()
        files = copy.files
        said = copy.selections
        save = partial(self._save, copy, dict(files), dict(said), end=copy.end if frees else 0)
        await run_shielded(lambda: self._workers.run(save), what="context's copy")

    async def list(self) -> Sequence[CacheFolder]:
        in_use = frozenset(key for key, copy in self._open.items() if copy.users)
        return await self._workers.run(self._list, in_use)

    async def remove(self, keys: Sequence[str]) -> int:
        """Remove the copies, skipping those in use, and return the number removed."""
        async with self._opening:
            used = {key for key, copy in self._open.items() if copy.users}
            free = [key for key in keys if key not in used and _KEY.fullmatch(key)]
            for key in free:
                copy = self._open.get(key)
                if copy is not None and copy.expiry is not None:
                    copy.expiry.cancel()
                    self._drop(copy)
                await self._workers.run(shutil.rmtree, self._root / key, ignore_errors=True)
            return len(free)

    # --- in a worker ------------------------------------------------------------------------

    def _load(self, folder: Path, title: str) -> ContextCopy:
        """Open the copy in `folder`; start an empty copy if it has no valid index."""
        index = self._read(folder)
        if index is None:
            shutil.rmtree(folder, ignore_errors=True)
            folder.mkdir(parents=True, mode=0o700)
        flags = os.O_RDWR | os.O_CREAT | os.O_CLOEXEC
        descriptor = os.open(folder / _FILES, flags, 0o600)
        copy = ContextCopy(store=self, folder=folder, title=title, descriptor=descriptor)
        if index is not None:
            copy.end = os.fstat(copy.descriptor).st_size
            copy.files = {file.said: file.copied() for file in index.files}
            copy.selections = {
                name: [index.files[place].said for place in places]
                for name, places in index.selections.items()
            }
        return copy

    def _read(self, folder: Path) -> _Index | None:
        """Read a copy's index; return None if unreadable or of another format or boot."""
        try:
            index = msgspec.msgpack.decode((folder / _INDEX).read_bytes(), type=_Index)
        except (OSError, msgspec.DecodeError):
            return None
        return index if (index.format, index.boot) == (_FORMAT, self._boot) else None

    def _save(
        self,
        copy: ContextCopy,
        files: dict[bytes, CopiedFile],
        selections: Selections,
        *,
        end: int,
    ) -> None:
        """Write the index and free unused space up to offset `end`; I/O errors are only logged."""
        places = {file_key: place for place, file_key in enumerate(files)}
        index = _Index(
            format=_FORMAT,
            boot=self._boot,
            title=copy.title,
            files=[_encode_file(said, copied_file) for said, copied_file in files.items()],
            selections={name: [places[part] for part in said] for name, said in selections.items()},
        )
        try:
            write_atomic(copy.folder / _INDEX, msgspec.msgpack.encode(index), durable=False)
            _free(copy.descriptor, files, end)
        except OSError as error:  # the build continues without the copy
            log.warning("the copy of a build context is not kept: %s", error)

    def _list(self, in_use: frozenset[str]) -> Sequence[CacheFolder]:
        """Describe the copies on disk; `in_use` has the keys of those that builds use."""
        copies = []
        for folder in sorted(self._root.iterdir()) if self._root.exists() else ():
            index = self._read(folder)
            with suppress(OSError):
                data, used = (folder / _FILES).stat(), (folder / _INDEX).stat()
                copies.append(
                    CacheFolder(
                        key=folder.name,
                        id=index.title if index is not None else "",
                        size_bytes=(data.st_blocks + used.st_blocks) * 512,
                        created_ns=data.st_ctime_ns,
                        last_used_ns=used.st_mtime_ns,
                        in_use=folder.name in in_use,
                    )
                )
        return copies


def _touch(path: Path) -> None:
    """Set the file's times to now; ignore a missing file."""
    with suppress(FileNotFoundError):  # pruned concurrently
        os.utime(path)


def _free(descriptor: int, files: dict[bytes, CopiedFile], end: int) -> None:
    """Punch holes in the unreferenced ranges of the spool, up to offset `end`."""
    used = [(file.blob.offset, file.entry.size_bytes) for file in files.values() if file.blob]
    at = 0
    for offset, size_bytes in sorted([*used, (end, 0)]):
        if at < offset <= end:
            punch_hole(descriptor, at, offset - at)
        at = max(at, offset + size_bytes)
