"""The build argument SAMPAN_EGRESS, which gives all steps of a build an egress allowlist. Pure.

The list travels to the executor as an annotation in the build's host settings, like its limits.
"""

from collections.abc import Mapping

from msgspec.structs import replace

from sampan.errors import InvalidArgument
from sampan.wire.containers import HostSettings
from sampan.wire.extensions.labels import EGRESS, EGRESS_ARGUMENT, find_access_label


def apply_allowlist(host: HostSettings, build_args: Mapping[str, str | None]) -> HostSettings:
    """Return the settings with the argument's allowlist, if it is given.

    Raises InvalidArgument if the argument is misspelled, empty or invalid.
    """
    for name in build_args:
        if name != EGRESS_ARGUMENT and find_access_label(name) == EGRESS:
            raise InvalidArgument(
                f"build argument {name} restricts nothing: write {EGRESS_ARGUMENT}"
            )
    if EGRESS_ARGUMENT not in build_args:
        return host
    from sampan.wire.extensions.egress import parse_allowlist

    allowlist = parse_allowlist(
        build_args[EGRESS_ARGUMENT] or "", f"build argument {EGRESS_ARGUMENT}"
    )
    # Raw sockets would bypass the rules.
    return replace(host, Annotations={EGRESS: str(allowlist)}, CapDrop=["NET_RAW"])


def get_allowlist_text(host: HostSettings) -> str:
    """Return the normalized allowlist of a build's settings, or "" if it is unrestricted."""
    return (host.Annotations or {}).get(EGRESS, "")
