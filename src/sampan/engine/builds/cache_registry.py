"""Build caches in registries: pushed like an image, fetched step by step.

    manifest   config: the cache document (our media type); layers: the steps' outputs

An export pushes the layers first and the manifest last, so a tag never refers to a partial cache.
An import fetches the cache document first, and a layer only on a cache hit.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import AsyncExitStack

from sampan.builder.cache.document import (
    CONFIG_TYPE,
    MAX_BYTES,
    decode,
    extract_inline_cache,
)
from sampan.builder.cache.history import ImageHistory
from sampan.builder.cache.imports import DocumentCache, ImportedCache
from sampan.engine.images.layers import LocalLayerFinder
from sampan.engine.images.remote.fetch_layers import LayerFetcher
from sampan.engine.images.remote.push_layers import LayerPusher
from sampan.engine.images.remote.pushed_blobs import PushedBlobs
from sampan.errors import Unsupported
from sampan.oci import image_config, mediatypes
from sampan.oci import manifest as manifests
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import sha256_of
from sampan.oci.image_config import ImageSpec
from sampan.oci.manifest import Index, Manifest, parse_manifest
from sampan.oci.platform import host_platform, select_manifest
from sampan.oci.reference import Reference
from sampan.registry.client import PUSH_ACTIONS, Registries, Repository
from sampan.registry.keychain import Credentials
from sampan.registry.pusher import BlobPusher
from sampan.registry.resolver import ManifestResolver, fetch_manifest, fetch_small_blob
from sampan.store.image_records import LocalLayer
from sampan.store.leases import Lease
from sampan.store.storage import StoreUser

EncodeDocument = Callable[[Mapping[str, Descriptor]], bytes]

_BUILDKIT_CACHE_TYPE = "application/vnd.buildkit.cacheconfig.v0"  # as config or index entry


class UnsupportedCacheFormat(Unsupported):
    def __init__(self) -> None:
        super().__init__("it was written by BuildKit, whose caches are not read")


class RegistryCaches(StoreUser, kw_only=True):
    registries: Registries
    fetcher: LayerFetcher
    pushed: PushedBlobs

    async def push(
        self,
        reference: Reference,
        layers: Sequence[LocalLayer],
        encode_document: EncodeDocument,
        credentials: Credentials,
        lease: Lease,
    ) -> None:
        """Push a cache's layers, document and manifest.

        `encode_document` is called with the pushed blobs by diff id.
        """
        repository = await self.registries.open_repository(
            reference, credentials, actions=PUSH_ACTIONS
        )
        pusher = LayerPusher(
            **self.stores,
            reference=reference,
            pusher=BlobPusher(repository, self.workers),
            pushed=self.pushed,
            lease=lease,
            limit=asyncio.Semaphore(self.registries.settings.max_uploads),
            report=_ignore_progress,
        )
        pushed_layers = await pusher.push_layers(layers)
        data = await self.workers.run(encode_document, pushed_layers)
        lease.add_content(sha256_of(data))
        blob = await self.workers.run(self.content.put, data)
        config = await pusher.push_config(blob.digest, CONFIG_TYPE)
        blobs = tuple(dict.fromkeys(pushed_layers.values()))
        manifest = Manifest(mediaType=mediatypes.OCI_MANIFEST, config=config, layers=blobs)
        target = reference.tag or "latest"
        await pusher.pusher.put_manifest(
            target, manifests.encode(manifest), mediatypes.OCI_MANIFEST
        )

    async def fetch(self, reference: Reference, credentials: Credentials) -> ImportedCache | None:
        """Fetch a cache, an image's inline cache, or else its history; None for other artifacts.

        Of an index, uses the host platform's manifest. Layers are fetched later, on a cache hit.
        Raises registry errors, BadCacheDocument, or UnsupportedCacheFormat for a BuildKit cache.
        """
        repository, blob = await ManifestResolver(self.registries).fetch_root(
            reference, credentials=credentials
        )
        cache_manifest = parse_manifest(blob.data, blob.descriptor.mediaType, skip_unsupported=True)
        if isinstance(cache_manifest, Index):
            if any(
                manifest.mediaType == _BUILDKIT_CACHE_TYPE for manifest in cache_manifest.manifests
            ):
                raise UnsupportedCacheFormat
            entry = select_manifest(cache_manifest, host_platform())
            blob = await fetch_manifest(repository, entry.digest, expected=entry)
            cache_manifest = parse_manifest(
                blob.data, blob.descriptor.mediaType, skip_unsupported=True
            )
        if not isinstance(cache_manifest, Manifest):
            return None
        config = await fetch_small_blob(repository, cache_manifest.config, limit=MAX_BYTES)
        blobs = _RegistryLayers(**self.stores, repository=repository, fetcher=self.fetcher)
        if cache_manifest.config.mediaType == CONFIG_TYPE:
            return DocumentCache(decode(config), blobs)
        if cache_manifest.config.mediaType == _BUILDKIT_CACHE_TYPE:
            raise UnsupportedCacheFormat
        document = extract_inline_cache(config, cache_manifest.layers)
        if document is not None:
            return DocumentCache(document, blobs)
        if cache_manifest.config.mediaType not in mediatypes.CONFIGS:
            return None
        return ImageHistory(
            image_config.decode(config), cache_manifest.layers, self.images.get, blobs
        )


class _RegistryLayers(LocalLayerFinder, kw_only=True):
    """Downloads the layers of an imported cache from a registry (imports.LayerBlobs)."""

    repository: Repository
    fetcher: LayerFetcher

    async def fetch(
        self, spec: ImageSpec, layers: Sequence[Descriptor], lease: Lease
    ) -> tuple[Descriptor, ...]:
        """Download the layers that are missing locally, and return all layers' descriptors."""
        local_layers = await self.workers.run(self.find, spec, layers, lease)
        fetched = []
        async with AsyncExitStack() as stack:
            for local_layer, layer in zip(local_layers, layers, strict=True):
                if local_layer is None:
                    await self.fetcher.fetch(stack, self.repository, layer, _ignore_progress)
                fetched.append(local_layer or layer)
        return tuple(fetched)


def _ignore_progress(*_: object) -> None: ...
