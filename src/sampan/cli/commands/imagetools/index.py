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
from sampan.oci.platform import Platform, parse_platform, serves

Entry = dict[str, Any]

REFERENCE_TYPE = "vnd.docker.reference.type"
REFERENCE_DIGEST = "vnd.docker.reference.digest"
_ANNOTATION = re.compile(r"(?:([\w-]+)(?:\[([^\]]*)\])?:)?([^=]+)=(.*)", re.DOTALL)


@dataclass(frozen=True, slots=True)
class IndexSource:
    """An image or index: its descriptor (with a platform if it is an image), and its bytes."""

    entry: Entry
    data: bytes


@dataclass(frozen=True, slots=True)
class Combined:
    """The new index. `parts` are the entries to copy, each with the number of its source."""

    entry: Entry
    data: bytes
    parts: Sequence[tuple[Entry, int]]


@dataclass(frozen=True, slots=True)
class Annotation:
    """An annotation for the index, or for its entries (of one `platform`, if given)."""

    name: str
    value: str
    on_index: bool
    platform: str = ""


def is_index(entry: Entry) -> bool:
    return entry["mediaType"] in mediatypes.INDEXES


def get_platform(entry: Entry) -> Platform | None:
    platform = entry.get("platform")
    return None if platform is None else msgspec.convert(platform, Platform)


def read_annotation(text: str) -> Annotation:
    """Parse the value of `--annotation`. Raises InvalidArgument, Unsupported."""
    match = _ANNOTATION.fullmatch(text)
    if match is None:
        raise InvalidArgument(f'invalid annotation "{text}", expected key=value')
    place, platform, name, value = match.groups()
    if place not in {"index", "manifest-descriptor"}:
        raise Unsupported(f'"{place or ""}" annotations are not supported yet')
    return Annotation(name, value, place == "index", platform or "")


def combine(
    sources: Sequence[IndexSource],
    annotations: Sequence[Annotation] = (),
    platforms: Sequence[str] = (),
    *,
    prefer_index: bool = True,
) -> Combined:
    """Combine the sources' images into one index. Raises NotFound if none is for `platforms`."""
    first = sources[0].entry
    keeps_bytes = len(sources) == 1 and not annotations and (is_index(first) or not prefer_index)
    entries_by_digest = dict(_list_entries(sources))
    entries = [entry for entry, _ in entries_by_digest.values()]
    kept = _choose(entries, [parse_platform(text) for text in platforms])
    if not kept:
        raise NotFound("none of the manifests match the provided platforms")
    parts = [(entry, entries_by_digest[entry["digest"]][1]) for entry in kept]
    if keeps_bytes and len(kept) == len(entries):
        return Combined(first, sources[0].data, parts)
    is_docker = all(entry["mediaType"].startswith("application/vnd.docker.") for entry in kept)
    kind = mediatypes.DOCKER_INDEX if is_docker else mediatypes.OCI_INDEX
    index: Entry = {"schemaVersion": 2, "mediaType": kind, "manifests": kept}
    if not is_docker:  # Docker manifest lists have no annotations
        _annotate(index, annotations)
    data = encode_indented(index, "  ").encode()
    described = {"mediaType": kind, "digest": sha256_of(data), "size": len(data)}
    return Combined(described, data, parts)


def _list_entries(sources: Sequence[IndexSource]) -> Iterator[tuple[str, tuple[Entry, int]]]:
    """Yield the digest, descriptor and source number of each image in the sources."""
    for number, source in enumerate(sources):
        inner = decode(source.data)["manifests"] if is_index(source.entry) else [source.entry]
        for entry in inner:
            yield entry["digest"], (dict(entry), number)


def _choose(entries: Sequence[Entry], wanted: Sequence[Platform]) -> list[Entry]:
    """Return the entries for the requested platforms, with their attestations."""
    if not wanted:
        return list(entries)
    fitting = {entry["digest"] for entry in entries if _is_for_platform(entry, wanted)}
    subjects = {
        entry["digest"]: _get_attested_digest(entry) or entry["digest"] for entry in entries
    }
    return [entry for entry in entries if subjects[entry["digest"]] in fitting]


def _is_for_platform(entry: Entry, wanted: Sequence[Platform]) -> bool:
    """Return whether an index entry serves a requested platform or names no platform."""
    offered = get_platform(entry)
    return offered is None or any(serves(offered, platform) for platform in wanted)


def _get_attested_digest(entry: Entry) -> str:
    """Return the digest that an attestation entry refers to, or "" for other entries."""
    annotations: Mapping[str, str] = entry.get("annotations") or {}
    return annotations.get(REFERENCE_DIGEST, "") if REFERENCE_TYPE in annotations else ""


def _annotate(index: Entry, annotations: Sequence[Annotation]) -> None:
    """Set the annotations on the index, or on its entries of the matching platform."""
    own = {annotation.name: annotation.value for annotation in annotations if annotation.on_index}
    if own:
        index["annotations"] = own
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
