"""Select all locally stored blobs of a published image, for `save` to write unchanged.

Layers stay compressed then: nothing is read twice, and the digests are those of the registry.
"""

from collections.abc import Sequence

from msgspec import Struct

from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import Digest
from sampan.oci.manifest import Manifest
from sampan.oci.reference import Reference
from sampan.store.content import ContentStore
from sampan.store.images import Image, ImageStore, NamedImage


class PublishedCopy(Struct, frozen=True):
    """A published image to save.

    `image` and its `layers` are what readers without multi-platform support get. `blobs` has the
    root manifest and all stored blobs reachable from it.
    """

    root: Descriptor
    references: Sequence[Reference]
    image: Image
    layers: Sequence[Descriptor]
    blobs: Sequence[Digest]


def find_published_copy(
    images: ImageStore,
    content: ContentStore,
    named_image: NamedImage,
    references: Sequence[Reference],
) -> PublishedCopy | None:
    """Return the blobs of a published image; None if its manifest or a layer is missing.

    Also returns None if the manifest's config is not this image's, or if it lists a wrong blob.
    """
    roots = images.root_manifests
    root = (
        None if named_image.root_digest is None else roots.find_descriptor(named_image.root_digest)
    )
    manifest = (
        None
        if root is None
        else roots.find_document(roots.find_platform_manifest(named_image) or root.digest)
    )
    if root is None or not isinstance(manifest, Manifest):
        return None
    if manifest.config.digest != named_image.image.id or images.has_forged_manifest(named_image):
        return None
    blobs = [digest for digest in roots.walk([root.digest]) if content.has(digest)]
    if not {layer.digest for layer in manifest.layers} <= set(blobs):
        return None
    return PublishedCopy(root, references, named_image.image, manifest.layers, blobs)
