"""Disk usage and pruning of the build cache: `system df`, `builder prune` and size limits.

A record is a finished step (regular), the directory of a cache mount (exec.cachemount), or the last
copy of a client's directory (source.local):

    in use   used by a running build; never removed
    shared   its image, or a descendant, is also user-owned (tagged, used by a container, or
             a build result); removing the record frees nothing, and only `all` selects it
    private  any other record; its layer is removed with it

Least recently used records are removed first, and child steps before their parents. An intermediate
image (no name, container or children) is removed with its last record.
"""

import shutil
from collections import Counter
from collections.abc import Sequence
from math import inf
from pathlib import Path

from msgspec import Struct

from sampan.builder.cache.mounts import CacheDirectory, CacheMounts
from sampan.builder.cache.records import BuildCache, CachedStep
from sampan.builder.files.context_copies import ContextCopies
from sampan.engine.builds.prune_options import CachePruneOptions
from sampan.engine.events import EventLog
from sampan.engine.images.users import ImageUsers
from sampan.errors import NotFound
from sampan.lib.go import gotime
from sampan.oci.digest import Digest
from sampan.store.gc import GarbageCollector
from sampan.store.image_uses import LAYER_PREFIX
from sampan.store.images import Image
from sampan.store.storage import StoreUser
from sampan.wire.filters import Filters

REGULAR = "regular"
CACHE_MOUNT = "exec.cachemount"
LOCAL = "source.local"
MAX_CACHED_STEPS = 5000
_TRIM_HEADROOM_STEPS = 500  # extra steps removed once the limit is exceeded


class CacheRecord(Struct, frozen=True, kw_only=True):
    id: str
    kind: str
    description: str
    parents: tuple[str, ...] = ()
    in_use: bool
    shared: bool
    size_bytes: int
    created_ns: int
    used_ns: int
    uses: int

    @property
    def freed_bytes(self) -> int:
        """The number of bytes that removing the record frees."""
        return 0 if self.shared else self.size_bytes


class PrunedCache(Struct, frozen=True):
    records: tuple[CacheRecord, ...] = ()

    @property
    def freed_bytes(self) -> int:
        return sum(record.freed_bytes for record in self.records)


class BuildCacheUsage(StoreUser, kw_only=True):
    """Lists and prunes cached steps, cache mounts and copies of contexts."""

    cache: BuildCache
    mounts: CacheMounts
    copies: ContextCopies
    users: ImageUsers
    garbage: GarbageCollector
    events: EventLog
    root: Path

    async def list_records(self, options: CachePruneOptions | None = None) -> list[CacheRecord]:
        """Return the records, most recently used first; may omit those irrelevant to `options`.

        Also deletes the cache entries whose image turns out to be missing.
        """
        everything = CachePruneOptions(everything=True)
        steps = await self.workers.run(
            self._list_steps, self.users.list_used(), options or everything
        )
        mounts = await self.mounts.list()
        copies = await self.copies.list()
        records = [
            *steps,
            *(
                _describe_directory(mount, CACHE_MOUNT, f"cached mount {mount.id}")
                for mount in mounts
            ),
            *(_describe_directory(copy, LOCAL, f"local source for {copy.id}") for copy in copies),
        ]
        return sorted(records, key=lambda record: (-record.used_ns, record.id))

    async def prune(self, options: CachePruneOptions) -> PrunedCache:
        """Remove the records that `options` selects, and return those that were removed.

        Always publishes a `builder` `prune` event with the reclaimed bytes. Raises InvalidFilter.
        """
        options.filters.check_keys(_FILTERS)
        removed = await self._remove(await self._select(options))
        pruned = PrunedCache(tuple(removed))
        self.events.publish("builder", "prune", "", {"reclaimed": str(pruned.freed_bytes)})
        return pruned

    async def prune_if_needed(self, options: CachePruneOptions) -> PrunedCache:
        """Prune, but do nothing and publish no event if no record is selected."""
        return await self.prune(options) if await self._select(options) else PrunedCache()

    async def trim(self) -> int:
        """Remove the least recently used steps if there are too many; return the number removed.

        Above `MAX_CACHED_STEPS`, trims to `_TRIM_HEADROOM_STEPS` below it, except for steps in use.
        """
        entries = await self.workers.run(self.cache.list_entries)
        if len(entries) <= MAX_CACHED_STEPS:
            return 0
        keys = sorted(entries, key=lambda key: entries[key].used_ns)[
            : _TRIM_HEADROOM_STEPS - MAX_CACHED_STEPS
        ]
        return len(await self.workers.run(self._remove_steps, keys, self.users.list_used()))

    def list_images(self) -> set[str]:
        """Return the images of all cached steps. Blocks."""
        return {entry.image for entry in self.cache.list_entries().values()}

    async def _select(self, options: CachePruneOptions) -> list[CacheRecord]:
        """Return the records that `options` selects, given the current time and free disk space."""
        records = await self.list_records(options)
        free_bytes = shutil.disk_usage(self.root).free
        return select_records(records, options, now_ns=gotime.now_ns(), free_bytes=free_bytes)

    async def _remove(self, selected: Sequence[CacheRecord]) -> list[CacheRecord]:
        """Remove the chosen steps, mounts and context copies; return the removed records."""
        keys = [record.id for record in selected if record.kind == REGULAR]
        removed_keys = (
            await self.workers.run(self._remove_steps, keys, self.users.list_used()) if keys else ()
        )
        removed = [record for record in selected if record.id in removed_keys]
        for record in selected:
            if record.kind == CACHE_MOUNT and await self.mounts.remove([record.id]):
                removed.append(record)
            if record.kind == LOCAL and await self.copies.remove([record.id]):
                removed.append(record)
        return removed

    # --- in a worker ------------------------------------------------------------------------

    def _list_steps(
        self, container_images: set[str], options: CachePruneOptions
    ) -> list[CacheRecord]:
        """Describe the steps that `options` could select; delete entries whose image is missing."""
        private = self.images.uses.list_private(container_images)
        entries = self.cache.list_entries() if private or options.everything else {}
        is_by_age = options.unused_for_ns and not options.has_size_limits
        until_ns = gotime.now_ns() - options.unused_for_ns if is_by_age else inf
        old_images = {entry.image for entry in entries.values() if entry.used_ns <= until_ns}
        if not (image_ids := old_images if options.everything else old_images & private):
            return []
        images = {image.id: image for image in self.images.get_many(image_ids)}
        missing = image_ids.difference(images)
        self.cache.forget(key for key, entry in entries.items() if entry.image in missing)
        keys_by_image = {entry.image: key for key, entry in entries.items()}
        records = []
        for key, entry in entries.items():
            image = images.get(entry.image)
            if image is None:
                continue
            parent = keys_by_image.get(image.parent) if image.parent is not None else None
            records.append(
                CacheRecord(
                    id=key,
                    kind=REGULAR,
                    description=entry.inputs.text or _get_command(image),
                    parents=(parent,) if parent is not None else (),
                    in_use=self.cache.is_in_use(entry),
                    shared=image.id not in private,
                    size_bytes=self._measure_layer(image),
                    created_ns=entry.created_ns,
                    used_ns=entry.used_ns,
                    uses=entry.uses,
                )
            )
        return records

    def _measure_layer(self, image: Image) -> int:
        """Return the bytes on disk of the step's own layer, unpacked plus as a blob; 0 if none."""
        history = image.spec.history
        if image.chain_id is None or not history or history[-1].empty_layer:
            return 0
        return sum(map(self.measure_part, (image.layers[-1].digest, LAYER_PREFIX + image.chain_id)))

    def _remove_steps(self, keys: Sequence[str], container_images: set[str]) -> set[str]:
        """Remove cached steps, and free what only they need; return the removed keys.

        Skips steps in use. Removes their intermediate images, then collects the released blobs and
        snapshots.
        """
        ref_counts = Counter(entry.image for entry in self.cache.list_entries().values())

        def remove_images(entry: CachedStep) -> None:
            """Remove the entry's image and its ancestors, stopping at the first still in use."""
            ref_counts[entry.image] -= 1
            identifier: Digest | None = entry.image
            while identifier is not None and ref_counts[identifier] <= 0:
                try:
                    image = self.images.get(identifier)
                except NotFound:
                    return
                is_user_owned = image.id in container_images or self.images.uses.is_owned(image.id)
                if is_user_owned or self.images.has_children(image.id):
                    return
                self.images.remove(image.id)
                identifier = image.parent

        removed_keys = {key for key in keys if self.cache.remove_if_unused(key, remove_images)}
        self.cache.remove_dangling()
        self.garbage.collect(only_released=True)
        return removed_keys


def select_records(
    records: Sequence[CacheRecord], options: CachePruneOptions, *, now_ns: int, free_bytes: int
) -> list[CacheRecord]:
    """Return the records that `options` selects, least recently used first.

    Pure. Never selects records in use, and shared ones only with `everything`. Stops once the size
    limits are met.
    """
    total = sum(record.freed_bytes for record in records)
    target_bytes = options.compute_target_bytes(total, free_bytes)
    selected = []
    for record in sorted(
        records, key=lambda record: (record.used_ns, -record.created_ns, record.id)
    ):
        if target_bytes is not None and total <= target_bytes:
            break
        if record.in_use or (record.shared and not options.everything):
            continue
        if options.unused_for_ns and record.used_ns > now_ns - options.unused_for_ns:
            continue
        if not matches_filters(record, options.filters):
            continue
        selected.append(record)
        total -= record.freed_bytes
    return selected


_FILTERS = (
    *("until", "unused-for", "id", "type", "description", "inuse", "shared", "private"),
    *("label", "label!"),  # `system prune --filter label=x` sends these; records have no labels
)


def matches_filters(record: CacheRecord, filters: Filters) -> bool:
    """Return whether a record passes the filters, apart from those by age.

    `id` matches a prefix, and `description` a substring. Records have no labels.
    """
    flags = {"inuse": record.in_use, "shared": record.shared, "private": not record.shared}
    for name, value in flags.items():
        if name in filters and filters.get_boolean(name, default=True) != value:
            return False
    return (
        filters.match_labels({})
        and filters.match_negated_labels({})
        and any(map(record.id.startswith, filters.get("id") or [""]))
        and filters.match_exact("type", record.kind)
        and any(pattern in record.description for pattern in filters.get("description") or [""])
    )


def _get_command(image: Image) -> str:
    """Return the command of the image's last history entry, or ""."""
    return image.spec.history[-1].created_by if image.spec.history else ""


def _describe_directory(info: CacheDirectory, kind: str, description: str) -> CacheRecord:
    """Return the record of a cache mount or context copy, as not shared and with 0 uses."""
    return CacheRecord(
        id=info.key,
        kind=kind,
        description=description,
        in_use=info.in_use,
        shared=False,
        size_bytes=info.size_bytes,
        created_ns=info.created_ns,
        used_ns=info.last_used_ns,
        uses=0,
    )
