"""GET /system/df: disk usage, in allocated blocks as `du` counts them.

    images        unpacked layers and stored blobs, each once however many images share it
    containers    their writable layers (images' sizes in `docker images` are apparent sizes)
    volumes       their content and snapshots
    build cache   results of steps, which may be layers of images too (see builds/cache_usage.py),
                  and directories of cache mounts

The trash is excluded from all of these; `measure_trash` reports it by kind. An image that a job or
a rollback needs counts as having a container, since no prune reclaims it.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec

from sampan.engine.builds.cache_usage import BuildCacheUsage
from sampan.engine.containers.views.listing import Lister
from sampan.engine.images.listing import ImageListing
from sampan.engine.images.prune_exclusions import PruneExclusions
from sampan.engine.trash.sweeper import TrashSweeper
from sampan.engine.volumes import Volumes
from sampan.errors import NotFound
from sampan.lib.go import gotime
from sampan.store.disk import measure_allocated
from sampan.store.image_uses import LAYER_PREFIX
from sampan.store.storage import StoreUser
from sampan.wire.container_views import ContainerSummary
from sampan.wire.filters import Filters
from sampan.wire.images import ImageSummary
from sampan.wire.system import BuildCacheRecord, DiskUsage


class DiskUsageMeter(StoreUser, kw_only=True):
    containers: Lister
    listing: ImageListing
    volumes: Volumes
    cache: BuildCacheUsage
    exclusions: PruneExclusions
    sweeper: TrashSweeper
    bind_snapshots_dir: Path  # the directory of bind mounts' snapshots

    async def measure(self, kinds: frozenset[str]) -> DiskUsage:
        """Measure the requested kinds of objects; the lists of other kinds are None.

        The kinds are "image", "container", "volume" (which includes bind mounts' snapshots) and
        "build-cache". Measuring images also has the sweeper review the images in the trash.
        """
        images = containers = volumes = cache = None
        size_bytes = binds_bytes = 0
        if "image" in kinds:
            sizes = await self.workers.run(self._measure_parts)
            size_bytes = max(sum(sizes.values()) - self.sweeper.trash.count_image_bytes(), 0)
            summaries = await self.listing.list(containers=True)
            needed_ids = await self.exclusions.list_needed()
            images = await self.workers.run(self._fill_image_rows, summaries, sizes, needed_ids)
        if "container" in kinds:
            container_rows = await self.containers.list(Filters(), include_stopped=True)
            containers = await self.workers.run(self._fill_container_rows, container_rows)
        if "volume" in kinds:
            volumes = list(await self.volumes.list_usage())
            binds_bytes = await self.workers.run(
                measure_allocated, self.bind_snapshots_dir, below_only=True
            )
        if "build-cache" in kinds:
            cache = await self._list_cache_rows()
        return DiskUsage(
            BindSnapshotsSize=binds_bytes,
            LayersSize=size_bytes,
            Images=images,
            Containers=containers,
            Volumes=volumes,
            BuildCache=cache,
        )

    async def measure_trash(self, kind: str) -> int:
        """Return the bytes that one kind of object uses in the trash. Call `measure` first."""
        trash = self.sweeper.trash
        entries = [entry for entry in trash.list_entries() if entry.kind == kind]
        sizes = await self.workers.run(trash.measure_own, entries)
        log_sizes = await self.workers.run(trash.logs.measure) if kind == "container" else {}
        size_bytes = sum(sizes.values()) + sum(log_sizes.values())
        return trash.count_image_bytes() if kind == "image" else size_bytes

    # --- images: blocks -------------------------------------------------------------------------

    def _measure_parts(self) -> Counter[str]:
        """Return the disk usage of all layers and blobs, including unreferenced ones.

        First has the sweeper review the images in the trash.
        """
        self.sweeper.sweep_images()
        layers = [LAYER_PREFIX + key for key in self.snapshots.list_committed()]
        return Counter(
            {layer: self.measure_part(layer) for layer in layers} | self.content.measure_all()
        )

    def _fill_image_rows(
        self, summaries: Sequence[ImageSummary], sizes: Counter[str], needed_ids: set[str]
    ) -> list[ImageSummary]:
        """Fill in each image's disk space, and the part that it shares with other listed images.

        An image in `needed_ids` counts at least one container. Removed images are left out.
        """
        parts_by_id = self.images.uses.map_parts(row.Id for row in summaries)
        rows_with_parts = [(row, parts_by_id[row.Id]) for row in summaries]
        ref_counts = Counter(part for _, parts in rows_with_parts for part in parts)
        return [
            msgspec.structs.replace(
                row,
                Containers=row.Containers or int(row.Id in needed_ids),
                Size=sum(sizes[part] for part in parts),
                SharedSize=sum(sizes[part] for part in parts if ref_counts[part] > 1),
            )
            for row, parts in rows_with_parts
            if parts  # else removed meanwhile
        ]

    # --- containers, build cache: block ---------------------------------------------------------

    def _fill_container_rows(self, summaries: Iterable[ContainerSummary]) -> list[ContainerSummary]:
        """Add the disk sizes to container summaries, leaving out removed containers."""
        rows = []
        for row in summaries:
            with suppress(NotFound):  # removed meanwhile
                rw_bytes = measure_allocated(self.snapshots.get_upper_dir(row.Id), below_only=True)
                lower_bytes = self._measure_lowers(row.Id)
                rows.append(
                    msgspec.structs.replace(row, SizeRw=rw_bytes, SizeRootFs=rw_bytes + lower_bytes)
                )
        return rows

    def _measure_lowers(self, key: str) -> int:
        """Return the bytes of all layers below the snapshot `key`."""
        total = 0
        parent = self.snapshots.get_parent(key)
        while parent is not None:
            total += self.snapshots.measure_allocated(parent)
            parent = self.snapshots.get_parent(parent)
        return total

    async def _list_cache_rows(self) -> list[BuildCacheRecord]:
        """Return the build cache's records in their API form."""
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
            for record in await self.cache.list_records()
        ]
