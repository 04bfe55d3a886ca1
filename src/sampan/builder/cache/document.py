"""The export format of the build cache: a document that lists a build's steps.

    steps    key, parent image, and the config of the resulting image
    layers   the blobs that steps created; a step refers to its layer by index

The document is stored as the config of a manifest (registry, OCI layout), or compressed inside an
image's config (inline cache), where it refers to the image's layers.

Its keys are only as trustworthy as its author, so it is read only if the user names it. imports.py
also validates it.
"""

import base64
import binascii
import zlib
from collections.abc import Callable, Iterable, Mapping, Sequence

import msgspec

from sampan.builder.cache.records import SolvedStep
from sampan.builder.results import ImageState
from sampan.errors import InvalidArgument
from sampan.oci import image_config
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import Digest
from sampan.store.image_records import LocalLayer, top_layer
from sampan.store.images import Image

CONFIG_TYPE = "application/vnd.sampan.buildcache.config.v1+json"
INLINE_KEY = "sampan.buildcache.v1"
MAX_BYTES = 64 << 20
_VERSION = 1


class BadCacheDocument(InvalidArgument):
    def __init__(self, reason: str) -> None:
        super().__init__(f"invalid build cache: {reason}")


class ExportedStep(msgspec.Struct, frozen=True, kw_only=True):
    """One step in a cache document.

    `base` is the parent image's id, or empty for scratch. `config` is the exact JSON whose digest
    is the image id. The image has the layers of `base` plus `layer`. `layer_key` is explained in
    keys.CacheKey.
    """

    key: str
    layer_key: str = msgspec.field(name="apart", default="")
    base: str = ""
    config: str
    layer: int | None = None


class CacheDocument(msgspec.Struct, frozen=True, kw_only=True):
    version: int = _VERSION
    layers: tuple[Descriptor, ...] = ()
    steps: tuple[ExportedStep, ...] = ()


def list_new_layers(steps: Iterable[SolvedStep]) -> list[LocalLayer]:
    """Return the layers that the steps made, each once."""
    new_layers: dict[Digest, LocalLayer] = {}
    for step in steps:
        layer = _find_step_layer(step)
        if layer is not None:
            new_layers.setdefault(layer.diff_id, layer)
    return list(new_layers.values())


def make_cache_document(
    steps: Iterable[SolvedStep],
    layers: Mapping[Digest, Descriptor],
    read_blob: Callable[[Digest], bytes],
) -> CacheDocument:
    """Return the document of the steps that made an image, one for each key.

    Omits steps whose layer isn't in `layers`, the blobs at the document's destination by diff id.
    `read_blob` returns a config's bytes.
    """
    blobs = dict.fromkeys(layers.values())
    indexes = {blob: index for index, blob in enumerate(blobs)}
    exported_steps: dict[str, ExportedStep] = {}
    for step in steps:
        image = step.result.image if isinstance(step.result, ImageState) else None
        layer = _find_step_layer(step)
        if image is None or (layer is not None and layer.diff_id not in layers):
            continue
        exported_steps[step.key.digest] = ExportedStep(
            key=step.key.digest,
            layer_key=step.key.layer_key,
            base=step.key.parts.base,
            config=read_blob(image.id).decode(),
            layer=None if layer is None else indexes[layers[layer.diff_id]],
        )
    return CacheDocument(layers=tuple(blobs), steps=tuple(exported_steps.values()))


def _find_step_layer(step: SolvedStep) -> LocalLayer | None:
    """Return the top layer of the step's image, or None if there is no such layer."""
    image = step.result.image if isinstance(step.result, ImageState) else None
    return None if image is None else top_layer(image)


def select_final_steps(
    results: Sequence[ImageState], steps: Sequence[SolvedStep]
) -> list[SolvedStep]:
    """Return the steps that the results are built on, in order, without other stages (mode=min)."""
    by_image = {step.result.identity: step for step in steps}
    final_steps: dict[str, SolvedStep] = {}
    for result in results:
        image = result.image
        step = by_image.get(result.identity)
        if step is None and image is not None and image.parent is not None:
            # The image without the inline cache, see `embed_steps`.
            step = by_image.get(image.parent)
        while step is not None and step.result.identity not in final_steps:
            final_steps[step.result.identity] = step
            step = by_image.get(step.key.parts.base)
    return [step for step in by_image.values() if step.result.identity in final_steps]


def encode(document: CacheDocument) -> bytes:
    return msgspec.json.encode(document)


def decode(data: bytes) -> CacheDocument:
    """Decode a cache document. Raises BadCacheDocument for bad JSON, version or layer indexes."""
    try:
        document = msgspec.json.decode(data, type=CacheDocument)
    except (msgspec.MsgspecError, RecursionError) as error:
        raise BadCacheDocument(str(error)) from error
    if document.version != _VERSION:
        raise BadCacheDocument(f"version {document.version} is not known")
    count = len(document.layers)
    if any(step.layer is not None and not 0 <= step.layer < count for step in document.steps):
        raise BadCacheDocument("a layer is missing")
    return document


def embed_steps(
    image: Image, steps: Iterable[SolvedStep], read_blob: Callable[[Digest], bytes]
) -> bytes:
    """Return the image's config with its steps embedded as an inline cache.

    Layers are identified by index only, since a push may compress them.
    """
    layers = dict(zip(image.spec.rootfs.diff_ids, image.layers, strict=True))
    document = make_cache_document(steps, layers, read_blob)
    compressed = zlib.compress(encode(document), 9)
    config = msgspec.json.decode(read_blob(image.id))
    config[INLINE_KEY] = base64.b64encode(compressed).decode()
    return msgspec.json.encode(config, order="deterministic")


def extract_inline_cache(config: bytes, layers: tuple[Descriptor, ...]) -> CacheDocument | None:
    """Return the cache inside an image's config, or None; `layers` become its blobs.

    Raises BadCacheDocument if it is malformed, exceeds MAX_BYTES, or doesn't fit the image's
    layers.
    """
    try:
        compressed = msgspec.json.decode(config, type=dict[str, object]).get(INLINE_KEY)
    except (msgspec.MsgspecError, RecursionError) as error:
        raise BadCacheDocument(str(error)) from error
    if not isinstance(compressed, str):
        return None
    try:
        decompressor = zlib.decompressobj()
        data = decompressor.decompress(base64.b64decode(compressed), MAX_BYTES)
    except (zlib.error, binascii.Error) as error:
        raise BadCacheDocument(str(error)) from error
    if decompressor.unconsumed_tail:
        raise BadCacheDocument("it is too large")
    document = decode(data)
    diff_ids = image_config.decode(config).rootfs.diff_ids
    distinct = dict(zip(diff_ids, layers, strict=False))
    if len(document.layers) != len(distinct) or len(layers) != len(diff_ids):
        raise BadCacheDocument("it is of another image")
    return msgspec.structs.replace(document, layers=tuple(distinct.values()))
