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
from sampan.engine.builds.cache_store import StoreLayers, StoreOf, read_store, write_store
from sampan.engine.builds.compression import parse_form
from sampan.engine.images.layers import LayersHere
from sampan.errors import InvalidArgument, NotFound, SampanError, Unsupported
from sampan.lib.go.gobool import BOOLEANS
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import Digest
from sampan.oci.image_config import ImageSpec
from sampan.oci.reference import parse_reference
from sampan.store.image_records import LocalLayer
from sampan.store.leases import Lease
from sampan.store.storage import StoreUser
from sampan.store.trees.compress import Form, pack
from sampan.store.trees.decompress import Compression

INLINE = "inline"
REGISTRY = "registry"
LOCAL = "local"
_MODES = frozenset({"min", "max"})
_FORM_OPTIONS = frozenset({"compression", "compression-level", "force-compression"})
_TRUE = ("", *(word for word, on in BOOLEANS.items() if on))

# The options of each cache type and their supported values; None allows any value.
_SHARED: Mapping[str, tuple[str, ...] | None] = {
    "mode": None,
    "ignore-error": None,
    "oci-mediatypes": _TRUE,
    "image-manifest": None,  # a manifest is always written
    **dict.fromkeys(_FORM_OPTIONS),
}
_KNOWN_OPTIONS: Mapping[str, Mapping[str, tuple[str, ...] | None]] = {
    INLINE: {"mode": None},
    REGISTRY: {"ref": None, **_SHARED},
    # The client handles tag and reset.
    LOCAL: {"dest": None, "tag": None, "reset": None, **_SHARED},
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

    def get(self, name: str) -> str:
        """Return a required option. Raises InvalidArgument."""
        value = self.options.get(name, "")
        if not value:
            raise InvalidArgument(f"build cache of type {self.kind} needs {name}=")
        return value

    @property
    def form(self) -> Form | None:
        """The requested compression of layers, or None."""
        return parse_form(self.options) if _FORM_OPTIONS & self.options.keys() else None

    @property
    def may_fail(self) -> bool:
        """Whether `ignore-error` is set, so that a failed export doesn't fail the build."""
        return BOOLEANS.get(self.options.get("ignore-error", ""), False)

    @property
    def everything(self) -> bool:
        """Whether the steps of all stages are exported (mode=max)."""
        return self.options.get("mode", "min") == "max"


def check_targets(targets: Sequence[CacheOption]) -> None:
    """Check the options of --cache-to before anything is built.

    Raises CacheTypeUnsupported, CacheOptionUnsupported or InvalidArgument.
    """
    for target in targets:
        mode = target.options.get("mode", "min")
        if mode not in _MODES:
            raise InvalidArgument(f"unsupported cache export mode: {mode}")
        if target.kind in _KNOWN_OPTIONS:
            _check_options(target)
        match target.kind:
            case "inline":
                continue
            case "registry":
                parse_reference(target.get("ref"))
            case "local":
                target.get("dest")
            case _:
                raise CacheTypeUnsupported(target.kind)


def _check_options(target: CacheOption) -> None:
    """Raise CacheOptionUnsupported for an unknown option or an unsupported value."""
    known = _KNOWN_OPTIONS[target.kind]
    for name, value in target.options.items():
        allowed = known.get(name, ())
        if allowed is not None and value not in allowed:
            raise CacheOptionUnsupported(target.kind, name, value)
    form = target.form
    if form is not None and form.compression is Compression.PLAIN and target.kind == REGISTRY:
        raise CacheOptionUnsupported(target.kind, "compression", "uncompressed")


class BuildCaches(StoreUser, kw_only=True):
    """Imports and exports build caches."""

    registries: RegistryCaches

    async def sources(
        self,
        wanted: Sequence[CacheOption],
        credentials: CredentialSource,
        note: Callable[[str], None],
        stores: StoreOf | None = None,
    ) -> list[ImportedCache]:
        """Read the cache documents, without their layers.

        An unreadable cache is skipped and reported to `warn`.
        """
        caches: list[ImportedCache] = []
        for option in wanted:
            try:
                caches += await self._read_source(option, credentials, stores)
            except (SampanError, OSError) as error:
                note(f"the build cache {_format_option(option)} is not used: {error}")
        return caches

    async def write(
        self,
        target: CacheOption,
        steps: Sequence[SolvedStep],
        results: Sequence[ImageState],
        credentials: CredentialSource,
        stores: StoreOf,
    ) -> Mapping[str, str]:
        """Export steps to a registry or a directory; return the response entries for the client.

        `results` are the final states of all platforms. Registry and client errors propagate.
        """
        chosen = list(steps) if target.everything else select_final_steps(results, steps)
        layers = list_new_layers(chosen)

        def document(blobs: Mapping[str, Descriptor]) -> CacheDocument:
            known = {
                layer.diff_id: blobs[layer.diff_id] for layer in layers if layer.diff_id in blobs
            }
            return make_cache_document(chosen, known, self.content.read)

        with self.leases.hold() as lease:
            for layer in layers:
                lease.add_content(layer.blob.digest)
            if (form := target.form) is not None:
                layers = await self.workers.run(self._pack, layers, form, lease)
            if target.kind == REGISTRY:
                reference = parse_reference(target.get("ref")).with_default_tag()
                await self.registries.push(
                    reference,
                    layers,
                    lambda blobs: encode(document(blobs)),
                    await credentials.for_domain(reference.domain),
                    lease,
                )
            elif target.kind == LOCAL:
                blobs: dict[str, Descriptor] = {layer.diff_id: layer.blob for layer in layers}
                data = await self.workers.run(lambda: encode(document(blobs)))
                store = await stores(target.get("dest"))
                blob_list = list(blobs.values())
                entry = await write_store(store, data, blob_list, self.content, self.workers)
                if isinstance(store, EngineDirectory):
                    await self.workers.run(store.write_index, entry)
                return {"cache.manifest": msgspec.json.encode(entry).decode()}
        return {}

    def _pack(self, layers: Sequence[LocalLayer], form: Form, lease: Lease) -> list[LocalLayer]:
        """Return the layers with their blobs converted to the requested compression. Blocks."""
        return [
            LocalLayer(layer.diff_id, pack(self.content, layer.blob, lease, form))
            for layer in layers
        ]

    async def _read_source(
        self, option: CacheOption, credentials: CredentialSource, stores: StoreOf | None
    ) -> Sequence[ImportedCache]:
        """Load the caches of one `--cache-from`: a directory, a local image or a registry.

        The registry is not contacted for `type=inline` or if the local image has an inline cache. A
        registry error is ignored if the image exists locally.
        """
        if option.kind == LOCAL and stores is not None:
            store = await stores(option.get("src"))
            digest = option.options.get("digest")
            if not digest and isinstance(store, EngineDirectory):
                digest = await self.workers.run(store.read_index)
            if not digest:
                raise NotFound("the directory has no build cache")
            cache = await read_store(store, Digest(digest))
            return [DocumentCache(cache, StoreLayers(**self.stores, store=store))]
        if option.kind not in {REGISTRY, INLINE}:
            raise CacheTypeUnsupported(option.kind)
        reference = parse_reference(option.get("ref"))
        here = await self.workers.run(self._read_image, str(reference))
        if option.kind == INLINE or any(
            isinstance(local_layer, DocumentCache) for local_layer in here
        ):
            return here
        try:
            imported = await self.registries.fetch(
                reference, await credentials.for_domain(reference.domain)
            )
        except SampanError:
            if not here:
                raise
            return here
        return here if imported is None else [imported, *here]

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


class _StoredLayers(LayersHere):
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
    named = [f"{name}={value}" for name, value in sorted(option.options.items())]
    return ",".join([f"type={option.kind}", *named])
