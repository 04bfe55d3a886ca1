"""Import of cached steps from a cache document named by the user.

    key found -> config and layers checked -> missing layers fetched -> a local image

An imported step must be consistent with its parent image. The parent must exist locally, and its
layers and history must be a prefix of the new image's. The step may add at most one layer, which
must match the diff id in its config. A failed import is a cache miss, and the step runs.
"""

import logging
from collections.abc import Sequence
from typing import Protocol

import msgspec
from msgspec import Struct

from sampan.builder.cache.document import BadCacheDocument, CacheDocument, ExportedStep
from sampan.builder.cache.keys import CacheKey, StepLocation
from sampan.builder.cache.records import CacheView, SolvedStep
from sampan.builder.results import ImageState, VertexResult
from sampan.errors import SampanError
from sampan.oci import image_config
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import Digest
from sampan.oci.image_config import ImageSpec, RootFS
from sampan.store.image_records import LocalLayer
from sampan.store.images import Image
from sampan.store.leases import Lease

log = logging.getLogger(__name__)


class LayerBlobs(Protocol):
    """The origin of an imported step's layers."""

    async def fetch(
        self, spec: ImageSpec, layers: Sequence[Descriptor], lease: Lease
    ) -> tuple[Descriptor, ...]:
        """Fetch the layers into the content store, under `lease`; return their blobs as stored."""
        ...


class ImportedCache(Protocol):
    """Steps that another builder made."""

    @property
    def document(self) -> CacheDocument: ...

    @property
    def blobs(self) -> LayerBlobs: ...

    def find(self, key: CacheKey) -> ExportedStep | None:
        """Return the step with this key, or None. May block."""
        ...

    def find_by_layer_key(self, layer_key: str) -> ExportedStep | None:
        """Find the step with this layer key, which ignores the base's config."""


class DocumentCache(Struct, frozen=True):
    """One cache document, and the origin of its layers."""

    document: CacheDocument
    blobs: LayerBlobs

    def find(self, key: CacheKey) -> ExportedStep | None:
        return next((step for step in self.document.steps if step.key == key.digest), None)

    def find_by_layer_key(self, layer_key: str) -> ExportedStep | None:
        """Find the step with this layer key, which ignores the base's config."""
        return next((step for step in self.document.steps if step.layer_key == layer_key), None)


class CacheWithImports(CacheView, kw_only=True):
    """A StepCache that looks in `cache` first, then in `imports`."""

    imports: Sequence[ImportedCache]

    async def find(self, key: CacheKey, step: StepLocation) -> VertexResult | None:
        """Find a step's result locally, or import it into the cache; return None on a miss.

        An import that raises SampanError is logged, and the next one is tried.
        """
        cached_step = await self.cache.find(key, step)
        if cached_step is not None:
            return cached_step
        for imported in self.imports:
            try:
                exported = await self.workers.run(imported.find, key)
                if exported is None:
                    continue
                state = await self._import_step(imported, exported, key)
            except SampanError as error:
                log.warning("an imported build step is not used: %s", error)
                continue
            await self.cache.record([SolvedStep(key, step, state)])
            return state
        return None

    async def find_layer(self, layer_key: str) -> LocalLayer | None:
        """Find the layer with this layer key locally, or import it; import errors are logged."""
        layer = await self.cache.find_layer(layer_key)
        if layer is not None:
            return layer
        for imported in self.imports:
            exported = imported.find_by_layer_key(layer_key)
            if exported is None or exported.layer is None:
                continue
            try:
                return await self._import_layer(imported, exported.config, exported.layer)
            except SampanError as error:
                log.warning("an imported layer is not used: %s", error)
        return None

    async def _import_step(
        self, source: ImportedCache, step: ExportedStep, key: CacheKey
    ) -> ImageState:
        """Check an imported step, fetch its layer, and store its image. Raises SampanError."""
        base = await self.workers.run(self._get_base, step, key)
        config = step.config.encode()
        spec = image_config.decode(config)
        layers = list(ImageState(base).layers)
        if step.layer is not None:
            layers.append(source.document.layers[step.layer])
        check_extends_base(spec, layers, base)
        with self.leases.hold() as lease:
            local_layers = await source.blobs.fetch(spec, layers, lease)
            return await self.workers.run(self._add_image, config, spec, local_layers, base, lease)

    async def _import_layer(
        self, source: ImportedCache, config: str, layer_index: int
    ) -> LocalLayer:
        """Fetch a step's layer without its base image; the build's own lease keeps it."""
        blob = source.document.layers[layer_index]
        spec = image_config.decode(config.encode())
        if not spec.rootfs.diff_ids:
            raise BadCacheDocument("a step's layer is not in its configuration")
        rootfs = RootFS(diff_ids=spec.rootfs.diff_ids[-1:])
        with self.leases.hold() as lease:
            layer_spec = msgspec.structs.replace(spec, rootfs=rootfs)
            (local_blob,) = await source.blobs.fetch(layer_spec, [blob], lease)
        return LocalLayer(rootfs.diff_ids[0], local_blob)

    def _get_base(self, step: ExportedStep, key: CacheKey) -> Image | None:
        """Return the image that an imported step builds on, or None for scratch.

        Raises BadCacheDocument if `key` has another base, and NotFound if the image is missing.
        """
        if step.base != key.parts.base:
            raise BadCacheDocument("a step continues another image")
        return self.images.get(Digest(step.base)) if step.base else None

    def _add_image(
        self,
        config: bytes,
        spec: ImageSpec,
        layers: Sequence[Descriptor],
        base: Image | None,
        lease: Lease,
    ) -> ImageState:
        """Unpack an imported step's layers; store its image as a locally built child of `base`."""
        usage = self.unpacker.ensure_unpacked(spec.rootfs.diff_ids, layers, lease=lease)
        image = self.images.add(
            config,
            layers,
            size_bytes=usage.size_bytes,
            parent=base.id if base is not None else None,
            built_here=True,
        )
        return ImageState(image)


def check_extends_base(spec: ImageSpec, layers: Sequence[Descriptor], base: Image | None) -> None:
    """Raise BadCacheDocument unless a step adds at most one layer and history entry to `base`.

    `layers` must also have one entry for each diff ID of `spec`.
    """
    base_spec = ImageState(base).spec
    diff_ids = spec.rootfs.diff_ids
    base_diff_ids = base_spec.rootfs.diff_ids
    if len(layers) != len(diff_ids):
        raise BadCacheDocument("a step's layers don't match its configuration")
    if diff_ids[: len(base_diff_ids)] != base_diff_ids or len(diff_ids) > len(base_diff_ids) + 1:
        raise BadCacheDocument("a step's layers don't continue those of the image below")
    if spec.history[:-1] != base_spec.history:
        raise BadCacheDocument("a step's history doesn't continue that of the image below")
