"""Root manifests (`root_digest`): the manifest or index that a registry tag points to.

A name records the digest of its root manifest, and the content store has the exact bytes. A copy of
the image therefore has the same digest, on which signatures, attestations and pins depend. The
locally stored platforms of an index are its members: separate images that share its names. A root
manifest without a tag or repository digest is retained until its images have a newer one.
"""

import sqlite3
from collections.abc import Iterable, Iterator, Mapping

from msgspec import Struct

from sampan.errors import InvalidArgument, NotFound, Unsupported
from sampan.oci import mediatypes
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import Digest
from sampan.oci.manifest import Index, Manifest, parse_manifest
from sampan.oci.reference import Reference, parse_reference
from sampan.store.content import ContentStore
from sampan.store.image_records import Image, NamedImage
from sampan.store.metadata import Database

_IS_UNNAMED_SQL = (
    "NOT EXISTS (SELECT 1 FROM image_refs WHERE image_refs.top = image_members.top)"
    " AND NOT EXISTS (SELECT 1 FROM image_digests WHERE digest = image_members.top)"
)
# Deletes unnamed root manifests whose images have a newer one.
DELETE_UNNAMED_SQL = (
    f"DELETE FROM image_members WHERE {_IS_UNNAMED_SQL}"  # noqa: S608 - a constant
    " AND EXISTS (SELECT 1 FROM image_members AS other"
    " WHERE other.image = image_members.image AND other.rowid > image_members.rowid)"
)
REFERENCED_ROOTS_SQL = (
    "SELECT top FROM image_refs WHERE top IS NOT NULL"
    " UNION ALL SELECT digest FROM image_digests UNION ALL SELECT top FROM image_members"
)


class PlatformImage(Struct, frozen=True):
    """A platform manifest of a root manifest, and the image that it describes."""

    manifest: Digest
    image: Digest


class _References(Struct, frozen=True):
    documents: tuple[Digest, ...] = ()
    blobs: tuple[Digest, ...] = ()


class RootManifests:
    """Queries on root manifests. Thread-safe; methods block on disk I/O."""

    def __init__(self, database: Database, content: ContentStore) -> None:
        self._database = database
        self._content = content
        self._references_cache: dict[Digest, _References] = {}

    def find_document(self, digest: Digest) -> Manifest | Index | None:
        """Read a manifest or index; return None if it is not stored."""
        try:
            return parse_manifest(self._content.read(digest), skip_unsupported=True)
        except NotFound:
            return None

    def find_descriptor(self, digest: Digest) -> Descriptor | None:
        """Describe a manifest or index; return None if it is not stored.

        A document without a media type gets the OCI one.
        """
        document = self.find_document(digest)
        if document is None:
            return None
        default_type = (
            mediatypes.OCI_INDEX if isinstance(document, Index) else mediatypes.OCI_MANIFEST
        )
        return Descriptor(
            mediaType=document.mediaType or default_type,
            digest=digest,
            size=self._content.size(digest),
        )

    def list_members(self, root: Digest) -> list[PlatformImage]:
        """Return the local images of a root manifest, in insertion order."""
        rows = self._database.query(
            "SELECT manifest, image FROM image_members WHERE top = ? ORDER BY rowid", (root,)
        )
        return [PlatformImage(manifest, image) for manifest, image in rows]

    def find_for_image(self, image: Digest) -> Digest | None:
        """Return the root manifest that resolves to the image, else its own manifest, or None."""
        query = (
            "SELECT coalesce("
            "(SELECT top FROM image_refs WHERE image = ?1 AND top IS NOT NULL ORDER BY reference),"
            "(SELECT digest FROM image_digests WHERE image = ?1 ORDER BY rowid DESC),"
            "(SELECT iif(chosen, top, manifest) FROM image_members"
            " WHERE image = ?1 ORDER BY -chosen))"
        )
        root: Digest | None = self._database.query(query, (image,))[0][0]
        return root

    def find_published(self, digest: Digest) -> tuple[Digest, Digest] | None:
        """Return (image ID, `digest`) for a manifest or index on this host, or None."""
        rows = self._database.query(
            "SELECT image FROM image_members WHERE top = ?1 AND chosen"
            " UNION ALL SELECT image FROM image_members WHERE manifest = ?1"
            " UNION ALL SELECT image FROM image_digests WHERE digest = ?1",
            (digest,),
        )
        return (rows[0][0], digest) if rows else None

    def list_tags(self, image: Digest) -> list[Reference]:
        """Return the tags of an image and of the indexes that it is a platform of."""
        rows = self._database.query(
            "SELECT reference FROM image_refs WHERE image = ?1 OR top IN"
            " (SELECT top FROM image_members WHERE image = ?1) ORDER BY reference",
            (image,),
        )
        return [parse_reference(text) for (text,) in rows]

    def find_platform_manifest(self, named_image: NamedImage) -> Digest | None:
        """Return the digest of the image's platform manifest, else of its root, or None."""
        members = (
            self.list_members(named_image.root_digest)
            if named_image.root_digest is not None
            else []
        )
        return next(
            (member.manifest for member in members if member.image == named_image.image.id),
            named_image.root_digest,
        )

    def list_repo_digests(self, root: Digest) -> list[Reference]:
        """Return the root manifest's repository digests, newest first."""
        rows = self._database.query(
            "SELECT name FROM image_digests WHERE digest = ? ORDER BY rowid DESC", (root,)
        )
        return [parse_reference(name).with_digest(root) for (name,) in rows]

    def list_secondary_images(self) -> set[Digest]:
        """Return the images that exist only as another platform of a listed image."""
        rows = self._database.query(
            "SELECT other.image FROM image_members AS shown JOIN image_members AS other"
            " ON other.top = shown.top AND shown.chosen AND NOT other.chosen"
            " EXCEPT SELECT image FROM image_members WHERE chosen"
            " EXCEPT SELECT image FROM image_refs EXCEPT SELECT image FROM image_digests"
        )
        return {image for (image,) in rows}

    def map_other_platforms(self) -> dict[Digest, set[Digest]]:
        """Map each listed image to the images of its other platforms."""
        rows = self._database.query(
            "SELECT shown.image, other.image FROM image_members AS shown JOIN image_members"
            " AS other ON other.top = shown.top AND shown.chosen AND NOT other.chosen"
        )
        others: dict[Digest, set[Digest]] = {}
        for image, other in rows:
            others.setdefault(image, set()).add(other)
        return others

    def walk_all(self) -> Iterator[Digest]:
        """Yield all root manifests and the digests reachable from them, stored or not."""
        return self.walk(root for (root,) in self._database.query(REFERENCED_ROOTS_SQL))

    def is_referenced(self, root: Digest) -> bool:
        """Return whether a tag, a repository digest or an image refers to the root manifest."""
        query = f"SELECT 1 FROM ({REFERENCED_ROOTS_SQL}) WHERE top = ?"  # noqa: S608 - a constant
        return bool(self._database.query(query, (root,)))

    def walk(self, start: Iterable[Digest]) -> Iterator[Digest]:
        """Yield these documents and the manifests and blobs that they refer to, each once."""
        seen: set[Digest] = set()
        pending = list(start)
        while pending:
            digest = pending.pop()
            if digest in seen:
                continue
            links = self._read_references(digest)
            pending += links.documents
            for blob_digest in (digest, *links.blobs):
                if blob_digest not in seen:
                    seen.add(blob_digest)
                    yield blob_digest

    def _read_references(self, digest: Digest) -> _References:
        """Return the manifests and blobs that the document with this digest refers to, cached.

        A missing or unparsable document has no references.
        """
        links = self._references_cache.get(digest)
        if links is None:
            try:
                document = self.find_document(digest)
            except (InvalidArgument, Unsupported):  # not a manifest, so treat it as a leaf blob
                links = self._references_cache[digest] = _References()
                return links
            if document is None:
                return _References()  # not cached, because it may be stored later
            links = self._references_cache[digest] = _extract_references(document)
        return links


def find_manifest(content: ContentStore, image: Image) -> Manifest | None:
    """Return the image's manifest; None if it is not stored. Blocks."""
    if image.manifest is None or not content.has(image.manifest.digest):
        return None
    data = content.read(image.manifest.digest)
    manifest = parse_manifest(data, image.manifest.mediaType)
    return manifest if isinstance(manifest, Manifest) else None


def _extract_references(document: Manifest | Index) -> _References:
    """Return the digests of the manifests and of the other blobs that the document refers to."""
    if isinstance(document, Manifest):
        return _References(
            (), (document.config.digest, *(layer.digest for layer in document.layers))
        )
    # The index of a build cache has layers.
    manifest_types = mediatypes.MANIFESTS | mediatypes.INDEXES
    documents = [entry.digest for entry in document.manifests if entry.mediaType in manifest_types]
    blobs = [entry.digest for entry in document.manifests if entry.mediaType not in manifest_types]
    return _References(tuple(documents), tuple(blobs))


def remove_member(
    cursor: sqlite3.Cursor, root: Digest, image: Digest, default_image: Digest
) -> None:
    """Remove an image from a root manifest, and point its names at `default_image`."""
    cursor.execute("DELETE FROM image_members WHERE top = ? AND image = ?", (root, image))
    _set_default_image(cursor, root, default_image)


def has_image(cursor: sqlite3.Cursor, image: Digest) -> bool:
    return cursor.execute("SELECT 1 FROM images WHERE id = ?", (image,)).fetchone() is not None


def write_root_manifest(
    cursor: sqlite3.Cursor,
    root: Digest,
    members: Mapping[Digest, Digest],
    default_image: Digest,
    *,
    tags: Iterable[Reference],
    repositories: Iterable[str],
) -> None:
    """Write a root manifest's members and names, and point the names at `default_image`.

    `members` maps manifest digests to image IDs. Also deletes superseded, unnamed root manifests.
    """
    cursor.executemany(
        "INSERT INTO image_members VALUES (?, ?, ?, 0)"
        " ON CONFLICT (top, manifest) DO UPDATE SET image = excluded.image",
        [(root, manifest, image) for manifest, image in members.items()],
    )
    cursor.executemany(
        "INSERT OR REPLACE INTO image_refs VALUES (?, ?, ?)",
        [(str(tag.with_default_tag()), default_image, root) for tag in tags],
    )
    cursor.executemany(
        "INSERT OR REPLACE INTO image_digests VALUES (?, ?, ?)",
        [(name, root, default_image) for name in repositories],
    )
    _set_default_image(cursor, root, default_image)
    cursor.execute(DELETE_UNNAMED_SQL)


def _set_default_image(cursor: sqlite3.Cursor, root: Digest, image: Digest) -> None:
    """Point all names of a root manifest at one of its images."""
    cursor.execute("UPDATE image_members SET chosen = image = ? WHERE top = ?", (image, root))
    cursor.execute("UPDATE image_refs SET image = ? WHERE top = ?", (image, root))
    cursor.execute("UPDATE image_digests SET image = ? WHERE digest = ?", (image, root))
