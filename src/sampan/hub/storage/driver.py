"""The protocol of storage drivers, which keep the bytes of blobs.

A driver knows digests and bytes; the database decides which repository may read them and when they
are removed. Blobs come from staged files whose digest was checked, so they are always complete.

All methods block and may be called from any thread, also for the same digest at once. Once `put`
has returned, the blob survives a power cut; an existing blob is replaced by equal bytes.
"""

from collections.abc import Iterator
from contextlib import AbstractContextManager
from pathlib import Path
from typing import BinaryIO, Protocol

from msgspec import Struct

from sampan.errors import DataLoss


class StoredBlob(Struct, frozen=True):
    """A blob in the storage; `modified_ns` is when it was put there."""

    digest: str
    size: int
    modified_ns: int


class BlobMissing(DataLoss):
    """A blob is recorded in the database but missing from storage."""

    def __init__(self, digest: str) -> None:
        super().__init__(f"blob {digest} is missing in the storage")


class StorageDriver(Protocol):
    """Blob storage, used by the registry and by garbage collection."""

    def put(self, digest: str, staged: Path) -> None:
        """Store the file as a blob; `staged` is gone afterwards."""
        ...

    def find_size(self, digest: str) -> int | None:
        """Return the blob's size, or None if it is missing."""
        ...

    def local_path(self, digest: str) -> Path | None:
        """Return the blob's file, without checking that it exists; None for a remote storage."""
        ...

    def presign_url(self, digest: str) -> str | None:
        """Return a short-lived presigned download URL, or None if the driver has no URLs."""
        ...

    def open(self, digest: str, start: int, end: int) -> AbstractContextManager[BinaryIO]:
        """Read bytes start to end (exclusive; at least one). Raises BlobMissing on entering."""
        ...

    def remove(self, digest: str) -> None:
        """Remove the blob, if it exists."""
        ...

    def list(self) -> Iterator[StoredBlob]:
        """Yield all blobs in any order. Concurrent changes may or may not be reflected."""
        ...
