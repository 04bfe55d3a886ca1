"""Build caches in a directory on the engine's host, for clients that share no directory.

Early releases of `sampan build` send only the absolute path of a `type=local` cache. The engine
then writes both the blobs and the index, which points to the latest cache.
"""

import shutil
from collections.abc import AsyncIterator
from pathlib import Path

from msgspec import Struct

from sampan.lib.atomicfile import write_atomic
from sampan.lib.concurrency.thread_streams import (
    BlockingSink,
    BlockingSource,
    stream_from_thread,
    stream_to_thread,
)
from sampan.lib.concurrency.workers import Workers
from sampan.lib.ids import random_id
from sampan.oci import mediatypes
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import Digest, parse_digest
from sampan.oci.manifest import Index, encode, parse_manifest
from sampan.store.layout.documents import INDEX, LAYOUT, LAYOUT_DOCUMENT, blob_path

_FILE_MODE = 0o644  # readable by the client, which runs as another user


class EngineDirectory(Struct, frozen=True):
    """A cache directory on the engine's host (cache_store.BlobStore). Methods raise OSError."""

    root: Path
    workers: Workers

    def read_chunks(self, digest: Digest) -> AsyncIterator[bytes]:
        """Yield a blob's content, without verifying it. Iteration fails for an invalid digest."""

        def read(out: BlockingSink) -> None:
            with (self.root / blob_path(parse_digest(digest))).open("rb") as source:
                shutil.copyfileobj(source, out)

        return stream_from_thread(read)

    async def write(self, digest: Digest, _size_bytes: int, data: AsyncIterator[bytes], /) -> None:
        """Atomically store a blob under its digest, unless it already exists."""
        target = self.root / blob_path(digest)

        def write_blob(source: BlockingSource) -> None:
            target.parent.mkdir(parents=True, exist_ok=True)
            temp_path = target.with_name(f".{random_id()}")
            try:
                with temp_path.open("xb") as out:
                    out.writelines(iter(lambda: source.read(1 << 20), b""))
                temp_path.rename(target)
            finally:
                temp_path.unlink(missing_ok=True)

        if not await self.workers.run(target.exists):
            await stream_to_thread(data, write_blob)

    def read_index(self) -> Digest | None:
        """Return the digest of the index's last manifest, or None if it lists none. Blocks."""
        index = parse_manifest((self.root / INDEX).read_bytes(), mediatypes.OCI_INDEX)
        return index.manifests[-1].digest if isinstance(index, Index) and index.manifests else None

    def write_index(self, entry: Descriptor) -> None:
        """Write the OCI layout file, then an index of only `entry`: the commit point. Blocks."""
        index = Index(mediaType=mediatypes.OCI_INDEX, manifests=(entry,))
        write_atomic(self.root / LAYOUT, LAYOUT_DOCUMENT, mode=_FILE_MODE)
        write_atomic(self.root / INDEX, encode(index), mode=_FILE_MODE)
