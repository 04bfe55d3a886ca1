"""Load images from `docker save` archives of any version, OCI layouts and similar formats.

The members are ingested first (load_members.py). Images are then assembled according to the
archive's index (load_index.py). Each layer must match the diff ID in the config. A layer that is
missing or empty in the archive is taken from local images. Unused layers are discarded.
"""

from collections.abc import Sequence

from msgspec import Struct

from sampan.errors import InvalidArgument, NotFound
from sampan.lib.tar.reader import Readable
from sampan.oci import image_config
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import Digest, sha256_of
from sampan.oci.platform import Platform, is_compatible
from sampan.oci.reference import Reference
from sampan.store.content import BlobDigestMismatch
from sampan.store.images import Image
from sampan.store.layout import documents, load_index
from sampan.store.layout.documents import InvalidArchive, SavedImage
from sampan.store.layout.load_members import (
    ArchiveMembers,
    KnownLayers,
    LayerProgress,
    MemberReader,
    parse_member_digest,
)
from sampan.store.layout.load_published import PublishedImage, list_published
from sampan.store.layout.load_v1 import convert_images
from sampan.store.snapshots import check_depth
from sampan.store.storage import StoreUser
from sampan.store.trees.compress import describe_layer
from sampan.store.trees.decompress import open_decompressed

_EMPTY_DIGEST = sha256_of(b"")


class LayerCountMismatch(InvalidArgument):
    def __init__(self, *, layers: int, diff_ids: int) -> None:
        super().__init__(
            f"invalid manifest, layers length mismatch: expected {layers}, got {diff_ids}"
        )


class ArchivePlatformMismatch(InvalidArgument):
    def __init__(self, *, requested: Platform, actual: Platform) -> None:
        super().__init__(
            f"requested platform ({requested}) does not match the image's platform ({actual})"
        )


class UnsupportedImageOs(InvalidArgument):
    def __init__(self, os_name: str) -> None:
        super().__init__(f"cannot load {os_name} image on linux")


class InvalidDiffId(InvalidArgument):
    def __init__(self, index: int, *, expected: Digest, actual: Digest) -> None:
        super().__init__(f'invalid diffID for layer {index}: expected "{expected}", got "{actual}"')


class LoadedImage(Struct, frozen=True):
    """One image of the archive; `replaced` are names that pointed to another image before."""

    image: Image
    references: tuple[Reference, ...]
    replaced: tuple[tuple[Reference, Digest], ...]


class ImageLoader(StoreUser, kw_only=True):
    """Thread-safe; `load` blocks on the stream and the disk."""

    def load(
        self,
        source: Readable,
        on_layer: LayerProgress | None = None,
        platforms: Sequence[Platform] = (),
    ) -> list[LoadedImage]:
        """Load and tag the images of a possibly compressed archive, limited to any `platforms`.

        Raises ArchivePlatformMismatch, UnsupportedImageOs, and InvalidArgument or DataLoss for a
        damaged or unrecognized archive. Images loaded before a failure remain; unreferenced blobs
        are left to garbage collection.
        """
        with self.leases.hold() as lease:
            known_layers = KnownLayers(self.images, self.content, lease)
            members = ArchiveMembers(lease, known_layers, on_layer, platforms)
            try:
                MemberReader(**self.stores).read(source, members)
                published = list_published(members)
                listed = self._list_unpublished(members, published)
                loaded_published = [
                    self._add_published(published_image, members) for published_image in published
                ]
                loaded = [self._add_and_tag(saved, members) for saved in listed]
            finally:
                for layer in members.staged.values():
                    self.snapshots.drop_stage(layer.stage)
            self._link_parents(listed, loaded)
            return loaded_published + loaded

    def _list_unpublished(
        self, members: ArchiveMembers, published: Sequence[PublishedImage]
    ) -> list[SavedImage]:
        """Return the archive's images that aren't among the published ones.

        Returns none if there are published images and no manifest.json. Raises as `_list_all` does.
        """
        if published and documents.MANIFEST not in members.documents:
            return []
        published_configs = {
            config for published_image in published for config in published_image.configs
        }
        return [
            saved
            for saved in self._list_all(members)
            if members.resolve(saved.Config) not in published_configs
        ]

    def _list_all(self, members: ArchiveMembers) -> list[SavedImage]:
        """List the archive's images from manifest.json or index.json, else convert a v1 archive.

        Raises InvalidArchive if it has none of these formats, or too many images.
        """
        images = load_index.list_images(members)
        if images is None and documents.REPOSITORIES in members.documents:
            images = convert_images(members, lambda name: self._get_diff_id(name, members))
        if images is None:
            raise InvalidArchive(f"neither {documents.MANIFEST} nor {documents.INDEX} is in it")
        documents.check_count(len(images))
        return images

    def _get_diff_id(self, name: str, members: ArchiveMembers) -> Digest:
        """Return the diff id of a member, for old configs that don't list it.

        Raises InvalidArchive if the member is neither a layer nor empty.
        """
        name = members.resolve(name)
        if name in members.layers:
            return members.layers[name].diff_id
        if name in members.empty:
            return _EMPTY_DIGEST
        raise InvalidArchive(f"layer {name!r} is missing")

    def _add_published(self, published: PublishedImage, members: ArchiveMembers) -> LoadedImage:
        """Store an archive's images with the manifests they were published as, and tag them.

        The result has the best image for this host, and the images that lost these tags.
        """
        platform_images = {
            manifest: self._add_image(saved, members).id
            for manifest, saved in published.images.items()
        }
        for digest, data in published.documents.items():
            members.lease.add_content(digest)
            self.content.put(data, digest)
        names = published.names
        previous_ids = {name: existing.id for name in names if (existing := self.images.find(name))}
        image = self.images.publish(published.root.digest, platform_images, tags=names)
        replaced = [
            (name, old) for name, old in previous_ids.items() if old not in platform_images.values()
        ]
        return LoadedImage(image, names, tuple(replaced))

    def _add_and_tag(self, saved: SavedImage, members: ArchiveMembers) -> LoadedImage:
        """Store one image of the archive and tag it, recording the images that lose those tags."""
        references = load_index.parse_names(saved)
        image = self._add_image(saved, members)
        replaced = []
        for reference in references:
            previous_id = self.images.tag(reference, image.id, by_user=False)
            if previous_id is not None:
                replaced.append((reference, previous_id))
        return LoadedImage(self.images.get(image.id), references, tuple(replaced))

    def _add_image(self, saved: SavedImage, members: ArchiveMembers) -> Image:
        """Verify an image's config and platform, unpack its layers, and commit it untagged.

        Raises BlobDigestMismatch, UnsupportedImageOs, ArchivePlatformMismatch, and the errors of
        `_resolve_layers`.
        """
        config = members.get_document(saved.Config)
        expected = parse_member_digest(members.resolve(saved.Config))
        if expected not in {None, sha256_of(config)}:
            assert expected is not None
            raise BlobDigestMismatch(expected=expected, actual=sha256_of(config))
        spec = image_config.decode(config)
        if spec.os not in {"", "linux"}:
            raise UnsupportedImageOs(spec.os)
        platforms = members.platforms
        if platforms and not any(is_compatible(spec.platform, platform) for platform in platforms):
            raise ArchivePlatformMismatch(requested=platforms[0], actual=spec.platform)
        layers = self._resolve_layers(saved.Layers or (), spec.rootfs.diff_ids, members)
        members.lease.add_content(sha256_of(config))
        usage = self.unpacker.ensure_unpacked(
            spec.rootfs.diff_ids, layers, lease=members.lease, staged=members.staged
        )
        return self.images.add(config, layers, size_bytes=usage.size_bytes)

    def _link_parents(self, listed: Sequence[SavedImage], loaded: Sequence[LoadedImage]) -> None:
        """Record the parents that came in the same archive and that the histories confirm."""
        images = {loaded_image.image.id: loaded_image.image for loaded_image in loaded}
        for saved, loaded_image in zip(listed, loaded, strict=True):
            parent = images.get(Digest(saved.Parent)) if saved.Parent else None
            if parent is not None and image_config.is_parent(parent.spec, loaded_image.image.spec):
                self.images.set_parent(loaded_image.image.id, parent.id)

    # --- layers -----------------------------------------------------------------------------

    def _resolve_layers(
        self, names: Sequence[str], diff_ids: Sequence[Digest], members: ArchiveMembers
    ) -> list[Descriptor]:
        """Return the blob of each layer, from the archive or the local store.

        Raises Conflict for too many layers, LayerCountMismatch, InvalidDiffId, InvalidArchive.
        """
        check_depth(len(names))
        if len(names) != len(diff_ids):
            raise LayerCountMismatch(layers=len(names), diff_ids=len(diff_ids))
        return [
            self._resolve_layer(index, members.resolve(name), diff_id, members)
            for index, (name, diff_id) in enumerate(zip(names, diff_ids, strict=True))
        ]

    def _resolve_layer(
        self, index: int, name: str, diff_id: Digest, members: ArchiveMembers
    ) -> Descriptor:
        """Return the blob for a layer, from the archive or the local store.

        Raises InvalidDiffId if only a mismatching layer exists, and InvalidArchive if none does.
        """
        layer = members.layers.get(name)
        if layer is None and name in members.empty and diff_id == _EMPTY_DIGEST:
            layer = MemberReader(**self.stores).ingest_empty(members)
        if layer is not None and layer.diff_id == diff_id:
            return describe_layer(layer.digest, layer.size_bytes, layer.compression)
        local_digest = members.known_layers.find(diff_id)
        if local_digest is None and layer is not None:
            raise InvalidDiffId(index, expected=diff_id, actual=layer.diff_id)
        # Any blob is safe here, because unpacking verifies it against the diff id.
        digest = local_digest or members.known.get(name) or parse_member_digest(name)
        if digest is None:
            raise InvalidArchive(f"layer {name!r} is missing")
        try:
            with self.content.open(digest) as blob:
                compression, _ = open_decompressed(blob)
            return describe_layer(digest, self.content.size(digest), compression)
        except NotFound as error:
            raise InvalidArchive(f"layer {name!r} is missing") from error
