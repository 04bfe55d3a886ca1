"""Image API responses: list, inspect, history, removal, search and distribution.

Field names and the use of null or empty values match JSON recorded from a real engine
(tests/unit/engine/images/golden). The structs follow the newest supported API version;
`adapt_summary` and `adapt_inspect` convert them for older versions.
"""

from typing import Any

from sampan.wire.codec import Wire, to_plain
from sampan.wire.containers import ContainerConfig as RunConfig

Version = tuple[int, int]

NONE_TAG = "<none>:<none>"
NONE_DIGEST = "<none>@<none>"


class OciPlatform(Wire, frozen=True, kw_only=True):
    OMITEMPTY = frozenset({"variant"})
    architecture: str = ""
    os: str = ""
    variant: str = ""


class OciDescriptor(Wire, frozen=True, kw_only=True):
    OMITNONE = frozenset({"annotations", "platform"})
    mediaType: str = ""
    digest: str = ""
    size: int = 0
    annotations: dict[str, str] | None = None
    platform: OciPlatform | None = None


class PullIdentity(Wire, frozen=True, kw_only=True):
    Repository: str


class BuildIdentity(Wire, frozen=True, kw_only=True):
    CreatedAt: str


class ImageIdentity(Wire, frozen=True, kw_only=True):
    """The registries that an image was pulled from or pushed to, and the builds that made it."""

    OMITEMPTY = frozenset({"Pull", "Build"})
    Pull: list[PullIdentity] = []
    Build: list[BuildIdentity] = []


class ManifestImage(Wire, frozen=True, kw_only=True):
    """`Containers` are ids; `Size` has the member Unpacked."""

    OMITNONE = frozenset({"Identity"})
    Platform: OciPlatform
    Identity: ImageIdentity | None = None
    Containers: list[str] = []
    Size: dict[str, int] = {}


class AttestationOf(Wire, frozen=True, kw_only=True):
    """`For` is the digest of an image's manifest."""

    For: str = ""


class ManifestSummary(Wire, frozen=True, kw_only=True):
    """One manifest of an image. `Kind` is "image" or "attestation", each with its own data.

    `Size` has the keys Content (blobs) and Total (including unpacked layers).
    """

    OMITNONE = frozenset({"ImageData", "AttestationData"})
    ID: str = ""
    Descriptor: OciDescriptor
    Available: bool = True
    Kind: str = "image"
    Size: dict[str, int] = {}
    ImageData: ManifestImage | None = None
    AttestationData: AttestationOf | None = None


class ImageSummary(Wire, frozen=True, kw_only=True):
    """One row of GET /images/json. `Created` is Unix seconds; -1 stands for "not counted"."""

    OMITNONE = frozenset({"Descriptor", "Manifests"})
    Containers: int = -1
    Created: int = 0
    Descriptor: OciDescriptor | None = None
    Id: str = ""
    Labels: dict[str, str] | None = None
    Manifests: list[ManifestSummary] | None = None
    ParentId: str = ""
    RepoDigests: list[str] = []
    RepoTags: list[str] = []
    SharedSize: int = -1
    Size: int = 0


class DriverData(Wire, frozen=True, kw_only=True):
    Data: dict[str, str] | None = None
    Name: str = ""


class LayersView(Wire, frozen=True, kw_only=True):
    OMITEMPTY = frozenset({"Layers"})
    Type: str = "layers"
    Layers: list[str] | None = None


class ImageMetadata(Wire, frozen=True, kw_only=True):
    LastTagTime: str = ""


class AttestationStatement(Wire, frozen=True, kw_only=True):
    """An attestation; `Statement` holds its unmodified content, if requested."""

    OMITNONE = frozenset({"Statement"})
    Descriptor: OciDescriptor
    PredicateType: str = ""
    Statement: dict[str, Any] | None = None


class ImageInspect(Wire, frozen=True, kw_only=True):
    """An image's details; `Container` and `ContainerConfig` describe its last step, if known."""

    OMITNONE = frozenset({"Descriptor", "Manifests", "Identity"})
    OMITEMPTY = frozenset({"Variant", "OsVersion", "Container", "ContainerConfig"})
    Id: str = ""
    RepoTags: list[str] = []
    RepoDigests: list[str] = []
    Parent: str = ""
    Comment: str = ""
    Created: str = ""
    Container: str = ""
    ContainerConfig: dict[str, Any] | None = None  # unchanged from the image config
    DockerVersion: str = ""
    Author: str = ""
    Config: RunConfig = RunConfig()
    Architecture: str = ""
    Variant: str = ""
    Os: str = ""
    OsVersion: str = ""
    Size: int = 0
    GraphDriver: DriverData = DriverData()
    RootFS: LayersView = LayersView()
    Metadata: ImageMetadata = ImageMetadata()
    Descriptor: OciDescriptor | None = None
    Manifests: list[ManifestSummary] | None = None
    Identity: ImageIdentity | None = None


class HistoryItem(Wire, frozen=True, kw_only=True):
    """A history entry; `Id` is "<missing>" if the step has no local image."""

    Comment: str = ""
    Created: int = 0
    CreatedBy: str = ""
    Id: str = ""
    Size: int = 0
    Tags: list[str] | None = None


class DeleteItem(Wire, frozen=True, kw_only=True):
    """An entry of a removal report; exactly one field is set."""

    OMITEMPTY = frozenset({"Untagged", "Deleted"})
    Untagged: str = ""
    Deleted: str = ""


class ImagesPruned(Wire, frozen=True, kw_only=True):
    ImagesDeleted: list[DeleteItem] | None = None
    SpaceReclaimed: int = 0


class SearchResult(Wire, frozen=True, kw_only=True):
    """An entry of GET /images/search; these names are lower-case on the wire."""

    star_count: int = 0
    is_official: bool = False
    name: str = ""
    is_automated: bool = False
    description: str = ""


class DistributionInspect(Wire, frozen=True, kw_only=True):
    Descriptor: OciDescriptor
    Platforms: list[OciPlatform]


def adapt_summary(version: Version, summary: ImageSummary) -> dict[str, Any]:
    """Return a row of the image list as API `version` shows it.

    Before 1.43 an image without tags and digests has `<none>` for both. Before 1.44 the row has
    `VirtualSize`, and before 1.48 it has no `Descriptor`.
    """
    plain: dict[str, Any] = to_plain(summary)
    if version < (1, 43) and not summary.RepoTags and not summary.RepoDigests:
        plain["RepoTags"] = [NONE_TAG]
        plain["RepoDigests"] = [NONE_DIGEST]
    if version < (1, 44):
        plain["VirtualSize"] = summary.Size
    if version < (1, 48):
        plain.pop("Descriptor", None)
    return plain


def adapt_inspect(version: Version, image: ImageInspect) -> dict[str, Any]:
    """Return an image's inspect as API `version` shows it.

    It has `VirtualSize` before 1.44, `Descriptor` from 1.48 and `Identity` from 1.53.

    `Container` and `ContainerConfig` are included in all versions, although dockerd dropped them in
    1.45: docker-py negotiates the newest version, and programs that use it (Compose 1) fail without
    these fields.
    """
    plain: dict[str, Any] = to_plain(image)
    if version < (1, 44):
        plain["VirtualSize"] = image.Size
    for name, since in (("Descriptor", (1, 48)), ("Identity", (1, 53))):
        if version < since:
            plain.pop(name, None)
    plain.setdefault("Container", "")
    plain.setdefault("ContainerConfig", to_plain(RunConfig()))
    return plain
