"""Lists the images of an archive as entries of manifest.json, whichever index it has.

Archives from Docker and compatible tools have manifest.json; OCI layouts have only index.json.
load_v1.py handles archives from before Docker 1.10.
"""

from collections.abc import Iterator

from sampan.errors import SampanError
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import get_hex
from sampan.oci.manifest import Index, Manifest, parse_manifest
from sampan.oci.platform import host_platform, select_manifest
from sampan.oci.reference import InvalidReference, Reference, parse_reference
from sampan.store.layout import documents
from sampan.store.layout.documents import InvalidArchive, SavedImage
from sampan.store.layout.load_members import ArchiveMembers


def list_images(members: ArchiveMembers) -> list[SavedImage] | None:
    """Return the images in manifest.json, else in index.json; None if both are missing.

    Raises InvalidArchive.
    """
    if documents.MANIFEST in members.documents:
        return documents.parse_saved(members.documents[documents.MANIFEST])
    if documents.INDEX in members.documents:
        index = parse_manifest(members.documents[documents.INDEX], skip_unsupported=True)
        if not isinstance(index, Index):
            raise InvalidArchive(f"{documents.INDEX} isn't an index")
        return _merge_entries(_convert_descriptor(entry, members) for entry in index.manifests)
    return None


def parse_names(saved: SavedImage) -> tuple[Reference, ...]:
    """Parse the entry's tags, defaulting to `latest`. Raises InvalidArchive."""
    try:
        return tuple(parse_reference(text).with_default_tag() for text in saved.RepoTags or ())
    except InvalidReference as error:
        raise InvalidArchive(error.message) from error


def _convert_descriptor(descriptor: Descriptor, members: ArchiveMembers) -> SavedImage:
    """Turn an entry of index.json into one of manifest.json, choosing a single platform.

    That is the first requested platform, or else the host's. The name comes from the annotations,
    if it is a valid reference and not a bare tag. Raises InvalidArchive for a missing document or
    an index nested further.
    """
    document = parse_manifest(
        members.get_document(documents.BLOBS + get_hex(descriptor.digest)),
        descriptor.mediaType,
        skip_unsupported=True,
    )
    if isinstance(document, Index):
        chosen = select_manifest(
            document, members.platforms[0] if members.platforms else host_platform()
        )
        document = parse_manifest(
            members.get_document(documents.BLOBS + get_hex(chosen.digest)), chosen.mediaType
        )
    if not isinstance(document, Manifest):
        raise InvalidArchive("nested indexes are not supported")
    name = (descriptor.annotations or {}).get(documents.NAME_ANNOTATION, "")
    if not name:
        name = (descriptor.annotations or {}).get(documents.REF_ANNOTATION, "")
        name = name if "/" in name or ":" in name else ""  # a bare tag is not a reference
    return SavedImage(
        Config=documents.blob_path(document.config.digest),
        RepoTags=(name,) if _is_valid_reference(name) else None,
        Layers=tuple(documents.blob_path(layer.digest) for layer in document.layers),
    )


def _is_valid_reference(text: str) -> bool:
    """Return whether the text is a valid image reference."""
    try:
        parse_reference(text)
    except SampanError:
        return False
    return True


def _merge_entries(images: Iterator[SavedImage]) -> list[SavedImage]:
    """Join the entries of each image, since an index has one for each name."""
    merged: dict[str, SavedImage] = {}
    for image in images:
        existing = merged.get(image.Config)
        names = (*((existing.RepoTags or ()) if existing else ()), *(image.RepoTags or ()))
        merged[image.Config] = SavedImage(
            Config=image.Config, RepoTags=names or None, Layers=image.Layers
        )
    return list(merged.values())
