"""Parsing and validation of the POST /build query.

Parameter names follow ImageBuild in API v1.51. As in dockerd, a boolean is true unless it is "", 0,
no, false or none, an invalid number counts as 0, and invalid JSON is an error.
"""

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec
from msgspec import Struct

from sampan.errors import InvalidArgument
from sampan.lib.go.gobool import BOOLEANS
from sampan.oci.platform import Platform, parse_platform
from sampan.oci.reference import Reference, parse_reference
from sampan.registry.keychain import Credentials
from sampan.wire.containers import HostSettings, Ulimit

Query = Mapping[str, Sequence[str]]

_FALSE_VALUES = frozenset({"", "0", "no", "false", "none"})
DEFAULT_DOCKERFILE = "Dockerfile"
KEEP_GIT_ARGUMENT = "BUILDKIT_CONTEXT_KEEP_GIT_DIR"


class UnreadableParameter(InvalidArgument):
    def __init__(self, label: str, error: Exception) -> None:
        super().__init__(f"error reading {label}: {error}")


class BuildRequest(Struct, frozen=True, kw_only=True):
    """`host` carries the limits and the network of RUN steps; `remote` replaces the body."""

    tags: tuple[Reference, ...] = ()
    dockerfile: str = ""
    remote: str = ""
    quiet: bool = False
    use_cache: bool = True
    pull: bool = False
    squash: bool = False
    target: str = ""
    cache_from: tuple[str, ...] = ()
    platform: Platform | None = None
    build_args: Mapping[str, str | None]
    labels: Mapping[str, str]
    host: HostSettings
    credentials: Mapping[str, Credentials]


def is_true(text: str | None) -> bool:
    """Return whether a build argument is true by Go's boolean syntax."""
    return BOOLEANS.get(text or "", False)


def parse_build_query(query: Query, credentials: Mapping[str, Credentials]) -> BuildRequest:
    """Parse and check the query; `credentials` are those of X-Registry-Config.

    Raises InvalidArgument, Unsupported.
    """
    _reject_unsupported(query)
    platform = _get_text(query, "platform")
    return BuildRequest(
        tags=_parse_tags(query),
        dockerfile=_get_text(query, "dockerfile"),
        remote=_get_text(query, "remote"),
        quiet=_parse_bool(query, "q"),
        use_cache=not _parse_bool(query, "nocache"),
        pull=_parse_bool(query, "pull"),
        squash=_parse_bool(query, "squash"),
        target=_get_text(query, "target"),
        cache_from=tuple(_decode_json(query, "cachefrom", "cache-from", list[str]) or ()),
        platform=parse_platform(platform) if platform else None,
        build_args=_decode_json(query, "buildargs", "build args", dict[str, str | None]) or {},
        labels=_decode_json(query, "labels", "labels", dict[str, str]) or {},
        host=_parse_host_settings(query),
        credentials=credentials,
    )


def _reject_unsupported(query: Query) -> None:
    """Raise InvalidArgument for unsupported isolation, output and security options."""
    isolation = _get_text(query, "isolation")
    if isolation not in {"", "default"}:
        raise InvalidArgument(f'unsupported isolation: "{isolation}"')
    if _decode_json(query, "outputs", "outputs", list[dict[str, Any]]):
        raise InvalidArgument("exporting build results requires BuildKit")
    if any(query.get("securityopt", ())):
        raise InvalidArgument("security options are not supported on linux")


def _parse_host_settings(query: Query) -> HostSettings:
    """Read the network, limits and cgroup settings for RUN steps from a build's query."""
    ulimits = _decode_json(query, "ulimits", "ulimit settings", list[Ulimit])
    return HostSettings(
        NetworkMode=_get_text(query, "networkmode"),
        ExtraHosts=list(query.get("extrahosts", ())) or None,
        ShmSize=_parse_number(query, "shmsize"),
        Memory=_parse_number(query, "memory"),
        MemorySwap=_parse_number(query, "memswap"),
        CpuShares=_parse_number(query, "cpushares"),
        CpuPeriod=_parse_number(query, "cpuperiod"),
        CpuQuota=_parse_number(query, "cpuquota"),
        CpusetCpus=_get_text(query, "cpusetcpus"),
        CpusetMems=_get_text(query, "cpusetmems"),
        CgroupParent=_get_text(query, "cgroupparent"),
        Ulimits=ulimits,
    )


def _parse_tags(query: Query) -> tuple[Reference, ...]:
    """Return the distinct non-empty `t` values, with `latest` as the default tag.

    Raises InvalidArgument for an invalid name or a digest.
    """
    tags: dict[str, Reference] = {}
    for text in query.get("t", ()):
        if not text:
            continue
        reference = parse_reference(text)
        if reference.digest is not None:
            raise InvalidArgument("build tag cannot contain a digest")
        reference = reference.with_default_tag()
        tags[str(reference)] = reference
    return tuple(tags.values())


def _get_text(query: Query, name: str) -> str:
    values = query.get(name, ())
    return values[0] if values else ""


def _parse_bool(query: Query, name: str) -> bool:
    """Return a query parameter as a boolean; false if absent, "", 0, no, false or none."""
    return _get_text(query, name).strip().lower() not in _FALSE_VALUES


def _parse_number(query: Query, name: str) -> int:
    """Return a query parameter as an integer, or 0 if it is absent or invalid."""
    try:
        return int(_get_text(query, name))
    except ValueError:
        return 0


def _decode_json(query: Query, name: str, label: str, value_type: Any) -> Any:
    """Decode a JSON parameter; None if it is absent or null. Raises UnreadableParameter."""
    text = _get_text(query, name)
    if not text:
        return None
    try:
        return msgspec.json.decode(text, type=value_type | None)
    except msgspec.MsgspecError as error:
        raise UnreadableParameter(label, error) from error
