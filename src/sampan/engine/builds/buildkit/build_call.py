"""What a frontend is asked, and what comes of it."""

from collections.abc import Callable, Mapping

from sampan.builder.cache import Made
from sampan.builder.results import State
from sampan.engine.builds.buildkit.attesting import Facts
from sampan.engine.builds.buildkit.uploads import Uploads
from sampan.engine.builds.buildkit.vertices import Vertices
from sampan.engine.builds.caches import CacheOption
from sampan.lib.dataclass import dataclass, field
from sampan.oci.platform import Platform
from sampan.store.images import Image
from sampan.store.snapshots import SnapshotKey
from sampan.wire.buildkit.common import Definition
from sampan.wire.containers import HostSettings


@dataclass(frozen=True, slots=True, kw_only=True)
class BuildCall:
    """What comes with a frontend's request. `name` is what the result will be called, if known;
    `imports` and `exports` are build caches."""

    session: str
    vertices: Vertices
    inputs: Mapping[str, Definition] = field(default_factory=dict)
    entitlements: frozenset[str] = frozenset()
    name: str = ""
    imports: tuple[CacheOption, ...] = ()
    exports: tuple[CacheOption, ...] = ()
    policy: str = ""  # the session that decides about sources
    uploads: Uploads | None = None
    keep: Callable[[SnapshotKey], None] | None = None  # see Workspaces
    host: HostSettings = field(default_factory=HostSettings)  # of definitions, as the next one
    space: str = ""  # see builder/cache_space.py


@dataclass(frozen=True, slots=True)
class OtherFrontend:
    """The image that a Dockerfile's first lines name, and the rest of that line."""

    name: str
    command: str


@dataclass(frozen=True, slots=True)
class FrontendResult:
    """An image (or nothing), or an answer about the Dockerfile. `answers` are for the client."""

    state: State = field(default_factory=State)
    epoch_ns: int | None = None
    metadata: Mapping[str, bytes] = field(default_factory=dict)
    answers: Mapping[str, str] = field(default_factory=dict)
    platforms: Mapping[Platform, State] = field(default_factory=dict)  # if several were asked for
    facts: Facts | None = None  # for what is to be attested
    other: OtherFrontend | None = None  # which is to be asked instead
    steps: tuple[Made, ...] = ()  # of a definition, for build caches
    is_llb: bool = False  # the client gives the image's configuration when it returns this


@dataclass(frozen=True, slots=True, kw_only=True)
class BuildResult:
    """An image for each platform. `by_platform`: that is what was asked for, even if it's one;
    `reference` is the build's, `facts` what may be attested of it."""

    images: Mapping[Platform, Image]
    by_platform: bool = False
    reference: str = ""
    facts: Facts | None = None
    epoch_ns: int | None = None

    @property
    def attested(self) -> bool:
        return self.facts is not None and bool(self.facts.attested)

    @property
    def is_index(self) -> bool:
        """As an image; attestations have no other place."""
        return self.by_platform or self.attested

    @property
    def image(self) -> Image:
        """The only one, or the first."""
        return next(iter(self.images.values()))
