"""Byte-for-byte push of a published image: its manifests, index and attestations.

Each manifest is pushed after its blobs, and the top-level document last, under the tag. A blob that
is missing locally is mounted from another repository, recompressed if that yields the same digest,
or streamed from its origin. Missing platforms are only mounted within the target registry, because
fetching them from elsewhere could unexpectedly transfer gigabytes.
"""

from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from contextlib import suppress

from msgspec import Struct

from sampan.engine.images.progress import status
from sampan.engine.images.remote.layer_tasks import run_concurrently
from sampan.engine.images.remote.push_layers import LayerPusher
from sampan.errors import NotFound, SampanError
from sampan.lib.ids import short
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import Digest
from sampan.oci.manifest import Index, Manifest, parse_manifest
from sampan.oci.reference import Reference
from sampan.registry.client import PULL, Registries, Repository
from sampan.registry.fetcher import stream_blob
from sampan.registry.keychain import ANONYMOUS, Credentials
from sampan.registry.resolver import fetch_manifest
from sampan.store.image_records import LocalLayer
from sampan.store.images import NoSuchImage
from sampan.store.trees.compress import compress


class BlobUnavailable(NotFound):
    def __init__(self, digest: Digest) -> None:
        super().__init__(
            f"{digest} isn't stored locally, and none of its source repositories provides it"
        )


class Origins(Struct, frozen=True):
    """The repositories that can supply an image's missing parts.

    Credentials are sent only to the registry of `target`.
    """

    registries: Registries
    known: Sequence[Reference]
    target: Reference
    credentials: Credentials

    @property
    def _neighbours(self) -> list[Reference]:
        return [origin for origin in self.known if origin.domain == self.target.domain]

    @property
    def mountable(self) -> list[str]:
        """Paths of the other repositories at the registry of the target."""
        return [
            neighbour.path for neighbour in self._neighbours if neighbour.name != self.target.name
        ]

    async def manifest(self, entry: Descriptor) -> bytes:
        """Fetch a manifest from a repository at the target's registry. Raises BlobUnavailable."""
        async for repository in self._open(self._neighbours, self.credentials):
            with suppress(SampanError):
                return (await fetch_manifest(repository, entry.digest, expected=entry)).data
        raise BlobUnavailable(entry.digest)

    async def blob(self, digest: Digest) -> Repository:
        """Return a repository that has the blob. Raises BlobUnavailable."""
        others = [origin for origin in self.known if origin.domain != self.target.domain]
        for known, credentials in ((self._neighbours, self.credentials), (others, ANONYMOUS)):
            async for repository in self._open(known, credentials):
                with suppress(SampanError):
                    async with repository.request("HEAD", f"blobs/{digest}"):
                        return repository
        raise BlobUnavailable(digest)

    async def _open(
        self, known: Iterable[Reference], credentials: Credentials
    ) -> AsyncIterator[Repository]:
        """Yield each of the known repositories that can be opened for pulling."""
        for origin in known:
            with suppress(SampanError):
                yield await self.registries.repository(origin, credentials, actions=PULL)


class PublishedPusher(LayerPusher, kw_only=True):
    """Pushes one published image to one name."""

    origins: Origins

    async def push(self, top: Descriptor) -> None:
        """Push `root` and all it references. Raises BlobUnavailable if a part can't be found."""
        await self._send(top, self.reference.tag or top.digest)

    async def _send(self, entry: Descriptor, target: str) -> None:
        """Push a manifest or index, after all it refers to, as the tag or digest `target`."""
        data = await self._read_document(entry)
        document = parse_manifest(data, entry.mediaType, skip_foreign=True)
        if isinstance(document, Index):
            for manifest in document.manifests:
                if not await self.pusher.has_manifest(manifest.digest):
                    await self._send(manifest, manifest.digest)
        else:
            await self._send_blobs(document)
        await self.pusher.put_manifest(target, data, entry.mediaType)

    async def _read_document(self, entry: Descriptor) -> bytes:
        """Read a manifest from the content store, or else from a repository that had it."""
        self.lease.add_content(entry.digest)
        try:
            return await self.workers.run(self.content.read, entry.digest)
        except NotFound:
            return await self.origins.manifest(entry)

    async def _send_blobs(self, document: Manifest) -> None:
        """Push a manifest's layers, each once, then its config; record the pushed layers."""
        known = await self.workers.run(self._map_local_layers, document)
        layers = list({layer.digest: layer for layer in document.layers}.values())
        for layer in layers:
            self.report(status("Preparing", short(layer.digest)))

        async def push(layer: Descriptor) -> None:
            row = short(layer.digest)
            async with self.take_slot(row):
                self.report(status(await self._offer(layer, known.get(layer.digest)), row))

        await run_concurrently(layers, push)
        if not await self.pusher.has_blob(document.config.digest):
            await self._supply_blob(document.config, None)
        pairs = [(known[layer.digest].diff_id, layer) for layer in layers if layer.digest in known]
        if pairs:
            await self.workers.run(self.pushed.remember, pairs, self.reference.name)

    def _map_local_layers(self, document: Manifest) -> dict[Digest, LocalLayer]:
        """Map a manifest's layer digests to the local layers; empty if the image isn't local."""
        try:
            image = self.images.get(document.config.digest)
        except NoSuchImage:
            return {}
        for layer in (*document.layers, *image.layers, document.config):
            self.lease.add_content(layer.digest)
        local = zip(document.layers, image.spec.rootfs.diff_ids, image.layers, strict=False)
        return {layer.digest: LocalLayer(diff_id, blob) for layer, diff_id, blob in local}

    async def _offer(self, layer: Descriptor, known: LocalLayer | None) -> str:
        """Supply a layer unless the repository has it; return the progress text."""
        if layer.urls:
            return "Skipped foreign layer"
        if await self.pusher.has_blob(layer.digest):
            return "Layer already exists"
        return await self._supply_blob(layer, known)

    async def _supply_blob(self, blob: Descriptor, known: LocalLayer | None) -> str:
        """Mount, upload or relay a missing blob; return the status text. Raises BlobUnavailable."""
        for source in await self.workers.run(lambda: list(self._list_mount_sources(blob, known))):
            if await self.pusher.mount(blob.digest, source):
                return f"Mounted from {source}"
        if not await self.workers.run(self.content.has, blob.digest):
            if known is None:  # the blob belongs to another platform
                raise BlobUnavailable(blob.digest)
            made = await self.workers.run(compress, self.content, known.blob, self.lease)
            if made.digest != blob.digest:
                await self._pass_on(blob)
                return "Pushed"
        await self.upload(blob, short(blob.digest))
        return "Pushed"

    def _list_mount_sources(self, blob: Descriptor, known: LocalLayer | None) -> Iterator[str]:
        """Yield the repositories from which the registry might mount the blob."""
        yield from self.origins.mountable
        for entry in self.pushed.known(known.diff_id) if known is not None else ():
            if entry.blob.digest == blob.digest:
                yield from entry.mountable(self.reference)

    async def _pass_on(self, blob: Descriptor) -> None:
        """Stream a blob from another repository to the target, without storing it."""
        source = await self.origins.blob(blob.digest)
        show = self.watch(short(blob.digest), blob.size)
        await self.pusher.upload_stream(
            blob.digest, blob.size, lambda: stream_blob(source, blob), show
        )
