"""Gives a build's result the form in which it leaves: a manifest, or an index over several.

What was asked for by platform is an index, and so is an image with attestations.
"""

from collections.abc import Sequence

import msgspec

from sampan.engine.builds.buildkit.annotations import (
    INDEX,
    INDEX_ENTRY,
    MANIFEST,
    MANIFEST_ENTRY,
    annotations_for,
    annotations_of,
)
from sampan.engine.builds.buildkit.build_call import BuildResult
from sampan.engine.builds.buildkit.evidence import Evidence
from sampan.engine.builds.buildkit.exporter_attributes import form_of, is_on
from sampan.engine.builds.buildkit.naming import Naming, names_of
from sampan.errors import InvalidArgument
from sampan.lib.dataclass import dataclass
from sampan.oci import manifest as manifests
from sampan.oci import mediatypes
from sampan.oci.descriptor import Descriptor
from sampan.oci.manifest import Manifest
from sampan.store.content import ContentStore
from sampan.store.image_manifest import find_manifest
from sampan.store.images import Image, ImageStore, Named
from sampan.store.index_writer import IndexWriter, Part
from sampan.store.leases import Lease, Leases
from sampan.wire.buildkit.control import Exporter

NO_NAMES = Naming()


class OnlyOci(InvalidArgument):
    def __init__(self, what: str) -> None:
        super().__init__(f'cannot export {what} with "oci-mediatypes=false"')


@dataclass(frozen=True, slots=True)
class Published:
    """`found` is the image for this machine, as a part of `top`; that has the annotations of its
    entry in a layout."""

    top: Descriptor
    found: Named


class Publisher:
    """Its methods block; `lease` keeps what they write."""

    def __init__(self, images: ImageStore, content: ContentStore) -> None:
        self._images = images
        self._content = content

    def write(
        self,
        result: BuildResult,
        exporter: Exporter,
        evidence: Evidence,
        lease: Lease,
        naming: Naming = NO_NAMES,
    ) -> Published:
        """The commit point of its names here. Raises OnlyOci."""
        writer = IndexWriter(self._images, self._content)
        if result.is_index:
            top, parts = self._write_index(writer, result, exporter, evidence, lease)
            told = annotations_for(exporter, INDEX_ENTRY)
        else:
            image = result.image
            top = writer.write_manifest(image, lease, annotations_of(exporter), form_of(exporter))
            parts = [Part(image, top)]
            told = annotations_of(exporter, MANIFEST_ENTRY)
        if told:
            top = msgspec.structs.replace(top, annotations=told)
        found = writer.publish(top, parts, tags=naming.tags, known_as=naming.known_as)
        return Published(top, Named(found, top.digest))

    def _write_index(
        self,
        writer: IndexWriter,
        result: BuildResult,
        exporter: Exporter,
        evidence: Evidence,
        lease: Lease,
    ) -> tuple[Descriptor, Sequence[Part]]:
        parts, form = [], form_of(exporter)
        if not form.is_oci:
            _check_docker_types(result, exporter)
        names = names_of(exporter)
        for platform, image in result.images.items():
            annotations = annotations_for(exporter, MANIFEST, platform)
            manifest = writer.write_manifest(image, lease, annotations, form)
            part = Part(
                image,
                manifest,
                evidence.attest(self._images, image, manifest.digest, names, platform),
                platform=platform,
                annotations=annotations_for(exporter, MANIFEST_ENTRY, platform),
            )
            parts.append(part)
        top = writer.write_index(
            parts,
            lease,
            annotations_for(exporter, INDEX),
            is_oci=form.is_oci,
            as_artifacts=is_on(exporter, "oci-artifact"),
        )
        return top, parts


def _check_docker_types(result: BuildResult, exporter: Exporter) -> None:
    """Docker's own kind of index has no place for these."""
    if result.attested:
        raise OnlyOci("attestations")
    if any(annotations_for(exporter, level) for level in (INDEX, INDEX_ENTRY, MANIFEST_ENTRY)):
        raise OnlyOci("annotations")


class ManifestWriter:
    """Its methods block."""

    def __init__(self, images: ImageStore, content: ContentStore, leases: Leases) -> None:
        self._images = images
        self._content = content
        self._leases = leases

    def describe(self, image: Image, annotations: dict[str, str], *, oci: bool = False) -> Image:
        """The image with exactly these annotations, whatever a build of equal content gave it
        before. `oci`: its manifest is one of OCI's, even without any."""
        known = find_manifest(self._content, image)
        if known is None or not image.built_here:
            if not annotations and not oci:
                return image  # one that was pulled keeps its own
        elif known.annotations == (annotations or msgspec.UNSET):
            return image
        config = self._content.read(image.id)
        document = Manifest(
            mediaType=mediatypes.OCI_MANIFEST,
            config=Descriptor(mediaType=mediatypes.OCI_CONFIG, digest=image.id, size=len(config)),
            layers=image.layers,
            annotations=annotations or msgspec.UNSET,
        )
        data = manifests.encode(document)
        with self._leases.hold():
            blob = self._content.put(data)
            return self._images.add(
                config,
                image.layers,
                size_bytes=image.size_bytes,
                manifest=Descriptor(
                    mediaType=mediatypes.OCI_MANIFEST, digest=blob.digest, size=len(data)
                ),
                built_here=image.built_here,
            )
