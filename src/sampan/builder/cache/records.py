"""The build cache: the images that steps produced, by the key of their inputs.

    documents of kind "buildcache"
        <key>           CachedStep: the resulting image, its times, use count and inputs
        at:<location>   the key that a Dockerfile step had in its last build (see StepLocation)
        apart:<key>     the key of a step that produced the layer with this layer key
        result:<image>  this image was a build's result: it is the user's, not the cache's

Only entries written by this builder are trusted. An image's own metadata (history, parent) never
makes it a cache hit, unless the user names the image as a cache source (history.py).

The images are ordinary images. If an image is removed, its entry is deleted at the next lookup or
prune. Use counts are buffered in memory until the next write, so a fully cached build writes
nothing.

Entries that were used since the oldest running build began are in use, and are not pruned.
"""

import asyncio
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from typing import Protocol

import msgspec
from msgspec.structs import replace

from sampan.builder.cache.keys import CacheKey, KeyParts, StepLocation
from sampan.builder.cache.misses import StepInputs, collect_inputs, list_reasons
from sampan.builder.progress import MissReason
from sampan.builder.results import ImageState, VertexResult
from sampan.errors import InvalidArgument, NotFound
from sampan.lib.concurrency.workers import Workers
from sampan.lib.go import gotime
from sampan.oci.digest import Digest
from sampan.store.image_records import LocalLayer, top_layer
from sampan.store.image_uses import RESULT_PREFIX
from sampan.store.images import ImageStore
from sampan.store.metadata import Documents
from sampan.store.storage import StoreUser

_LOCATION_PREFIX = "at:"
_LAYER_KEY_PREFIX = "apart:"
# Documents in one commit: it must fit into the log's reserve (lib/sqlite_reserve.py).
_DELETE_BATCH_SIZE = 32
_NO_PARTS = KeyParts(kind="")


class CachedStep(msgspec.Struct, frozen=True, kw_only=True):
    """One finished step; `image` is its result."""

    image: Digest
    created_ns: int
    used_ns: int
    uses: int = 0
    # The step's inputs when it was built, to explain a later cache miss.
    inputs: StepInputs = msgspec.field(name="before")


class SolvedStep(msgspec.Struct, frozen=True):
    """A step of this build with its result."""

    key: CacheKey
    step: StepLocation
    result: VertexResult


class StepCache(Protocol):
    """Results by content-addressed key. May forget anything at any time."""

    async def find(self, key: CacheKey, step: StepLocation) -> VertexResult | None: ...

    async def prefetch(self, steps: Sequence[StepLocation]) -> AbstractContextManager[object]:
        """Prefetch the steps' last results, to speed up `find` until the returned context exits."""
        ...

    async def find_layer(self, layer_key: str) -> LocalLayer | None:
        """Return the layer of a step with this `CacheKey.layer_key`, whatever its base image."""
        ...

    async def explain_miss(self, key: CacheKey, step: StepLocation) -> tuple[MissReason, ...]:
        """Return the ways in which the step differs from its last build; at least one."""
        ...

    async def record(self, steps: Sequence[SolvedStep]) -> None: ...

    def track_build(self) -> AbstractContextManager[None]:
        """Mark a build as running: the entries that it uses meanwhile aren't pruned."""
        ...


class BuildCache:
    """The daemon's single StepCache, stored in `documents` of kind "buildcache"."""

    def __init__(self, documents: Documents, images: ImageStore, workers: Workers) -> None:
        self._documents = documents
        self._images = images
        self._workers = workers
        self._lock = threading.RLock()  # serializes lookups with removal of an entry and its image
        self._uses_lock = threading.Lock()  # protects `_pending_uses`; never held during disk I/O
        self._prefetched: dict[str, ImageState] = {}  # by key: results that running builds expect
        self._running_builds: dict[int, int] = {}  # start times of running builds
        self._pending_uses: dict[str, tuple[int, int]] = {}  # key: (last use, unsaved use count)
        self._pending_locations: dict[str, bytes] = {}  # changes that aren't written yet
        self._entries: dict[str, CachedStep] | None = None  # see `list_entries`
        self.grown = asyncio.Event()  # set by `record`; cleared by the task that enforces the limit

    # --- builds -----------------------------------------------------------------------------

    @contextmanager
    def track_build(self) -> Iterator[None]:
        """Mark a build as running, with its start time, while the context lasts."""
        token = object()
        with self._lock:
            self._running_builds[id(token)] = gotime.now_ns()
        try:
            yield
        finally:
            with self._lock:
                del self._running_builds[id(token)]

    async def find(self, key: CacheKey, step: StepLocation) -> VertexResult | None:
        """Return a step's cached result and count the use, or return None."""
        state = self._prefetched.get(key.digest)
        if state is None or not self._images.is_in_memory(Digest(state.identity)):
            return await self._workers.run(self._find, key, step)
        self._count_use(key.digest)
        return state

    async def prefetch(self, steps: Sequence[StepLocation]) -> AbstractContextManager[object]:
        with ExitStack() as stack:
            if steps:
                await self._workers.run(self._prefetch, steps, stack)
            return stack.pop_all()

    async def find_layer(
        self, layer_key: str, image_ids: frozenset[str] | None = None
    ) -> LocalLayer | None:
        """See StepCache; the layer must come from one of the images `image_ids`, if given."""
        return await self._workers.run(self._find_layer, layer_key, image_ids)

    async def explain_miss(self, key: CacheKey, step: StepLocation) -> tuple[MissReason, ...]:
        """Explain a cache miss by comparing the step's inputs with its last build's."""
        return await self._workers.run(self._explain_miss, key, step)

    async def record(self, steps: Sequence[SolvedStep]) -> None:
        """Store the steps' results, flush pending use counts, and set `grown`."""
        await self._workers.run(self._record, steps)
        self.grown.set()

    async def mark_result(self, image: Digest) -> None:
        """Mark a build's final image as user-owned, so that a cache prune retains it."""
        await self._workers.run(self._mark_result, image)

    # --- maintenance: all blocking ----------------------------------------------------------

    def list_entries(self) -> dict[str, CachedStep]:
        """Flush pending use counts, and return all entries by key, without their inputs.

        An entry's image may no longer exist.
        """
        self._flush()
        with self._lock:
            if self._entries is None:
                self._entries = _summarize_entries(self._documents.list_all())
            return dict(self._entries)

    def is_in_use(self, entry: CachedStep) -> bool:
        """Return whether the entry was used since the oldest running build began."""
        with self._lock:
            return any(entry.used_ns >= started_ns for started_ns in self._running_builds.values())

    def remove_if_unused(self, key: str, on_removed: Callable[[CachedStep], None]) -> bool:
        """Remove an entry unless a build has just used it; return whether it was removed.

        `on_removed` may remove its image: no build finds the entry in between.
        """
        with self._lock:
            entry = self.find_entry(key)
            if (
                entry is None
                or key in self._prefetched
                or key in self._pending_uses
                or self.is_in_use(entry)
            ):
                return False
            self.forget([key])
            on_removed(entry)
            return True

    def find_entry(self, key: str) -> CachedStep | None:
        """Return the entry, or None if it is missing or in an older version's format."""
        try:
            return _decode_entry(self._documents.get(key))
        except NotFound:
            return None

    def forget(self, keys: Iterable[str]) -> None:
        """Delete the documents, along with their pending use counts and in-memory state."""
        names = list(keys)
        for start in range(0, len(names), _DELETE_BATCH_SIZE):
            self._documents.remove_many(names[start : start + _DELETE_BATCH_SIZE])
        with self._lock, self._uses_lock:
            for key in names:
                self._prefetched.pop(key, None)
                self._pending_uses.pop(key, None)
                (self._entries or {}).pop(key, None)

    def remove_dangling(self) -> None:
        """Remove entries whose images no longer exist, and dangling lookup documents."""
        with self._lock:
            documents = self._documents.list_all()
            self._entries = _summarize_entries(documents)
            entries = dict(self._entries)
        # Read the images last, so that the set covers every entry read above.
        alive: set[str] = {*self._images.list_ids()}
        alive.update([key for key, entry in entries.items() if entry.image in alive])
        self.forget(
            name
            for name, body in documents
            if (
                body.decode()
                if name.startswith((_LOCATION_PREFIX, _LAYER_KEY_PREFIX))
                else name.removeprefix(RESULT_PREFIX)
            )
            not in alive
        )

    # --- in a worker ------------------------------------------------------------------------

    def _find(self, key: CacheKey, step: StepLocation) -> ImageState | None:
        """Return a step's cached image, or None; a hit records the use and the step's location.

        An entry whose image is gone is deleted.
        """
        state = self._use_entry(key.digest)
        if state is not None and step.text:
            self._record_locations(key, step)
        return state

    def _prefetch(self, steps: Sequence[StepLocation], stack: ExitStack) -> None:
        """Preload the results of unmoved steps into `_prefetched` until `stack` closes."""
        locations = [
            [f"{_LOCATION_PREFIX}{location}" for location in step.lookup_keys()] for step in steps
        ]
        with self._lock:
            last_keys = self._documents.get_many([name for pair in locations for name in pair])
            last_keys |= self._pending_locations
            keys = [
                last_keys[a].decode()
                for a, b in locations
                if a in last_keys and last_keys[a] == last_keys.get(b)
            ]
            for key, body in self._documents.get_many(keys).items():
                with suppress(NotFound):
                    if entry := _decode_entry(body):
                        self._prefetched[key] = ImageState(self._images.get(entry.image))
                        stack.callback(self._prefetched.pop, key, None)

    def _find_layer(self, layer_key: str, image_ids: frozenset[str] | None) -> LocalLayer | None:
        """Find a cached layer by its layer key, only in the images `image_ids` if given."""
        state = self._use_entry(self._resolve_lookup_key(f"{_LAYER_KEY_PREFIX}{layer_key}"))
        if state is None or state.image is None:
            return None
        return top_layer(state.image) if image_ids is None or state.identity in image_ids else None

    def _use_entry(self, digest: str) -> ImageState | None:
        """Return an entry's image and count the use; drop the entry if its image is gone."""
        with self._lock:
            entry = self.find_entry(digest)
            if entry is None:
                return None
            try:
                state = ImageState(self._images.get(entry.image))
            except NotFound:
                self.forget([digest])
                return None
            self._count_use(digest)
        return state

    def _count_use(self, digest: str) -> None:
        """Count a use of the entry in memory; the next flush writes it."""
        with self._uses_lock:
            _, count = self._pending_uses.get(digest, (0, 0))
            self._pending_uses[digest] = (gotime.now_ns(), count + 1)

    def _record_locations(self, key: CacheKey, step: StepLocation) -> None:
        """Record the current key of the step's locations; it is written at the next flush."""
        for location in step.lookup_keys():
            name = f"{_LOCATION_PREFIX}{location}"
            if self._resolve_lookup_key(name) != key.digest:
                with self._lock:
                    self._pending_locations[name] = key.digest.encode()

    def _resolve_lookup_key(self, name: str) -> str:
        """Return the cache key that a lookup document points to, or ""."""
        with self._lock:
            pending = self._pending_locations.get(name)
        if pending is not None:
            return pending.decode()
        try:
            return self._documents.get(name).decode()
        except NotFound:
            return ""

    def _explain_miss(self, key: CacheKey, step: StepLocation) -> tuple[MissReason, ...]:
        """Compare the step's inputs with its last build's, found by text or else by index."""
        previous = None
        for location in step.lookup_keys():
            last_key = self._resolve_lookup_key(f"{_LOCATION_PREFIX}{location}")
            entry = self.find_entry(last_key) if last_key else None
            if entry is not None:
                previous = entry.inputs
                break
        return list_reasons(previous, collect_inputs(key, step))

    def _record(self, steps: Sequence[SolvedStep]) -> None:
        """Store a cache entry, and its lookup keys, for each step that made an image."""
        now_ns = gotime.now_ns()
        bodies: dict[str, bytes] = {}
        for solved in steps:
            if not isinstance(solved.result, ImageState) or solved.result.image is None:
                continue
            entry = CachedStep(
                image=solved.result.image.id,
                created_ns=now_ns,
                used_ns=now_ns,
                inputs=collect_inputs(solved.key, solved.step),
            )
            bodies[solved.key.digest] = msgspec.json.encode(entry)
            if solved.key.layer_key:
                bodies[f"{_LAYER_KEY_PREFIX}{solved.key.layer_key}"] = solved.key.digest.encode()
            if solved.step.text:
                for location in solved.step.lookup_keys():
                    bodies[f"{_LOCATION_PREFIX}{location}"] = solved.key.digest.encode()
        self._flush(bodies)

    def _mark_result(self, image: Digest) -> None:
        """Store the image's result marker if it is missing, and reclaim the image for the user."""
        name = f"{RESULT_PREFIX}{image}"
        try:
            self._documents.get(name)
        except NotFound:
            self._documents.put(name, b"")
        self._images.reclaim(image)  # last: its change makes store/image_uses.py read the marker

    def _flush(self, extra: Mapping[str, bytes] | None = None) -> None:
        """Write the pending uses and locations, and the documents `extra`, in one transaction."""
        with self._lock, self._uses_lock:
            used, self._pending_uses = self._pending_uses, {}
            locations, self._pending_locations = self._pending_locations, {}
        bodies = dict(locations)
        for key, (used_ns, count) in used.items():
            entry = self.find_entry(key)
            if entry is not None:
                entry = replace(entry, used_ns=used_ns, uses=entry.uses + count)
                bodies[key] = msgspec.json.encode(entry)
        bodies.update(extra or {})
        if bodies:
            self._documents.put_many(bodies)
            with self._lock:
                if self._entries is not None:
                    self._entries |= _summarize_entries(bodies.items())


def _summarize_entries(documents: Iterable[tuple[str, bytes]]) -> dict[str, CachedStep]:
    """Return the entries among the documents, without their inputs: these may be large."""
    return {
        key: replace(entry, inputs=StepInputs(text=entry.inputs.text, parts=_NO_PARTS))
        for key, body in documents
        if ":" not in key and (entry := _decode_entry(body)) is not None
    }


def _decode_entry(body: bytes) -> CachedStep | None:
    """Decode an entry; return None for one that an older version wrote."""
    try:
        return msgspec.json.decode(body, type=CachedStep)
    except msgspec.MsgspecError:
        return None


class CacheView(StoreUser, kw_only=True):
    """Base class for cache wrappers that override only lookups."""

    cache: StepCache

    async def prefetch(self, steps: Sequence[StepLocation]) -> AbstractContextManager[object]:
        return await self.cache.prefetch(steps)

    async def explain_miss(self, key: CacheKey, step: StepLocation) -> tuple[MissReason, ...]:
        return await self.cache.explain_miss(key, step)

    async def record(self, steps: Sequence[SolvedStep]) -> None:
        await self.cache.record(steps)

    def track_build(self) -> AbstractContextManager[None]:
        return self.cache.track_build()


class CacheFrom(CacheView, kw_only=True):
    """A cache restricted to the `--cache-from` images and their ancestors.

    Images that are missing locally are skipped. If all are missing, every lookup misses.
    """

    cache: BuildCache
    names: Sequence[str]
    _allowed: frozenset[str] | None = None

    async def find(self, key: CacheKey, step: StepLocation) -> VertexResult | None:
        """Return a step's cached result if it is a `--cache-from` image or an ancestor."""
        cached_step = await self.cache.find(key, step)
        return (
            cached_step
            if cached_step is not None and cached_step.identity in await self._get_allowed()
            else None
        )

    async def find_layer(self, layer_key: str) -> LocalLayer | None:
        """Find a layer by its layer key in the `--cache-from` images and their ancestors."""
        return await self.cache.find_layer(layer_key, await self._get_allowed())

    async def _get_allowed(self) -> frozenset[str]:
        """Return the ids of the `--cache-from` images and their ancestors, listed once."""
        if self._allowed is None:
            self._allowed = await self.workers.run(self._list_ancestors)
        return self._allowed

    def _list_ancestors(self) -> frozenset[str]:
        """List the ids of the `--cache-from` images and of all their ancestors."""
        ancestors: set[str] = set()
        for name in self.names:
            try:
                image = self.images.resolve(name)
                ancestors.add(image.id)
                while image.parent is not None:
                    image = self.images.get(image.parent)
                    ancestors.add(image.id)
            except (NotFound, InvalidArgument):
                continue
        return frozenset(ancestors)
