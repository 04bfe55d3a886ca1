"""The description of one build, as its client asked for it.

The argument SOURCE_DATE_EPOCH (seconds) replaces the time of day in the image's `created` and its
history, and no file of a layer is younger. Nothing else in an image depends on when or where it is
built, so equal contexts on equal bases give equal digests.
"""

from collections.abc import Callable, Mapping

from msgspec import Struct, field

from sampan.builder.dockerfile.stages import Dockerfile
from sampan.builder.named_contexts import Named
from sampan.builder.secrets import ClientSecrets
from sampan.errors import InvalidArgument
from sampan.lib.units import NANOS
from sampan.oci.platform import Platform
from sampan.store.snapshots import SnapshotKey
from sampan.wire.containers import HostSettings


class BuildSpec(Struct, frozen=True, kw_only=True):
    """`host` has limits, network mode, extra hosts and shm size of RUN steps; `lent` what the
    client lends to them; `entitlements` ("network.host") what they may ask for.

    `use_cache` false makes everything anew, `no_cache_stages` (names in lower case, or numbers)
    these stages. `excluded` says what .dockerignore keeps out of the context. `squash` puts
    everything above the base into one layer, `inline_cache` puts the steps into the image's config.
    `hostname` is that of RUN steps, theirs when empty. `name` and `filename` only say what was
    built, to compare it with the last time. `keep`: see Workspaces.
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
    named: Mapping[str, Named] = field(default_factory=dict)
    lent: ClientSecrets = field(default_factory=ClientSecrets)
    entitlements: frozenset[str] = frozenset()
    excluded: Callable[[str], bool] | None = None
    hostname: str = ""
    name: str = ""
    keep: Callable[[SnapshotKey], None] | None = None
    filename: str = ""


EPOCH_ARGUMENT = "SOURCE_DATE_EPOCH"
_LIMIT_S = 253_402_300_799  # the end of the year 9999


class BadEpoch(InvalidArgument):
    def __init__(self, text: str) -> None:
        super().__init__(f"invalid {EPOCH_ARGUMENT}: {text}")


def parse_epoch_ns(build_args: Mapping[str, str | None]) -> int | None:
    """Return SOURCE_DATE_EPOCH of the build arguments, or None if it isn't set. Raises BadEpoch."""
    text = build_args.get(EPOCH_ARGUMENT)
    if not text:
        return None
    if not (text.isascii() and text.isdecimal()) or int(text[:20]) > _LIMIT_S:
        raise BadEpoch(text)
    return int(text) * NANOS
