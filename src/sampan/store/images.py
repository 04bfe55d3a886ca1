"""Image tags, repository digests and lookup.

A name refers to an image and to its root manifest, `root_digest` (root_manifests.py). The image
rows are in image_rows.py.
"""

import re
import threading
from collections.abc import Mapping, Sequence

import msgspec

from sampan.lib.go import gotime
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import SHA256_PREFIX, Digest, InvalidDigest, parse_digest
from sampan.oci.manifest import Manifest
from sampan.oci.platform import Platform, PlatformMismatch, find_best_platform, host_platform
from sampan.oci.reference import Reference, parse_reference
from sampan.store.content import ContentStore
from sampan.store.image_records import Image, LocalLayer, NamedImage, list_layers
from sampan.store.image_rows import RECLAIM_QUERY, ImageRows, Images, NoSuchImage
from sampan.store.image_uses import ImageUses
from sampan.store.layer_verifier import LayerVerifier, WrongLayerBlob
from sampan.store.leases import Lease
from sampan.store.metadata import Database
from sampan.store.pruned_images import PrunedImages
from sampan.store.root_manifests import (
    DELETE_UNNAMED_SQL,
    RootManifests,
    has_image,
    remove_member,
    write_root_manifest,
)

__all__ = ["Image", "ImageStore", "NamedImage", "NoSuchImage"]

_ID_PREFIX = re.compile(r"(?:sha256:)?([0-9a-f]{1,64})")
References = list[Reference]
Digests = list[Digest]
Texts = list[str]

_FULL_ID = re.compile(r"[0-9a-f]{64}")
_INSERT_DIGEST = (  # a no-op if the image was removed during the push
    "INSERT OR REPLACE INTO image_digests SELECT ?1, ?2, id FROM images WHERE id = ?3"
)


class ImageStore(ImageRows):
    """The image table, with tags and repository digests. Thread-safe; methods block on the disk."""

    def __init__(self, database: Database, content: ContentStore) -> None:
        super().__init__(database, content)
        self.root_manifests = RootManifests(database, content)
        self.uses = ImageUses(database, self, self.root_manifests)
        self.pruned = PrunedImages(database, self.uses)
        self.verifier = LayerVerifier(database, content)
        self._publish_lock = threading.Lock()

    def replace_blobs(self, replacements: Mapping[Digest, Descriptor]) -> None:
        """Replace layer blobs in all images, and release the old blobs for collection."""
        super().replace_blobs(replacements)
        if replacements:
            self.uses.release(replacements)

    # --- verified layers --------------------------------------------------------------------

    def find_layer_blob(self, diff_id: Digest, lease: Lease) -> Descriptor | None:
        """Lease and return a stored, verified blob that any image has for the layer."""
        candidates = {
            (layer.blob.digest, layer.blob.size): layer.blob
            for image in self.list()
            if diff_id in image.spec.rootfs.diff_ids
            for layer in list_layers(image)
            if layer.diff_id == diff_id
        }
        for blob in candidates.values():
            # Lease before checking, so that gc can't remove the blob after the check.
            lease.add_content(blob.digest)
            if self._content.has(blob.digest) and self.verifier.is_blob_of(diff_id, blob):
                return blob
        return None

    def list_wrong_layers(self, image: Image) -> Sequence[LocalLayer]:
        """Return the layers with a wrong blob. Earlier releases stored some blobs unverified."""
        return [
            layer
            for layer in list_layers(image)
            if not self.verifier.is_blob_of(layer.diff_id, layer.blob)
        ]

    def ensure_verified(self, image: Image, lease: Lease) -> Image:
        """Return the image with verified blobs, after replacing its wrong blobs in all images.

        Raises WrongLayerBlob if no image has the correct blob.
        """
        wrong_layers = self.list_wrong_layers(image)
        for layer in wrong_layers:
            blob = self.find_layer_blob(layer.diff_id, lease)
            if blob is None:
                raise WrongLayerBlob(diff_id=layer.diff_id, blob=layer.blob.digest)
            self._repair_layer(layer, blob)
        return self.get(image.id) if wrong_layers else image

    def _repair_layer(self, wrong: LocalLayer, blob: Descriptor) -> None:
        # Not `replace_blobs`: the wrong blob can be the correct blob of another layer.
        rows = []
        for image in self.list():
            layers = list_layers(image)
            if wrong in layers:
                blobs = [blob if layer == wrong else layer.blob for layer in layers]
                rows.append((msgspec.json.encode(blobs), image.id))
        with self._database.transaction() as cursor:
            cursor.executemany("UPDATE images SET layers = ? WHERE id = ?", rows)
        self.uses.release([wrong.blob.digest])

    def has_forged_manifest(self, named_image: NamedImage) -> bool:
        """Return whether a manifest of the image's local platforms lists a wrong stored blob."""
        root_digest = named_image.root_digest
        if root_digest is None:
            return False
        members = self.root_manifests.list_members(root_digest)
        images = {member.manifest: self.get(member.image) for member in members}
        for digest, image in (images or {root_digest: named_image.image}).items():
            manifest = self.root_manifests.find_document(digest)
            if not isinstance(manifest, Manifest):
                continue
            diff_ids = image.spec.rootfs.diff_ids
            if len(diff_ids) != len(manifest.layers):
                return True
            for diff_id, blob in zip(diff_ids, manifest.layers, strict=True):
                if self._content.has(blob.digest) and not self.verifier.is_blob_of(diff_id, blob):
                    return True
        return False

    # --- names ------------------------------------------------------------------------------

    def tag(
        self,
        reference: Reference,
        image_id: Digest,
        *,
        by_user: bool = True,
        root_digest: Digest | None = None,
    ) -> Digest | None:
        """Point a tag at an image; return the previous image's ID if it was different.

        A released image becomes owned again. Only `by_user` updates LastTagTime. `root_digest` must
        be a known root manifest that contains the image. Raises NoSuchImage.
        """
        name = str(reference.with_default_tag())
        with self._database.transaction() as cursor:
            row = cursor.execute(
                "SELECT image FROM image_refs WHERE reference = ?", (name,)
            ).fetchone()
            if not has_image(cursor, image_id):
                raise NoSuchImage(image_id)
            cursor.execute(
                "INSERT OR REPLACE INTO image_refs VALUES (?, ?, ?)", (name, image_id, root_digest)
            )
            cursor.execute(DELETE_UNNAMED_SQL)
            cursor.execute(RECLAIM_QUERY, (gotime.now_ns() if by_user else 0, image_id))
        return row[0] if row and row[0] != image_id else None

    def publish(
        self,
        root_digest: Digest,
        members: Mapping[Digest, Digest],
        *,
        tags: Sequence[Reference] = (),
        repositories: Sequence[str] = (),
        by_user: bool = False,
    ) -> Image:
        """Record `members` as the platforms of `root_digest`; return the best image for this host.

        `members` maps manifest digests to image IDs; earlier members remain. `root_digest` gets the
        `tags`, and a repository digest in each of `repositories`. Released members become owned
        again; only `by_user` updates LastTagTime. All documents must be in the content store, under
        a lease. Raises NoSuchImage.
        """
        with self._publish_lock:
            existing = {
                member.manifest: member.image
                for member in self.root_manifests.list_members(root_digest)
            }
            images = [self.get(image_id) for image_id in {**existing, **members}.values()]
            host_image_id = _choose_for_host(images)
            with self._database.transaction() as cursor:
                for image_id in members.values():
                    if not has_image(cursor, image_id):
                        raise NoSuchImage(image_id)
                write_root_manifest(
                    cursor,
                    root_digest,
                    members,
                    host_image_id,
                    tags=tags,
                    repositories=repositories,
                )
                tagged_ns = gotime.now_ns() if by_user else 0
                cursor.executemany(
                    RECLAIM_QUERY, [(tagged_ns, member) for member in members.values()]
                )
        return self.get(host_image_id)

    def remove_platform(self, root_digest: Digest, image: Digest) -> None:
        """Remove one platform's image from `root_digest`, which must have another.

        The names of `root_digest` move to the remaining image that best fits this host.
        """
        with self._publish_lock:
            remaining = [
                member.image
                for member in self.root_manifests.list_members(root_digest)
                if member.image != image
            ]
            host_image_id = _choose_for_host([self.get(image_id) for image_id in remaining])
            with self._database.transaction() as cursor:
                remove_member(cursor, root_digest, image, host_image_id)

    def untag(self, reference: Reference) -> None:
        """Remove a tag (default `latest`) or a name@digest. Idempotent; the image is retained.

        Also deletes superseded, unnamed root manifests.
        """
        with self._database.transaction() as cursor:
            if reference.digest is not None:
                cursor.execute(
                    "DELETE FROM image_digests WHERE name = ? AND digest = ?",
                    (reference.name, reference.digest),
                )
            name = str(reference.with_default_tag())
            cursor.execute("DELETE FROM image_refs WHERE reference = ?", (name,))
            cursor.execute(DELETE_UNNAMED_SQL)

    def list_tags(self, image_id: Digest) -> References:
        """Return an image's tags, sorted."""
        rows = self._database.query(
            "SELECT reference FROM image_refs WHERE image = ? ORDER BY reference",
            (image_id,),
        )
        return [parse_reference(text) for (text,) in rows]

    def record_digest(self, name: str, digest: Digest, image_id: Digest) -> None:
        """Record the repository digest name@digest; `name` is canonical.

        Idempotent. Does nothing if the image was removed.
        """
        with self._database.transaction() as cursor:
            cursor.execute(_INSERT_DIGEST, (name, digest, image_id))

    def set_root_manifest(self, image_id: Digest, root_digest: Digest, repository: str) -> None:
        """Record that a locally built image was pushed as `root_digest`; ignore a removed image.

        Adds the digest in `repository`, and sets `root_digest` on the image's tags that have none.
        """
        with self._database.transaction() as cursor:
            cursor.execute(_INSERT_DIGEST, (repository, root_digest, image_id))
            cursor.execute(
                "UPDATE image_refs SET top = ? WHERE image = ? AND top IS NULL",
                (root_digest, image_id),
            )

    def list_digests(self, image_id: Digest) -> Texts:
        """Return an image's RepoDigests, such as "busybox@sha256:..."."""
        rows = self._database.query(
            "SELECT name, digest FROM image_digests WHERE image = ? ORDER BY name, digest",
            (image_id,),
        )
        return [parse_reference(f"{name}@{digest}").familiar for name, digest in rows]

    def list_all_tags(self) -> dict[Digest, References]:
        """Return the tags of all images, with one query."""
        rows = self._database.query("SELECT image, reference FROM image_refs ORDER BY reference")
        references: dict[Digest, References] = {}
        for image, text in rows:
            references.setdefault(image, []).append(parse_reference(text))
        return references

    def list_all_digests(self) -> dict[Digest, References]:
        """Return the repository digests of all images, with one query."""
        rows = self._database.query(
            "SELECT image, name, digest FROM image_digests ORDER BY name, digest"
        )
        references: dict[Digest, References] = {}
        for image, name, digest in rows:
            references.setdefault(image, []).append(parse_reference(f"{name}@{digest}"))
        return references

    # --- lookup -----------------------------------------------------------------------------

    def find(self, reference: Reference) -> Image | None:
        """Find an image by the reference's digest, else by its tag (default `latest`)."""
        named_image = self.find_named(reference)
        return None if named_image is None else named_image.image

    def find_named(self, reference: Reference) -> NamedImage | None:
        """Find an image as `find` does, with the manifest or index it was published as."""
        if reference.digest is None:
            query = "SELECT image, top FROM image_refs WHERE reference = ?"
            values: Sequence[str] = (str(reference.with_default_tag()),)
        else:
            query = "SELECT image, digest FROM image_digests WHERE name = ? AND digest = ?"
            values = (reference.name, reference.digest)
        rows = self._database.query(query, values)
        return NamedImage(self.get(rows[0][0]), rows[0][1]) if rows else None

    def resolve(self, text: str, platform: Platform | None = None) -> Image:
        """Return the image for a name, name@digest, id, id prefix or manifest digest.

        Raises NoSuchImage, PlatformMismatch, InvalidReference.
        """
        return self.resolve_named(text, platform).image

    def resolve_named(self, text: str, platform: Platform | None = None) -> NamedImage:
        """Resolve an image as `resolve` does, with the manifest or index it was published as."""
        named_image = self._resolve(text)
        return (
            named_image if platform is None else self.select_platform(text, named_image, platform)
        )

    def select_platform(self, text: str, named_image: NamedImage, platform: Platform) -> NamedImage:
        """Pick the best of an image's platforms. Raises PlatformMismatch, naming `text`."""
        images = [named_image.image, *self.list_other_platforms(named_image)]
        index = find_best_platform([image.spec.platform for image in images], platform)
        if index is None:
            raise PlatformMismatch(text, requested=platform, actual=named_image.image.spec.platform)
        return NamedImage(images[index], named_image.root_digest)

    def list_other_platforms(self, named_image: NamedImage) -> Images:
        """Return the image's other locally stored platforms."""
        members = (
            self.root_manifests.list_members(named_image.root_digest)
            if named_image.root_digest is not None
            else []
        )
        image_ids = dict.fromkeys(member.image for member in members)
        return [self.get(image_id) for image_id in image_ids if image_id != named_image.image.id]

    def resolve_all_platforms(self, text: str) -> set[Digest]:
        """Return the ids of all local platforms of an image. Raises as `resolve` does."""
        named_image = self._resolve(text)
        return {
            named_image.image.id,
            *(image.id for image in self.list_other_platforms(named_image)),
        }

    def _resolve(self, text: str) -> NamedImage:
        """Resolve a full ID or manifest digest, else a name, else a unique ID prefix.

        Raises NoSuchImage, also for an ambiguous prefix, and InvalidReference.
        """
        image_id = _parse_full_id(text)
        if image_id is not None:
            return self._resolve_id(image_id)
        reference = parse_reference(text)
        named_image = self.find_named(reference) or self._find_by_prefix(text)
        if named_image is None:
            raise NoSuchImage(reference.with_default_tag().familiar)
        return named_image

    def _resolve_id(self, image_id: Digest) -> NamedImage:
        """Resolve an image id, or a manifest digest, which newer clients show as id.

        Raises NoSuchImage.
        """
        try:
            return NamedImage(self.get(image_id), self.root_manifests.find_for_image(image_id))
        except NoSuchImage:
            published = self.root_manifests.find_published(image_id)
            if published is None:
                raise
            return NamedImage(self.get(published[0]), published[1])

    def _find_by_prefix(self, text: str) -> NamedImage | None:
        """Resolve an ID prefix; return None if it is unknown or ambiguous."""
        match = _ID_PREFIX.fullmatch(text)
        if match is None:
            return None
        matches = self._list_ids_with_prefix(SHA256_PREFIX + match[1])
        return self._resolve_id(matches[0]) if len(matches) == 1 else None

    def _list_ids_with_prefix(self, prefix: str) -> Digests:
        """Return at most two image IDs with this prefix, enough to detect ambiguity."""
        rows = self._database.query(
            "SELECT id FROM images WHERE id >= ? AND id < ? LIMIT 2", (prefix, prefix + "g")
        )
        return [image_id for (image_id,) in rows]


def _choose_for_host(images: Images) -> Digest:
    """Return the id of the image that best fits this host's platform, or else the first."""
    index = find_best_platform([image.spec.platform for image in images], host_platform())
    return images[index or 0].id


def _parse_full_id(text: str) -> Digest | None:
    """Return the digest for 64 hex digits with or without `sha256:`; None for other text."""
    if _FULL_ID.fullmatch(text):
        return Digest(SHA256_PREFIX + text)
    try:
        return parse_digest(text)
    except InvalidDigest:
        return None
