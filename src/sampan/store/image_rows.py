"""The image table, with one row per image. Names are in images.py.

An image is visible once its row is committed. Its config, layer blobs and snapshots must exist
before that, protected by a lease. The row then protects them from garbage collection until it is
removed, whether or not the image is named. Configs are immutable, so recently parsed ones are
cached.
"""

import json
import threading
from collections.abc import Collection, Mapping, Sequence

from sampan.errors import NotFound
from sampan.oci import image_config
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import Digest, compute_chain_ids
from sampan.oci.image_config import ImageSpec
from sampan.oci.reference import Reference
from sampan.store.content import ContentStore
from sampan.store.image_batch_removal import (
    NAMES_QUERY,
    RELEASE_QUERY,
    RemovalResult,
    parse_names,
    remove_images,
)
from sampan.store.image_records import COLUMNS, Image, from_row, replace_layers, to_row
from sampan.store.metadata import Database
from sampan.store.root_manifests import DELETE_UNNAMED_SQL

Images = list[Image]  # the store has a method named list
RECLAIM_QUERY = "UPDATE images SET tagged_ns = max(tagged_ns, ?) WHERE id = ?"


class NoSuchImage(NotFound):
    def __init__(self, text: str) -> None:
        super().__init__(f"No such image: {text}")


class ImageRows:
    """The image table. Thread-safe; methods block on the disk."""

    def __init__(self, database: Database, content: ContentStore) -> None:
        self._replacements: dict[Digest, Descriptor] = {}
        self._database = database
        self._content = content
        self._specs: dict[Digest, ImageSpec] = {}
        self._max_specs = 2048  # cache size; grows so that two long listings both fit
        self._specs_lock = threading.Lock()

    def add(
        self,
        config: bytes | ImageSpec,
        layers: Sequence[Descriptor],
        *,
        size_bytes: int,
        manifest: Descriptor | None = None,
        parent: Digest | None = None,
        built_here: bool = False,
    ) -> Image:
        """Store the config and commit the image. Idempotent; an existing image keeps its times.

        The given layers replace the stored ones, as do `manifest` and `parent` unless None;
        `built_here` is never cleared. `config` is the raw document, or a locally built spec, which
        lets the images of one build share memory.
        """
        if isinstance(config, bytes):
            spec = image_config.decode(config)
        else:
            spec, config = config, image_config.encode(config)
        image_id = self._content.put(config).digest
        chains = compute_chain_ids(spec.rootfs.diff_ids)
        image = Image(
            id=image_id,
            spec=spec,
            manifest=manifest,
            layers=tuple(map(self._follow_replacement, layers)),
            chain_id=chains[-1] if chains else None,
            size_bytes=size_bytes,
            parent=parent,
            created_ns=spec.created_ns,
            tagged_ns=0,
            built_here=built_here,
        )
        placeholders = ", ".join("?" * len(to_row(image)))
        with self._database.transaction() as cursor:
            cursor.execute(
                f"INSERT INTO images ({COLUMNS}) VALUES ({placeholders})"  # noqa: S608 - only constants
                " ON CONFLICT (id) DO UPDATE SET"
                " manifest = coalesce(excluded.manifest, manifest), layers = excluded.layers,"
                " parent = coalesce(excluded.parent, parent),"
                " built_here = max(built_here, excluded.built_here)",
                to_row(image),
            )
        self._cache_spec(image_id, spec)
        return self.get(image_id)

    def get(self, image_id: Digest) -> Image:
        """Return the image with this full ID. Raises NoSuchImage."""
        images = self._select("WHERE id = ?", (image_id,))
        if not images:
            raise NoSuchImage(image_id)
        return images[0]

    def list(self) -> Images:
        """Return all images, newest first."""
        return self._select("ORDER BY created_ns DESC, id", ())

    def get_many(self, image_ids: Collection[str]) -> Images:
        """Return those of the images that exist, newest first; grows the config cache to fit."""
        self._max_specs = max(self._max_specs, 2 * len(image_ids))
        clause = "WHERE id IN (SELECT value FROM json_each(?)) ORDER BY created_ns DESC, id"
        return self._select(clause, (json.dumps([*image_ids]),))

    def has_children(self, image_id: Digest) -> bool:
        query = "SELECT 1 FROM images WHERE parent = ? LIMIT 1"
        return bool(self._database.query(query, (image_id,)))

    def list_parents(self, image_ids: Collection[str]) -> set[Digest]:
        """Return those of the images that have children."""
        query = "SELECT parent FROM images WHERE parent IN (SELECT value FROM json_each(?))"
        return {parent for (parent,) in self._database.query(query, (json.dumps([*image_ids]),))}

    def list_ids(self) -> set[Digest]:
        """Return the ids of all images, without reading their configs."""
        return {image_id for (image_id,) in self._database.query("SELECT id FROM images")}

    def is_in_memory(self, image_id: Digest) -> bool:
        """Return whether the image was read recently and not removed since. Doesn't block."""
        return image_id in self._specs

    def list_children(self, image_id: Digest) -> Images:
        """Return the images that were built directly from this one, oldest first."""
        return self._select("WHERE parent = ? ORDER BY created_ns", (image_id,))

    def find_parent(self, image: Image) -> Image | None:
        """Return the image's parent, or None if it has none or the parent is gone."""
        return next(iter(self._select("WHERE id = ?", (image.parent,))), None)

    def list_names(self, image_id: Digest) -> Sequence[Reference]:
        """Return the image's tags and digests, sorted."""
        return parse_names(self._database.query(NAMES_QUERY, (image_id,)))

    def set_parent(self, image_id: Digest, parent: Digest) -> None:
        """Set the image's parent; do nothing if either image does not exist."""
        with self._database.transaction() as cursor:
            cursor.execute(
                "UPDATE images SET parent = ?1 WHERE id = ?2"
                " AND EXISTS (SELECT 1 FROM images WHERE id = ?1)",
                (parent, image_id),
            )

    def replace_blobs(self, replacements: Mapping[Digest, Descriptor]) -> None:
        """Replace layer blobs by their compressed `replacements`, in all images.

        They are also remembered, so that `add` substitutes them for blobs that are gone.
        """
        self._replacements.update(replacements)
        with self._database.transaction() as cursor:
            for old in replacements:
                rows = cursor.execute(
                    "SELECT id, layers FROM images WHERE instr(layers, ?)", (old.encode(),)
                ).fetchall()
                cursor.executemany(
                    "UPDATE images SET layers = ? WHERE id = ?",
                    [(replace_layers(layers, replacements), image_id) for image_id, layers in rows],
                )

    def _follow_replacement(self, layer: Descriptor) -> Descriptor:
        """Return the blob that replaced this layer's, if the old one is gone."""
        replacement = self._replacements.get(layer.digest)
        return layer if replacement is None or self._content.has(layer.digest) else replacement

    def remove(self, image_id: Digest) -> None:
        """Delete the image with its tags and digests, and detach its children.

        Idempotent. Root manifests without a name are forgotten too. Blobs and snapshots remain
        until garbage collection.
        """
        with self._database.transaction() as cursor:
            cursor.execute("UPDATE images SET parent = NULL WHERE parent = ?", (image_id,))
            cursor.execute("DELETE FROM images WHERE id = ?", (image_id,))
            cursor.execute(DELETE_UNNAMED_SQL)
        with self._specs_lock:
            self._specs.pop(image_id, None)

    def release(self, image_id: Digest) -> None:
        """Mark an image as removed by the user, if it has children."""
        with self._database.transaction() as cursor:
            cursor.execute(RELEASE_QUERY, (image_id,))

    def reclaim(self, image_id: Digest) -> None:
        """Undo `release`: mark the image as owned by the user again."""
        with self._database.transaction() as cursor:
            cursor.execute(RECLAIM_QUERY, (0, image_id))

    def remove_many(
        self, images: Sequence[Image], *, only_untagged: bool
    ) -> Sequence[RemovalResult]:
        """Remove images with their names in one commit; see `remove_images` for the rules."""
        with self._database.transaction() as cursor:
            results = remove_images(
                cursor, [image.id for image in images], only_untagged=only_untagged
            )
            if any(outcome.names or outcome.is_removed for outcome in results):
                cursor.execute(DELETE_UNNAMED_SQL)
        with self._specs_lock:
            for image, outcome in zip(images, results, strict=False):
                if outcome.is_removed:
                    self._specs.pop(image.id, None)
        return results

    def _select(self, clause: str, values: Sequence[object]) -> Images:
        """Return the images that an SQL clause selects, with their configs."""
        rows = self._database.query(f"SELECT {COLUMNS} FROM images {clause}", values)  # noqa: S608 - `clause` is ours
        return [from_row(row, self._read_spec(row[0])) for row in rows]

    def _read_spec(self, image_id: Digest) -> ImageSpec:
        """Return an image's parsed config, from the cache or else read and cached."""
        with self._specs_lock:
            cached = self._specs.get(image_id)
        if cached is not None:
            return cached
        return self._cache_spec(image_id, image_config.decode(self._content.read(image_id)))

    def _cache_spec(self, image_id: Digest, spec: ImageSpec) -> ImageSpec:
        """Cache a config and return the cached instance; a full cache drops its oldest entry."""
        with self._specs_lock:
            if len(self._specs) >= self._max_specs:
                del self._specs[next(iter(self._specs))]
            return self._specs.setdefault(image_id, spec)
