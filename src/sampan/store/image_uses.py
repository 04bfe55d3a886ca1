"""In-memory reference counts of layers and blobs, so that no command reads all images.

A *part* is a blob, keyed by digest, or an unpacked layer, keyed by `LAYER_PREFIX` plus its chain
ID. Images and root manifests (root_manifests.py) refer to parts. The first query reads all rows;
later queries reread only those that the database reports as changed. All methods block and are
thread-safe.

A *step* is an intermediate build image: never tagged, not a build result (recorded by
builder/cache/records.py), and not committed from a container. All other images are *owned* by
users, until they are removed and their row remains only for their children.
"""

import sys
import threading
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress

from msgspec import Struct

from sampan.oci.digest import Digest, compute_chain_ids
from sampan.store.image_records import Image
from sampan.store.image_rows import ImageRows, NoSuchImage
from sampan.store.metadata import Database
from sampan.store.root_manifests import REFERENCED_ROOTS_SQL, RootManifests

LAYER_PREFIX = "layer "
RESULT_PREFIX = "result:"  # ID prefix of the build cache's result records

_WATCHED_COLUMNS = {
    "images": ("id",),
    "image_refs": ("image", "top"),
    "image_digests": ("image", "digest"),
    "image_members": ("image", "top"),
}
_OWNERSHIP_QUERY = (
    "SELECT EXISTS (SELECT 1 FROM image_refs WHERE image = ?1),"
    " EXISTS (SELECT 1 FROM documents WHERE kind = 'buildcache' AND id = ?2)"
)


class _Referrer(Struct, frozen=True, gc=False):
    """An image or a root manifest.

    An image's last part is its uppermost layer, if it has layers.
    """

    parts: tuple[str, ...] = ()
    is_owned: bool = False
    is_listed: bool = False


def list_parts(image: Image) -> tuple[str, ...]:
    """Return the image's blobs, then its layers from the lowest on."""
    blobs = [descriptor.digest for descriptor in (image.manifest, *image.layers) if descriptor]
    layers = [LAYER_PREFIX + chain for chain in compute_chain_ids(image.spec.rootfs.diff_ids)]
    return tuple(map(sys.intern, [*blobs, image.id, *layers]))


class ImageUses:
    def __init__(self, database: Database, rows: ImageRows, root_manifests: RootManifests) -> None:
        self._database = database
        self._rows = rows
        self._root_manifests = root_manifests
        self._lock = threading.Lock()
        self._stale: set[Digest] | None = None  # None before the first query
        self._referrers: dict[str, _Referrer] = {}
        self._visible: set[str] = set()
        self._counts: Counter[str] = Counter()
        self._owned_counts: Counter[str] = Counter()
        self._by_last_part: dict[str, set[str]] = {}  # the images, by their last part
        self._unowned: set[str] = set()  # last parts that no owned image uses
        self._released: set[str] = set()

    def count(self, parts: Iterable[str]) -> dict[str, int]:
        """Return the reference count of each part, omitting unreferenced parts."""
        with self._synced():
            return {part: self._counts[part] for part in parts if part in self._counts}

    def list_parts(self, keys: Iterable[str]) -> set[str]:
        """Return the parts that these images and root manifests use."""
        with self._synced():
            return self._list_parts(keys)

    def map_parts(self, keys: Iterable[str]) -> dict[str, set[str]]:
        """Return the parts of each of these images; an unknown image has none."""
        with self._synced():
            return {key: self._list_parts([key]) for key in keys}

    def list_visible(self) -> set[str]:
        """Return the ids of all images except unnamed build steps."""
        with self._synced():
            return set(self._visible)

    def is_owned(self, image: str) -> bool:
        """Return whether the image exists and is owned by a user."""
        with self._synced():
            return image in self._referrers and self._referrers[image].is_owned

    def list_private(self, contained: Iterable[str]) -> set[str]:
        """Return the images whose last part no owned or `contained` image has."""
        with self._synced():
            last_parts = self._unowned - self._list_parts(contained)
            return {image for last in last_parts for image in self._by_last_part[last]}

    def release(self, parts: Iterable[str] = ()) -> None:
        """Record parts that may be garbage now. Also call this before removing images or names."""
        with self._synced():
            self._released.update(parts)

    def take_released(self) -> set[str]:
        """Return and clear the set of parts released since the last call."""
        with self._synced():
            released, self._released = self._released, set()
            return released

    def _list_parts(self, keys: Iterable[str]) -> set[str]:
        """Return the parts of these referrers, skipping unknown keys. The caller holds the lock."""
        return {
            part for key in keys if key in self._referrers for part in self._referrers[key].parts
        }

    @contextmanager
    def _synced(self) -> Iterator[None]:
        """Hold the lock, after applying all committed changes to the counts."""
        with self._lock:
            if self._stale is None:
                self._database.watch(_WATCHED_COLUMNS)
                rows = self._database.query(f"SELECT id FROM images UNION {REFERENCED_ROOTS_SQL}")  # noqa: S608 - a constant
                self._stale = {key for (key,) in rows}
            while stale := self._database.drain_changed(self._stale):
                for key in list(stale):
                    self._replace_referrer(sys.intern(key), self._read_referrer(key))
                    stale.discard(key)
            yield

    def _read_referrer(self, key: Digest) -> _Referrer:
        """Read the parts and ownership of the image or root manifest `key`.

        A key that is neither an image nor a referenced root manifest has no parts.
        """
        with suppress(NoSuchImage):
            image = self._rows.get(key)
            [(is_named, is_result)] = self._database.query(
                _OWNERSHIP_QUERY, (key, RESULT_PREFIX + key)
            )
            is_step = image.built_here and not (
                image.tagged_ns > 0
                or is_result
                or image.spec.container
                or self._root_manifests.find_for_image(key)
            )
            is_owned = is_named or (not is_step and image.tagged_ns >= 0)
            return _Referrer(list_parts(image), is_owned, is_named or not is_step)
        return _Referrer(
            tuple(self._root_manifests.walk([key]))
            if self._root_manifests.is_referenced(key)
            else ()
        )

    def _replace_referrer(self, key: str, new: _Referrer) -> None:
        """Replace the parts that `key` uses, updating counts and releasing unreferenced parts."""
        old = self._referrers.pop(key, _Referrer())
        if new.parts:
            self._referrers[key] = new
        (self._visible.add if new.is_listed else self._visible.discard)(key)
        self._released |= _recount(self._counts, old.parts, new.parts)
        _recount(
            self._owned_counts, old.parts if old.is_owned else (), new.parts if new.is_owned else ()
        )
        for last in old.parts[-1:]:
            self._by_last_part[last].discard(key)
        for last in new.parts[-1:]:
            self._by_last_part.setdefault(last, set()).add(key)
        for part in {*old.parts, *new.parts}:
            if not self._by_last_part.get(part):
                self._by_last_part.pop(part, None)
            is_unowned = part in self._by_last_part and part not in self._owned_counts
            (self._unowned.add if is_unowned else self._unowned.discard)(part)


def _recount(counts: Counter[str], old: Iterable[str], new: Iterable[str]) -> set[str]:
    """Move counts from `old` to `new` parts; delete and return those that reach zero."""
    counts.update(new)
    counts.subtract(old)
    unused = {part for part in old if not counts[part]}
    for part in unused:
        del counts[part]
    return unused
