"""GET /system/df: what takes the space, in the blocks that `du` counts.

    images        unpacked layers and stored blobs, each once however many images share it
    containers    their writable layers (images' sizes in `docker images` are apparent sizes)
    volumes       their content
    build cache   results of steps, which may be layers of images too (see builds/cache_use.py), and
                  directories of cache mounts

Layers never change once they are committed: each is measured when it is first asked for.
"""

from collections import Counter
from collections.abc import Iterable
from contextlib import suppress

import msgspec
from msgspec import field

from sampan.engine.builds.cache_use import BuildCacheUse
from sampan.engine.containers.views.listing import Lister
from sampan.engine.images.layers import list_chain_ids
from sampan.engine.images.listing import ImageListing
from sampan.engine.volumes import Volumes
from sampan.errors import NotFound
from sampan.lib.concurrency.workers import Workers
from sampan.lib.go import gotime
from sampan.lib.structs import Collaborator
from sampan.oci.digest import Digest
from sampan.store.content import ContentStore
from sampan.store.disk import measure_allocated
from sampan.store.images import Image, ImageStore
from sampan.store.snapshots import Snapshotter
from sampan.wire.container_views import ContainerSummary
from sampan.wire.filters import Filters
from sampan.wire.images import ImageSummary
from sampan.wire.system import BuildCacheRecord, DiskUsage

Parts = dict[tuple[str, str], int]  # (layer or blob, its name): bytes


class DiskUsages(Collaborator, kw_only=True):
    containers: Lister
    listing: ImageListing
    volumes: Volumes
    cache: BuildCacheUse
    images: ImageStore
    content: ContentStore
    snapshots: Snapshotter
    workers: Workers
    _layers: dict[str, int] = field(default_factory=dict)

    async def usage(self, kinds: frozenset[str]) -> DiskUsage:
        """Measure the requested kinds of objects; the lists of other kinds stay None."""
        images = containers = volumes = cache = None
        size_bytes = 0
        if "image" in kinds:
            size_bytes = await self.workers.run(self._measure_images)
            shown = await self.listing.list(containers=True)
            images = await self.workers.run(self._fill_image_rows, shown)
        if "container" in kinds:
            found = await self.containers.list(Filters(), everything=True)
            containers = await self.workers.run(self._fill_container_rows, found)
        if "volume" in kinds:
            volumes = list(await self.volumes.usage())
        if "build-cache" in kinds:
            cache = await self._list_cache_rows()
        return DiskUsage(
            LayersSize=size_bytes,
            Images=images,
            Containers=containers,
            Volumes=volumes,
            BuildCache=cache,
        )

    # --- images: blocks -------------------------------------------------------------------------

    def _measure_images(self) -> int:
        """Return the disk space of all layers and blobs, also of those that no image names."""
        committed = [found.key for found in self.snapshots.walk() if found.committed]
        self._layers = {key: self._layers[key] for key in committed if key in self._layers}
        return sum(map(self._measure_layer, committed)) + sum(
            map(self._measure_blob, self.content.list())
        )

    def _measure_layer(self, chain: str) -> int:
        if chain not in self._layers:
            with suppress(NotFound):
                self._layers[chain] = measure_allocated(self.snapshots.upper(chain).parent)
        return self._layers.get(chain, 0)

    def _measure_blob(self, digest: Digest) -> int:
        return measure_allocated(self.content.path(digest))

    def _measure_parts(self, image: Image) -> Parts:
        """Return the sizes of an image's layers and blobs (one digest may be both)."""
        blobs = {image.id, *(layer.digest for layer in image.layers)}
        if image.manifest is not None:
            blobs.add(image.manifest.digest)
        layers = {
            ("layer", chain): self._measure_layer(chain) for chain in list_chain_ids(image.spec)
        }
        return layers | {("blob", digest): self._measure_blob(digest) for digest in blobs}

    def _fill_image_rows(self, shown: Iterable[ImageSummary]) -> list[ImageSummary]:
        """Fill in each image's disk space, and the part that it shares with other shown images."""
        found: list[tuple[ImageSummary, Parts]] = []
        for row in shown:
            with suppress(NotFound):  # removed meanwhile
                found.append((row, self._measure_parts(self.images.get(Digest(row.Id)))))
        users = Counter(part for _, parts in found for part in parts)
        return [
            msgspec.structs.replace(
                row,
                Size=sum(parts.values()),
                SharedSize=sum(size for part, size in parts.items() if users[part] > 1),
            )
            for row, parts in found
        ]

    # --- containers, build cache: block ---------------------------------------------------------

    def _fill_container_rows(self, found: Iterable[ContainerSummary]) -> list[ContainerSummary]:
        """Add the disk sizes to container summaries, leaving out removed containers."""
        rows = []
        for row in found:
            with suppress(NotFound):  # removed meanwhile
                own = measure_allocated(self.snapshots.upper(row.Id), below_only=True)
                below = self._measure_lowers(row.Id)
                rows.append(msgspec.structs.replace(row, SizeRw=own, SizeRootFs=own + below))
        return rows

    def _measure_lowers(self, key: str) -> int:
        """Return the bytes of all layers below the snapshot `key`."""
        total = 0
        following = self.snapshots.parent(key)
        while following is not None:
            total += self._measure_layer(following)
            following = self.snapshots.parent(following)
        return total

    async def _list_cache_rows(self) -> list[BuildCacheRecord]:
        return [
            BuildCacheRecord(
                ID=record.id,
                Parents=list(record.parents) or None,
                Type=record.kind,
                Description=record.description,
                InUse=record.in_use,
                Shared=record.shared,
                Size=record.size_bytes,
                CreatedAt=gotime.format_ns(record.created_ns),
                LastUsedAt=gotime.format_ns(record.used_ns),
                UsageCount=record.uses,
            )
            for record in await self.cache.records()
        ]
