"""Attestations of images: in-toto statements, stored as BuildKit stores them.

An image's index has a manifest with the platform unknown/unknown. Its annotations identify the
subject manifest, and its layers are the statements.
"""

from collections.abc import Sequence

from msgspec import Struct

from sampan.oci.descriptor import Descriptor, Platform
from sampan.oci.digest import Digest
from sampan.oci.manifest import Index, Manifest
from sampan.store.image_records import NamedImage
from sampan.store.root_manifests import RootManifests

STATEMENT_MEDIA_TYPE = "application/vnd.in-toto+json"
PREDICATE_ANNOTATION = "in-toto.io/predicate-type"
REFERENCE_TYPE = "vnd.docker.reference.type"
REFERENCE_DIGEST = "vnd.docker.reference.digest"
ATTESTATION_MANIFEST = "attestation-manifest"
ATTESTATION_ARTIFACT_TYPE = "application/vnd.docker.attestation.manifest.v1+json"
UNKNOWN_PLATFORM = Platform(architecture="unknown", os="unknown")


class StoredStatement(Struct, frozen=True):
    """A locally stored statement."""

    blob: Descriptor
    predicate_type: str


def list_attestation_entries(
    document: Index | Manifest | None, manifest: Digest
) -> Sequence[Descriptor]:
    """Return the attestation entries of an index that are about one of its manifests.

    Returns none if `document` is not an index.
    """
    entries = document.manifests if isinstance(document, Index) else ()
    return [entry for entry in entries if find_subject(entry) == manifest]


def find_subject(entry: Descriptor) -> str:
    """Return the digest of the manifest that an attestation's entry is about; else ""."""
    annotations = entry.annotations or {}
    return (
        annotations.get(REFERENCE_DIGEST, "")
        if annotations.get(REFERENCE_TYPE) == ATTESTATION_MANIFEST
        else ""
    )


def find_statements(
    root_manifests: RootManifests, named_image: NamedImage
) -> list[StoredStatement]:
    """Return the stored statements about one platform's image. Blocks."""
    manifest = root_manifests.find_platform_manifest(named_image)
    if manifest is None or named_image.root_digest is None:
        return []
    entries = list_attestation_entries(
        root_manifests.find_document(named_image.root_digest), manifest
    )
    documents = [root_manifests.find_document(entry.digest) for entry in entries]
    return [
        StoredStatement(layer, (layer.annotations or {}).get(PREDICATE_ANNOTATION, ""))
        for document in documents
        if isinstance(document, Manifest)
        for layer in document.layers
        if layer.mediaType == STATEMENT_MEDIA_TYPE
    ]
