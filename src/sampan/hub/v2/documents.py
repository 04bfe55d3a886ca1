"""Parsing and validation of pushed manifests. No I/O.

A manifest is stored byte for byte; this module extracts only the metadata that the registry needs.
It rejects schema 1, a Content-Type that contradicts the document, and documents that could be read
both as an image and as an index (CVE-2021-41190).
"""

from typing import Annotated, Any

import msgspec

from sampan.hub.v2.errors import DigestInvalid, ManifestInvalid
from sampan.hub.v2.names import check_digest
from sampan.oci import mediatypes

MAX_PAYLOAD_BYTES = 4 << 20
MAX_REFERENCES = 5000
MAX_DESCRIPTOR_SIZE = 1 << 50  # per descriptor, so that sums fit in the database's integers


class ManifestDescriptor(msgspec.Struct, frozen=True, kw_only=True):
    """A descriptor; digests of either algorithm."""

    digest: str
    size: Annotated[int, msgspec.Meta(ge=0, le=MAX_DESCRIPTOR_SIZE)]
    mediaType: str = ""
    urls: list[str] | None = None

    def __post_init__(self) -> None:
        try:
            check_digest(self.digest)
        except DigestInvalid as error:
            raise ValueError(error.message) from error


class _Document(msgspec.Struct, frozen=True, kw_only=True):
    schemaVersion: int = 2
    mediaType: str | None = None
    artifactType: str | None = None
    config: ManifestDescriptor | None = None
    layers: list[ManifestDescriptor] | None = None
    manifests: list[ManifestDescriptor] | None = None
    subject: ManifestDescriptor | None = None
    annotations: dict[str, str] | None = None
    fsLayers: Any = None  # only schema 1 has it


class ManifestMetadata(msgspec.Struct, frozen=True):
    """Manifest metadata. `blobs` and `manifests` must exist; `subject` may be pushed later."""

    media_type: str
    artifact_type: str
    blobs: tuple[str, ...]
    manifests: tuple[str, ...]
    subject: str | None
    config: str | None
    config_media_type: str
    image_size: int


class PlatformMetadata(msgspec.Struct, frozen=True):
    os: str = ""
    architecture: str = ""
    variant: str = ""


def parse_manifest(payload: bytes, content_type: str) -> ManifestMetadata:
    """Check a pushed manifest and return its metadata.

    Foreign layers are not listed in `blobs`, but count in `image_size`. The artifact type defaults
    to the config's media type. Raises ManifestInvalid, also above MAX_REFERENCES.
    """
    try:
        document = msgspec.json.decode(payload, type=_Document)
    except (msgspec.DecodeError, RecursionError) as error:
        raise ManifestInvalid("manifest invalid", reason=str(error)) from error
    media_type = _check_media_type(document, content_type)
    config = document.config
    layers = document.layers or []
    children = document.manifests or []
    if len(layers) + len(children) > MAX_REFERENCES:
        raise ManifestInvalid("manifest invalid", reason="too many references")
    # Skip foreign layers.
    required = [descriptor.digest for descriptor in layers if not descriptor.urls]
    if config is not None:
        required.append(config.digest)
    return ManifestMetadata(
        media_type=media_type,
        artifact_type=document.artifactType or (config.mediaType if config else ""),
        blobs=tuple(dict.fromkeys(required)),
        manifests=tuple(dict.fromkeys(descriptor.digest for descriptor in children)),
        subject=document.subject.digest if document.subject else None,
        config=config.digest if config else None,
        config_media_type=config.mediaType if config else "",
        image_size=sum(descriptor.size for descriptor in layers) + (config.size if config else 0),
    )


def _check_media_type(document: _Document, content_type: str) -> str:
    """Return the manifest's media type: the Content-Type, or else the document's `mediaType`.

    Raises ManifestInvalid for schema 1, conflicting or unknown types, content that doesn't fit the
    type, or an image without a config.
    """
    header_type = content_type.partition(";")[0].strip().lower()
    document_type = document.mediaType
    media_type = header_type or document_type or ""
    reason = ""
    if document.schemaVersion != 2 or document.fsLayers or media_type in mediatypes.SCHEMA1:
        reason = "manifest schema 1 is not supported"
    elif document_type and document_type != media_type:
        reason = f"Content-Type is {media_type}, the manifest says {document_type}"
    elif media_type not in mediatypes.MANIFESTS | mediatypes.INDEXES:
        reason = f"media type {media_type!r} is not a manifest type"
    elif document.manifests is not None and (document.layers or document.config):
        reason = "both an index and an image"
    elif (media_type in mediatypes.INDEXES) != (document.manifests is not None):
        reason = f"content doesn't match {media_type}"
    elif media_type in mediatypes.MANIFESTS and document.config is None:
        reason = "config is missing"
    if reason:
        raise ManifestInvalid("manifest invalid", reason=reason)
    return media_type


def read_platform(config: bytes) -> PlatformMetadata:
    """Return the platform in an image config, cut to 64 characters a field; empty if invalid."""
    try:
        platform = msgspec.json.decode(config, type=PlatformMetadata)
    except (msgspec.DecodeError, RecursionError):
        return PlatformMetadata()
    return PlatformMetadata(platform.os[:64], platform.architecture[:64], platform.variant[:64])


def read_annotations(payload: bytes) -> dict[str, str]:
    """Return the annotations of a manifest that was accepted before."""
    return msgspec.json.decode(payload, type=_Document).annotations or {}
