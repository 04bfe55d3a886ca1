"""Byte-for-byte push of a published image: its manifests, index and attestations.

Each manifest is pushed after its blobs, and the top-level document last, under the tag. A blob that
is missing locally is mounted from another repository, recompressed if that yields the same digest,
or streamed from its origin. Missing platforms are only mounted within the target registry, because
fetching them from elsewhere could unexpectedly transfer gigabytes.
"""

from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from contextlib import suppress

from msgspec import Struct

from sampan.engine.images.progress import make_status
from sampan.engine.images.remote.layer_tasks import run_concurrently
from sampan.engine.images.remote.push_layers import LayerPusher
from sampan.errors import NotFound, SampanError
from sampan.lib.ids import shorten_id
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import Digest
from sampan.oci.manifest import Index, Manifest, check_index_depth, parse_manifest
from sampan.oci.reference import Reference
from sampan.registry.client import PULL_ACTIONS, Registries, Repository
from sampan.registry.fetcher import stream_blob
from sampan.registry.keychain import ANONYMOUS, Credentials
from sampan.registry.resolver import fetch_manifest
from sampan.store.image_records import LocalLayer
from sampan.store.images import NoSuchImage
from sampan.store.trees.compress import compress_gzip


class BlobUnavailable(NotFound):
    def __init__(self, digest: Digest) -> None:
        super().__init__(
            f"{digest} isn't stored locally, and none of its source repositories provides it"
        )


class BlobOrigins(Struct, frozen=True):
    """The repositories that can supply an image's missing parts.

    Credentials are sent only to the registry of `target`.
    """

    registries: Registries
    repositories: Sequence[Reference]
    target: Reference
    credentials: Credentials

    @property
    def _same_registry(self) -> list[Reference]:
        return [origin for origin in self.repositories if origin.domain == self.target.domain]

    @property
    def mountable_paths(self) -> list[str]:
        """Paths of the other repositories at the registry of the target."""
        return [origin.path for origin in self._same_registry if origin.name != self.target.name]

    async def fetch_manifest(self, entry: Descriptor) -> bytes:
        """Fetch a manifest from a repository at the target's registry. Raises BlobUnavailable."""
        async for repository in self._open(self._same_registry, self.credentials):
            with suppress(SampanError):
                return (await fetch_manifest(repository, entry.digest, expected=entry)).data
        raise BlobUnavailable(entry.digest)

    async def get_blob_source(self, digest: Digest) -> Repository:
        """Return a repository that has the blob, trying the target's registry first.

        Other registries are accessed anonymously. Raises BlobUnavailable.
        """
        others = [origin for origin in self.repositories if origin.domain != self.target.domain]
        for origins, credentials in ((self._same_registry, self.credentials), (others, ANONYMOUS)):
            async for repository in self._open(origins, credentials):
                with suppress(SampanError):
                    async with repository.request("HEAD", f"blobs/{digest}"):
                        return repository
        raise BlobUnavailable(digest)

    async def _open(
        self, origins: Iterable[Reference], credentials: Credentials
    ) -> AsyncIterator[Repository]:
        """Yield each of the known repositories that can be opened for pulling."""
        for origin in origins:
            with suppress(SampanError):
                yield await self.registries.open_repository(
                    origin, credentials, actions=PULL_ACTIONS
                )


class PublishedPusher(LayerPusher, kw_only=True):
    """Pushes one published image to one name."""

    origins: BlobOrigins

    async def push(self, root: Descriptor) -> None:
        """Push `root` and all it references. Raises BlobUnavailable if a part can't be found."""
        await self._send(root, self.reference.tag or root.digest)

    async def _send(self, entry: Descriptor, target: str, depth: int = 1) -> None:
        """Push a manifest or index, after all it refers to, as the tag or digest `target`.

        Manifests of an index that the repository already has are skipped.
        """
        data = await self._read_document(entry)
        document = parse_manifest(data, entry.mediaType, skip_unsupported=True)
        if isinstance(document, Index):
            check_index_depth(depth)
            for manifest in document.manifests:
                if not await self.pusher.has_manifest(manifest.digest):
                    await self._send(manifest, manifest.digest, depth + 1)
        else:
            await self._send_blobs(document)
        await self.pusher.put_manifest(target, data, entry.mediaType)

    async def _read_document(self, entry: Descriptor) -> bytes:
        """Lease and read a manifest from the content store, or else from a repository that had it.

        Raises BlobUnavailable.
        """
        self.lease.add_content(entry.digest)
        try:
            return await self.workers.run(self.content.read, entry.digest)
        except NotFound:
            return await self.origins.fetch_manifest(entry)

    async def _send_blobs(self, document: Manifest) -> None:
        """Push a manifest's layers, each once, then its config; record the pushed layers."""
        local = await self.workers.run(self._map_local_layers, document)
        layers = list({layer.digest: layer for layer in document.layers}.values())
        for layer in layers:
            self.report(make_status("Preparing", shorten_id(layer.digest)))

        async def push(layer: Descriptor) -> None:
            row = shorten_id(layer.digest)
            async with self.get_upload_semaphore(row):
                self.report(
                    make_status(await self._ensure_layer(layer, local.get(layer.digest)), row)
                )

        await run_concurrently(layers, push)
        if not await self.pusher.has_blob(document.config.digest):
            await self._supply_blob(document.config, None)
        pairs = [(local[layer.digest].diff_id, layer) for layer in layers if layer.digest in local]
        if pairs:
            await self.workers.run(self.pushed.record, pairs, self.reference.name)

    def _map_local_layers(self, document: Manifest) -> dict[Digest, LocalLayer]:
        """Map a manifest's layer digests to the local layers; empty if the image isn't local.

        Also leases the config and the layers' blobs.
        """
        try:
            image = self.images.get(document.config.digest)
        except NoSuchImage:
            return {}
        for layer in (*document.layers, *image.layers, document.config):
            self.lease.add_content(layer.digest)
        local = zip(document.layers, image.spec.rootfs.diff_ids, image.layers, strict=False)
        return {layer.digest: LocalLayer(diff_id, blob) for layer, diff_id, blob in local}

    async def _ensure_layer(self, layer: Descriptor, local: LocalLayer | None) -> str:
        """Supply a layer unless it is foreign or in the repository; return the progress text."""
        if layer.urls:
            return "Skipped foreign layer"
        if await self.pusher.has_blob(layer.digest):
            return "Layer already exists"
        return await self._supply_blob(layer, local)

    async def _supply_blob(self, blob: Descriptor, local: LocalLayer | None) -> str:
        """Mount, upload or relay a missing blob; return the status text.

        If the blob isn't stored, `local` is compressed again, and the blob is relayed if the digest
        differs. Raises BlobUnavailable, also for such a blob without `local`.
        """
        for source in await self.workers.run(lambda: list(self._list_mount_sources(blob, local))):
            if await self.pusher.mount(blob.digest, source):
                return f"Mounted from {source}"
        if not await self.workers.run(self.content.has, blob.digest):
            if local is None:  # the blob belongs to another platform
                raise BlobUnavailable(blob.digest)
            compressed = await self.workers.run(compress_gzip, self.content, local.blob, self.lease)
            if compressed.digest != blob.digest:
                await self._relay_blob(blob)
                return "Pushed"
        await self.upload(blob, shorten_id(blob.digest))
        return "Pushed"

    def _list_mount_sources(self, blob: Descriptor, local: LocalLayer | None) -> Iterator[str]:
        """Yield the repositories from which the registry might mount the blob."""
        yield from self.origins.mountable_paths
        for entry in self.pushed.list_known(local.diff_id) if local is not None else ():
            if entry.blob.digest == blob.digest:
                yield from entry.list_mountable(self.reference)

    async def _relay_blob(self, blob: Descriptor) -> None:
        """Stream a blob from another repository to the target, without storing it."""
        source = await self.origins.get_blob_source(blob.digest)
        show = self.make_progress_callback(shorten_id(blob.digest), blob.size)
        await self.pusher.upload_stream(
            blob.digest, blob.size, lambda: stream_blob(source, blob), show
        )
