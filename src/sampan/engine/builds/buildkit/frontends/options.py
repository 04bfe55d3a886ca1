"""The checked attributes of a frontend request.

    filename, target, platform, no-cache, image-resolve-mode, build-arg:NAME, label:NAME
    requestid                                          a subrequest, such as lint or outline
    contextkey, dockerfilekey, local-sessionid:NAME    where files come from
    sharedkey:localdir:NAME                            distinguishes directories with one name
    context                                            a URL, instead of the client's files
    context:NAME                                       what a FROM or --from of that name means
    force-network-mode, add-hosts, shm-size, ulimit, cgroup-parent    how RUN steps run
    memory, memswap, cpushares, cpuperiod, cpuquota, cpusetcpus, cpusetmems    resource limits
    hostname                                           the hostname in RUN steps
    squash                                             merges all steps into one layer
    cache-imports, cache-from                          for clients that don't send them with Solve

Names and formats follow BuildKit's dockerfile.v0 frontend (frontend/dockerui). Unsupported
attributes are rejected by name. Informational attributes (source location, client capabilities) are
listed in `_INFORMATIONAL`. Any other unknown attribute produces a warning.
"""

from collections.abc import Mapping

import msgspec

from sampan.builder.build_spec import BuildSpec
from sampan.builder.egress import apply_allowlist
from sampan.engine.builds.buildkit.export.attestations import (
    AttestationOptions,
    parse_attestation_options,
)
from sampan.engine.builds.buildkit.frontends.outline import SUBREQUESTS
from sampan.engine.builds.caches import REGISTRY, CacheOption
from sampan.engine.builds.request import KEEP_GIT_ARGUMENT, is_true
from sampan.errors import InvalidArgument, Unsupported
from sampan.oci.platform import Platform, host_platform, parse_platform
from sampan.wire.containers import HostSettings, Ulimit

DEFAULT_DOCKERFILE = "Dockerfile"
DOCKERFILE_FRONTEND = "dockerfile.v0"
NETWORK_MODE = "force-network-mode"
GATEWAY_FRONTEND = "gateway.v0"
DEFAULT_HOSTNAME = "buildkitsandbox"

BUILD_ARG_PREFIX = "build-arg:"
_LABEL_PREFIX = "label:"
_CONTEXT_PREFIX = "context:"
_SESSION_PREFIX = "local-sessionid:"
ATTEST_PREFIX = "attest:"
_SHARED_KEY_PREFIX = "sharedkey:localdir:"
EXPLAIN_ARGUMENT = "SAMPAN_EXPLAIN"
_MULTI_PLATFORM = "BUILDKIT_MULTI_PLATFORM"
_PREFIXES = (
    BUILD_ARG_PREFIX,
    _LABEL_PREFIX,
    _CONTEXT_PREFIX,
    _SESSION_PREFIX,
    ATTEST_PREFIX,
    _SHARED_KEY_PREFIX,
)
LIMIT_ATTRIBUTES = (  # resource limits of steps
    *("cgroup-parent", "shm-size", "ulimit", "memory", "memswap", "cpushares", "cpuperiod"),
    *("cpuquota", "cpusetcpus", "cpusetmems"),
)
_SUPPORTED = frozenset(
    {
        *("add-hosts", "cache-from", "cache-imports", "context", "contextkey", "dockerfilekey"),
        *("filename", "force-network-mode", "hostname", "image-resolve-mode", "multi-platform"),
        *("no-cache", "platform", "requestid", "source", "squash", "target", *LIMIT_ATTRIBUTES),
    }
)
_INFORMATIONAL = ("cmdline", "frontend.caps", "input-metadata:", "vcs:")
_UNSUPPORTED = ("contextsubdir", "override-copy-image")
_RESOLVE_MODES = frozenset({"", "default", "pull", "local"})
_NETWORKS = {"": "", "default": "", "host": "host", "none": "none"}


class InvalidFrontendAttribute(InvalidArgument):
    def __init__(self, name: str, value: str) -> None:
        super().__init__(f"invalid value {value!r} for {name}")


class UnsupportedFrontend(Unsupported):
    def __init__(self, name: str) -> None:
        super().__init__(f'frontend "{name}" is not supported: this engine builds Dockerfiles only')


class _CacheEntry(msgspec.Struct, frozen=True, rename={"type": "Type", "attrs": "Attrs"}):
    type: str = ""
    attrs: dict[str, str] | None = None


class FrontendOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Parsed frontend attributes; `sessions` maps directories to the sessions that serve them.

    Directories not in `sessions` use the build's session.
    """

    spec: BuildSpec  # without the files, and what the build adds
    platforms: tuple[Platform, ...]  # set for a multi-platform build (platforms.py)
    host: HostSettings
    context_directory: str
    dockerfile_directory: str
    has_own_dockerfile: bool  # the client supplies the Dockerfile separately from the context
    context_url: str
    keeps_git_dir: bool
    sessions: Mapping[str, str]
    shared_keys: Mapping[str, str]  # equal keys identify the same client directory
    named_contexts: Mapping[str, str]
    explain: bool  # report the reason for each cache miss
    subrequest: str  # subrequest id; if set, nothing is built
    imports: tuple[CacheOption, ...]
    attestations: AttestationOptions
    attributes: Mapping[str, str]  # all of them
    unknown_attributes: tuple[str, ...]  # unrecognized attribute names


def parse_options(frontend: str, attributes: Mapping[str, str]) -> FrontendOptions:
    """Parse and check a frontend's attributes.

    Raises UnsupportedFrontend, Unsupported, InvalidArgument.
    """
    if frontend not in {DOCKERFILE_FRONTEND, GATEWAY_FRONTEND}:
        raise UnsupportedFrontend(frontend)
    _check_supported(attributes)
    platforms = tuple(
        dict.fromkeys(map(parse_platform, filter(None, attributes.get("platform", "").split(","))))
    )
    multi_platform_values = (
        attributes.get(BUILD_ARG_PREFIX + _MULTI_PLATFORM),
        attributes.get("multi-platform"),
    )
    is_index = len(platforms) > 1 or any(is_true(text) for text in multi_platform_values)
    build_args = strip_prefix(attributes, BUILD_ARG_PREFIX)
    explain = build_args.pop(EXPLAIN_ARGUMENT, "") not in {"", "0", "false"}
    spec = BuildSpec(
        filename=attributes.get("filename", "") or DEFAULT_DOCKERFILE,
        target=attributes.get("target", ""),
        build_args=build_args,
        labels=strip_prefix(attributes, _LABEL_PREFIX),
        use_cache=attributes.get("no-cache") != "",
        no_cache_stages=frozenset(
            name.strip().lower() for name in attributes.get("no-cache", "").split(",") if name
        ),
        pull=attributes.get("image-resolve-mode", "") == "pull",
        platform=platforms[0] if platforms else None,
        hostname=attributes.get("hostname", "") or DEFAULT_HOSTNAME,
        squash=is_true(attributes.get("squash", "")),
    )
    return FrontendOptions(
        spec=spec,
        platforms=(platforms or (host_platform(),)) if is_index else (),
        host=parse_host_settings(attributes),
        explain=explain,
        context_directory=attributes.get("contextkey", "") or "context",
        dockerfile_directory=attributes.get("dockerfilekey", "") or "dockerfile",
        has_own_dockerfile="dockerfilekey" in attributes,
        context_url=attributes.get("context", ""),
        keeps_git_dir=is_true(attributes.get(BUILD_ARG_PREFIX + KEEP_GIT_ARGUMENT, "")),
        sessions=strip_prefix(attributes, _SESSION_PREFIX),
        shared_keys=strip_prefix(attributes, _SHARED_KEY_PREFIX),
        named_contexts=strip_prefix(attributes, _CONTEXT_PREFIX),
        subrequest=attributes.get("requestid", ""),
        imports=_parse_imports(attributes),
        attestations=parse_attestation_options(strip_prefix(attributes, ATTEST_PREFIX)),
        attributes=attributes,
        unknown_attributes=tuple(name for name in attributes if not _is_known(name)),
    )


def _check_supported(attributes: Mapping[str, str]) -> None:
    """Raise Unsupported for an unknown subrequest or an unsupported attribute with a value.

    Raises InvalidFrontendAttribute for an invalid `image-resolve-mode`.
    """
    request = attributes.get("requestid", "")
    if request and request not in SUBREQUESTS:
        raise Unsupported(f"the frontend request {request} is not supported by this engine")
    for name in _UNSUPPORTED:
        if attributes.get(name):
            raise Unsupported(f"the frontend attribute {name} is not supported by this engine")
    mode = attributes.get("image-resolve-mode", "")
    if mode not in _RESOLVE_MODES:
        raise InvalidFrontendAttribute("image-resolve-mode", mode)


def _is_known(name: str) -> bool:
    """Return whether this engine recognizes the frontend attribute's name."""
    return name in _SUPPORTED or name.startswith((*_PREFIXES, *_INFORMATIONAL))


def _parse_imports(attributes: Mapping[str, str]) -> tuple[CacheOption, ...]:
    """Return the cache sources in `cache-imports`, or else the registry names in `cache-from`.

    Raises InvalidFrontendAttribute.
    """
    names = filter(None, attributes.get("cache-from", "").split(","))
    imports = [CacheOption(REGISTRY, {"ref": name}) for name in names]
    text = attributes.get("cache-imports", "")
    try:
        entries = msgspec.json.decode(text, type=list[_CacheEntry] | None) if text else None
    except msgspec.MsgspecError as error:
        raise InvalidFrontendAttribute("cache-imports", text) from error
    if entries:  # the newer form of the same list
        imports = [CacheOption(option.type, option.attrs or {}) for option in entries]
    return tuple(imports)


def strip_prefix(attributes: Mapping[str, str], prefix: str) -> dict[str, str]:
    """Return the attributes whose names begin with `prefix`, without it."""
    return {
        name.removeprefix(prefix): value
        for name, value in attributes.items()
        if name.startswith(prefix)
    }


def parse_host_settings(attributes: Mapping[str, str]) -> HostSettings:
    """Return the network and the limits of RUN steps. Raises InvalidFrontendAttribute."""
    network = attributes.get(NETWORK_MODE, "")
    if network not in _NETWORKS:
        raise InvalidFrontendAttribute(NETWORK_MODE, network)
    host = HostSettings(
        NetworkMode=_NETWORKS[network],
        ExtraHosts=_parse_extra_hosts(attributes.get("add-hosts", "")) or None,
        ShmSize=_parse_number("shm-size", attributes.get("shm-size", "")),
        Ulimits=_parse_ulimits(attributes.get("ulimit", "")) or None,
        CgroupParent=attributes.get("cgroup-parent", ""),
        Memory=_parse_number("memory", attributes.get("memory", "")),
        MemorySwap=_parse_number("memswap", attributes.get("memswap", "")),
        CpuShares=_parse_number("cpushares", attributes.get("cpushares", "")),
        CpuPeriod=_parse_number("cpuperiod", attributes.get("cpuperiod", "")),
        CpuQuota=_parse_number("cpuquota", attributes.get("cpuquota", "")),
        CpusetCpus=attributes.get("cpusetcpus", ""),
        CpusetMems=attributes.get("cpusetmems", ""),
    )
    return apply_allowlist(host, strip_prefix(attributes, BUILD_ARG_PREFIX))


def _parse_extra_hosts(text: str) -> list[str]:
    """Convert `name=address,...` to Docker's `name:address`. Raises InvalidFrontendAttribute."""
    hosts = []
    for entry in filter(None, text.split(",")):
        name, equals, address = entry.partition("=")
        if not equals:
            raise InvalidFrontendAttribute("add-hosts", entry)
        hosts.append(f"{name}:{address}")
    return hosts


def _parse_ulimits(text: str) -> list[Ulimit]:
    """Parse `name=soft[:hard],...`; the hard limit defaults to the soft one.

    Raises InvalidFrontendAttribute.
    """
    ulimits = []
    for entry in filter(None, text.split(",")):
        name, _, limits = entry.partition("=")
        soft, _, hard = limits.partition(":")
        number = _parse_number("ulimit", soft)
        ulimits.append(Ulimit(Name=name, Soft=number, Hard=_parse_number("ulimit", hard or soft)))
    return ulimits


def _parse_number(name: str, text: str) -> int:
    """Parse an integer, or "" as 0. Raises InvalidFrontendAttribute for the attribute `name`."""
    try:
        return int(text or "0")
    except ValueError:
        raise InvalidFrontendAttribute(name, text) from None
