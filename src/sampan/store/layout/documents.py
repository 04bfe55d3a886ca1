"""The archive of `docker save`: an OCI image layout with Docker's manifest.json beside it.

    blobs/sha256/<hex>   configs, manifests, layers (uncompressed)
    <hex>/layer.tar      symlink to a layer, where engines before 25 had it
    index.json           OCI index: one manifest per image and name
    manifest.json        [{"Config": path, "RepoTags": [...], "Layers": [paths, base first]}]
                         with "Parent" (an image id) if that image is in the archive too
    oci-layout           {"imageLayoutVersion": "1.0.0"}
    repositories         {"busybox": {"latest": hex of the top layer}}; for the oldest readers

Engines before 25 wrote `<hex>.json` and `<layer>/layer.tar` instead of blobs (equal layers as
symlinks); readers must accept both, and archives with only one of the two indexes. Reading is in
load.py, writing in save.py; this module has the names and the documents.
"""

from typing import Any

import msgspec

from sampan.errors import InvalidArgument
from sampan.oci.digest import Digest, get_hex

MANIFEST = "manifest.json"
INDEX = "index.json"
LAYOUT = "oci-layout"
REPOSITORIES = "repositories"
BLOBS = "blobs/sha256/"
LAYOUT_DOCUMENT = b'{"imageLayoutVersion":"1.0.0"}'

NAME_ANNOTATION = "io.containerd.image.name"
REF_ANNOTATION = "org.opencontainers.image.ref.name"
MAX_ENTRIES = 10_000  # images, and names, in one archive: each costs a commit


class InvalidArchive(InvalidArgument):
    def __init__(self, reason: str) -> None:
        super().__init__(f"invalid image archive: {reason}")


class SavedImage(msgspec.Struct, frozen=True, kw_only=True):
    """One entry of manifest.json."""

    Config: str
    RepoTags: tuple[str, ...] | None = None
    Layers: tuple[str, ...] | None = None
    Parent: str | msgspec.UnsetType = msgspec.UNSET  # an image id, of another entry
    LayerSources: dict[str, Any] | msgspec.UnsetType | None = msgspec.UNSET


def blob_path(digest: Digest) -> str:
    """Return the blob's path within an image archive."""
    return BLOBS + get_hex(digest)


def parse_saved(data: bytes) -> list[SavedImage]:
    """Parse the manifest.json of a `docker save` archive.

    Raises InvalidArchive if it is malformed or lists more than `MAX_ENTRIES` images or names.
    """
    try:
        saved_images = msgspec.json.decode(data, type=list[SavedImage])
    except (msgspec.DecodeError, msgspec.ValidationError) as error:
        raise InvalidArchive(f"{MANIFEST}: {error}") from error
    check_count(sum(len(saved.RepoTags or ()) or 1 for saved in saved_images))
    return saved_images


def check_count(entries: int) -> None:
    """Raise InvalidArchive if an archive lists too many images or names."""
    if entries > MAX_ENTRIES:
        raise InvalidArchive(f"it lists more than {MAX_ENTRIES} images or names")
