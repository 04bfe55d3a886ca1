"""In-memory reference counts of layers and blobs, so that no command reads all images.

A *part* is a blob, keyed by digest, or an unpacked layer, keyed by `LAYER` plus its chain ID.
Images and root manifests (root_manifests.py) refer to parts. The first query reads all rows; later
queries reread only those that the database reports as changed. All methods block and are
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
from sampan.store.root_manifests import NAMED_TOPS, Tops

LAYER = "layer "
RESULT = "result:"  # ID prefix of the build cache's result records

_WATCHED = {
    "images": ("id",),
    "image_refs": ("image", "top"),
    "image_digests": ("image", "digest"),
    "image_members": ("image", "top"),
}
_FACTS = (
    "SELECT EXISTS (SELECT 1 FROM image_refs WHERE image = ?1),"
    " EXISTS (SELECT 1 FROM documents WHERE kind = 'buildcache' AND id = ?2)"
)


class _User(Struct, frozen=True, gc=False):
    """An image or a root manifest.

    An image's last part is its uppermost layer, if it has layers.
    """

    parts: tuple[str, ...] = ()
    is_owned: bool = False
    is_listed: bool = False


def list_parts(image: Image) -> tuple[str, ...]:
    """Return the image's blobs, then its layers from the lowest on."""
    blobs = [descriptor.digest for descriptor in (image.manifest, *image.layers) if descriptor]
    layers = [LAYER + chain for chain in compute_chain_ids(image.spec.rootfs.diff_ids)]
    return tuple(map(sys.intern, [*blobs, image.id, *layers]))


class ImageUses:
    def __init__(self, database: Database, rows: ImageRows, tops: Tops) -> None:
        self._database = database
        self._rows = rows
        self._tops = tops
        self._lock = threading.Lock()
        self._stale: set[Digest] | None = None  # None before the first query
        self._users: dict[str, _User] = {}
        self._listed: set[str] = set()
        self._counts: Counter[str] = Counter()
        self._owned: Counter[str] = Counter()
        self._ending_with: dict[str, set[str]] = {}  # the images, by their last part
        self._unowned: set[str] = set()  # last parts that no owned image uses
        self._released: set[str] = set()

    def count(self, parts: Iterable[str]) -> dict[str, int]:
        """Return the reference count of each part, omitting unreferenced parts."""
        with self._knowing():
            return {part: self._counts[part] for part in parts if part in self._counts}

    def list_parts(self, keys: Iterable[str]) -> set[str]:
        """Return the parts that these images and root manifests use."""
        with self._knowing():
            return self._list_parts(keys)

    def list_listed(self) -> set[str]:
        """Return the ids of all images except unnamed build steps."""
        with self._knowing():
            return set(self._listed)

    def is_owned(self, image: str) -> bool:
        with self._knowing():
            return image in self._users and self._users[image].is_owned

    def list_private(self, contained: Iterable[str]) -> set[str]:
        """Return the images whose last part no owned or `contained` image has."""
        with self._knowing():
            lasts = self._unowned - self._list_parts(contained)
            return {image for last in lasts for image in self._ending_with[last]}

    def release(self, parts: Iterable[str] = ()) -> None:
        """Record parts that may be garbage now. Also call this before removing images or names."""
        with self._knowing():
            self._released.update(parts)

    def take_released(self) -> set[str]:
        """Return and clear the set of parts released since the last call."""
        with self._knowing():
            released, self._released = self._released, set()
            return released

    def _list_parts(self, keys: Iterable[str]) -> set[str]:
        return {part for key in keys if key in self._users for part in self._users[key].parts}

    @contextmanager
    def _knowing(self) -> Iterator[None]:
        """Hold the lock, after applying all committed changes to the counts."""
        with self._lock:
            if self._stale is None:
                self._database.watch(_WATCHED)
                rows = self._database.query(f"SELECT id FROM images UNION {NAMED_TOPS}")  # noqa: S608 - a constant
                self._stale = {key for (key,) in rows}
            while stale := self._database.add_changed(self._stale):
                for key in list(stale):
                    self._replace(sys.intern(key), self._read(key))
                    stale.discard(key)
            yield

    def _read(self, key: Digest) -> _User:
        with suppress(NoSuchImage):
            image = self._rows.get(key)
            [(is_named, is_result)] = self._database.query(_FACTS, (key, RESULT + key))
            is_step = image.built_here and not (
                image.tagged_ns > 0 or is_result or image.spec.container or self._tops.of_image(key)
            )
            is_owned = is_named or (not is_step and image.tagged_ns >= 0)
            return _User(list_parts(image), is_owned, is_named or not is_step)
        return _User(tuple(self._tops.walk([key])) if self._tops.is_named(key) else ())

    def _replace(self, key: str, new: _User) -> None:
        """Replace the parts that `key` uses, updating counts and releasing unreferenced parts."""
        old = self._users.pop(key, _User())
        if new.parts:
            self._users[key] = new
        (self._listed.add if new.is_listed else self._listed.discard)(key)
        self._released |= _recount(self._counts, old.parts, new.parts)
        _recount(self._owned, old.parts if old.is_owned else (), new.parts if new.is_owned else ())
        for last in old.parts[-1:]:
            self._ending_with[last].discard(key)
        for last in new.parts[-1:]:
            self._ending_with.setdefault(last, set()).add(key)
        for part in {*old.parts, *new.parts}:
            if not self._ending_with.get(part):
                self._ending_with.pop(part, None)
            is_unowned = part in self._ending_with and part not in self._owned
            (self._unowned.add if is_unowned else self._unowned.discard)(part)


def _recount(counts: Counter[str], old: Iterable[str], new: Iterable[str]) -> set[str]:
    """Move counts from `old` to `new` parts; delete and return those that reach zero."""
    counts.update(new)
    counts.subtract(old)
    unused = {part for part in old if not counts[part]}
    for part in unused:
        del counts[part]
    return unused
