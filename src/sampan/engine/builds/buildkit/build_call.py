"""The request to a frontend, its result, and the result of the whole build."""

from collections.abc import Callable, Mapping

from msgspec import Struct, field

from sampan.builder.cache.records import SolvedStep
from sampan.builder.results import ImageState
from sampan.engine.builds.buildkit.export.attestations import AttestationInputs
from sampan.engine.builds.buildkit.session.uploads import SessionUploads
from sampan.engine.builds.buildkit.vertices import Vertices
from sampan.engine.builds.caches import CacheOption
from sampan.oci.platform import Platform
from sampan.store.images import Image
from sampan.store.snapshots import SnapshotKey
from sampan.wire.buildkit.common import Definition
from sampan.wire.containers import HostSettings


class BuildCall(Struct, frozen=True, kw_only=True):
    """The parts of a build that a frontend needs.

    `name` is the intended image name, if known. `imports` and `exports` are build caches.
    """

    session: str
    vertices: Vertices
    inputs: Mapping[str, Definition] = field(default_factory=dict)
    entitlements: frozenset[str] = frozenset()
    name: str = ""
    imports: tuple[CacheOption, ...] = ()
    exports: tuple[CacheOption, ...] = ()
    cache_paths: frozenset[str] = frozenset()  # paths of the caches that the client specified
    policy: str = ""  # the session that evaluates the source policy
    uploads: SessionUploads | None = None
    retain_snapshot: Callable[[SnapshotKey], None] | None = None  # see Workspaces
    host: HostSettings = field(default_factory=HostSettings)  # for LLB definitions
    cache_namespace: str = ""  # see builder/cache/namespace.py


class CustomFrontend(Struct, frozen=True):
    """The image named by a Dockerfile's `# syntax=` directive, and the directive's command line."""

    name: str
    command: str


class FrontendResult(Struct, frozen=True):
    """An image (or none), or the result of a subrequest. `response` is sent to the client."""

    state: ImageState = field(default_factory=ImageState)
    epoch_ns: int | None = None
    metadata: Mapping[str, bytes] = field(default_factory=dict)
    response: Mapping[str, str] = field(default_factory=dict)
    platforms: Mapping[Platform, ImageState] = field(
        default_factory=dict
    )  # if several were requested
    attestation_inputs: AttestationInputs | None = None  # input for attestations
    delegate: CustomFrontend | None = None  # the frontend to delegate to
    steps: tuple[SolvedStep, ...] = ()  # of a definition, for build caches
    is_llb: bool = False  # the client supplies the image config when it returns this result


class BuildResult(Struct, frozen=True, kw_only=True):
    """The built image for each platform, as input for exporters.

    `by_platform` is set if the client requested a platform list, even with a single entry.
    """

    images: Mapping[Platform, Image]
    by_platform: bool = False
    reference: str = ""
    attestation_inputs: AttestationInputs | None = None
    epoch_ns: int | None = None

    @property
    def attested(self) -> bool:
        return self.attestation_inputs is not None and bool(self.attestation_inputs.options)

    @property
    def is_index(self) -> bool:
        """Return whether the image needs an index: for platforms, or for attestations."""
        return self.by_platform or self.attested

    @property
    def image(self) -> Image:
        """The first image."""
        return next(iter(self.images.values()))
