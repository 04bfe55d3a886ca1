"""Store steps as images (config, history entry and layer) in the classic builder's format.

Each step is an image whose parent is the step before (so `docker history` shows their ids, and
removing the last image removes the chain). A step that changed no file has no layer; its history
entry says `empty_layer`. `container_config` is the configuration in which the step ran, with the
step itself as its Cmd.
"""

from collections.abc import Sequence

import msgspec
from msgspec import Struct

from sampan.builder.results import ImageState
from sampan.lib.go import gotime
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import ChainId, Digest, compute_chain_ids
from sampan.oci.image_config import History, ImageRunConfig, ImageSpec, RootFS
from sampan.oci.platform import Platform
from sampan.store.images import ImageStore


class NewLayer(Struct, frozen=True):
    """An unpacked, committed layer and its blob."""

    diff_id: Digest
    blob: Descriptor
    size_bytes: int


class ImageLayer(Struct, frozen=True):
    """A layer of an image, with its history entry, to be used in another image."""

    diff_id: Digest
    blob: Descriptor
    history: History


class StepRecord(Struct, frozen=True, kw_only=True):
    """A step's image metadata.

    `command` becomes the history entry, and `epoch_ns` overrides the current time.
    """

    command: tuple[str, ...]
    config: ImageRunConfig
    author: str
    platform: Platform
    epoch_ns: int | None = None


def extend_chain(state: ImageState, diff_id: Digest) -> ChainId:
    """Return the chain id of `state` with one more layer."""
    return compute_chain_ids([*state.spec.rootfs.diff_ids, diff_id])[-1]


def store_child(
    images: ImageStore, state: ImageState, config: ImageSpec | bytes, layer: NewLayer | None = None
) -> ImageState:
    """Store an image on top of `state` durably, with one more layer or the same ones. Blocks."""
    parent = state.image
    child = images.add(
        config,
        state.layers if layer is None else (*state.layers, layer.blob),
        size_bytes=(parent.size_bytes if parent else 0) + (layer.size_bytes if layer else 0),
        parent=parent.id if parent else None,
        built_here=True,
    )
    return ImageState(child)


def store_stack(
    images: ImageStore, layers: Sequence[ImageLayer], size_bytes: int, record: StepRecord
) -> ImageState:
    """Store a parentless image of layers that are already unpacked in this order.

    Blocks. Its history is the layers' entries, followed by an empty-layer entry for `record`.
    """
    spec = compose_spec(ImageState(), None, record)
    stacked = msgspec.structs.replace(
        spec,
        rootfs=RootFS(diff_ids=tuple(layer.diff_id for layer in layers)),
        history=(*(layer.history for layer in layers), *spec.history),
    )
    blobs = tuple(layer.blob for layer in layers)
    return ImageState(images.add(stacked, blobs, size_bytes=size_bytes, built_here=True))


def list_layers(state: ImageState) -> list[ImageLayer]:
    """Return an image's layers, the lowest first, with blank entries if its history mismatches."""
    diff_ids = state.spec.rootfs.diff_ids
    entries = [entry for entry in state.spec.history if not entry.empty_layer]
    if len(entries) != len(diff_ids):
        entries = [History(created=state.spec.created) for _ in diff_ids]
    return [
        ImageLayer(*layer_info) for layer_info in zip(diff_ids, state.layers, entries, strict=True)
    ]


def compose_spec(state: ImageState, diff_id: Digest | None, record: StepRecord) -> ImageSpec:
    """Return the config of `state` after one more step, with its layer if it made one.

    Appends a history entry. Platform fields that the parent does not have come from `record`.
    """
    parent = state.spec
    created_ns = gotime.now_ns() if record.epoch_ns is None else record.epoch_ns
    created = gotime.format_ns(created_ns)
    entry = History(
        created=created,
        created_by=" ".join(record.command),
        author=record.author,
        empty_layer=diff_id is None,
    )
    run_config = msgspec.to_builtins(record.config)
    return ImageSpec(
        architecture=parent.architecture or record.platform.architecture,
        os=parent.os or record.platform.os,
        variant=parent.variant or record.platform.variant,
        created=created,
        author=record.author,
        config=record.config,
        container_config={**run_config, "Cmd": list(record.command)},
        rootfs=RootFS(diff_ids=(*parent.rootfs.diff_ids, *([diff_id] if diff_id else []))),
        history=(*parent.history, entry),
    )
