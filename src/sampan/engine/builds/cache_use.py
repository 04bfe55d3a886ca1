"""Disk use of the build cache, and its pruning: `system df`, `builder prune`, the bound on size.

A record is a finished step (regular), the directory of a cache mount (exec.cachemount), or the last
copy of a client's directory (source.local):

    in use   by a build that is running: never removed
    shared   its image is the user's as well (named, in a container, a build's result), or below
             such an image: removing the record frees nothing, and only `all` asks for it
    private  the rest: its layer goes away with it

Least recently used ones go first, later steps before the steps that they continue. Images that were
made on the way only (no name, no container, nothing built on them) go with the last record.
"""

import shutil
from collections import Counter
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import Struct, field

from sampan.builder.cache.mounts import CacheFolder, CacheMounts
from sampan.builder.cache.records import BuildCache, CachedStep
from sampan.builder.files.context_copies import ContextCopies
from sampan.engine.builds.prune_wish import PruneWish
from sampan.engine.events import EventLog
from sampan.engine.images.layers import list_chain_ids
from sampan.engine.images.remove import Garbage
from sampan.engine.images.users import ImageUsers
from sampan.errors import NotFound
from sampan.lib.go import gotime
from sampan.oci.digest import Digest
from sampan.store.disk import measure_allocated
from sampan.store.images import Image
from sampan.store.storage import StoreUser
from sampan.wire.filters import Filters

REGULAR, CACHE_MOUNT, LOCAL = "regular", "exec.cachemount", "source.local"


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
        """The bytes that the record's removal gives back."""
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
    garbage: Garbage
    events: EventLog
    root: Path
    _layers: dict[str, int] = field(default_factory=dict)  # sizes by chain id

    async def records(self) -> list[CacheRecord]:
        """Return all records, the most recently used first."""
        contained = self._select_in_containers(await self.workers.run(self.images.list))
        steps = await self.workers.run(self._list_steps, contained)
        mounts, copies = await self.mounts.list(), await self.copies.list()
        found = [
            *steps,
            *(_describe_files(one, CACHE_MOUNT, f"cached mount {one.id}") for one in mounts),
            *(_describe_files(one, LOCAL, f"local source for {one.id}") for one in copies),
        ]
        return sorted(found, key=lambda record: (-record.used_ns, record.id))

    async def prune(self, wish: PruneWish) -> PrunedCache:
        """Remove the records that `wish` selects, and publish an event. Raises InvalidFilter."""
        wish.filters.check_keys(_FILTERS)
        records = await self.records()
        free_bytes = shutil.disk_usage(self.root).free
        chosen = choose(records, wish, now_ns=gotime.now_ns(), free_bytes=free_bytes)
        removed = await self._remove(chosen)
        await self.workers.run(self.cache.tidy)
        if removed:
            await self.workers.run(self.garbage.collect)
        pruned = PrunedCache(tuple(removed))
        self.events.publish("builder", "prune", "", {"reclaimed": str(pruned.freed_bytes)})
        return pruned

    async def collect(self, wish: PruneWish) -> PrunedCache:
        """Prune, but do nothing and publish no event if no record is selected."""
        free_bytes = shutil.disk_usage(self.root).free
        if not choose(await self.records(), wish, now_ns=gotime.now_ns(), free_bytes=free_bytes):
            return PrunedCache()
        return await self.prune(wish)

    async def _remove(self, chosen: Sequence[CacheRecord]) -> list[CacheRecord]:
        """Remove the chosen steps, mounts and context copies; return the removed records."""
        contained = self._select_in_containers(await self.workers.run(self.images.list))
        steps = [record for record in chosen if record.kind == REGULAR]
        removed = await self.workers.run(self._forget, steps, contained)
        for record in chosen:
            if record.kind == CACHE_MOUNT and await self.mounts.remove([record.id]):
                removed.append(record)
            if record.kind == LOCAL and await self.copies.remove([record.id]):
                removed.append(record)
        return removed

    def _select_in_containers(self, images: Iterable[Image]) -> frozenset[str]:
        """Return the ids of the images that containers use. Call it on the event loop."""
        return frozenset(image.id for image in images if self.users.users_of(image.id))

    # --- in a worker ------------------------------------------------------------------------

    def _list_steps(self, contained: frozenset[str]) -> list[CacheRecord]:
        """Describe the cached steps; `contained` has the images that containers use."""
        entries = self.cache.entries()
        images = {image.id: image for image in self.images.list()}
        kept = self._find_kept(images, contained)
        shared = {chain for one in kept for chain in list_chain_ids(images[one].spec)}
        makers = {entry.image: key for key, entry in entries.items()}
        chains = {image.chain_id for image in images.values()}
        self._layers = {chain: size for chain, size in self._layers.items() if chain in chains}
        found = []
        for key, entry in entries.items():
            image = images.get(entry.image)
            if image is None:
                continue
            parent = makers.get(image.parent) if image.parent is not None else None
            found.append(
                CacheRecord(
                    id=key,
                    kind=REGULAR,
                    description=entry.before.text or _get_command(image),
                    parents=(parent,) if parent is not None else (),
                    in_use=self.cache.in_use(entry),
                    shared=image.id in kept or image.chain_id in shared,
                    size_bytes=self._measure_layer(image),
                    created_ns=entry.created_ns,
                    used_ns=entry.used_ns,
                    uses=entry.uses,
                )
            )
        return found

    def _find_kept(
        self, images: dict[Digest, Image], contained: frozenset[str]
    ) -> frozenset[Digest]:
        """Return the ids of the user's images and of all their ancestors."""
        results = self.cache.results()
        kept: set[Digest] = set()
        for image in images.values():
            following: Image | None = image if self._is_users(image, results, contained) else None
            while following is not None and following.id not in kept:
                kept.add(following.id)
                parent = following.parent
                following = images.get(parent) if parent is not None else None
        return frozenset(kept)

    def _is_users(self, image: Image, results: frozenset[str], contained: frozenset[str]) -> bool:
        """Return whether an image is the user's: named, pulled, a result, or in a container."""
        is_kept = (
            not image.built_here
            or image.id in results
            or image.tagged_ns > 0
            or self.images.tops.of_image(image.id) is not None
        )
        return (
            (is_kept and image.tagged_ns >= 0)
            or image.id in contained
            or bool(self.images.references(image.id))
        )

    def _measure_layer(self, image: Image) -> int:
        """Return the bytes on disk of the step's own layer, unpacked and as a blob."""
        history = image.spec.history
        if image.chain_id is None or not history or history[-1].empty_layer:
            return 0
        if image.chain_id not in self._layers:
            size_bytes = measure_allocated(self.content.path(image.layers[-1].digest))
            with suppress(NotFound):
                size_bytes += measure_allocated(self.snapshots.upper(image.chain_id).parent)
            self._layers[image.chain_id] = size_bytes
        return self._layers[image.chain_id]

    def _forget(self, steps: Sequence[CacheRecord], contained: frozenset[str]) -> list[CacheRecord]:
        """Remove cached steps and the images that only they need; return the removed records."""
        makers = Counter(entry.image for entry in self.cache.entries().values())
        results = self.cache.results()

        def drop(entry: CachedStep) -> None:
            """Remove the entry's image and its ancestors, as far as nobody needs them."""
            makers[entry.image] -= 1
            identifier: Digest | None = entry.image
            while identifier is not None and makers[identifier] <= 0:
                try:
                    image = self.images.get(identifier)
                except NotFound:
                    return
                if self._is_users(image, results, contained) or self.images.children(image.id):
                    return
                self.images.remove(image.id)
                identifier = image.parent

        return [record for record in steps if self.cache.forget_unused(record.id, drop)]


def choose(
    records: Sequence[CacheRecord], wish: PruneWish, *, now_ns: int, free_bytes: int
) -> list[CacheRecord]:
    """Return the records that `wish` selects, in the order of their removal. Pure."""
    total = sum(record.freed_bytes for record in records)
    kept = wish.kept_bytes(total, free_bytes)
    chosen = []
    for record in sorted(records, key=lambda one: (one.used_ns, -one.created_ns, one.id)):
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
    *("label", "label!"),  # `system prune --filter label=x` asks for them; records have none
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
        and any(one in record.description for one in filters.get("description") or [""])
    )


def _get_command(image: Image) -> str:
    """Return the command of the image's last history entry, or ""."""
    return image.spec.history[-1].created_by if image.spec.history else ""


def _describe_files(info: CacheFolder, kind: str, description: str) -> CacheRecord:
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
