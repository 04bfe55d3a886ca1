"""The directories of `RUN --mount=type=cache`: they outlive builds, and no image holds them.

    <root>/<key>/record.json    the id as written; the file's time is that of the last use
    <root>/<key>/0              the cache; 1, 2, ... are copies of parallel `private` writers
    <root>/.new-*  .old-*       being filled or removed; a restart deletes them

`key` is a hash of namespace, id and origin, so an id is never used as a path. A directory gets its
initial content, owner and mode before it is renamed into place. Holders are tracked only in memory,
because steps do not outlive the daemon. All methods except `remove_leftovers` run on the event
loop.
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

_RECORD_FILE = "record.json"
_KEY_PATTERN = re.compile(r"[0-9a-f]{64}")
_NEW_PREFIX = ".new-"
_OLD_PREFIX = ".old-"

Fill = Callable[[Path], None]


class _Record(msgspec.Struct, frozen=True):
    id: str
    created_ns: int


class CacheDirectory(msgspec.Struct, frozen=True):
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
        self._holders: dict[str, dict[int, list[Sharing]]] = {}
        self._removing: set[str] = set()
        self._changed = asyncio.Condition()

    def remove_leftovers(self) -> None:
        """Create the root, and remove caches that are half-created, half-deleted or have no record.

        Blocks.
        """
        self._root.mkdir(parents=True, exist_ok=True, mode=0o700)
        for path in self._root.iterdir():
            if (
                path.name.startswith((_NEW_PREFIX, _OLD_PREFIX))
                or not (path / _RECORD_FILE).exists()
            ):
                shutil.rmtree(path, ignore_errors=True)

    @asynccontextmanager
    async def acquire(self, spec: CacheMountSpec, fill: Fill | None = None) -> AsyncIterator[Path]:
        """Yield a cache's directory for a step, creating it if needed, and record the use.

        Waits while the cache is locked or being removed. `fill` writes the initial content of a new
        cache, and may block.
        """
        key = spec.key
        number = await self._acquire_copy(spec)
        try:
            yield await self._workers.run(self._ensure_copy, spec, number, fill)
        finally:
            await run_shielded(
                lambda: self._release_copy(key, number, spec.sharing), what="cache mount"
            )

    async def list(self) -> Sequence[CacheDirectory]:
        """Return all cache mounts; slow, because it measures their disk usage."""
        in_use = frozenset(self._holders)
        return await self._workers.run(self._list, in_use)

    async def remove(self, keys: Sequence[str]) -> int:
        """Remove the caches, skipping those in use, and return the freed bytes."""
        freed = 0
        for key in keys:
            if key in self._holders or key in self._removing:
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

    async def _acquire_copy(self, spec: CacheMountSpec) -> int:
        """Wait for a usable instance of the cache, hold it, and return its number."""
        async with self._changed:
            while (number := self._find_free_copy(spec)) is None:
                await self._changed.wait()
            self._holders.setdefault(spec.key, {}).setdefault(number, []).append(spec.sharing)
            return number

    def _find_free_copy(self, spec: CacheMountSpec) -> int | None:
        """Return the number of the copy to use, or None if the step has to wait.

        `locked` waits until copy 0 is free. `private` takes the first free copy. `shared` takes the
        first free or shared copy, but waits at a locked one. All wait during a removal.
        """
        if spec.key in self._removing:
            return None
        holders = self._holders.get(spec.key, {})
        if spec.sharing is Sharing.LOCKED:
            return 0 if 0 not in holders else None
        number = 0
        while number in holders and not (
            spec.sharing is Sharing.SHARED and holders[number][0] is Sharing.SHARED
        ):
            if spec.sharing is Sharing.SHARED and holders[number][0] is Sharing.LOCKED:
                return None
            number += 1
        return number

    async def _release_copy(self, key: str, number: int, sharing: Sharing) -> None:
        """Release a hold on instance `number` of a cache, and wake the waiting steps."""
        async with self._changed:
            holders = self._holders[key]
            holders[number].remove(sharing)
            if not holders[number]:
                del holders[number]
            if not holders:
                del self._holders[key]
            self._changed.notify_all()

    # --- on disk ----------------------------------------------------------------------------

    def _ensure_copy(self, spec: CacheMountSpec, number: int, fill: Fill | None) -> Path:
        """Return the directory of a cache's copy, creating it if needed, and record the use."""
        directory = self._root / spec.key
        path = directory / str(number)
        record = directory / _RECORD_FILE
        if not record.exists():
            directory.mkdir(parents=True, exist_ok=True, mode=0o700)
            body = _Record(spec.id, created_ns=time.time_ns())
            write_atomic(record, msgspec.json.encode(body))
        os.utime(record)
        if not path.exists():
            self._create_copy(path, spec, fill)
        return path

    def _create_copy(self, path: Path, spec: CacheMountSpec, fill: Fill | None) -> None:
        """Create a cache directory atomically, with the spec's owner and mode.

        `fill` writes the initial content. If a concurrent step has created the directory and
        written to it, that directory is retained.
        """
        staging = Path(tempfile.mkdtemp(prefix=_NEW_PREFIX, dir=self._root))
        try:
            if fill is not None:
                fill(staging)
            os.chown(staging, *spec.owner)
            staging.chmod(spec.mode)
            try:
                staging.rename(path)
            except OSError:  # a concurrent step created the shared cache and may have written to it
                if not path.exists():
                    raise
        finally:
            shutil.rmtree(staging, ignore_errors=True)

    def _list(self, in_use: frozenset[str]) -> Sequence[CacheDirectory]:
        """Describe the caches with a readable record; `in_use` has the keys of the held ones."""
        mounts = []
        for directory in sorted(self._root.iterdir()) if self._root.exists() else ():
            try:
                record_file = directory / _RECORD_FILE
                record = msgspec.json.decode(record_file.read_bytes(), type=_Record)
                used_ns = record_file.stat().st_mtime_ns
            except (OSError, msgspec.DecodeError):
                continue
            key = directory.name
            size = measure_allocated(directory, below_only=True)
            mounts += [
                CacheDirectory(key, record.id, size, record.created_ns, used_ns, key in in_use)
            ]
        return mounts

    def _remove(self, key: str) -> int:
        """Delete a cache's directory and return the bytes freed; 0 for a bad or unknown key."""
        directory = self._root / key
        if not _KEY_PATTERN.fullmatch(key) or not directory.is_dir():
            return 0
        size_bytes = measure_allocated(directory, below_only=True)
        staging = Path(tempfile.mkdtemp(prefix=_OLD_PREFIX, dir=self._root))
        # Rename first, so that a crash can't leave a half-deleted cache under its key.
        directory.rename(staging / key)
        shutil.rmtree(staging, ignore_errors=True)
        return size_bytes
