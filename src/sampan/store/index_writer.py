"""Write a multi-platform image index, with attestations.

    with leases.hold() as lease:
        manifest = writer.write_manifest(image, lease, annotations={...})  # for each platform
        parts = [IndexPart(image, manifest, (Attestation(...),))]
        top = writer.write_index(parts, lease)
        image = writer.publish(top, parts, tags=[...])  # the commit point

A manifest lists exactly the blobs that a push sends. Locally built layers, which are plain tar
files until now, are therefore compressed here. The compressed blobs replace them in all images, so
no layer is stored twice. Attestations use BuildKit's layout: manifests for an unknown platform,
with annotations that identify their subject.
"""

from collections.abc import Mapping, Sequence

import msgspec
from msgspec import Struct

from sampan.oci import manifest as manifests
from sampan.oci import mediatypes
from sampan.oci.descriptor import Descriptor, Platform
from sampan.oci.digest import Digest, sha256_of
from sampan.oci.image_config import ImageSpec, RootFS, encode
from sampan.oci.manifest import Index, Manifest
from sampan.oci.reference import Reference
from sampan.store.attestations import (
    ATTESTATION_ARTIFACT_TYPE,
    ATTESTATION_MANIFEST,
    PREDICATE_ANNOTATION,
    REFERENCE_DIGEST,
    REFERENCE_TYPE,
    STATEMENT_MEDIA_TYPE,
    UNKNOWN_PLATFORM,
)
from sampan.store.images import Image
from sampan.store.leases import Lease
from sampan.store.storage import StoreUser
from sampan.store.trees.compress import LayerFormat, ensure_format

DEFAULT_LAYER_FORMAT = LayerFormat()


class Attestation(Struct, frozen=True):
    """An in-toto statement, whose subject is the manifest of the image that it is about."""

    predicate_type: str
    statement: bytes


class IndexPart(Struct, frozen=True):
    """One platform of an index. `platform` defaults to the image's platform."""

    image: Image
    manifest: Descriptor
    attestations: tuple[Attestation, ...] = ()
    platform: Platform | None = None
    annotations: Mapping[str, str] | None = None  # of the entry in the index


class IndexWriter(StoreUser, kw_only=True):
    """Writes manifests and indexes, protected by the caller's `lease`.

    Thread-safe; methods block on the disk.
    """

    def write_manifest(
        self,
        image: Image,
        lease: Lease,
        annotations: Mapping[str, str] | None = None,
        layer_format: LayerFormat = DEFAULT_LAYER_FORMAT,
    ) -> Descriptor:
        """Pack an image's layers in `layer_format` and store a manifest of them.

        Compressed blobs replace the plain ones in all images.
        """
        layers = self.images.ensure_verified(self.images.get(image.id), lease).layers
        packed: dict[Digest, Descriptor] = {}
        for diff_id, layer in zip(image.spec.rootfs.diff_ids, layers, strict=False):
            lease.add_content(layer.digest)
            if layer.digest not in packed:
                packed[layer.digest] = ensure_format(self.content, layer, lease, layer_format)
                self.images.verifier.record(diff_id, packed[layer.digest].digest)
        config_type = mediatypes.OCI_CONFIG if layer_format.is_oci else mediatypes.DOCKER_CONFIG
        manifest_type = (
            mediatypes.OCI_MANIFEST if layer_format.is_oci else mediatypes.DOCKER_MANIFEST
        )
        size = self.content.size(image.id)
        document = Manifest(
            mediaType=manifest_type,
            config=Descriptor(mediaType=config_type, digest=image.id, size=size),
            layers=tuple(packed[layer.digest] for layer in layers),
            annotations=dict(annotations) if annotations else msgspec.UNSET,
        )
        manifest = self._write_blob(manifests.encode(document), manifest_type, lease)
        self.images.replace_blobs(
            {
                layer.digest: packed[layer.digest]
                for layer in layers
                if layer.mediaType in mediatypes.UNCOMPRESSED_LAYERS
                and packed[layer.digest].digest != layer.digest
            }
        )
        return manifest

    def write_index(
        self,
        parts: Sequence[IndexPart],
        lease: Lease,
        annotations: Mapping[str, str] | None = None,
        *,
        is_oci: bool = True,
        as_artifacts: bool = False,
    ) -> Descriptor:
        """Store an index of the images, followed by their attestations.

        With `as_artifacts` the attestations are OCI artifacts with a subject; otherwise they are
        stored as images.
        """
        media_type = mediatypes.OCI_INDEX if is_oci else mediatypes.DOCKER_INDEX
        entries = [_make_index_entry(part) for part in parts]
        entries += [
            self._write_attestations(part, lease, as_artifact=as_artifacts)
            for part in parts
            if part.attestations
        ]
        document = Index(
            mediaType=media_type,
            manifests=tuple(entries),
            annotations=dict(annotations) if annotations else msgspec.UNSET,
        )
        return self._write_blob(manifests.encode(document), media_type, lease)

    def publish(
        self,
        root: Descriptor,
        parts: Sequence[IndexPart],
        *,
        tags: Sequence[Reference],
        repositories: Sequence[str] = (),
    ) -> Image:
        """Give the index its tags and repositories; return the image for this host.

        With `tags`, the LastTagTime of its images is updated.
        """
        members = {part.manifest.digest: part.image.id for part in parts}
        return self.images.publish(
            root.digest, members, tags=tags, repositories=repositories, by_user=bool(tags)
        )

    def _write_attestations(
        self, part: IndexPart, lease: Lease, *, as_artifact: bool
    ) -> Descriptor:
        """Write the manifest of an image's attestations, and return its entry for the index."""
        layers = [
            msgspec.structs.replace(
                self._write_blob(attestation.statement, STATEMENT_MEDIA_TYPE, lease),
                annotations={PREDICATE_ANNOTATION: attestation.predicate_type},
            )
            for attestation in part.attestations
        ]
        if as_artifact:
            document = Manifest(
                mediaType=mediatypes.OCI_MANIFEST,
                artifactType=ATTESTATION_ARTIFACT_TYPE,
                config=self._write_blob(b"{}", mediatypes.OCI_EMPTY, lease),
                layers=tuple(layers),
                subject=part.manifest,
            )
        else:
            rootfs = RootFS(diff_ids=tuple(layer.digest for layer in layers))
            config = encode(ImageSpec(architecture="unknown", os="unknown", rootfs=rootfs))
            document = Manifest(
                mediaType=mediatypes.OCI_MANIFEST,
                config=self._write_blob(config, mediatypes.OCI_CONFIG, lease),
                layers=tuple(layers),
            )
        manifest = self._write_blob(manifests.encode(document), mediatypes.OCI_MANIFEST, lease)
        annotations = {
            REFERENCE_DIGEST: str(part.manifest.digest),
            REFERENCE_TYPE: ATTESTATION_MANIFEST,
        }
        return msgspec.structs.replace(manifest, annotations=annotations, platform=UNKNOWN_PLATFORM)

    def _write_blob(self, data: bytes, media_type: str, lease: Lease) -> Descriptor:
        """Lease and store `data`, and return its descriptor."""
        lease.add_content(sha256_of(data))
        digest = self.content.put(data).digest
        return Descriptor(mediaType=media_type, digest=digest, size=len(data))


def _make_index_entry(part: IndexPart) -> Descriptor:
    """Return the image's descriptor for the index, with its platform and annotations."""
    return msgspec.structs.replace(
        part.manifest,
        platform=part.platform or part.image.spec.platform,
        annotations=dict(part.annotations) if part.annotations else None,
    )
