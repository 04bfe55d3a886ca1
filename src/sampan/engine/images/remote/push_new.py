"""Push of a locally created image, whose manifest is generated after its layers are uploaded.

A manifest pulled by an older engine is reused byte for byte if the registry has exactly its blobs.
Otherwise the new manifest uses Docker schema 2, or OCI if a layer uses zstd or the original is OCI.
An OCI manifest keeps the original's annotations.

The manifest becomes the image's published form, so later copies have the same digest. Layers
compressed for the push replace the uncompressed blobs.
"""

import msgspec

from sampan.engine.images.progress import make_status
from sampan.engine.images.remote.layer_tasks import open_transfers
from sampan.engine.images.remote.push_layers import LayerPusher
from sampan.lib.ids import shorten_id
from sampan.oci import manifest as manifests
from sampan.oci import mediatypes
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import sha256_of
from sampan.oci.manifest import Manifest
from sampan.store.image_records import LocalLayer
from sampan.store.images import Image
from sampan.store.root_manifests import find_manifest
from sampan.store.trees.compress import to_oci_media_type


class NewPusher(LayerPusher):
    """Pushes one image that has no published manifest to one name."""

    async def run(self, image: Image) -> Descriptor:
        """Push the image, store its published form, and return the manifest's descriptor.

        The tag defaults to `latest`. Also records the pushed blobs for later pushes.
        """
        image = await self.workers.run(self.images.ensure_verified, image, self.lease)
        for digest in (image.id, *(layer.digest for layer in image.layers)):
            self.lease.add_content(digest)
        local = [
            LocalLayer(diff_id, blob)
            for diff_id, blob in zip(image.spec.rootfs.diff_ids, image.layers, strict=True)
        ]
        for layer in reversed(local):
            self.report(make_status("Preparing", shorten_id(layer.diff_id)))
        async with open_transfers() as group:
            config_task = group.create_task(self.push_config(image.id, mediatypes.DOCKER_CONFIG))
            blobs = await self.push_layers(local[::-1])
        sent = [blobs[layer.diff_id] for layer in local]
        config = config_task.result()
        media_type, data = await self.workers.run(self._make_manifest, image, config, sent)
        await self.pusher.put_manifest(self.reference.tag or "latest", data, media_type)
        pairs = [(layer.diff_id, blob) for layer, blob in zip(local, sent, strict=True)]
        await self.workers.run(self.pushed.record, pairs, self.reference.name)
        await self.workers.run(self._store_published_form, image, data, local, sent)
        return Descriptor(mediaType=media_type, digest=sha256_of(data), size=len(data))

    def _store_published_form(
        self, image: Image, data: bytes, local: list[LocalLayer], sent: list[Descriptor]
    ) -> None:
        """Store the pushed manifest and compressed layers as the image's published form."""
        digest = sha256_of(data)
        self.lease.add_content(digest)
        self.content.put(data)
        for blob in sent:  # lease before the existence check: nothing else may protect the blob
            self.lease.add_content(blob.digest)
        self.images.set_root_manifest(image.id, digest, self.reference.name)
        self.images.replace_blobs(
            {
                layer.blob.digest: blob
                for layer, blob in zip(local, sent, strict=True)
                if layer.blob.digest != blob.digest and self.content.has(blob.digest)
            }
        )

    def _make_manifest(
        self, image: Image, config: Descriptor, layers: list[Descriptor]
    ) -> tuple[str, bytes]:
        """Return media type and bytes of the manifest: the original one if its blobs are the same.

        A new manifest is OCI, with the original's annotations, if the original or a layer is OCI.
        Otherwise it is Docker schema 2.
        """
        original = image.manifest
        parsed = find_manifest(self.content, image)
        if original is not None and parsed is not None and _has_same_blobs(parsed, config, layers):
            return original.mediaType, self.content.read(original.digest)
        annotations = msgspec.UNSET if parsed is None else parsed.annotations
        is_oci = (parsed is not None and parsed.mediaType == mediatypes.OCI_MANIFEST) or any(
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
            layers=tuple(to_oci_media_type(layer) if is_oci else layer for layer in layers),
            annotations=annotations if is_oci else msgspec.UNSET,
        )
        return media_type, manifests.encode(document)


def _has_same_blobs(manifest: Manifest, config: Descriptor, layers: list[Descriptor]) -> bool:
    """Return whether the manifest has this config and these layers, in order, by digest."""
    return manifest.config.digest == config.digest and [
        layer.digest for layer in manifest.layers
    ] == [layer.digest for layer in layers]
