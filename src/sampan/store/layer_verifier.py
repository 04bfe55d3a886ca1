"""Verification that a blob is a layer: that its uncompressed content has the layer's diff ID.

A manifest only claims this. If the layer is already unpacked, no extraction tests the claim, so an
untrusted image could attach any blob to a layer that other images share.

Verified pairs are stored as one document per diff ID, so each blob is read at most once. The
documents are a cache: a missing pair is verified again.
"""

import hashlib
from contextlib import suppress

import msgspec

from sampan.errors import DataLoss, Internal, NotFound
from sampan.lib.tar.reader import CHUNK, Readable
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import SHA256_PREFIX, Digest
from sampan.store.content import BlobNotFound, ContentStore
from sampan.store.metadata import Database, Documents
from sampan.store.trees.decompress import CorruptCompression, open_decompressed
from sampan.store.trees.members import NoSpace


class WrongLayerBlob(DataLoss):
    def __init__(self, *, diff_id: Digest, blob: Digest) -> None:
        super().__init__(
            f"the image lists the blob {blob} for the layer {diff_id}, but their contents differ",
            hint="to repair a stored image, pull it or its base image from a trusted registry",
        )


class LayerVerifier:
    """Thread-safe; methods block on the disk."""

    def __init__(self, database: Database, content: ContentStore) -> None:
        self.documents = Documents(database, "verified-blobs")
        self._content = content

    def is_blob_of(self, diff_id: Digest, blob: Descriptor) -> bool:
        """Return whether the blob is that layer, and has the size that its descriptor states.

        A blob that is not stored counts only if it was verified earlier.
        """
        with suppress(BlobNotFound):
            if self._content.size(blob.digest) != blob.size:
                return False
        if blob.digest == diff_id or blob.digest in self._list_verified(diff_id):
            return True
        try:
            with self._content.open(blob.digest) as file:
                if compute_diff_id(file) != diff_id:
                    return False
        except (BlobNotFound, CorruptCompression):
            return False
        self.record(diff_id, blob.digest)
        return True

    def check(self, diff_id: Digest, blob: Descriptor) -> None:
        """Raise WrongLayerBlob unless the blob is that layer."""
        if not self.is_blob_of(diff_id, blob):
            raise WrongLayerBlob(diff_id=diff_id, blob=blob.digest)

    def record(self, diff_id: Digest, blob: Digest) -> None:
        """Remember a blob that the caller has hashed, or has compressed from a verified blob."""
        if blob == diff_id:
            return
        verified = self._list_verified(diff_id)
        if blob not in verified:
            with suppress(NoSpace, Internal):  # `save` works on a full disk
                self.documents.put_unsynced(diff_id, msgspec.json.encode([*verified, blob]))

    def _list_verified(self, diff_id: Digest) -> list[str]:
        try:
            return msgspec.json.decode(self.documents.get(diff_id), type=list[str])
        except NotFound:
            return []


def compute_diff_id(blob: Readable) -> Digest:
    """Return the digest of a blob's uncompressed content. Raises CorruptCompression."""
    hasher = hashlib.sha256()
    _, plain = open_decompressed(blob)
    while chunk := plain.read(CHUNK):
        hasher.update(chunk)
    return Digest(SHA256_PREFIX + hasher.hexdigest())
