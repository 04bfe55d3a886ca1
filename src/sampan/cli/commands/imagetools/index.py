"""Combine images into one index for `imagetools create`. This module does no I/O.

Descriptors are kept as JSON documents so that no field is lost. A single source without annotations
is preserved byte for byte, unless it is an image and an index is requested.

`index:NAME=VALUE` annotates the index, and `manifest-descriptor[PLATFORM]:NAME=VALUE` annotates its
entries.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import msgspec

from sampan.errors import InvalidArgument, NotFound, Unsupported
from sampan.lib.jsontext import decode, encode_indented
from sampan.oci import mediatypes
from sampan.oci.digest import sha256_of
from sampan.oci.platform import Platform, is_compatible, parse_platform

DescriptorJson = dict[str, Any]

REFERENCE_TYPE = "vnd.docker.reference.type"
REFERENCE_DIGEST = "vnd.docker.reference.digest"
_ANNOTATION = re.compile(r"(?:([\w-]+)(?:\[([^\]]*)\])?:)?([^=]+)=(.*)", re.DOTALL)


@dataclass(frozen=True, slots=True)
class IndexSource:
    """An image or index: its descriptor (with a platform if it is an image), and its bytes."""

    descriptor: DescriptorJson
    data: bytes


@dataclass(frozen=True, slots=True)
class CombinedIndex:
    """The new index. `entries` are the manifests to copy, each with the number of its source."""

    descriptor: DescriptorJson
    data: bytes
    entries: Sequence[tuple[DescriptorJson, int]]


@dataclass(frozen=True, slots=True)
class Annotation:
    """An annotation for the index, or for its entries (of one `platform`, if given)."""

    name: str
    value: str
    on_index: bool
    platform: str = ""


def is_index(entry: DescriptorJson) -> bool:
    return entry["mediaType"] in mediatypes.INDEXES


def get_platform(entry: DescriptorJson) -> Platform | None:
    platform = entry.get("platform")
    return None if platform is None else msgspec.convert(platform, Platform)


def parse_annotation(text: str) -> Annotation:
    """Parse the value of `--annotation`. Raises InvalidArgument, Unsupported.

    Only the levels `index:` and `manifest-descriptor:` are supported, and a level is required.
    """
    match = _ANNOTATION.fullmatch(text)
    if match is None:
        raise InvalidArgument(f'invalid annotation "{text}", expected key=value')
    level, platform, name, value = match.groups()
    if level not in {"index", "manifest-descriptor"}:
        raise Unsupported(f'"{level or ""}" annotations are not supported yet')
    return Annotation(name, value, level == "index", platform or "")


def combine(
    sources: Sequence[IndexSource],
    annotations: Sequence[Annotation] = (),
    platforms: Sequence[str] = (),
    *,
    prefer_index: bool = True,
) -> CombinedIndex:
    """Combine the sources' images into one index. Raises NotFound if none is for `platforms`.

    Entries are deduplicated by digest. If all are Docker manifests, the result is a Docker manifest
    list, and the annotations are ignored. A single source that nothing changes keeps its bytes,
    unless it is an image and `prefer_index` is set.
    """
    first = sources[0].descriptor
    keeps_bytes = len(sources) == 1 and not annotations and (is_index(first) or not prefer_index)
    entries_by_digest = dict(_list_entries(sources))
    entries = [entry for entry, _ in entries_by_digest.values()]
    selected = _filter_by_platform(entries, [parse_platform(text) for text in platforms])
    if not selected:
        raise NotFound("none of the manifests match the provided platforms")
    parts = [(entry, entries_by_digest[entry["digest"]][1]) for entry in selected]
    if keeps_bytes and len(selected) == len(entries):
        return CombinedIndex(first, sources[0].data, parts)
    is_docker = all(entry["mediaType"].startswith("application/vnd.docker.") for entry in selected)
    media_type = mediatypes.DOCKER_INDEX if is_docker else mediatypes.OCI_INDEX
    index: DescriptorJson = {"schemaVersion": 2, "mediaType": media_type, "manifests": selected}
    if not is_docker:  # Docker manifest lists have no annotations
        _annotate(index, annotations)
    data = encode_indented(index, "  ").encode()
    descriptor = {"mediaType": media_type, "digest": sha256_of(data), "size": len(data)}
    return CombinedIndex(descriptor, data, parts)


def _list_entries(
    sources: Sequence[IndexSource],
) -> Iterator[tuple[str, tuple[DescriptorJson, int]]]:
    """Yield the digest, descriptor and source number of each image in the sources."""
    for number, source in enumerate(sources):
        inner = (
            decode(source.data)["manifests"] if is_index(source.descriptor) else [source.descriptor]
        )
        for entry in inner:
            yield entry["digest"], (dict(entry), number)


def _filter_by_platform(
    entries: Sequence[DescriptorJson], platforms: Sequence[Platform]
) -> list[DescriptorJson]:
    """Return the entries for the requested platforms, with their attestations.

    Entries without a platform are kept. Empty `platforms` keeps all.
    """
    if not platforms:
        return list(entries)
    matching = {entry["digest"] for entry in entries if _is_for_platform(entry, platforms)}
    subjects = {
        entry["digest"]: _get_attested_digest(entry) or entry["digest"] for entry in entries
    }
    return [entry for entry in entries if subjects[entry["digest"]] in matching]


def _is_for_platform(entry: DescriptorJson, platforms: Sequence[Platform]) -> bool:
    """Return whether an index entry serves a requested platform or names no platform."""
    entry_platform = get_platform(entry)
    return entry_platform is None or any(
        is_compatible(entry_platform, platform) for platform in platforms
    )


def _get_attested_digest(entry: DescriptorJson) -> str:
    """Return the digest that an attestation entry refers to, or "" for other entries."""
    annotations: Mapping[str, str] = entry.get("annotations") or {}
    return annotations.get(REFERENCE_DIGEST, "") if REFERENCE_TYPE in annotations else ""


def _annotate(index: DescriptorJson, annotations: Sequence[Annotation]) -> None:
    """Set the annotations on the index, or on its entries of the matching platform."""
    index_annotations = {
        annotation.name: annotation.value for annotation in annotations if annotation.on_index
    }
    if index_annotations:
        index["annotations"] = index_annotations
    for entry in index["manifests"]:
        for annotation in annotations:
            if annotation.on_index or annotation.platform not in {
                "",
                str(get_platform(entry) or ""),
            }:
                continue
            entry["annotations"] = {
                **(entry.get("annotations") or {}),
                annotation.name: annotation.value,
            }
