"""Build caches in a client directory, with the same manifest as in a registry.

The store has no tags. The client keeps the manifest's descriptor and sends its digest to import the
cache. The store is untrusted, so every received blob is verified against its digest.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Protocol

from sampan.builder.cache.document import (
    CONFIG_TYPE,
    MAX_BYTES,
    BadCacheDocument,
    CacheDocument,
    decode,
)
from sampan.engine.images.layers import LocalLayerFinder
from sampan.lib.concurrency.thread_streams import (
    BlockingSink,
    BlockingSource,
    stream_from_thread,
    stream_to_thread,
)
from sampan.lib.concurrency.workers import Workers
from sampan.oci import manifest as manifests
from sampan.oci import mediatypes
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import Digest, sha256_of
from sampan.oci.image_config import ImageSpec
from sampan.oci.manifest import Manifest, parse_manifest
from sampan.store.content import ContentStore
from sampan.store.leases import Lease

_CHUNK_BYTES = 1 << 20


class BlobStore(Protocol):
    """The blobs in a cache directory. Methods propagate the client's errors."""

    def read_chunks(self, digest: Digest, /) -> AsyncIterator[bytes]:
        """Yield a blob's content in chunks."""

    async def write(
        self, digest: Digest, size_bytes: int, data: AsyncIterator[bytes], /
    ) -> None: ...


OpenBlobStore = Callable[[str], Awaitable[BlobStore]]  # takes the client's directory path


async def write_store(
    store: BlobStore,
    document: bytes,
    layers: Sequence[Descriptor],
    content: ContentStore,
    workers: Workers,
) -> Descriptor:
    """Write a cache's layers, document and manifest; return the manifest's descriptor."""
    for layer in layers:
        await copy_blob(store, layer, content, workers)
    config = await _write_blob(store, document, CONFIG_TYPE)
    manifest = Manifest(mediaType=mediatypes.OCI_MANIFEST, config=config, layers=tuple(layers))
    return await _write_blob(store, manifests.encode(manifest), mediatypes.OCI_MANIFEST)


async def copy_blob(
    store: BlobStore, blob: Descriptor, content: ContentStore, workers: Workers
) -> None:
    """Copy a blob from the engine's content store into `store`."""

    def write(out: BlockingSink) -> None:
        with content.open(blob.digest) as source:
            while data := source.read(_CHUNK_BYTES):
                out.write(data)

    await store.write(blob.digest, blob.size, stream_from_thread(write))


async def read_store(store: BlobStore, manifest: Digest) -> CacheDocument:
    """Read the cache whose manifest has that digest. Raises BadCacheDocument."""
    cache_manifest = parse_manifest(await _read_blob(store, manifest), mediatypes.OCI_MANIFEST)
    if not isinstance(cache_manifest, Manifest) or cache_manifest.config.mediaType != CONFIG_TYPE:
        raise BadCacheDocument("the directory has no build cache of this engine")
    return decode(await _read_blob(store, cache_manifest.config.digest))


async def _write_blob(store: BlobStore, data: bytes, media_type: str) -> Descriptor:
    """Write `data` to the store under its digest, and return its descriptor."""

    async def chunks() -> AsyncIterator[bytes]:
        yield data

    digest = sha256_of(data)
    await store.write(digest, len(data), chunks())
    return Descriptor(mediaType=media_type, digest=digest, size=len(data))


async def _read_blob(store: BlobStore, digest: Digest) -> bytes:
    """Read a whole blob. Raises BadCacheDocument if it is too large or has the wrong digest."""
    data = bytearray()
    async for chunk in store.read_chunks(digest):
        data += chunk
        if len(data) > MAX_BYTES:
            raise BadCacheDocument("it is too large")
    if sha256_of(bytes(data)) != digest:
        raise BadCacheDocument(f"{digest} has unexpected content")
    return bytes(data)


class StoreLayers(LocalLayerFinder, kw_only=True):
    """Copies the layers of an imported cache from a `BlobStore` (imports.LayerBlobs)."""

    store: BlobStore

    async def fetch(
        self, spec: ImageSpec, layers: Sequence[Descriptor], lease: Lease
    ) -> tuple[Descriptor, ...]:
        """Fetch the missing layers and return all descriptors. Raises DataLoss on corruption."""
        local_layers = await self.workers.run(self.find, spec, layers, lease)
        for local_layer, layer in zip(local_layers, layers, strict=True):
            if local_layer is None and not self.content.has(layer.digest):
                lease.add_content(layer.digest)
                await self._fetch(layer)
        return tuple(
            local_layer or layer for local_layer, layer in zip(local_layers, layers, strict=True)
        )

    async def _fetch(self, layer: Descriptor) -> None:
        """Copy a layer's blob into the content store, verifying its digest and size."""

        def ingest(source: BlockingSource) -> None:
            with self.content.writer() as writer:
                while data := source.read(_CHUNK_BYTES):
                    writer.write(data)
                writer.commit(layer.digest, layer.size)

        await stream_to_thread(self.store.read_chunks(layer.digest), ingest)
