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
from sampan.hub.v2.disk_reserve import DiskFull, has_room
from sampan.hub.v2.names import compute_digest, get_algorithm
from sampan.lib.atomicfile import write_atomic
from sampan.lib.log import fields

log = logging.getLogger(__name__)

SPARE_BYTES = 256 << 20  # disk space left free, because pushes have priority over the cache
LEFT_SHARE = 0.9  # evict down to this share of the quota, so not every download evicts


class CachedReference(msgspec.Struct, frozen=True):
    """The manifest that a tag or digest resolved to, and when the upstream was last checked."""

    digest: str
    media_type: str
    asked_s: float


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
        self._changing = threading.Lock()
        self._size = sum(blob.size for blob in self.blobs.list())

    def find(self, name: str) -> tuple[CachedReference, bytes] | None:
        """Return a cached manifest and mark it as used; None if it is missing or damaged."""
        try:
            named = msgspec.json.decode(self._locate_name(name).read_bytes(), type=CachedReference)
            payload = self._locate_blob(named.digest).read_bytes()
        except (OSError, msgspec.MsgspecError):
            return None
        if compute_digest(payload, get_algorithm(named.digest)) != named.digest:
            return None
        self.touch(named.digest)
        return named, payload

    def keep(self, name: str, named: CachedReference, payload: bytes | None = None) -> None:
        """Cache a resolved reference, and its manifest if `payload` is given. Raises DiskFull."""
        if payload is not None:
            self.make_room(len(payload))
            descriptor, path = tempfile.mkstemp(dir=self.staging)
            with os.fdopen(descriptor, "wb") as out:
                out.write(payload)
            self.put(named.digest, Path(path))
        place = self._locate_name(name)
        place.parent.mkdir(exist_ok=True, mode=0o700)
        write_atomic(place, msgspec.json.encode(named), durable=False)

    def put(self, digest: str, staged: Path) -> None:
        """Move a staged file, whose digest the caller has checked, into the cache."""
        size = staged.stat().st_size
        with self._changing:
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

    def make_room(self, more: int) -> None:
        """Remove old blobs until `more` bytes fit. Raises DiskFull if they don't."""
        self.tidy(more)
        if not has_room(self.root, more):
            raise DiskFull

    def tidy(self, more: int = 0) -> None:
        """Evict the least recently used blobs unless `more` bytes still fit in the cache."""
        with self._changing:
            if not self._has_room_for(more, 1.0):
                self._remove_oldest(more)

    def _has_room_for(self, more: int, share: float) -> bool:
        """Return whether `more` bytes fit on the disk and within `share` of the quota."""
        within = not self._quota or self._size + more <= self._quota * share
        return within and has_room(self.root, more + SPARE_BYTES)

    def _remove_oldest(self, more: int) -> None:
        """Evict the oldest blobs until `more` bytes fit, and the names that point to them."""
        before = self._size
        for blob in sorted(self.blobs.list(), key=lambda blob: blob.modified_ns):
            if self._has_room_for(more, LEFT_SHARE):
                break
            self.blobs.remove(blob.digest)
            self._size -= blob.size
        for place in self._names.glob("*/*"):
            try:
                named = msgspec.json.decode(place.read_bytes(), type=CachedReference)
                is_kept = self.blobs.find_size(named.digest) is not None
            except (OSError, msgspec.MsgspecError):
                is_kept = False
            if not is_kept:
                place.unlink(missing_ok=True)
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
