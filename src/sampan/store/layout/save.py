"""Writes images as one archive; see documents.py for its shape.

Images with a root manifest are written unchanged (save_published.py). Layers of other images are
always written uncompressed under their diff IDs, because readers of the format rely on that. A tar
header needs the size first, so compressed layers are read twice. The archive is reproducible: it
depends only on the images.
"""

from collections.abc import Mapping, Sequence

import msgspec

from sampan.errors import DataLoss
from sampan.lib.tar.reader import CHUNK, Readable, TarEntry, TarKind
from sampan.lib.tar.writer import TarWriter, Writable
from sampan.lib.units import NANOS
from sampan.oci import manifest as manifests
from sampan.oci import mediatypes
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import Digest, get_hex, sha256_of
from sampan.oci.image_config import is_parent
from sampan.oci.reference import Reference
from sampan.store.content import ContentStore
from sampan.store.images import Image
from sampan.store.layout import documents
from sampan.store.layout.save_published import PublishedCopy
from sampan.store.root_manifests import find_manifest
from sampan.store.trees.decompress import Compression, open_decompressed


class ImageSaver:
    """Thread-safe; `save` blocks on the disk and on `out`."""

    def __init__(self, content: ContentStore) -> None:
        self._content = content

    def save(
        self,
        images: Sequence[tuple[Image, Sequence[Reference]]],
        out: Writable,
        published: Sequence[PublishedCopy] = (),
    ) -> None:
        """Write an archive of the images to `out`; an image without references is untagged.

        Raises NotFound for a missing blob and DataLoss for a truncated one.
        """
        _ArchiveWriter(self._content, out).write(images, published)


class _ArchiveWriter:
    def __init__(self, content: ContentStore, out: Writable) -> None:
        self._content = content
        self._writer = TarWriter(out)
        self._written: set[str] = set()
        self._sizes: dict[Digest, int] = {}

    def write(
        self,
        images: Sequence[tuple[Image, Sequence[Reference]]],
        published: Sequence[PublishedCopy],
    ) -> None:
        """Write the whole `docker save` archive: the images' blobs, then the index files."""
        for directory in ("blobs/", documents.BLOBS):
            self._writer.add(TarEntry(name=directory, kind=TarKind.DIRECTORY, mode=0o755))
        index: list[Descriptor] = []
        saved: list[documents.SavedImage] = []
        repositories: dict[str, dict[str, str]] = {}
        images_by_id = {image.id: image for image, _ in images}
        for copy in published:
            self._add_published(copy)
            index += _make_index_entries(copy.root, copy.references)
            saved.append(_make_saved_image(copy.image, copy.layers, copy.references, images_by_id))
            _add_names(repositories, copy.image, copy.references)
        for image, references in images:
            manifest = self._add_image(image)
            index += _make_index_entries(manifest, references)
            saved.append(
                _make_saved_image(image, self._describe_layers(image), references, images_by_id)
            )
            _add_names(repositories, image, references)
        document = manifests.Index(mediaType=mediatypes.OCI_INDEX, manifests=tuple(index))
        self._add_file(documents.INDEX, manifests.encode(document))
        self._add_file(documents.MANIFEST, msgspec.json.encode(saved))
        self._add_file(documents.LAYOUT, documents.LAYOUT_DOCUMENT)
        self._add_file(documents.REPOSITORIES, msgspec.json.encode(repositories))
        self._writer.finish()

    def _add_published(self, copy: PublishedCopy) -> None:
        """Write the blobs of a published image unchanged, each once, and its legacy symlinks."""
        mtime_ns = max(copy.image.created_ns, 0) // NANOS * NANOS
        for digest in copy.blobs:
            name = documents.blob_path(digest)
            if name not in self._written:
                self._written.add(name)
                size = self._content.size(digest)
                entry = TarEntry(name=name, mode=0o444, size_bytes=size, mtime_ns=mtime_ns)
                with self._content.open(digest) as blob:
                    self._writer.add(entry, _ExactReader(blob, size, digest))
        for diff_id, layer in zip(copy.image.spec.rootfs.diff_ids, copy.layers, strict=True):
            self._add_link(diff_id, documents.blob_path(layer.digest))

    def _add_image(self, image: Image) -> Descriptor:
        """Write an image's config, uncompressed layers and manifest; describe the manifest.

        The manifest is a new OCI manifest, with the annotations of the stored one.
        """
        config = self._content.read(image.id)
        mtime_ns = max(image.created_ns, 0) // NANOS * NANOS
        self._add_file(documents.blob_path(image.id), config, mtime_ns)
        for diff_id, layer in zip(image.spec.rootfs.diff_ids, image.layers, strict=True):
            self._add_layer(diff_id, layer, mtime_ns)
        stored = find_manifest(self._content, image)
        document = manifests.Manifest(
            mediaType=mediatypes.OCI_MANIFEST,
            config=Descriptor(mediaType=mediatypes.OCI_CONFIG, digest=image.id, size=len(config)),
            layers=tuple(self._describe_layers(image)),
            annotations=msgspec.UNSET if stored is None else stored.annotations,
        )
        data = manifests.encode(document)
        digest = sha256_of(data)
        self._add_file(documents.blob_path(digest), data, mtime_ns)
        return Descriptor(mediaType=mediatypes.OCI_MANIFEST, digest=digest, size=len(data))

    def _describe_layers(self, image: Image) -> list[Descriptor]:
        """Return descriptors of the image's uncompressed layers, which must be written already."""
        return [
            Descriptor(mediaType=mediatypes.OCI_LAYER, digest=diff_id, size=self._sizes[diff_id])
            for diff_id in image.spec.rootfs.diff_ids
        ]

    def _add_layer(self, diff_id: Digest, layer: Descriptor, mtime_ns: int) -> None:
        """Write a layer uncompressed, with its legacy symlink, unless already written."""
        name = documents.blob_path(diff_id)
        if name in self._written:
            return
        self._written.add(name)
        size = self._measure_uncompressed(layer)
        self._sizes[diff_id] = size
        entry = TarEntry(name=name, mode=0o444, size_bytes=size, mtime_ns=mtime_ns)
        with self._content.open(layer.digest) as blob:
            _, stream = open_decompressed(blob)
            self._writer.add(entry, _ExactReader(stream, size, diff_id))
        self._add_link(diff_id, name)

    def _add_link(self, diff_id: Digest, name: str) -> None:
        """Write <layer>/layer.tar as a symlink, for readers that expect an engine before 25.

        Also writes the directory. Does nothing if the layer already has a symlink.
        """
        directory = get_hex(diff_id)
        if directory in self._written:
            return
        self._written.add(directory)
        self._writer.add(TarEntry(name=f"{directory}/", kind=TarKind.DIRECTORY, mode=0o755))
        self._writer.add(
            TarEntry(
                name=f"{directory}/layer.tar", kind=TarKind.SYMLINK, mode=0o777, link=f"../{name}"
            )
        )

    def _measure_uncompressed(self, layer: Descriptor) -> int:
        """Return the layer's uncompressed size, decompressing it if needed."""
        with self._content.open(layer.digest) as blob:
            compression, stream = open_decompressed(blob)
            if compression is Compression.PLAIN:
                return self._content.size(layer.digest)
            size = 0
            while chunk := stream.read(CHUNK):
                size += len(chunk)
            return size

    def _add_file(self, name: str, data: bytes, mtime_ns: int = 0) -> None:
        """Write a file, unless the archive already has one with this name."""
        if name not in self._written:
            self._written.add(name)
            self._writer.add_bytes(
                TarEntry(name=name, mode=0o444, size_bytes=len(data), mtime_ns=mtime_ns), data
            )


class _ExactReader:
    """Raises DataLoss if the stream ends early, which would pad the archive with zeros."""

    def __init__(self, source: Readable, size: int, diff_id: Digest) -> None:
        self._source = source
        self._remaining = size
        self._diff_id = diff_id

    def read(self, size: int, /) -> bytes | memoryview:
        chunk = self._source.read(size)
        self._remaining -= len(chunk)
        if not chunk and self._remaining:
            raise DataLoss(f"layer {self._diff_id}: the blob is truncated")
        return chunk


def _add_names(
    repositories: dict[str, dict[str, str]], image: Image, references: Sequence[Reference]
) -> None:
    """Add an image's tags to `repositories`, each with the uppermost layer's diff ID in hex.

    An image without layers uses its own ID. A missing tag means `latest`.
    """
    top_layer = image.spec.rootfs.diff_ids[-1:] or (image.id,)
    for reference in references:
        names = repositories.setdefault(reference.familiar_name, {})
        names[reference.tag or "latest"] = get_hex(top_layer[0])


def _make_index_entries(manifest: Descriptor, references: Sequence[Reference]) -> list[Descriptor]:
    """Return the manifest's entries for index.json: one for each name, or a nameless one."""
    if not references:
        return [manifest]
    return [
        msgspec.structs.replace(
            manifest,
            annotations={
                **(manifest.annotations or {}),
                documents.NAME_ANNOTATION: str(reference.with_default_tag()),
                documents.REF_ANNOTATION: reference.with_default_tag().tag or "",
            },
        )
        for reference in references
    ]


def _make_saved_image(
    image: Image,
    layers: Sequence[Descriptor],
    references: Sequence[Reference],
    images_by_id: Mapping[Digest, Image],
) -> documents.SavedImage:
    """Build the image's manifest.json entry, with its parent if that is saved too."""
    parent = images_by_id.get(image.parent) if image.parent else None
    return documents.SavedImage(
        Config=documents.blob_path(image.id),
        RepoTags=tuple(reference.familiar for reference in references) or None,
        Layers=tuple(documents.blob_path(layer.digest) for layer in layers),
        Parent=parent.id if parent and is_parent(parent.spec, image.spec) else msgspec.UNSET,
        LayerSources={layer.digest: msgspec.to_builtins(layer) for layer in layers},
    )
