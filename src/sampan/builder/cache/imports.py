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
from sampan.builder.cache.keys import CacheKey, StepPlace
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

    def find_apart(self, apart: str) -> ExportedStep | None:
        """Find the step with this layer key, which ignores the base's config."""


class DocumentCache(Struct, frozen=True):
    """One cache document, and the origin of its layers."""

    document: CacheDocument
    blobs: LayerBlobs

    def find(self, key: CacheKey) -> ExportedStep | None:
        return next((step for step in self.document.steps if step.key == key.digest), None)

    def find_apart(self, apart: str) -> ExportedStep | None:
        """Find the step with this layer key, which ignores the base's config."""
        return next((step for step in self.document.steps if step.apart == apart), None)


class CacheWithImports(CacheView, kw_only=True):
    """A StepCache that looks in `cache` first, then in `imports`."""

    imports: Sequence[ImportedCache]

    async def find(self, key: CacheKey, step: StepPlace) -> VertexResult | None:
        """Find a step's result locally, or import it into the cache; import errors are logged."""
        cached_step = await self.cache.find(key, step)
        if cached_step is not None:
            return cached_step
        for imported in self.imports:
            try:
                wanted = await self.workers.run(imported.find, key)
                if wanted is None:
                    continue
                state = await self._take(imported, wanted, key)
            except SampanError as error:
                log.warning("an imported build step is not used: %s", error)
                continue
            await self.cache.record([SolvedStep(key, step, state)])
            return state
        return None

    async def find_layer(self, apart: str) -> LocalLayer | None:
        """Find the layer with this layer key locally, or import it; import errors are logged."""
        layer = await self.cache.find_layer(apart)
        if layer is not None:
            return layer
        for imported in self.imports:
            wanted = imported.find_apart(apart)
            if wanted is None or wanted.layer is None:
                continue
            try:
                return await self._take_layer(imported, wanted.config, wanted.layer)
            except SampanError as error:
                log.warning("an imported layer is not used: %s", error)
        return None

    async def _take(self, source: ImportedCache, step: ExportedStep, key: CacheKey) -> ImageState:
        """Check an imported step, fetch its layer, and store its image. Raises SampanError."""
        base = await self.workers.run(self._get_base, step, key)
        config = step.config.encode()
        spec = image_config.decode(config)
        layers = list(ImageState(base).layers)
        if step.layer is not None:
            layers.append(source.document.layers[step.layer])
        check(spec, layers, base)
        with self.leases.hold() as lease:
            here = await source.blobs.fetch(spec, layers, lease)
            return await self.workers.run(self._add, config, spec, here, base, lease)

    async def _take_layer(self, source: ImportedCache, config: str, number: int) -> LocalLayer:
        """Fetch a step's layer without its base image; the build's own lease keeps it."""
        blob = source.document.layers[number]
        spec = image_config.decode(config.encode())
        if not spec.rootfs.diff_ids:
            raise BadCacheDocument("a step's layer is not in its configuration")
        rootfs = RootFS(diff_ids=spec.rootfs.diff_ids[-1:])
        with self.leases.hold() as lease:
            alone = msgspec.structs.replace(spec, rootfs=rootfs)
            (here,) = await source.blobs.fetch(alone, [blob], lease)
        return LocalLayer(rootfs.diff_ids[0], here)

    def _get_base(self, step: ExportedStep, key: CacheKey) -> Image | None:
        """Return the image that an imported step builds on; raise if `key` has another."""
        if step.base != key.parts.base:
            raise BadCacheDocument("a step continues another image")
        return self.images.get(Digest(step.base)) if step.base else None

    def _add(
        self,
        config: bytes,
        spec: ImageSpec,
        layers: Sequence[Descriptor],
        base: Image | None,
        lease: Lease,
    ) -> ImageState:
        """Unpack an imported step's layers and add its image to the image store."""
        usage = self.unpacker.ensure_unpacked(spec.rootfs.diff_ids, layers, lease=lease)
        image = self.images.add(
            config,
            layers,
            size_bytes=usage.size_bytes,
            parent=base.id if base is not None else None,
            built_here=True,
        )
        return ImageState(image)


def check(spec: ImageSpec, layers: Sequence[Descriptor], base: Image | None) -> None:
    """Check that an imported step's layers and history extend `base`. Raises BadCacheDocument."""
    before = ImageState(base).spec
    diff_ids = spec.rootfs.diff_ids
    below = before.rootfs.diff_ids
    if len(layers) != len(diff_ids):
        raise BadCacheDocument("a step's layers don't match its configuration")
    if diff_ids[: len(below)] != below or len(diff_ids) > len(below) + 1:
        raise BadCacheDocument("a step's layers don't continue those of the image below")
    if spec.history[:-1] != before.history:
        raise BadCacheDocument("a step's history doesn't continue that of the image below")
