"""OCI and Docker manifests and indexes, decoded from the exact bytes that were hashed.

Never re-encode a manifest that came from outside: its digest covers the exact bytes. Documents that
could be read both as an index and as a manifest are refused (CVE-2021-41190), and so is schema 1.
"""

from typing import Any

import msgspec

from sampan.errors import InvalidArgument, Unsupported
from sampan.oci import mediatypes
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import InvalidDigest, UnsupportedAlgorithm, parse_digest

MAX_INDEX_DEPTH = 8  # real images have one index, or two


class InvalidManifest(InvalidArgument):
    pass


class Manifest(msgspec.Struct, frozen=True, kw_only=True):
    """One image: its config and its layers, base first."""

    schemaVersion: int = 2
    mediaType: str | msgspec.UnsetType = msgspec.UNSET
    artifactType: str | msgspec.UnsetType = msgspec.UNSET
    config: Descriptor
    layers: tuple[Descriptor, ...]
    subject: Descriptor | msgspec.UnsetType = msgspec.UNSET
    annotations: dict[str, str] | msgspec.UnsetType = msgspec.UNSET


class Index(msgspec.Struct, frozen=True, kw_only=True):
    """An image index: manifests by platform. Docker calls it a manifest list."""

    schemaVersion: int = 2
    mediaType: str | msgspec.UnsetType = msgspec.UNSET
    artifactType: str | msgspec.UnsetType = msgspec.UNSET
    manifests: tuple[Descriptor, ...]
    subject: Descriptor | msgspec.UnsetType = msgspec.UNSET
    annotations: dict[str, str] | msgspec.UnsetType = msgspec.UNSET


def encode(document: Manifest | Index) -> bytes:
    return msgspec.json.encode(document)


def parse_manifest(
    data: bytes, media_type: str | None = None, *, skip_unsupported: bool = False
) -> Manifest | Index:
    """Decode a manifest or index from a registry or OCI layout.

    `media_type` comes from the descriptor or Content-Type, and must not contradict the document.
    `skip_unsupported` omits index entries with unsupported digest algorithms, for callers that need
    only one image. Raises InvalidManifest, or Unsupported for schema 1.
    """
    document = _decode_object(data)
    document_type = _detect_type(document, media_type)
    if skip_unsupported and document_type is Index and isinstance(document["manifests"], list):
        document["manifests"] = [
            entry for entry in document["manifests"] if not _has_unsupported_digest(entry)
        ]
    try:
        return msgspec.convert(drop_nulls(document), document_type)
    except msgspec.ValidationError as error:
        raise InvalidManifest(f"invalid manifest: {error}") from error


def _has_unsupported_digest(entry: Any) -> bool:
    """Return whether the descriptor's digest uses an unsupported algorithm."""
    try:
        parse_digest(entry["digest"])
    except UnsupportedAlgorithm:
        return True
    except (InvalidDigest, TypeError, KeyError):
        return False  # decoding reports the error
    return False


def _decode_object(data: bytes) -> dict[str, Any]:
    """Decode a manifest's bytes as a JSON object, or raise InvalidManifest."""
    try:
        document = msgspec.json.decode(data)
    except (msgspec.DecodeError, RecursionError) as error:
        raise InvalidManifest(f"invalid manifest: {error}") from error
    if not isinstance(document, dict):
        raise InvalidManifest("invalid manifest: not a JSON object")
    return document


def _detect_type(document: dict[str, Any], served_type: str | None) -> type[Manifest] | type[Index]:
    """Return whether the document is a Manifest or an Index, checking its media types.

    Raises InvalidManifest for a contradiction, and Unsupported for schema 1.
    """
    embedded_type = document.get("mediaType")
    known_types = mediatypes.INDEXES | mediatypes.MANIFESTS | mediatypes.SCHEMA1
    declared = served_type if served_type in known_types else embedded_type
    if document.get("schemaVersion") == 1 or declared in mediatypes.SCHEMA1:
        raise Unsupported(
            "image manifest schema 1 is not supported",
            hint="push the image again with a current tool",
        )
    if embedded_type in known_types and declared != embedded_type:
        raise InvalidManifest(f"manifest says it is {embedded_type}, but was served as {declared}")
    is_index = "manifests" in document
    if is_index and ("layers" in document or "config" in document):
        raise InvalidManifest("invalid manifest: both an index and an image")
    if declared is not None and is_index != (declared in mediatypes.INDEXES):
        raise InvalidManifest(f"invalid manifest: content doesn't match {declared}")
    return Index if is_index else Manifest


def drop_nulls(value: Any) -> Any:
    """Return a copy of JSON data with null object members removed recursively."""
    if isinstance(value, dict):
        return {key: drop_nulls(entry) for key, entry in value.items() if entry is not None}
    if isinstance(value, list):
        return [drop_nulls(entry) for entry in value]
    return value


def check_index_depth(depth: int) -> None:
    """Raise InvalidManifest if an index is nested too deeply; the outermost has depth 1."""
    if depth > MAX_INDEX_DEPTH:
        raise InvalidManifest(f"image indexes are nested more than {MAX_INDEX_DEPTH} levels deep")
