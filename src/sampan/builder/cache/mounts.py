"""The directories of `RUN --mount=type=cache`: they outlive builds, and no image holds them.

    <root>/<key>/record.json    the id as written; the file's time is that of the last use
    <root>/<key>/0              the cache; 1, 2, ... are copies of parallel `private` writers
    <root>/.new-*  .old-*       being filled or removed; a restart deletes them

`key` is a hash of namespace, id and origin, so an id is never used as a path. A directory gets its
initial content, owner and mode before it is renamed into place. Holders are tracked only in memory,
because steps do not outlive the daemon. All methods except `clean` run on the event loop.
"""

import asyncio
import hashlib
import os
import re
import shutil
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

import msgspec

from sampan.builder.dockerfile.run_mounts import Sharing
from sampan.lib.atomicfile import write_atomic
from sampan.lib.concurrency.cleanup import run_shielded
from sampan.lib.concurrency.workers import Workers
from sampan.store.disk import measure_allocated

_RECORD = "record.json"
_KEY = re.compile(r"[0-9a-f]{64}")
_NEW = ".new-"
_OLD = ".old-"

Fill = Callable[[Path], None]


class _Record(msgspec.Struct, frozen=True):
    id: str
    created_ns: int


class CacheFolder(msgspec.Struct, frozen=True):
    """A cache mount with all its copies, or a context's copy. `id` is the client's name for it."""

    key: str
    id: str
    size_bytes: int
    created_ns: int
    last_used_ns: int
    in_use: bool


class CacheMountSpec(msgspec.Struct, frozen=True, kw_only=True):
    """A step's cache mount request.

    `origin` identifies the initial content. `owner` and `mode` apply only on creation.
    """

    id: str
    namespace: str = ""
    origin: str = ""
    sharing: Sharing = Sharing.SHARED
    owner: tuple[int, int] = (0, 0)
    mode: int = 0o755

    @property
    def key(self) -> str:
        """Return the hash of namespace, id and origin that identifies this cache mount."""
        parts = (self.namespace, self.id, self.origin)
        return hashlib.sha256(msgspec.json.encode(parts)).hexdigest()


class CacheMounts:
    """The caches below `root`, and the steps that hold them."""

    def __init__(self, root: Path, workers: Workers) -> None:
        self._root = root
        self._workers = workers
        self._held: dict[str, dict[int, list[Sharing]]] = {}
        self._removing: set[str] = set()
        self._changed = asyncio.Condition()

    def clean(self) -> None:
        """Remove partially created or deleted caches left by a daemon crash. Blocks."""
        self._root.mkdir(parents=True, exist_ok=True, mode=0o700)
        for path in self._root.iterdir():
            if path.name.startswith((_NEW, _OLD)) or not (path / _RECORD).exists():
                shutil.rmtree(path, ignore_errors=True)

    @asynccontextmanager
    async def acquire(self, wish: CacheMountSpec, fill: Fill | None = None) -> AsyncIterator[Path]:
        """Hold a cache's directory for a step; wait while it is locked or being removed.

        `fill` writes the initial content of a new cache, and may block.
        """
        key = wish.key
        number = await self._take(wish)
        try:
            yield await self._workers.run(self._ensure_copy, wish, number, fill)
        finally:
            await run_shielded(
                lambda: self._give_back(key, number, wish.sharing), what="cache mount"
            )

    async def list(self) -> Sequence[CacheFolder]:
        """Return all cache mounts; slow, because it measures their disk usage."""
        in_use = frozenset(self._held)
        return await self._workers.run(self._list, in_use)

    async def remove(self, keys: Sequence[str]) -> int:
        """Remove the caches, skipping those in use, and return the freed bytes."""
        freed = 0
        for key in keys:
            if key in self._held or key in self._removing:
                continue
            self._removing.add(key)
            try:
                freed += await self._workers.run(self._remove, key)
            finally:
                self._removing.discard(key)
                async with self._changed:
                    self._changed.notify_all()
        return freed

    # --- holders ----------------------------------------------------------------------------

    async def _take(self, wish: CacheMountSpec) -> int:
        """Wait for a usable instance of the cache, hold it, and return its number."""
        async with self._changed:
            while (number := self._find_free(wish)) is None:
                await self._changed.wait()
            self._held.setdefault(wish.key, {}).setdefault(number, []).append(wish.sharing)
            return number

    def _find_free(self, wish: CacheMountSpec) -> int | None:
        """Return the number of the copy to use, or None if the step has to wait."""
        if wish.key in self._removing:
            return None
        held = self._held.get(wish.key, {})
        if wish.sharing is Sharing.LOCKED:
            return 0 if 0 not in held else None
        number = 0
        while number in held and not (
            wish.sharing is Sharing.SHARED and held[number][0] is Sharing.SHARED
        ):
            if wish.sharing is Sharing.SHARED and held[number][0] is Sharing.LOCKED:
                return None
            number += 1
        return number

    async def _give_back(self, key: str, number: int, sharing: Sharing) -> None:
        """Release a hold on instance `number` of a cache, and wake the waiting steps."""
        async with self._changed:
            held = self._held[key]
            held[number].remove(sharing)
            if not held[number]:
                del held[number]
            if not held:
                del self._held[key]
            self._changed.notify_all()

    # --- on disk ----------------------------------------------------------------------------

    def _ensure_copy(self, wish: CacheMountSpec, number: int, fill: Fill | None) -> Path:
        """Return the directory of a cache's copy, creating it if needed, and record the use."""
        folder = self._root / wish.key
        path = folder / str(number)
        record = folder / _RECORD
        if not record.exists():
            folder.mkdir(parents=True, exist_ok=True, mode=0o700)
            body = _Record(wish.id, created_ns=time.time_ns())
            write_atomic(record, msgspec.json.encode(body))
        os.utime(record)
        if not path.exists():
            self._make(path, wish, fill)
        return path

    def _make(self, path: Path, wish: CacheMountSpec, fill: Fill | None) -> None:
        """Create a cache directory atomically, with the initial content from `fill`."""
        new = Path(tempfile.mkdtemp(prefix=_NEW, dir=self._root))
        try:
            if fill is not None:
                fill(new)
            os.chown(new, *wish.owner)
            new.chmod(wish.mode)
            try:
                new.rename(path)
            except OSError:  # a concurrent step created the shared cache and may have written to it
                if not path.exists():
                    raise
        finally:
            shutil.rmtree(new, ignore_errors=True)

    def _list(self, in_use: frozenset[str]) -> Sequence[CacheFolder]:
        """Describe the caches on disk; `in_use` has the keys of the held caches."""
        mounts = []
        for folder in sorted(self._root.iterdir()) if self._root.exists() else ():
            try:
                record_file = folder / _RECORD
                record = msgspec.json.decode(record_file.read_bytes(), type=_Record)
                used_ns = record_file.stat().st_mtime_ns
            except (OSError, msgspec.DecodeError):
                continue
            key = folder.name
            size = measure_allocated(folder, below_only=True)
            mounts += [CacheFolder(key, record.id, size, record.created_ns, used_ns, key in in_use)]
        return mounts

    def _remove(self, key: str) -> int:
        """Delete a cache's directory and return the number of bytes freed."""
        folder = self._root / key
        if not _KEY.fullmatch(key) or not folder.is_dir():
            return 0
        size_bytes = measure_allocated(folder, below_only=True)
        old = Path(tempfile.mkdtemp(prefix=_OLD, dir=self._root))
        # Rename first, so that a crash can't leave a half-deleted cache under its key.
        folder.rename(old / key)
        shutil.rmtree(old, ignore_errors=True)
        return size_bytes
