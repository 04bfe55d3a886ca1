"""One upload's file in the staging directory, and the request that appends to it.

The digest is computed while bytes arrive, in worker threads. After a restart the file is read once
more when it is finished, since the state of a hash can't be stored. One request at a time appends;
a new one takes over from one whose client may be gone, and keeps the bytes so far.
"""

import errno
import os
import threading
from pathlib import Path
from typing import TYPE_CHECKING

from sampan.hub.v2.disk_reserve import has_space
from sampan.hub.v2.errors import DigestInvalid, UploadInvalid, UploadUnknown
from sampan.hub.v2.names import get_algorithm, make_hasher
from sampan.lib.atomicfile import write_all

if TYPE_CHECKING:
    from hashlib import _Hash

READ_BYTES = 1 << 20
DEFAULT_ALGORITHM = "sha256"


class BlobUpload:
    """One upload. Thread-safe; its methods block."""

    def __init__(
        self, upload_id: str, repository_id: int, path: Path, *, is_resumable: bool = True
    ) -> None:
        self.id = upload_id
        self.repository_id = repository_id
        self.path = path
        self.is_resumable = is_resumable  # other requests can resume the upload
        self._lock = threading.Lock()
        self._owner: object = None
        self._is_verified = False  # once verified, the content must not change
        self._is_removed = False
        self._descriptor: int | None = None
        self._hash: _Hash | None = None
        self._hashed_bytes = 0
        self.size = path.stat().st_size if path.exists() else 0
        self.shared_bytes = 0  # bytes available to other hubs: see shared_uploads.py

    def acquire(self) -> object:
        """Make the caller the only writer, and return the owner token for the other methods.

        Raises UploadInvalid between `verify` and `reopen`.
        """
        with self._lock:
            if self._is_verified:
                raise UploadInvalid("the upload is being finished")
            self._owner = object()
            return self._owner

    def append(self, owner: object, chunk: bytes) -> None:
        """Append a chunk to the staged file and update the hash.

        Raises UploadInvalid if another request has taken over, UploadUnknown if the upload was
        removed, and OSError if the write fails or would use the disk reserve. A partial write is
        undone.
        """
        with self._lock:
            self._check_owner(owner)
            if self._descriptor is None:
                flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC
                self._descriptor = os.open(self.path, flags, 0o600)
            _check_space(self._descriptor, len(chunk))
            is_hashed = self._hashed_bytes == self.size
            try:
                write_all(self._descriptor, chunk)
            except OSError:
                os.ftruncate(self._descriptor, self.size)  # discard the partial write
                raise
            self.size += len(chunk)
            if is_hashed:
                self._hash = self._hash or make_hasher(DEFAULT_ALGORITHM)
                self._hash.update(chunk)
                self._hashed_bytes = self.size

    def release(self, owner: object) -> None:
        """Stop appending and close the file, unless another request has taken over."""
        with self._lock:
            if self._owner is owner:
                self._owner = None
                self._close()

    def is_owned_by(self, owner: object) -> bool:
        """Return whether `owner` is the token of the current writer."""
        return self._owner is owner

    def truncate(self, owner: object, size: int) -> None:
        """Truncate the upload to `size` bytes and discard its hash state, if it is longer.

        Raises UploadInvalid, UploadUnknown.
        """
        with self._lock:
            self._check_owner(owner)
            if size < self.size:
                os.truncate(self.path, size)
                self.size = size
                self._hash = None
                self._hashed_bytes = 0

    @property
    def is_idle(self) -> bool:
        """True if no request uses the session, so that it may be dropped from memory."""
        return self._owner is None and not self._is_verified

    def verify(self, owner: object, digest: str) -> None:
        """Close the file, verify the digest and reject further writes until `reopen`.

        Releases ownership even on a mismatch, and creates the file of an empty upload. Raises
        DigestInvalid on a mismatch, and UploadInvalid if another request has taken over. Raises
        UploadUnknown if the upload was removed, or if an earlier commit moved the file into storage
        but failed to record the blob.
        """
        with self._lock:
            self._check_owner(owner)
            self._owner = None
            self._close()
            if not self.path.exists():
                if self.size:
                    raise UploadUnknown(self.id)
                self.path.touch(mode=0o600)
            algorithm = get_algorithm(digest)
            hasher = self._hash if algorithm == DEFAULT_ALGORITHM else None
            if hasher is None or self._hashed_bytes != self.size:
                hasher = _hash_file(self.path, algorithm)
            if f"{algorithm}:{hasher.hexdigest()}" != digest:
                raise DigestInvalid(digest, "content does not match digest")
            self._is_verified = True

    def reopen(self) -> None:
        """Let requests append again, after a verified upload has failed to become a blob."""
        with self._lock:
            self._is_verified = False

    def _check_owner(self, owner: object) -> None:
        """Raise UploadUnknown if the upload was removed, UploadInvalid if its owner changed."""
        if self._is_removed:
            raise UploadUnknown(self.id)
        if self._owner is not owner:
            raise UploadInvalid("another request is continuing this upload")

    def remove(self) -> None:
        """Delete the file; a request that still appends gets UploadUnknown."""
        with self._lock:
            self._is_removed = True
            self._owner = None
            self._close()
            self.path.unlink(missing_ok=True)

    def _close(self) -> None:
        if self._descriptor is not None:
            os.close(self._descriptor)
            self._descriptor = None


def _check_space(descriptor: int, size_bytes: int) -> None:
    """Raise OSError (ENOSPC) unless `size_bytes` bytes leave the disk's reserve untouched."""
    if not has_space(descriptor, size_bytes):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


def _hash_file(path: Path, algorithm: str) -> "_Hash":
    hasher = make_hasher(algorithm)
    buffer = bytearray(READ_BYTES)
    with path.open("rb", buffering=0) as file:
        while count := file.readinto(buffer):
            hasher.update(memoryview(buffer)[:count])
    return hasher
