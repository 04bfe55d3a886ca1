"""The manifest with which an image came, or that its build gave it."""

from sampan.oci import manifest as manifests
from sampan.oci.manifest import Manifest
from sampan.store.content import ContentStore
from sampan.store.image_records import Image


def find_manifest(content: ContentStore, image: Image) -> Manifest | None:
    """Return the image's stored manifest; None if it has none here. Blocks."""
    if image.manifest is None or not content.has(image.manifest.digest):
        return None
    data = content.read(image.manifest.digest)
    found = manifests.parse_manifest(data, image.manifest.mediaType)
    return found if isinstance(found, Manifest) else None
