"""Cache lookups in the history of an image named with `--cache-from`.

    history of the image   [base ...]  [ENV A=b]  [RUN make]  [CMD run]
    the build so far       [base ...]  [ENV A=b]                     next: RUN make -> its layer

A step matches if the image's layers and history start with those built so far, and its next history
entry has the step's command. BuildKit's entries are normalized for the comparison. They do not
identify the files of a COPY, so no step matches from the first COPY of a BuildKit image.

    classic     /bin/sh -c make            /bin/sh -c #(nop)  ENV A=b    COPY file:HASH in /
    BuildKit    RUN /bin/sh -c make # buildkit    ENV A=b                COPY . / # buildkit

This builder also names the sources of a COPY (`COPY . / # dir:HASH`), but the names are not
compared. Only the image's layer and timestamp are reused; the config comes from the current build.
Nothing proves that the command produced the layer: as in Docker, naming an image means trusting it.
"""

import re
from collections.abc import Callable

import msgspec
from msgspec.structs import replace

from sampan.builder.cache.document import CacheDocument, ExportedStep
from sampan.builder.cache.imports import LayerBlobs
from sampan.builder.cache.keys import CacheKey
from sampan.builder.exporters import StepRecord, compose_spec
from sampan.builder.results import ImageState
from sampan.lib.go import gotime
from sampan.oci import image_config
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import Digest
from sampan.oci.image_config import History, ImageSpec
from sampan.store.images import Image

_BUILDKIT_COMMENT = "buildkit.dockerfile.v0"  # the comment of BuildKit's history entries
_COPY = re.compile(r"((?:COPY|ADD) (?:--ch(?:own|mod)=\S+ )*+).* (/.*)", re.DOTALL)
_PORT = re.compile(r"([\d-]+)(?:/(\w+))?")  # matches both `80` and `map[80/tcp:{}]`


class ImageHistory:
    """An image's history as an imported cache. `get_image` finds images in the store."""

    def __init__(
        self,
        spec: ImageSpec,
        layers: tuple[Descriptor, ...],
        get_image: Callable[[Digest], Image],
        blobs: LayerBlobs,
    ) -> None:
        self._spec = spec
        self._get_image = get_image
        self.document = CacheDocument(layers=layers)
        self.blobs = blobs

    def find(self, key: CacheKey) -> ExportedStep | None:
        """Return the step if it is the history's next entry after its base image, or None.

        Blocks.
        """
        if key.record is None:
            return None
        state = ImageState(self._get_image(Digest(key.parts.base)) if key.parts.base else None)
        base = state.spec
        entry = find_next_entry(self._spec, base, key.record)
        if entry is None:
            return None
        layer_index = None if entry.empty_layer else len(base.rootfs.diff_ids)
        record = replace(key.record, epoch_ns=gotime.parse_ns(entry.created or ""))
        layer = None if layer_index is None else self._spec.rootfs.diff_ids[layer_index]
        config = image_config.encode(compose_spec(state, layer, record)).decode()
        return ExportedStep(key=key.digest, base=key.parts.base, config=config, layer=layer_index)

    def find_by_layer_key(self, layer_key: str) -> ExportedStep | None:
        """Return None: a history doesn't say which layers are reusable on other bases."""
        return None


def find_next_entry(image: ImageSpec, base: ImageSpec, record: StepRecord) -> History | None:
    """Return this step's history entry if `image` is `base` followed by the step; else None.

    The entry must have a creation time, equal to the step's epoch if that is set, and its layer
    must exist.
    """
    count = len(base.history)
    layers = base.rootfs.diff_ids
    if list(map(_normalize_entry, image.history[:count])) != list(
        map(_normalize_entry, base.history)
    ):
        return None
    if image.rootfs.diff_ids[: len(layers)] != layers:
        return None
    entry = next(iter(image.history[count:]), None)
    step_entry = History(created_by=" ".join(record.command))
    if (
        entry is None
        or _normalize_command(entry) != _normalize_command(step_entry)
        or not entry.created
    ):
        return None
    if not entry.empty_layer and len(image.rootfs.diff_ids) <= len(layers):
        return None
    epoch_ns = record.epoch_ns
    return entry if epoch_ns in {None, gotime.parse_ns(entry.created)} else None


def _normalize_entry(entry: History) -> History:
    """Return the history entry in a builder-independent form."""
    comment = "" if entry.comment == _BUILDKIT_COMMENT else entry.comment
    return msgspec.structs.replace(entry, created_by=_normalize_command(entry), comment=comment)


def _normalize_command(entry: History) -> str:
    """Return an entry's command in one form for both builders.

    Removes `#(nop)` and `# buildkit`, prefixes classic commands with RUN, replaces a COPY's source
    names with their hash, and sorts EXPOSE's ports, adding the protocol.
    """
    if entry.comment == _BUILDKIT_COMMENT:
        text = entry.created_by.removesuffix(" # buildkit")
    else:
        _, is_nop, instruction = entry.created_by.partition(" #(nop) ")
        text = instruction.strip() if is_nop else f"RUN {entry.created_by}"
    command, _, source_hash = text.rpartition(" # ")
    if copy := _COPY.fullmatch(command):
        return f"{copy[1]}{source_hash} in {copy[2]}"
    keyword, _, ports = text.partition(" ")
    if keyword != "EXPOSE":
        return text
    exposed = {f"{port}/{protocol or 'tcp'}" for port, protocol in _PORT.findall(ports)}
    return " ".join([keyword, *sorted(exposed)])
