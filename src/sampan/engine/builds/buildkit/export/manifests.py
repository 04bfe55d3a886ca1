"""Writes the manifest or index of a build result for export.

The result is an index if the client requested a platform list or attestations.
"""

from collections.abc import Sequence

import msgspec
from msgspec import Struct

from sampan.engine.builds.buildkit.build_call import BuildResult
from sampan.engine.builds.buildkit.export.annotations import (
    INDEX_DESCRIPTOR_LEVEL,
    INDEX_LEVEL,
    MANIFEST_DESCRIPTOR_LEVEL,
    MANIFEST_LEVEL,
    select_annotations,
    select_image_annotations,
)
from sampan.engine.builds.buildkit.export.attester import ExportCall
from sampan.engine.builds.buildkit.export.attributes import is_enabled, parse_exporter_format
from sampan.engine.builds.buildkit.export.names import ImageNaming, list_names
from sampan.errors import InvalidArgument
from sampan.oci import manifest as manifests
from sampan.oci import mediatypes
from sampan.oci.descriptor import Descriptor
from sampan.oci.manifest import Manifest
from sampan.store.images import Image, NamedImage
from sampan.store.index_writer import IndexPart, IndexWriter
from sampan.store.leases import Lease
from sampan.store.root_manifests import find_manifest
from sampan.wire.buildkit.control import Exporter

NO_NAMES = ImageNaming()


class OciMediaTypesRequired(InvalidArgument):
    def __init__(self, feature: str) -> None:
        super().__init__(f'cannot export {feature} with "oci-mediatypes=false"')


class StoredResult(Struct, frozen=True):
    """A build result whose manifests are stored.

    `descriptor` is the manifest or index, with the annotations for its entry in an OCI layout.
    `named_image` is its image for the host platform.
    """

    descriptor: Descriptor
    named_image: NamedImage


class ResultWriter(IndexWriter, kw_only=True):
    """Writes manifests and indexes. Its methods block; `lease` protects their blobs from GC."""

    def write(self, call: ExportCall, lease: Lease, naming: ImageNaming = NO_NAMES) -> StoredResult:
        """Write the result's manifest or index, and give it its names: the commit point.

        Raises OciMediaTypesRequired, and IndexAnnotationsUnsupported.
        """
        result = call.result
        exporter = call.exporter
        if result.is_index:
            top, parts = self._write_index(call, lease)
            annotations = select_annotations(exporter, INDEX_DESCRIPTOR_LEVEL)
        else:
            image = result.image
            top = self.write_manifest(
                image, lease, select_image_annotations(exporter), parse_exporter_format(exporter)
            )
            parts = [IndexPart(image, top)]
            annotations = select_image_annotations(exporter, MANIFEST_DESCRIPTOR_LEVEL)
        if annotations:
            top = msgspec.structs.replace(top, annotations=annotations)
        named_image = self.publish(
            top, parts, tags=naming.tags, repositories=naming.digest_repositories
        )
        return StoredResult(top, NamedImage(named_image, top.digest))

    def _write_index(
        self, call: ExportCall, lease: Lease
    ) -> tuple[Descriptor, Sequence[IndexPart]]:
        """Write each platform's manifest and attestations, then the index over them.

        Returns the index's descriptor and its parts. Raises OciMediaTypesRequired.
        """
        result = call.result
        exporter = call.exporter
        parts = []
        image_format = parse_exporter_format(exporter)
        if not image_format.is_oci:
            _check_docker_types(result, exporter)
        names = list_names(exporter)
        for platform, image in result.images.items():
            annotations = select_annotations(exporter, MANIFEST_LEVEL, platform)
            manifest = self.write_manifest(image, lease, annotations, image_format)
            part = IndexPart(
                image,
                manifest,
                call.attester.attest(image, manifest.digest, names, platform),
                platform=platform,
                annotations=select_annotations(exporter, MANIFEST_DESCRIPTOR_LEVEL, platform),
            )
            parts.append(part)
        top = self.write_index(
            parts,
            lease,
            select_annotations(exporter, INDEX_LEVEL),
            is_oci=image_format.is_oci,
            as_artifacts=is_enabled(exporter, "oci-artifact"),
        )
        return top, parts

    def annotate(self, image: Image, annotations: dict[str, str], *, oci: bool = False) -> Image:
        """Store and return the image with exactly these annotations, replacing earlier ones.

        With `oci`, the image gets an OCI manifest even without annotations. With neither, a pulled
        image or one without a manifest is returned unchanged.
        """
        existing = find_manifest(self.content, image)
        if existing is None or not image.built_here:
            if not annotations and not oci:
                return image  # a pulled image keeps its manifest
        elif existing.annotations == (annotations or msgspec.UNSET):
            return image
        config = self.content.read(image.id)
        document = Manifest(
            mediaType=mediatypes.OCI_MANIFEST,
            config=Descriptor(mediaType=mediatypes.OCI_CONFIG, digest=image.id, size=len(config)),
            layers=image.layers,
            annotations=annotations or msgspec.UNSET,
        )
        data = manifests.encode(document)
        with self.leases.hold():
            blob = self.content.put(data)
            return self.images.add(
                config,
                image.layers,
                size_bytes=image.size_bytes,
                manifest=Descriptor(
                    mediaType=mediatypes.OCI_MANIFEST, digest=blob.digest, size=len(data)
                ),
                built_here=image.built_here,
            )


def _check_docker_types(result: BuildResult, exporter: Exporter) -> None:
    """Raise OciMediaTypesRequired for attestations, or annotations outside the manifests.

    Docker's manifest list can't hold them.
    """
    if result.attested:
        raise OciMediaTypesRequired("attestations")
    if any(
        select_annotations(exporter, level)
        for level in (INDEX_LEVEL, INDEX_DESCRIPTOR_LEVEL, MANIFEST_DESCRIPTOR_LEVEL)
    ):
        raise OciMediaTypesRequired("annotations")
