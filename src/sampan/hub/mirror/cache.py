"""The pull-through cache on disk, separate from the hub's own images.

    ROOT/mirror/blobs/sha256/ab/abcdef...   layers, configs, manifests; mtime is the last use
    ROOT/mirror/names/ab/abcdef...          hash of registry/name:tag -> digest, type, last check
    ROOT/mirror/staging/                    downloads in progress

Over the quota, or when disk space is low, the least recently used blobs are removed. Everything can
be fetched again, so unreadable files count as missing. All methods block.
"""

import hashlib
import logging
import os
import shutil
import tempfile
import threading
from contextlib import suppress
from pathlib import Path

import msgspec

from sampan.hub.storage.filesystem import FilesystemDriver
from sampan.hub.v2.disk_reserve import DiskFull, has_space
from sampan.hub.v2.names import compute_digest, get_algorithm
from sampan.lib.atomicfile import write_atomic
from sampan.lib.log import fields

log = logging.getLogger(__name__)

MIN_FREE_BYTES = 256 << 20  # disk space left free, because pushes have priority over the cache
EVICTION_TARGET_RATIO = 0.9  # evict down to this share of the quota, so not every download evicts


class CachedReference(msgspec.Struct, frozen=True):
    """The manifest that a tag or digest resolved to, and when the upstream was last checked."""

    digest: str
    media_type: str
    # When the upstream was last checked, in Unix time.
    checked_s: float = msgspec.field(name="asked_s")


class MirrorCacheStore:
    """The cache's files. `quota` is in bytes; 0: unlimited."""

    def __init__(self, root: Path, quota: int) -> None:
        """Create the cache directories, delete unfinished downloads and measure the cache."""
        self.root = root
        self.staging = root / "staging"
        shutil.rmtree(self.staging, ignore_errors=True)
        self.staging.mkdir(parents=True, mode=0o700)
        self.blobs = FilesystemDriver(root)
        self._names = root / "names"
        self._names.mkdir(exist_ok=True, mode=0o700)
        self._quota = quota
        self._lock = threading.Lock()
        self._size = sum(blob.size for blob in self.blobs.list())

    def find(self, name: str) -> tuple[CachedReference, bytes] | None:
        """Return a cached manifest and mark it as used; None if it is missing or damaged."""
        try:
            cached = msgspec.json.decode(self._locate_name(name).read_bytes(), type=CachedReference)
            payload = self._locate_blob(cached.digest).read_bytes()
        except (OSError, msgspec.MsgspecError):
            return None
        if compute_digest(payload, get_algorithm(cached.digest)) != cached.digest:
            return None
        self.touch(cached.digest)
        return cached, payload

    def keep(self, name: str, cached: CachedReference, payload: bytes | None = None) -> None:
        """Cache a resolved reference, and its manifest if `payload` is given.

        Storing a manifest may evict old blobs, and raises DiskFull if the disk has no space.
        """
        if payload is not None:
            self.ensure_space(len(payload))
            descriptor, path = tempfile.mkstemp(dir=self.staging)
            with os.fdopen(descriptor, "wb") as out:
                out.write(payload)
            self.put(cached.digest, Path(path))
        name_path = self._locate_name(name)
        name_path.parent.mkdir(exist_ok=True, mode=0o700)
        write_atomic(name_path, msgspec.json.encode(cached), durable=False)

    def put(self, digest: str, staged: Path) -> None:
        """Move a staged, verified file into the cache and count its size. Does not evict."""
        size = staged.stat().st_size
        with self._lock:
            before = self.blobs.find_size(digest) or 0
            self.blobs.put(digest, staged)
            self._size += size - before

    def find_size(self, digest: str) -> int | None:
        """Return a cached blob's size and mark it as used; None if it is missing."""
        size = self.blobs.find_size(digest)
        if size is not None:
            self.touch(digest)
        return size

    def touch(self, digest: str) -> None:
        """Mark the cached blob as just used, so that it is evicted last."""
        with suppress(FileNotFoundError):  # evicted concurrently
            os.utime(self._locate_blob(digest))

    def ensure_space(self, extra_bytes: int) -> None:
        """Evict old blobs to make room for `extra_bytes`.

        Raises DiskFull only if the disk has no room; the quota alone never causes an error.
        """
        self.evict_if_needed(extra_bytes)
        if not has_space(self.root, extra_bytes):
            raise DiskFull

    def evict_if_needed(self, extra_bytes: int = 0) -> None:
        """Evict the least recently used blobs unless `extra_bytes` bytes still fit in the cache."""
        with self._lock:
            if not self._has_space_for(extra_bytes, 1.0):
                self._evict_oldest(extra_bytes)

    def _has_space_for(self, extra_bytes: int, ratio: float) -> bool:
        """Return whether `extra_bytes` fit within `ratio` of the quota and leave MIN_FREE_BYTES."""
        within_quota = not self._quota or self._size + extra_bytes <= self._quota * ratio
        return within_quota and has_space(self.root, extra_bytes + MIN_FREE_BYTES)

    def _evict_oldest(self, extra_bytes: int) -> None:
        """Evict the least recently used blobs until `extra_bytes` fit within 90% of the quota.

        The disk must also have room. Then deletes unreadable and dangling names, and logs the bytes
        freed.
        """
        before = self._size
        for blob in sorted(self.blobs.list(), key=lambda blob: blob.modified_ns):
            if self._has_space_for(extra_bytes, EVICTION_TARGET_RATIO):
                break
            self.blobs.remove(blob.digest)
            self._size -= blob.size
        for name_path in self._names.glob("*/*"):
            try:
                cached = msgspec.json.decode(name_path.read_bytes(), type=CachedReference)
                has_blob = self.blobs.find_size(cached.digest) is not None
            except (OSError, msgspec.MsgspecError):
                has_blob = False
            if not has_blob:
                name_path.unlink(missing_ok=True)
        if self._size < before:
            log.info(fields("mirrored images removed", size_bytes=before - self._size))

    def _locate_name(self, name: str) -> Path:
        """Return the path of the file that holds the cached reference `name`."""
        hashed = hashlib.sha256(name.encode()).hexdigest()
        return self._names / hashed[:2] / hashed

    def _locate_blob(self, digest: str) -> Path:
        path = self.blobs.local_path(digest)
        assert path is not None
        return path
