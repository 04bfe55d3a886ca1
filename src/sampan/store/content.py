"""The content store: blobs by digest, written once, never changed.

    <root>/blobs/sha256/<hex>   committed blobs, mode 0400
    <root>/ingest/<random>      blobs being written; all garbage after a restart
    <root>/partial/<hex>        downloads that can be resumed, also after a restart

A write has one commit point: the file is fsynced under a temporary name, then renamed to its
digest. A visible blob is therefore complete after any crash. Concurrent writers of one blob both
succeed. An unreferenced blob is garbage, so a writer must hold a lease (leases.py).

A partial download is locked while it is written. It is not synced, and is not trusted until the
complete digest is verified. Abandoned downloads are retained for a day, up to a total size limit.
"""

import fcntl
import hashlib
import os
import secrets
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from types import TracebackType
from typing import BinaryIO, Self

from msgspec import Struct

from sampan.errors import DataLoss, Internal, NotFound
from sampan.lib.atomicfile import fsync_dir, write_all
from sampan.linux.sync import start_writeback
from sampan.oci.digest import SHA256_PREFIX, Digest, get_hex, parse_digest
from sampan.store.disk import measure_allocated
from sampan.store.trees.members import NoSpace, is_no_space_error

MIN_PARTIAL_BYTES = 1 << 20  # smaller downloads are not worth resuming

_WRITEBACK_INTERVAL_BYTES = 8 << 20
_CHUNK_BYTES = 1 << 20
_SMALL_WRITE_BYTES = 64 << 10
_BUFFER_BYTES = 256 << 10

PARTIAL_RETENTION_S = 24 * 3600
MAX_PARTIAL_TOTAL_BYTES = 10 << 30


class ContentBlob(Struct, frozen=True):
    digest: Digest
    size_bytes: int


class BlobNotFound(NotFound):
    def __init__(self, digest: Digest) -> None:
        super().__init__(f"content {digest}: not found")
        self.digest = digest


class BlobDigestMismatch(DataLoss):
    def __init__(self, *, expected: Digest, actual: Digest) -> None:
        super().__init__(f"content has digest {actual}, expected {expected}")
        self.expected = expected
        self.actual = actual


class BlobSizeMismatch(DataLoss):
    def __init__(self, *, expected_bytes: int, actual_bytes: int) -> None:
        super().__init__(f"content has {actual_bytes} bytes, expected {expected_bytes}")
        self.expected_bytes = expected_bytes
        self.actual_bytes = actual_bytes


@contextmanager
def _reporting_full_disk() -> Iterator[None]:
    """Turn the errors of a full disk into NoSpace."""
    try:
        yield
    except OSError as error:
        if is_no_space_error(error):
            raise NoSpace("content") from error
        raise


class BlobWriter:
    """Writes one blob from one thread; leaving the context without `commit` deletes the file.

    Buffers small writes, and starts writeback early so that the final fsync is short.
    """

    def __init__(
        self, publish: Callable[[Path, Digest], None], path: Path, descriptor: int
    ) -> None:
        self._publish = publish
        self._path = path
        self._descriptor = descriptor
        self._hash = hashlib.sha256()
        self._size = 0  # bytes hashed and written, excluding the buffer
        self._buffer = bytearray()
        self._flushed = 0
        self._is_open = True

    @property
    def digest(self) -> Digest:
        """The digest of the bytes written so far."""
        self._flush_buffer()
        return Digest(SHA256_PREFIX + self._hash.hexdigest())

    @property
    def size_bytes(self) -> int:
        return self._size + len(self._buffer)

    @property
    def resumed_bytes(self) -> int:
        """The number of bytes from an earlier download; new bytes are appended."""
        return 0

    def open_reader(self) -> BinaryIO:
        """Open a separate reader of the file, which grows as it is written."""
        return open(f"/proc/self/fd/{self._descriptor}", "rb", buffering=0)  # noqa: PTH123 - unbuffered

    def hash_resumed(self, is_stopped: Callable[[], bool]) -> None:
        """Hash the bytes that an earlier download left, or stop early if `is_stopped()`.

        Call this before `write`.
        """
        while self._size < self.resumed_bytes and not is_stopped():
            chunk = os.pread(self._descriptor, _CHUNK_BYTES, self._size)
            self._hash.update(chunk)
            self._size += len(chunk)
        self._flushed = self._size

    def suspend(self) -> None:
        """Leave the file for a later download to resume; only a PartialWriter can."""

    def write(self, data: bytes | bytearray | memoryview, /) -> None:
        """Append `data`; small writes are buffered. Raises NoSpace if the disk is full."""
        if len(data) < _SMALL_WRITE_BYTES:
            self._buffer += data
            if len(self._buffer) >= _BUFFER_BYTES:
                self._flush_buffer()
            return
        self._flush_buffer()
        self._write(data)

    def _flush_buffer(self) -> None:
        """Write out the small writes that were buffered."""
        if self._buffer:
            buffered, self._buffer = self._buffer, bytearray()
            self._write(buffered)

    def _write(self, data: bytes | bytearray | memoryview) -> None:
        """Hash and write `data` unbuffered, starting writeback every 8 MiB. Raises NoSpace."""
        rest = memoryview(data)
        self._hash.update(rest)
        self._size += len(rest)
        with _reporting_full_disk():
            write_all(self._descriptor, rest)
        if self._size - self._flushed >= _WRITEBACK_INTERVAL_BYTES:
            start_writeback(self._descriptor, self._flushed, self._size - self._flushed)
            self._flushed = self._size

    def commit(
        self, expected: Digest | None = None, expected_size: int | None = None
    ) -> ContentBlob:
        """Verify the blob, make it durable and visible, and close the writer.

        Raises BlobDigestMismatch or BlobSizeMismatch without publishing the blob, NoSpace if the
        disk is full, and Internal if the writer is closed.
        """
        if not self._is_open:
            raise Internal("the content writer is closed")
        self._flush_buffer()
        if expected_size is not None and expected_size != self._size:
            raise BlobSizeMismatch(expected_bytes=expected_size, actual_bytes=self._size)
        if expected is not None and expected != self.digest:
            raise BlobDigestMismatch(expected=expected, actual=self.digest)
        with _reporting_full_disk():
            os.fchmod(self._descriptor, 0o400)
            # Sync before the rename, so that a visible blob is complete after a crash.
            os.fsync(self._descriptor)
            self._publish(self._path, self.digest)
        self._close()
        return ContentBlob(self.digest, self._size)

    def _close(self) -> None:
        self._is_open = False
        os.close(self._descriptor)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        if self._is_open:
            self._path.unlink(missing_ok=True)  # before closing, which releases the lock
            self._close()


class PartialWriter(BlobWriter):
    """Continues a file in the directory of partial downloads, locked by its descriptor."""

    def __init__(
        self, publish: Callable[[Path, Digest], None], path: Path, descriptor: int
    ) -> None:
        super().__init__(publish, path, descriptor)
        self._resumed_bytes = os.lseek(descriptor, 0, os.SEEK_END)

    def write(self, data: bytes | bytearray | memoryview, /) -> None:
        """Write without buffering, so that all received bytes survive a process crash."""
        self._write(data)

    @property
    def resumed_bytes(self) -> int:
        """The number of bytes that an earlier download left in the file."""
        return self._resumed_bytes

    def suspend(self) -> None:
        """Close the file and leave it for a later download, if it has at least 1 MiB.

        A smaller file stays open, so leaving the context deletes it.
        """
        if self._is_open and max(self._size, self._resumed_bytes) >= MIN_PARTIAL_BYTES:
            self._close()


def lock_partial(path: Path) -> int | None:
    """Open or create a partial download; return its locked descriptor, or None if it is in use."""
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        if path.stat().st_ino == os.fstat(descriptor).st_ino:
            return descriptor
    except (BlockingIOError, FileNotFoundError):  # locked, or just committed, by another writer
        pass
    except BaseException:
        os.close(descriptor)
        raise
    os.close(descriptor)
    return None


class ContentStore:
    """The blobs of one daemon. Thread-safe; all methods block on the disk."""

    def __init__(self, root: Path) -> None:
        self._blobs = root / "blobs" / "sha256"
        self._ingest = root / "ingest"
        self._partial = root / "partial"
        self._allocated: dict[str, int] = {}
        self._blobs.mkdir(parents=True, exist_ok=True, mode=0o700)
        self._ingest.mkdir(exist_ok=True, mode=0o700)
        self._partial.mkdir(exist_ok=True, mode=0o700)

    def writer(self) -> BlobWriter:
        """Begin a new blob, which can't be resumed."""
        path = self._ingest / secrets.token_hex(16)
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
        return BlobWriter(self.publish, path, os.open(path, flags, 0o400))

    def resume(self, expected: Digest, size_bytes: int) -> BlobWriter:
        """Resume a partial download, or start a new blob if another writer has locked it.

        A partial file larger than `size_bytes` is emptied.
        """
        path = self._partial / get_hex(parse_digest(expected))
        descriptor = lock_partial(path)
        if descriptor is None:
            return self.writer()
        if os.fstat(descriptor).st_size > size_bytes:
            os.truncate(descriptor, 0)
        return PartialWriter(self.publish, path, descriptor)

    def put(self, data: bytes, expected: Digest | None = None) -> ContentBlob:
        """Store `data` durably, unless it is present. Raises BlobDigestMismatch and NoSpace."""
        with self.writer() as writer:
            writer.write(data)
            if self.has(writer.digest) and expected in {None, writer.digest}:
                return ContentBlob(writer.digest, writer.size_bytes)
            return writer.commit(expected)

    def publish(self, temp_path: Path, digest: Digest) -> None:
        """Rename a finished, fsynced file to its digest. For writers only."""
        temp_path.rename(self.path(digest))
        fsync_dir(self._blobs)

    def path(self, digest: Digest) -> Path:
        """Return the blob's path, whether or not it exists. Raises for an invalid digest."""
        return self._blobs / get_hex(parse_digest(digest))

    def open(self, digest: Digest) -> BinaryIO:
        """Open a blob for reading. Raises BlobNotFound."""
        try:
            return self.path(digest).open("rb", buffering=0)
        except FileNotFoundError:
            raise BlobNotFound(digest) from None

    def read(self, digest: Digest) -> bytes:
        """Return a blob's content without verifying its digest. Raises BlobNotFound."""
        try:
            return self.path(digest).read_bytes()
        except FileNotFoundError:
            raise BlobNotFound(digest) from None

    def has(self, digest: Digest) -> bool:
        return self.path(digest).exists()

    def size(self, digest: Digest) -> int:
        """Return a blob's size in bytes. Raises BlobNotFound."""
        return self._stat(digest).st_size

    def committed_ns(self, digest: Digest) -> int:
        """Return the Unix time at which the blob became visible. Raises BlobNotFound."""
        return self._stat(digest).st_ctime_ns  # rename sets the change time

    def _stat(self, digest: Digest) -> os.stat_result:
        """Return the status of a blob's file. Raises BlobNotFound."""
        try:
            return self.path(digest).stat()
        except FileNotFoundError:
            raise BlobNotFound(digest) from None

    def remove(self, digest: Digest) -> None:
        """Delete a blob if it exists, without checking references or leases."""
        self.path(digest).unlink(missing_ok=True)

    def list(self) -> Iterator[Digest]:
        """Yield the digests of all committed blobs, in no particular order."""
        for path in self._blobs.iterdir():
            yield Digest(SHA256_PREFIX + path.name)

    def measure_all(self) -> dict[str, int]:
        """Return the allocated bytes of each blob, by digest; sizes are cached between calls."""
        cached = self._allocated
        sizes = {}
        for digest in (SHA256_PREFIX + name for name in os.listdir(self._blobs)):  # noqa: PTH208 - thousands
            sizes[digest] = cached.get(digest) or measure_allocated(self.path(Digest(digest)))
        self._allocated = sizes
        return sizes

    def clean_ingest(self) -> None:
        """Delete the unfinished blobs of a dead daemon. Call at start, before any writer."""
        for path in self._ingest.iterdir():
            with suppress(FileNotFoundError):
                path.unlink()

    def clean_partial(self) -> None:
        """Delete partial downloads older than a day, and the oldest beyond 10 GiB in total.

        Locked downloads are skipped.
        """
        partial_files = sorted(self._partial.iterdir(), key=_read_mtime_s, reverse=True)
        total_bytes = 0
        for path in partial_files:
            with suppress(FileNotFoundError):
                file_stat = path.stat()
                total_bytes += file_stat.st_size
                is_expired = file_stat.st_mtime < time.time() - PARTIAL_RETENTION_S
                if is_expired or total_bytes > MAX_PARTIAL_TOTAL_BYTES:
                    _remove_partial(path)


def _read_mtime_s(path: Path) -> float:
    """Return the file's modification time, or 0 if it is missing."""
    try:
        return path.stat().st_mtime
    except FileNotFoundError:
        return 0


def _remove_partial(path: Path) -> None:
    """Delete a partial download, unless a writer has locked it."""
    descriptor = lock_partial(path)
    if descriptor is not None:
        path.unlink(missing_ok=True)
        os.close(descriptor)
