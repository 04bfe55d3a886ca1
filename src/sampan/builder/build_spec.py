"""The parameters of one build, as requested by the client.

The SOURCE_DATE_EPOCH build argument (seconds) replaces the current time in the image's `created`
field and history, and clamps file times in layers. Nothing else in an image depends on when or
where it is built, so identical contexts and base images give identical digests.
"""

from collections.abc import Callable, Mapping

from msgspec import Struct, field

from sampan.builder.dockerfile.stages import Dockerfile
from sampan.builder.named_contexts import NamedContext
from sampan.builder.secrets import ClientSecrets
from sampan.errors import InvalidArgument
from sampan.lib.units import NANOS
from sampan.oci.platform import Platform
from sampan.store.snapshots import SnapshotKey
from sampan.wire.containers import HostSettings


class BuildSpec(Struct, frozen=True, kw_only=True):
    """The parameters of one build.

    For RUN steps, `host` has the limits, network mode, extra hosts and shm size, `secrets` has the
    client's secrets and SSH agents, and `entitlements` has the granted privileges. An empty
    `hostname` gives each step its own.

    `use_cache=False` rebuilds all stages, and `no_cache_stages` (lowercase names or indexes)
    selected stages. `excluded` tests a path against .dockerignore. `squash` merges everything above
    the base into one layer. `inline_cache` embeds the steps in the image config. `named_contexts`
    are those of `--build-context`. `name` and `filename` only identify the build for comparison
    with its previous run. `keep` takes ownership of failed steps' snapshots (see Workspaces).
    """

    dockerfile: Dockerfile = field(default_factory=lambda: Dockerfile((), (), "\\"))
    target: str = ""
    build_args: Mapping[str, str | None]
    labels: Mapping[str, str] = field(default_factory=dict)
    use_cache: bool = True
    no_cache_stages: frozenset[str] = frozenset()
    pull: bool = False
    squash: bool = False
    inline_cache: bool = False
    platform: Platform | None = None
    host: HostSettings = field(default_factory=HostSettings)
    named_contexts: Mapping[str, NamedContext] = field(default_factory=dict)
    secrets: ClientSecrets = field(default_factory=ClientSecrets)
    entitlements: frozenset[str] = frozenset()
    excluded: Callable[[str], bool] | None = None
    hostname: str = ""
    name: str = ""
    keep: Callable[[SnapshotKey], None] | None = None
    filename: str = ""


EPOCH_ARGUMENT = "SOURCE_DATE_EPOCH"
_MAX_EPOCH_S = 253_402_300_799  # the end of the year 9999


class BadEpoch(InvalidArgument):
    def __init__(self, text: str) -> None:
        super().__init__(f"invalid {EPOCH_ARGUMENT}: {text}")


def parse_epoch_ns(build_args: Mapping[str, str | None]) -> int | None:
    """Return SOURCE_DATE_EPOCH in nanoseconds, or None if it is unset or empty.

    Raises BadEpoch unless it is a whole number of seconds, at most the end of the year 9999.
    """
    text = build_args.get(EPOCH_ARGUMENT)
    if not text:
        return None
    if not (text.isascii() and text.isdecimal()) or int(text[:20]) > _MAX_EPOCH_S:
        raise BadEpoch(text)
    return int(text) * NANOS
