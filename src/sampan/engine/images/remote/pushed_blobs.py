"""Remembers under which digests and in which repositories layers were pushed.

With that, a second push finds a layer without compressing it again, and a push to another
repository of the same registry can mount it. These are hints: the registry is checked each time.
Garbage collection removes the hints for layers that no image uses.
"""

from collections.abc import Iterable, Sequence

import msgspec

from sampan.errors import NotFound
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import Digest
from sampan.oci.reference import Reference
from sampan.store.metadata import Documents

MAX_BLOBS = 4  # per layer
MAX_REPOSITORIES = 8  # per blob; the newest are retained


class KnownBlob(msgspec.Struct, frozen=True, kw_only=True):
    """`repositories` are canonical names, the newest first."""

    blob: Descriptor
    repositories: tuple[str, ...] = ()

    def list_mountable(self, reference: Reference) -> Iterable[str]:
        """Yield the paths of other repositories at `reference`'s registry that had the blob."""
        prefix = f"{reference.domain}/"
        for name in self.repositories:
            if name.startswith(prefix) and name != reference.name:
                yield name.removeprefix(prefix)


class PushedBlobs:
    """Stores one document of pushed blobs per diff id. Blocking and thread-safe."""

    def __init__(self, documents: Documents) -> None:
        self._documents = documents

    def list_known(self, diff_id: Digest) -> list[KnownBlob]:
        """Return the blobs as which a layer was pushed, newest first; [] if unknown or damaged."""
        try:
            return msgspec.json.decode(self._documents.get(diff_id), type=list[KnownBlob])
        except (NotFound, msgspec.MsgspecError):
            return []

    def record(self, blobs: Sequence[tuple[Digest, Descriptor]], repository: str) -> None:
        """Record that these layers, by diff id, are in `repository` (a canonical name) now."""
        self._documents.put_many(
            {
                diff_id: msgspec.json.encode(self._prepend(diff_id, blob, repository))
                for diff_id, blob in blobs
            }
        )

    def _prepend(self, diff_id: Digest, blob: Descriptor, repository: str) -> list[KnownBlob]:
        """Return the layer's known blobs with this blob and repository first, capped."""
        previous = self.list_known(diff_id)
        old = next((entry for entry in previous if entry.blob.digest == blob.digest), None)
        names = [name for name in (old.repositories if old else ()) if name != repository]
        newest = KnownBlob(blob=blob, repositories=(repository, *names)[:MAX_REPOSITORIES])
        return [newest, *(entry for entry in previous if entry is not old)][:MAX_BLOBS]
