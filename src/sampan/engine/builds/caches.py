"""`--cache-from` and `--cache-to`: build caches in registries, directories and images.

    type=inline                               inside the image that is built
    type=registry,ref=NAME[,mode=min|max]     a manifest whose config is the cache document;
                                              as a source also an image with an inline cache
    type=local,src=DIR  dest=DIR,mode=        the same in a directory of the client (cache_store.py)
    NAME                                      a local or registry image: its inline cache,
                                              else its history
    compression=, force-compression=, compression-level=     how layers are written (compression.py)
    ignore-error=true                         a cache that can't be written doesn't fail the build

An unreadable source is reported and skipped. An unwritable target fails the build. Unsupported
target options are rejected by name before the build starts.
"""

from collections.abc import Callable, Mapping, Sequence

import msgspec
from msgspec import Struct, field

from sampan.builder.cache.document import (
    BadCacheDocument,
    CacheDocument,
    encode,
    extract_inline_cache,
    list_new_layers,
    make_cache_document,
    select_final_steps,
)
from sampan.builder.cache.history import ImageHistory
from sampan.builder.cache.imports import DocumentCache, ImportedCache
from sampan.builder.cache.records import SolvedStep
from sampan.builder.results import ImageState
from sampan.engine.builds.bases import CredentialSource
from sampan.engine.builds.cache_directory import EngineDirectory
from sampan.engine.builds.cache_registry import RegistryCaches
from sampan.engine.builds.cache_store import OpenBlobStore, StoreLayers, read_store, write_store
from sampan.engine.builds.compression import parse_compression_options
from sampan.engine.images.layers import LocalLayerFinder
from sampan.errors import InvalidArgument, NotFound, SampanError, Unsupported
from sampan.lib.go.gobool import BOOLEANS
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import Digest
from sampan.oci.image_config import ImageSpec
from sampan.oci.reference import parse_reference
from sampan.store.image_records import LocalLayer
from sampan.store.leases import Lease
from sampan.store.storage import StoreUser
from sampan.store.trees.compress import LayerFormat, ensure_format
from sampan.store.trees.decompress import Compression

INLINE = "inline"
REGISTRY = "registry"
LOCAL = "local"
_MODES = frozenset({"min", "max"})
_COMPRESSION_OPTIONS = frozenset({"compression", "compression-level", "force-compression"})
_TRUE_VALUES = ("", *(word for word, on in BOOLEANS.items() if on))

# The options of each cache type and their supported values; None allows any value.
_COMMON_OPTIONS: Mapping[str, tuple[str, ...] | None] = {
    "mode": None,
    "ignore-error": None,
    "oci-mediatypes": _TRUE_VALUES,
    "image-manifest": None,  # a manifest is always written
    **dict.fromkeys(_COMPRESSION_OPTIONS),
}
_SUPPORTED_OPTIONS: Mapping[str, Mapping[str, tuple[str, ...] | None]] = {
    INLINE: {"mode": None},
    REGISTRY: {"ref": None, **_COMMON_OPTIONS},
    # The client handles tag and reset.
    LOCAL: {"dest": None, "tag": None, "reset": None, **_COMMON_OPTIONS},
}


class CacheTypeUnsupported(Unsupported):
    def __init__(self, kind: str) -> None:
        super().__init__(f"build caches of type {kind} are not supported by this engine")


class CacheOptionUnsupported(Unsupported):
    def __init__(self, kind: str, name: str, value: str) -> None:
        super().__init__(f"{name}={value} of build caches of type {kind} is not supported")


class CacheOption(Struct, frozen=True):
    """One `--cache-from` or `--cache-to`."""

    kind: str
    options: Mapping[str, str] = field(default_factory=dict)

    def require(self, name: str) -> str:
        """Return a required option. Raises InvalidArgument."""
        value = self.options.get(name, "")
        if not value:
            raise InvalidArgument(f"build cache of type {self.kind} needs {name}=")
        return value

    @property
    def compression_options(self) -> LayerFormat | None:
        """The requested compression of layers, or None."""
        return (
            parse_compression_options(self.options)
            if _COMPRESSION_OPTIONS & self.options.keys()
            else None
        )

    @property
    def ignores_errors(self) -> bool:
        """Return whether `ignore-error` is set, so that a failed export doesn't fail the build."""
        return BOOLEANS.get(self.options.get("ignore-error", ""), False)

    @property
    def is_max_mode(self) -> bool:
        """Return whether the steps of all stages are exported (mode=max)."""
        return self.options.get("mode", "min") == "max"


def check_targets(targets: Sequence[CacheOption]) -> None:
    """Check the options of --cache-to before anything is built.

    Raises CacheTypeUnsupported, CacheOptionUnsupported or InvalidArgument.
    """
    for target in targets:
        mode = target.options.get("mode", "min")
        if mode not in _MODES:
            raise InvalidArgument(f"unsupported cache export mode: {mode}")
        if target.kind in _SUPPORTED_OPTIONS:
            _check_options(target)
        match target.kind:
            case "inline":
                continue
            case "registry":
                parse_reference(target.require("ref"))
            case "local":
                target.require("dest")
            case _:
                raise CacheTypeUnsupported(target.kind)


def _check_options(target: CacheOption) -> None:
    """Raise CacheOptionUnsupported for an unknown option or an unsupported value.

    That includes uncompressed layers in a registry. Raises InvalidCompressionOptions too.
    """
    supported = _SUPPORTED_OPTIONS[target.kind]
    for name, value in target.options.items():
        allowed = supported.get(name, ())
        if allowed is not None and value not in allowed:
            raise CacheOptionUnsupported(target.kind, name, value)
    compression = target.compression_options
    if (
        compression is not None
        and compression.compression is Compression.PLAIN
        and target.kind == REGISTRY
    ):
        raise CacheOptionUnsupported(target.kind, "compression", "uncompressed")


class BuildCaches(StoreUser, kw_only=True):
    """Imports and exports build caches."""

    registries: RegistryCaches

    async def import_caches(
        self,
        options: Sequence[CacheOption],
        credentials: CredentialSource,
        warn: Callable[[str], None],
        open_store: OpenBlobStore | None = None,
    ) -> list[ImportedCache]:
        """Read the cache documents, without their layers.

        An unreadable cache is skipped and reported to `warn`.
        """
        caches: list[ImportedCache] = []
        for option in options:
            try:
                caches += await self._read_source(option, credentials, open_store)
            except (SampanError, OSError) as error:
                warn(f"the build cache {_format_option(option)} is not used: {error}")
        return caches

    async def export_cache(
        self,
        target: CacheOption,
        steps: Sequence[SolvedStep],
        results: Sequence[ImageState],
        credentials: CredentialSource,
        open_store: OpenBlobStore,
    ) -> Mapping[str, str]:
        """Export steps to a registry or a directory; return the response entries for the client.

        Only a directory has an entry, `cache.manifest`. With `mode=min`, only the steps that lead
        to `results`, the final states of all platforms, are exported. Registry and client errors
        propagate.
        """
        selected = list(steps) if target.is_max_mode else select_final_steps(results, steps)
        layers = list_new_layers(selected)

        def make_document(blobs: Mapping[str, Descriptor]) -> CacheDocument:
            layer_blobs = {
                layer.diff_id: blobs[layer.diff_id] for layer in layers if layer.diff_id in blobs
            }
            return make_cache_document(selected, layer_blobs, self.content.read)

        with self.leases.hold() as lease:
            for layer in layers:
                lease.add_content(layer.blob.digest)
                await self.workers.run(self.images.verifier.check, layer.diff_id, layer.blob)
            if (compression := target.compression_options) is not None:
                layers = await self.workers.run(self._recompress, layers, compression, lease)
            if target.kind == REGISTRY:
                reference = parse_reference(target.require("ref")).with_default_tag()
                await self.registries.push(
                    reference,
                    layers,
                    lambda blobs: encode(make_document(blobs)),
                    await credentials.for_domain(reference.domain),
                    lease,
                )
            elif target.kind == LOCAL:
                blobs: dict[str, Descriptor] = {layer.diff_id: layer.blob for layer in layers}
                data = await self.workers.run(lambda: encode(make_document(blobs)))
                store = await open_store(target.require("dest"))
                blob_list = list(blobs.values())
                entry = await write_store(store, data, blob_list, self.content, self.workers)
                if isinstance(store, EngineDirectory):
                    await self.workers.run(store.write_index, entry)
                return {"cache.manifest": msgspec.json.encode(entry).decode()}
        return {}

    def _recompress(
        self, layers: Sequence[LocalLayer], compression: LayerFormat, lease: Lease
    ) -> list[LocalLayer]:
        """Return the layers with their blobs converted to the requested compression. Blocks."""
        return [
            LocalLayer(layer.diff_id, ensure_format(self.content, layer.blob, lease, compression))
            for layer in layers
        ]

    async def _read_source(
        self, option: CacheOption, credentials: CredentialSource, open_store: OpenBlobStore | None
    ) -> Sequence[ImportedCache]:
        """Load the caches of one `--cache-from`: a directory, a local image or a registry.

        The registry is not contacted for `type=inline` or if the local image has an inline cache. A
        registry error is ignored if the image exists locally. Raises NotFound for a directory
        without a cache, and CacheTypeUnsupported.
        """
        if option.kind == LOCAL and open_store is not None:
            store = await open_store(option.require("src"))
            digest = option.options.get("digest")
            if not digest and isinstance(store, EngineDirectory):
                digest = await self.workers.run(store.read_index)
            if not digest:
                raise NotFound("the directory has no build cache")
            cache = await read_store(store, Digest(digest))
            return [DocumentCache(cache, StoreLayers(**self.stores, store=store))]
        if option.kind not in {REGISTRY, INLINE}:
            raise CacheTypeUnsupported(option.kind)
        reference = parse_reference(option.require("ref"))
        local_caches = await self.workers.run(self._read_image, str(reference))
        if option.kind == INLINE or any(
            isinstance(local_cache, DocumentCache) for local_cache in local_caches
        ):
            return local_caches
        try:
            imported = await self.registries.fetch(
                reference, await credentials.for_domain(reference.domain)
            )
        except SampanError:
            if not local_caches:
                raise
            return local_caches
        return local_caches if imported is None else [imported, *local_caches]

    def _read_image(self, name: str) -> Sequence[ImportedCache]:
        """Return a local image's inline cache and history; empty if missing or unreadable."""
        try:
            image = self.images.resolve(name)
            document = extract_inline_cache(self.content.read(image.id), image.layers)
        except SampanError:
            return []
        blobs = _StoredLayers(**self.stores)
        history = ImageHistory(image.spec, image.layers, self.images.get, blobs)
        return [history] if document is None else [DocumentCache(document, blobs), history]


class _StoredLayers(LocalLayerFinder):
    """Provides the layers of a local image (imports.LayerBlobs)."""

    async def fetch(
        self, spec: ImageSpec, layers: Sequence[Descriptor], lease: Lease
    ) -> tuple[Descriptor, ...]:
        """Return the descriptors of the local layers. Raises BadCacheDocument if one is missing."""
        local_layers = self.find(spec, layers, lease)
        missing = [
            layer.digest
            for local_layer, layer in zip(local_layers, layers, strict=True)
            if local_layer is None
        ]
        if missing:
            raise BadCacheDocument(f"layer {missing[0]} is not available locally")
        return tuple(local_layer for local_layer in local_layers if local_layer is not None)


def _format_option(option: CacheOption) -> str:
    """Return the option as `type=KIND,NAME=VALUE,...`, sorted by name."""
    pairs = [f"{name}={value}" for name, value in sorted(option.options.items())]
    return ",".join([f"type={option.kind}", *pairs])
