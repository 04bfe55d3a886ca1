"""Find the images of an archive whose root manifests are listed in index.json.

An index's image is loaded if its config and layers are in the archive or stored locally. A root
manifest is later sent out byte for byte. A manifest with uncompressed layers in a Docker archive is
therefore not retained as one: `docker save` generated it only for the archive.
"""

from collections import deque
from collections.abc import Iterator

from msgspec import Struct
from msgspec.structs import replace

from sampan.errors import SampanError
from sampan.oci import image_config, mediatypes
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import Digest
from sampan.oci.manifest import Index, Manifest, parse_manifest
from sampan.oci.platform import Platform, find_best_platform
from sampan.oci.reference import Reference, parse_reference
from sampan.store.layout import documents as oci_layout
from sampan.store.layout.documents import SavedImage, blob_path
from sampan.store.layout.load_index import parse_names
from sampan.store.layout.load_members import ArchiveMembers


class PublishedImage(Struct, frozen=True):
    """A root manifest in an archive.

    `images` has the requested images by manifest digest. `configs` has the config paths of all
    available images. `documents` has the root manifest and the archive's documents reachable from
    it.
    """

    top: Descriptor
    names: tuple[Reference, ...]
    images: dict[Digest, SavedImage]
    configs: frozenset[str]
    documents: dict[Digest, bytes]


def list_published(parts: ArchiveMembers) -> list[PublishedImage]:
    """Return each manifest or index that index.json names and that has usable images."""
    data = parts.documents.get(oci_layout.INDEX)
    if data is None:
        return []
    index = parse_manifest(data, skip_unsupported=True)
    entries = index.manifests if isinstance(index, Index) else ()
    oci_layout.check_count(len(entries))
    published: dict[Digest, PublishedImage] = {}
    for entry in entries:
        known = published.get(entry.digest)
        names = (*(known.names if known else ()), *_read_names(entry))
        image = known or _collect(entry, parts)
        if image.images:
            published[entry.digest] = replace(image, names=names)
    data = parts.documents.get(oci_layout.MANIFEST)
    listed = oci_layout.parse_saved(data) if published and data is not None else []
    configs = [(parts.resolve(saved.Config), saved) for saved in listed]
    return [_add_names(image, configs) for image in published.values()]


def _add_names(image: PublishedImage, listed: list[tuple[str, SavedImage]]) -> PublishedImage:
    """Add the image's tags from `listed`, the (config path, entry) pairs of manifest.json."""
    names = list(image.names)
    for config, saved in listed:
        if config in image.configs:
            names += parse_names(saved)
    return replace(image, names=tuple(dict.fromkeys(names)))


def _read_names(entry: Descriptor) -> Iterator[Reference]:
    """Yield the reference in an index entry's annotations, if it has a valid one."""
    told = entry.annotations or {}
    text = told.get(oci_layout.NAME_ANNOTATION, "") or told.get(oci_layout.REF_ANNOTATION, "")
    if "/" in text or ":" in text:  # a bare tag is not a reference
        try:
            yield parse_reference(text).with_default_tag()
        except SampanError:
            return


def _collect(top: Descriptor, parts: ArchiveMembers) -> PublishedImage:
    """Collect the archive's documents and images that are reachable from `root`."""
    images: dict[Digest, SavedImage] = {}
    documents: dict[Digest, bytes] = {}
    pending = deque([top])
    while pending:
        entry = pending.popleft()
        data = parts.documents.get(blob_path(entry.digest))
        if data is None or entry.digest in documents:
            continue
        documents[entry.digest] = data
        if entry.mediaType not in mediatypes.INDEXES | mediatypes.MANIFESTS:
            continue
        document = parse_manifest(data, entry.mediaType, skip_unsupported=True)
        if isinstance(document, Index):
            pending += document.manifests
            continue
        pending += [document.config, *document.layers]
        if _is_image(document, parts) and not (entry is top and _is_of_archive(document, parts)):
            images[entry.digest] = SavedImage(
                Config=blob_path(document.config.digest),
                Layers=tuple(blob_path(layer.digest) for layer in document.layers),
            )
    configs = frozenset(saved.Config for saved in images.values())
    return PublishedImage(top, (), _select_platforms(images, parts), configs, documents)


def _is_image(document: Manifest, parts: ArchiveMembers) -> bool:
    """Return whether a manifest describes a Linux image with all its blobs available.

    Leases the layers that are stored locally.
    """
    config = parts.documents.get(blob_path(document.config.digest))
    if config is None or document.config.mediaType not in mediatypes.CONFIGS:
        return False
    spec = image_config.decode(config)
    if spec.os not in {"", "linux"} or len(spec.rootfs.diff_ids) != len(document.layers):
        return False
    return all(
        parts.has_layer(blob_path(layer.digest), diff_id)
        for layer, diff_id in zip(document.layers, spec.rootfs.diff_ids, strict=True)
    )


def _is_of_archive(document: Manifest, parts: ArchiveMembers) -> bool:
    """Return whether `docker save` generated this manifest only for the archive."""
    plain = any(layer.mediaType in mediatypes.UNCOMPRESSED_LAYERS for layer in document.layers)
    return oci_layout.MANIFEST in parts.documents and (plain or not document.layers)


def _select_platforms(
    images: dict[Digest, SavedImage], parts: ArchiveMembers
) -> dict[Digest, SavedImage]:
    """Return the images for the requested platforms; all if none was requested."""
    if not parts.platforms or not images:
        return images
    offered = [_read_platform(saved, parts) for saved in images.values()]
    chosen = {
        place
        for wanted in parts.platforms
        if (place := find_best_platform(offered, wanted)) is not None
    }
    return {key: saved for place, (key, saved) in enumerate(images.items()) if place in chosen}


def _read_platform(saved: SavedImage, parts: ArchiveMembers) -> Platform:
    return image_config.decode(parts.documents[saved.Config]).platform
