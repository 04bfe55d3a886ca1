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
from sampan.oci.manifest import Index, Manifest, check_index_depth, parse_manifest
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

    root: Descriptor
    names: tuple[Reference, ...]
    images: dict[Digest, SavedImage]
    configs: frozenset[str]
    documents: dict[Digest, bytes]


def list_published(members: ArchiveMembers) -> list[PublishedImage]:
    """Return each manifest or index that index.json names and that has usable images.

    Entries with one digest are merged, and get the names from both index.json and manifest.json.
    """
    data = members.documents.get(oci_layout.INDEX)
    if data is None:
        return []
    index = parse_manifest(data, skip_unsupported=True)
    entries = index.manifests if isinstance(index, Index) else ()
    oci_layout.check_count(len(entries))
    published: dict[Digest, PublishedImage] = {}
    for entry in entries:
        existing = published.get(entry.digest)
        names = (*(existing.names if existing else ()), *_read_names(entry))
        image = existing or _collect_published(entry, members)
        if image.images:
            published[entry.digest] = replace(image, names=names)
    data = members.documents.get(oci_layout.MANIFEST)
    saved_images = oci_layout.parse_saved(data) if published and data is not None else []
    configs = [(members.resolve(saved.Config), saved) for saved in saved_images]
    return [_add_names(image, configs) for image in published.values()]


def _add_names(image: PublishedImage, configs: list[tuple[str, SavedImage]]) -> PublishedImage:
    """Add the image's tags from `configs`, the (config path, entry) pairs of manifest.json."""
    names = list(image.names)
    for config, saved in configs:
        if config in image.configs:
            names += parse_names(saved)
    return replace(image, names=tuple(dict.fromkeys(names)))


def _read_names(entry: Descriptor) -> Iterator[Reference]:
    """Yield the reference in an index entry's annotations, unless invalid or a bare tag."""
    annotations = entry.annotations or {}
    text = annotations.get(oci_layout.NAME_ANNOTATION, "") or annotations.get(
        oci_layout.REF_ANNOTATION, ""
    )
    if "/" in text or ":" in text:  # a bare tag is not a reference
        try:
            yield parse_reference(text).with_default_tag()
        except SampanError:
            return


def _collect_published(root: Descriptor, members: ArchiveMembers) -> PublishedImage:
    """Collect the archive's documents and loadable images that are reachable from `root`.

    Missing documents are skipped, and `images` is limited to the requested platforms. A root
    manifest that `docker save` generated yields no image. `names` is left empty.
    """
    images: dict[Digest, SavedImage] = {}
    documents: dict[Digest, bytes] = {}
    pending = deque([(root, 1)])
    while pending:
        entry, depth = pending.popleft()
        data = members.documents.get(blob_path(entry.digest))
        if data is None or entry.digest in documents:
            continue
        documents[entry.digest] = data
        if entry.mediaType not in mediatypes.INDEXES | mediatypes.MANIFESTS:
            continue
        document = parse_manifest(data, entry.mediaType, skip_unsupported=True)
        if isinstance(document, Index):
            check_index_depth(depth)
            pending += [(manifest, depth + 1) for manifest in document.manifests]
            continue
        pending += [(blob, depth + 1) for blob in (document.config, *document.layers)]
        if _is_loadable_image(document, members) and not (
            entry is root and _is_generated_by_save(document, members)
        ):
            images[entry.digest] = SavedImage(
                Config=blob_path(document.config.digest),
                Layers=tuple(blob_path(layer.digest) for layer in document.layers),
            )
    configs = frozenset(saved.Config for saved in images.values())
    return PublishedImage(root, (), _select_platforms(images, members), configs, documents)


def _is_loadable_image(document: Manifest, members: ArchiveMembers) -> bool:
    """Return whether a manifest describes a Linux image with all its blobs available.

    Leases the layers that are stored locally.
    """
    config = members.documents.get(blob_path(document.config.digest))
    if config is None or document.config.mediaType not in mediatypes.CONFIGS:
        return False
    spec = image_config.decode(config)
    if spec.os not in {"", "linux"} or len(spec.rootfs.diff_ids) != len(document.layers):
        return False
    return all(
        members.has_layer(blob_path(layer.digest), diff_id)
        for layer, diff_id in zip(document.layers, spec.rootfs.diff_ids, strict=True)
    )


def _is_generated_by_save(document: Manifest, members: ArchiveMembers) -> bool:
    """Return whether `docker save` generated this manifest only for the archive.

    That is assumed if the archive has manifest.json, and the manifest has an uncompressed layer or
    no layers.
    """
    has_plain_layer = any(
        layer.mediaType in mediatypes.UNCOMPRESSED_LAYERS for layer in document.layers
    )
    return oci_layout.MANIFEST in members.documents and (has_plain_layer or not document.layers)


def _select_platforms(
    images: dict[Digest, SavedImage], members: ArchiveMembers
) -> dict[Digest, SavedImage]:
    """Return the best image for each requested platform; all images if none was requested."""
    if not members.platforms or not images:
        return images
    available = [_read_platform(saved, members) for saved in images.values()]
    selected = {
        index
        for platform in members.platforms
        if (index := find_best_platform(available, platform)) is not None
    }
    return {key: saved for index, (key, saved) in enumerate(images.items()) if index in selected}


def _read_platform(saved: SavedImage, members: ArchiveMembers) -> Platform:
    return image_config.decode(members.documents[saved.Config]).platform
