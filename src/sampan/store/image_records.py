"""The image record and its database row.

The ID is the digest of the config. `layers` are the blobs as received, compressed or not, base
first, one per diff ID. It is empty for an image created without blobs.
"""

import sqlite3
from collections.abc import Mapping
from functools import lru_cache
from typing import Any

import msgspec
from msgspec import Struct

from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import ChainId, Digest
from sampan.oci.image_config import ImageSpec

COLUMNS = "id, manifest, layers, chain_id, size_bytes, parent, created_ns, tagged_ns, built_here"


class Image(Struct, frozen=True):
    """One image. `size_bytes` is the sum of its unpacked layers; 0 in a time means never.

    `tagged_ns` is negative if the user has removed the image and only its children retain it.
    """

    id: Digest
    spec: ImageSpec
    manifest: Descriptor | None
    layers: tuple[Descriptor, ...]
    chain_id: ChainId | None
    size_bytes: int
    parent: Digest | None
    created_ns: int
    tagged_ns: int
    built_here: bool


class NamedImage(Struct, frozen=True):
    """An image with the digest of the manifest or index that it was published as.

    See root_manifests.py.
    """

    image: Image
    root_digest: Digest | None = None


class LocalLayer(Struct, frozen=True):
    """An image layer and its locally stored blob."""

    diff_id: Digest
    blob: Descriptor


def list_layers(image: Image) -> list[LocalLayer]:
    """Return the image's layers, base first; none for an image without blobs."""
    pairs = zip(image.spec.rootfs.diff_ids, image.layers, strict=False)
    return [LocalLayer(diff_id, blob) for diff_id, blob in pairs]


def top_layer(image: Image) -> LocalLayer | None:
    """Return the layer that the image's last step made; None if it changed no file."""
    if not image.layers or not image.spec.history or image.spec.history[-1].empty_layer:
        return None
    return LocalLayer(image.spec.rootfs.diff_ids[-1], image.layers[-1])


def replace_layers(column: bytes, replacements: Mapping[Digest, Descriptor]) -> bytes:
    """Return the column `layers` with blobs replaced according to `replacements`."""
    return msgspec.json.encode(
        [replacements.get(layer.digest, layer) for layer in _decode_layers(column)]
    )


@lru_cache(32)  # each digest is checked, and a build reads an image for each step
def _decode_layers(column: bytes) -> tuple[Descriptor, ...]:
    return msgspec.json.decode(column, type=tuple[Descriptor, ...])


def to_row(image: Image) -> tuple[Any, ...]:
    """Return the image's values in the order of `COLUMNS`, with descriptors as JSON."""
    return (
        image.id,
        None if image.manifest is None else msgspec.json.encode(image.manifest),
        msgspec.json.encode(image.layers),
        image.chain_id,
        image.size_bytes,
        image.parent,
        image.created_ns,
        image.tagged_ns,
        int(image.built_here),
    )


def from_row(row: sqlite3.Row | tuple[Any, ...], spec: ImageSpec) -> Image:
    """Build an Image from its parsed config and a row in the order of `COLUMNS`."""
    return Image(
        id=row[0],
        spec=spec,
        manifest=None if row[1] is None else msgspec.json.decode(row[1], type=Descriptor),
        layers=_decode_layers(row[2]),
        chain_id=row[3],
        size_bytes=row[4],
        parent=row[5],
        created_ns=row[6],
        tagged_ns=row[7],
        built_here=bool(row[8]),
    )
