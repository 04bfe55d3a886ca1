"""Steps become images: config document, history entry and layer, as the classic builder has them.

Each step is an image whose parent is the step before (so `docker history` shows their ids, and
removing the last image removes the chain). A step that changed no file has no layer; its history
entry says `empty_layer`. `container_config` is the configuration in which the step ran, with the
step itself as its Cmd.
"""

from collections.abc import Sequence

import msgspec

from sampan.builder.results import ImageState
from sampan.lib.dataclass import dataclass
from sampan.lib.go import gotime
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import ChainId, Digest, chain_ids
from sampan.oci.image_config import History, ImageRunConfig, ImageSpec, RootFS
from sampan.oci.platform import Platform
from sampan.store.images import Image, ImageStore


@dataclass(frozen=True, slots=True)
class NewLayer:
    """An unpacked, committed layer and its blob."""

    diff_id: Digest
    blob: Descriptor
    size_bytes: int


@dataclass(frozen=True, slots=True)
class OwnedLayer:
    """A layer of an image, to be used in another; `told` is its history entry."""

    diff_id: Digest
    blob: Descriptor
    told: History


@dataclass(frozen=True, slots=True, kw_only=True)
class StepRecord:
    """The description of a step for its image: `command` becomes the history entry. `epoch_ns`
    replaces the time of day.
    """

    command: tuple[str, ...]
    config: ImageRunConfig
    author: str
    platform: Platform
    epoch_ns: int | None = None


def extend_chain(state: ImageState, diff_id: Digest) -> ChainId:
    """Return the chain id of `state` with one more layer."""
    return chain_ids([*_get_diff_ids(state), diff_id])[-1]


def _get_diff_ids(state: ImageState) -> tuple[Digest, ...]:
    return state.image.spec.rootfs.diff_ids if state.image is not None else ()


class ImageExporter:
    """Writes step images. Blocking; thread-safe."""

    def __init__(self, images: ImageStore) -> None:
        self._images = images

    def commit(self, state: ImageState, layer: NewLayer | None, record: StepRecord) -> ImageState:
        """Store the image of a step durably: the step's commit point."""
        parent = state.image
        spec = compose_spec(state, None if layer is None else layer.diff_id, record)
        image = self._images.add(
            spec,
            (
                *(parent.layers if parent is not None else ()),
                *((layer.blob,) if layer is not None else ()),
            ),
            size_bytes=(parent.size_bytes if parent is not None else 0)
            + (layer.size_bytes if layer is not None else 0),
            parent=parent.id if parent is not None else None,
            built_here=True,
        )
        return ImageState(image)

    def stack(
        self, layers: Sequence[OwnedLayer], size_bytes: int, record: StepRecord
    ) -> ImageState:
        """Store an image of layers that are unpacked in this order already, and of `size_bytes`."""
        spec = compose_spec(ImageState(), None, record)
        stacked = msgspec.structs.replace(
            spec,
            rootfs=RootFS(diff_ids=tuple(layer.diff_id for layer in layers)),
            history=(*(layer.told for layer in layers), *spec.history),
        )
        image = self._images.add(
            stacked,
            tuple(layer.blob for layer in layers),
            size_bytes=size_bytes,
            parent=None,
            built_here=True,
        )
        return ImageState(image)


def list_layers(state: ImageState) -> list[OwnedLayer]:
    """Return an image's layers, the lowest first, with blank entries if its history doesn't fit."""
    image = state.image
    if image is None:
        return []
    diff_ids = image.spec.rootfs.diff_ids
    told = [entry for entry in image.spec.history if not entry.empty_layer]
    if len(told) != len(diff_ids):
        told = [History(created=image.spec.created) for _ in diff_ids]
    return [OwnedLayer(*one) for one in zip(diff_ids, image.layers, told, strict=True)]


def compose_spec(state: ImageState, diff_id: Digest | None, record: StepRecord) -> ImageSpec:
    """Return the config of `state` after one more step, with its layer if it made one."""
    parent = state.image.spec if state.image is not None else ImageSpec()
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
        rootfs=RootFS(
            diff_ids=(*_get_diff_ids(state), *((diff_id,) if diff_id is not None else ()))
        ),
        history=(*parent.history, entry),
    )


def reconfigure(images: ImageStore, image: Image, config: bytes) -> ImageState:
    """Store a child of `image` with the same layers and another config document. Blocks."""
    size_bytes = image.size_bytes
    child = images.add(
        config, image.layers, size_bytes=size_bytes, parent=image.id, built_here=True
    )
    return ImageState(child)
