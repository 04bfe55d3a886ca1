"""An image that was made here goes out: its manifest is written when its layers have their blobs.

The manifest goes byte for byte as an older engine pulled it if the registry has the very blobs it
names; else it is a new one in Docker's schema 2 (OCI if a layer is zstd, or if the image's own is),
with the annotations of the old one. From then on it is what the image was published as: copies have
the same digest. Layers that had to be compressed stay so, in the place of the plain ones.
"""

import asyncio

import msgspec

from sampan.engine.images.progress import ProgressThrottle, Report, status
from sampan.engine.images.remote.layer_tasks import run_concurrently
from sampan.engine.images.remote.push_layers import LayerPusher
from sampan.engine.images.remote.pushed_blobs import PushedBlobs
from sampan.lib.concurrency.workers import Workers
from sampan.lib.dataclass import dataclass
from sampan.lib.ids import short
from sampan.oci import manifest as manifests
from sampan.oci import mediatypes
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import sha256_of
from sampan.oci.manifest import Manifest
from sampan.oci.reference import Reference
from sampan.registry.pusher import BlobPusher
from sampan.store.content import ContentStore
from sampan.store.image_manifest import find_manifest
from sampan.store.image_records import LocalLayer
from sampan.store.images import Image, ImageStore
from sampan.store.leases import Lease
from sampan.store.trees.compress import as_oci


@dataclass(slots=True, kw_only=True, eq=False, repr=False)
class NewPusher:
    """Pushes one image that has no published manifest to one name."""

    reference: Reference
    image: Image
    pusher: BlobPusher
    images: ImageStore
    content: ContentStore
    pushed: PushedBlobs
    lease: Lease
    workers: Workers
    limit: asyncio.Semaphore
    report: Report

    async def run(self) -> Descriptor:
        """Push layers, config and manifest; return the manifest's descriptor."""
        image = self.image
        for digest in (image.id, *(layer.digest for layer in image.layers)):
            self.lease.add_content(digest)
        local = [
            LocalLayer(diff_id, blob)
            for diff_id, blob in zip(image.spec.rootfs.diff_ids, image.layers, strict=True)
        ]
        for layer in reversed(local):
            self.report(status("Preparing", short(layer.diff_id)))
        sent = await self._push_layers(local)
        config = await self._push_config()
        media_type, data = await self.workers.run(self._make_manifest, config, sent)
        await self.pusher.put_manifest(self.reference.tag or "latest", data, media_type)
        pairs = [(layer.diff_id, blob) for layer, blob in zip(local, sent, strict=True)]
        await self.workers.run(self.pushed.remember, pairs, self.reference.name)
        await self.workers.run(self._keep, data, local, sent)
        return Descriptor(mediaType=media_type, digest=sha256_of(data), size=len(data))

    def _keep(self, data: bytes, local: list[LocalLayer], sent: list[Descriptor]) -> None:
        """Store the pushed manifest and compressed layers as the image's published form."""
        digest = sha256_of(data)
        self.lease.add_content(digest)
        self.content.put(data)
        for blob in sent:  # before it is looked for: nothing else may keep it
            self.lease.add_content(blob.digest)
        self.images.set_top(self.image.id, digest, self.reference.name)
        self.images.replace_blobs(
            {
                layer.blob.digest: blob
                for layer, blob in zip(local, sent, strict=True)
                if layer.blob.digest != blob.digest and self.content.has(blob.digest)
            }
        )

    async def _push_layers(self, layers: list[LocalLayer]) -> list[Descriptor]:
        """Push each distinct layer once; return the blobs in the image's order."""
        distinct = list({layer.diff_id: layer for layer in reversed(layers)}.values())
        sent: dict[str, Descriptor] = {}
        bars = ProgressThrottle(self.report)
        pusher = LayerPusher(
            reference=self.reference,
            pusher=self.pusher,
            content=self.content,
            pushed=self.pushed,
            lease=self.lease,
            workers=self.workers,
        )

        async def push(index: int) -> None:
            layer = distinct[index]
            row = short(layer.diff_id)
            if self.limit.locked():
                self.report(status("Waiting", row))
            async with self.limit:
                sent[layer.diff_id] = await pusher.push(
                    layer,
                    lambda text: self.report(status(text, row)),
                    lambda done, total: bars.show("Pushing", row, done, total),
                )

        await run_concurrently(range(len(distinct)), push)
        return [sent[layer.diff_id] for layer in layers]

    async def _push_config(self) -> Descriptor:
        digest = self.image.id
        size = await self.workers.run(self.content.size, digest)
        if not await self.pusher.has_blob(digest):
            await self.pusher.upload(
                digest, size, lambda: self.content.open(digest), lambda _: None
            )
        return Descriptor(mediaType=mediatypes.DOCKER_CONFIG, digest=digest, size=size)

    def _make_manifest(self, config: Descriptor, layers: list[Descriptor]) -> tuple[str, bytes]:
        """Return media type and bytes of the manifest: the original one if it still fits."""
        original = self.image.manifest
        known = find_manifest(self.content, self.image)
        if original is not None and known is not None and _has_same_blobs(known, config, layers):
            return original.mediaType, self.content.read(original.digest)
        annotations = msgspec.UNSET if known is None else known.annotations
        is_oci = (known is not None and known.mediaType == mediatypes.OCI_MANIFEST) or any(
            layer.mediaType.startswith("application/vnd.oci.") for layer in layers
        )
        if is_oci:
            config = Descriptor(
                mediaType=mediatypes.OCI_CONFIG, digest=config.digest, size=config.size
            )
        media_type = mediatypes.OCI_MANIFEST if is_oci else mediatypes.DOCKER_MANIFEST
        document = Manifest(
            mediaType=media_type,
            config=config,
            layers=tuple(as_oci(layer) if is_oci else layer for layer in layers),
            annotations=annotations if is_oci else msgspec.UNSET,
        )
        return media_type, manifests.encode(document)


def _has_same_blobs(manifest: Manifest, config: Descriptor, layers: list[Descriptor]) -> bool:
    return manifest.config.digest == config.digest and [
        layer.digest for layer in manifest.layers
    ] == [layer.digest for layer in layers]
