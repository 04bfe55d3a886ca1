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
from sampan.engine.builds.prune_options import PruneWish
from sampan.engine.events import EventLog
from sampan.engine.images.users import ImageUsers
from sampan.errors import NotFound
from sampan.lib.go import gotime
from sampan.oci.digest import Digest
from sampan.store.gc import GarbageCollector
from sampan.store.image_uses import LAYER
from sampan.store.images import Image
from sampan.store.storage import StoreUser
from sampan.wire.filters import Filters

REGULAR = "regular"
CACHE_MOUNT = "exec.cachemount"
LOCAL = "source.local"
MOST_STEPS = 5000
_TRIMMED_STEPS = 500  # extra steps removed once the limit is exceeded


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


class BuildCacheUse(StoreUser, kw_only=True):
    """Lists and prunes cached steps, cache mounts and copies of contexts."""

    cache: BuildCache
    mounts: CacheMounts
    copies: ContextCopies
    users: ImageUsers
    garbage: GarbageCollector
    events: EventLog
    root: Path

    async def records(self, wish: PruneWish | None = None) -> list[CacheRecord]:
        """Return the records, most recently used first; may omit those irrelevant to `options`.

        Also deletes the cache entries whose image turns out to be missing.
        """
        everything = PruneWish(everything=True)
        steps = await self.workers.run(self._list_steps, self.users.list_used(), wish or everything)
        mounts = await self.mounts.list()
        copies = await self.copies.list()
        records = [
            *steps,
            *(_describe_files(mount, CACHE_MOUNT, f"cached mount {mount.id}") for mount in mounts),
            *(_describe_files(copy, LOCAL, f"local source for {copy.id}") for copy in copies),
        ]
        return sorted(records, key=lambda record: (-record.used_ns, record.id))

    async def prune(self, wish: PruneWish) -> PrunedCache:
        """Remove the records that `options` selects, and publish an event. Raises InvalidFilter."""
        wish.filters.check_keys(_FILTERS)
        removed = await self._remove(await self._choose(wish))
        pruned = PrunedCache(tuple(removed))
        self.events.publish("builder", "prune", "", {"reclaimed": str(pruned.freed_bytes)})
        return pruned

    async def collect(self, wish: PruneWish) -> PrunedCache:
        """Prune, but do nothing and publish no event if no record is selected."""
        return await self.prune(wish) if await self._choose(wish) else PrunedCache()

    async def trim(self) -> int:
        """Remove the least recently used steps if there are too many; return the number removed."""
        entries = await self.workers.run(self.cache.list_entries)
        if len(entries) <= MOST_STEPS:
            return 0
        keys = sorted(entries, key=lambda key: entries[key].used_ns)[: _TRIMMED_STEPS - MOST_STEPS]
        return len(await self.workers.run(self._forget, keys, self.users.list_used()))

    def list_images(self) -> set[str]:
        """Return the images of all cached steps. Blocks."""
        return {entry.image for entry in self.cache.list_entries().values()}

    async def _choose(self, wish: PruneWish) -> list[CacheRecord]:
        records = await self.records(wish)
        free_bytes = shutil.disk_usage(self.root).free
        return choose(records, wish, now_ns=gotime.now_ns(), free_bytes=free_bytes)

    async def _remove(self, chosen: Sequence[CacheRecord]) -> list[CacheRecord]:
        """Remove the chosen steps, mounts and context copies; return the removed records."""
        keys = [record.id for record in chosen if record.kind == REGULAR]
        gone = await self.workers.run(self._forget, keys, self.users.list_used()) if keys else ()
        removed = [record for record in chosen if record.id in gone]
        for record in chosen:
            if record.kind == CACHE_MOUNT and await self.mounts.remove([record.id]):
                removed.append(record)
            if record.kind == LOCAL and await self.copies.remove([record.id]):
                removed.append(record)
        return removed

    # --- in a worker ------------------------------------------------------------------------

    def _list_steps(self, contained: set[str], wish: PruneWish) -> list[CacheRecord]:
        """Describe the steps that `options` could select; delete entries whose image is missing."""
        private = self.images.uses.list_private(contained)
        entries = self.cache.list_entries() if private or wish.everything else {}
        is_by_age = wish.unused_for_ns and not wish.has_sizes
        until_ns = gotime.now_ns() - wish.unused_for_ns if is_by_age else inf
        old = {entry.image for entry in entries.values() if entry.used_ns <= until_ns}
        if not (wanted := old if wish.everything else old & private):
            return []
        images = {image.id: image for image in self.images.get_many(wanted)}
        gone = wanted.difference(images)
        self.cache.forget(key for key, entry in entries.items() if entry.image in gone)
        makers = {entry.image: key for key, entry in entries.items()}
        records = []
        for key, entry in entries.items():
            image = images.get(entry.image)
            if image is None:
                continue
            parent = makers.get(image.parent) if image.parent is not None else None
            records.append(
                CacheRecord(
                    id=key,
                    kind=REGULAR,
                    description=entry.before.text or _get_command(image),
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
        """Return the bytes on disk of the step's own layer, unpacked and as a blob."""
        history = image.spec.history
        if image.chain_id is None or not history or history[-1].empty_layer:
            return 0
        return sum(map(self.measure_part, (image.layers[-1].digest, LAYER + image.chain_id)))

    def _forget(self, keys: Sequence[str], contained: set[str]) -> set[str]:
        """Remove cached steps, and free what only they need; return the removed keys."""
        makers = Counter(entry.image for entry in self.cache.list_entries().values())

        def drop(entry: CachedStep) -> None:
            """Remove the entry's image and its ancestors, stopping at the first still in use."""
            makers[entry.image] -= 1
            identifier: Digest | None = entry.image
            while identifier is not None and makers[identifier] <= 0:
                try:
                    image = self.images.get(identifier)
                except NotFound:
                    return
                is_users = image.id in contained or self.images.uses.is_owned(image.id)
                if is_users or self.images.has_children(image.id):
                    return
                self.images.remove(image.id)
                identifier = image.parent

        gone = {key for key in keys if self.cache.remove_if_unused(key, drop)}
        self.cache.remove_dangling()
        self.garbage.collect(only_released=True)
        return gone


def choose(
    records: Sequence[CacheRecord], wish: PruneWish, *, now_ns: int, free_bytes: int
) -> list[CacheRecord]:
    """Return the records that `options` selects, in removal order. Pure."""
    total = sum(record.freed_bytes for record in records)
    kept = wish.kept_bytes(total, free_bytes)
    chosen = []
    for record in sorted(
        records, key=lambda record: (record.used_ns, -record.created_ns, record.id)
    ):
        if kept and total <= kept:
            break
        if record.in_use or (record.shared and not wish.everything):
            continue
        if wish.unused_for_ns and record.used_ns > now_ns - wish.unused_for_ns:
            continue
        if not is_match(record, wish.filters):
            continue
        chosen.append(record)
        total -= record.freed_bytes
    return chosen


_FILTERS = (
    *("until", "unused-for", "id", "type", "description", "inuse", "shared", "private"),
    *("label", "label!"),  # `system prune --filter label=x` sends these; records have no labels
)


def is_match(record: CacheRecord, filters: Filters) -> bool:
    """Return whether a record passes the filters, apart from those by age."""
    switches = {"inuse": record.in_use, "shared": record.shared, "private": not record.shared}
    for name, value in switches.items():
        if name in filters and filters.boolean(name, default=True) != value:
            return False
    return (
        filters.match_labels({})
        and filters.match_no_labels({})
        and any(map(record.id.startswith, filters.get("id") or [""]))
        and filters.match_exact("type", record.kind)
        and any(pattern in record.description for pattern in filters.get("description") or [""])
    )


def _get_command(image: Image) -> str:
    """Return the command of the image's last history entry, or ""."""
    return image.spec.history[-1].created_by if image.spec.history else ""


def _describe_files(info: CacheDirectory, kind: str, description: str) -> CacheRecord:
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
