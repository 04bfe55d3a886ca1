"""Blobs as files:

    ROOT/blobs/sha256/ab/abcdef...    complete, checked, fsynced
    ROOT/staging/                     uploads in progress, on the same file system

A staged file is fsynced and renamed into place, and then its directory is fsynced. The two-digit
prefix directories are created on demand and never removed.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

from sampan.hub.storage.driver import BlobMissing, StoredBlob
from sampan.lib.atomicfile import fsync_dir


class FilesystemDriver:
    """The default driver."""

    def __init__(self, root: Path) -> None:
        self._blobs = root / "blobs"
        self._blobs.mkdir(parents=True, exist_ok=True, mode=0o700)

    def put(self, digest: str, staged: Path) -> None:
        """Move the staged file into the store as the blob `digest`, durably, with its mtime now."""
        path = self._locate(digest)
        self._ensure_directory(path.parent)
        descriptor = os.open(staged, os.O_RDWR | os.O_CLOEXEC)
        try:
            os.utime(descriptor)  # garbage collection reads the mtime as the time of storage
            # Sync before the rename, so a crash cannot leave a truncated file under the digest.
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
        staged.rename(path)
        fsync_dir(path.parent)

    def _ensure_directory(self, directory: Path) -> None:
        """Create the directory if it is missing, and fsync its parents."""
        if directory.is_dir():
            return
        directory.mkdir(parents=True, exist_ok=True, mode=0o700)
        fsync_dir(directory.parent)
        fsync_dir(self._blobs)

    def find_size(self, digest: str) -> int | None:
        try:
            return self._locate(digest).stat().st_size
        except FileNotFoundError:
            return None

    def local_path(self, digest: str) -> Path | None:
        return self._locate(digest)

    def presign_url(self, digest: str) -> str | None:
        """Return None, because files have no signed URL to redirect clients to."""
        return None

    @contextmanager
    def open(self, digest: str, start: int, end: int) -> Iterator[BinaryIO]:
        """Open the blob's file at `start`; reading doesn't stop at `end`. Raises BlobMissing."""
        try:
            file = self._locate(digest).open("rb")
        except FileNotFoundError:
            raise BlobMissing(digest) from None
        with file:
            file.seek(start)
            yield file

    def remove(self, digest: str) -> None:
        self._locate(digest).unlink(missing_ok=True)

    def list(self) -> Iterator[StoredBlob]:
        for algorithm in sorted(self._blobs.iterdir()):
            for directory in sorted(algorithm.iterdir()):
                for file in directory.iterdir():
                    with suppress(FileNotFoundError):  # removed meanwhile
                        file_stat = file.stat()
                        digest = f"{algorithm.name}:{file.name}"
                        yield StoredBlob(digest, file_stat.st_size, file_stat.st_mtime_ns)

    def _locate(self, digest: str) -> Path:
        algorithm, _, encoded = digest.partition(":")
        return self._blobs / algorithm / encoded[:2] / encoded
