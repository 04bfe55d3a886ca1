"""Completes a container's request from its image's config and the engine's defaults. Pure.

The rules are Docker's. The request overrides the image field by field. Environment variables and
labels are merged by key. A request that sets an entrypoint does not inherit the image's command.
The entrypoint `[""]` means no entrypoint.
"""

import posixpath
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec
from msgspec import Struct

from sampan.errors import InvalidArgument
from sampan.oci.digest import Digest
from sampan.oci.image_config import HealthSpec, ImageRunConfig
from sampan.wire.containers import (
    ContainerConfig,
    CreateRequest,
    HealthConfig,
    HostSettings,
    LogSettings,
    RestartSettings,
)

SHM_SIZE_BYTES = 64 << 20
BRIDGE = "bridge"
NO_IMAGE = Digest("")  # containers created without an image


def clean_path(text: str) -> str:
    """Clean a path as Go does: `/tmp/` becomes `/tmp`; but "" remains ""."""
    cleaned = posixpath.normpath(text) if text else ""
    return cleaned[1:] if cleaned.startswith("//") else cleaned


class Defaults(Struct, frozen=True):
    """The defaults of containers, from the daemon's configuration and the host."""

    runtime: str = "crun"
    log_driver: str = "json-file"
    log_options: Mapping[str, str] | None = None
    cgroupns_mode: str = "host"
    privileged_cgroupns_mode: str = "host"
    cgroup_parent: str = ""  # this engine instance's parent cgroup
    ipc_mode: str = "private"
    shm_size_bytes: int = SHM_SIZE_BYTES
    init: bool = False
    security_options: tuple[str, ...] = ()
    masked_paths: tuple[str, ...] = ()
    readonly_paths: tuple[str, ...] = ()


def merge_config(
    request: CreateRequest, image: ImageRunConfig, *, hostname: str
) -> ContainerConfig:
    """Return the container's `Config`: the request merged over the image, without `OnBuild`.

    `hostname` is the default host name. Raises InvalidArgument if there is nothing to run.
    """
    fields = {name: getattr(request, name) for name in ContainerConfig.__struct_fields__}
    entrypoint, command = merge_argv(request, image)
    if entrypoint == [""]:
        entrypoint = None
    if not entrypoint and not command:
        raise InvalidArgument("no command specified")
    return ContainerConfig(
        **{
            **fields,
            "Hostname": request.Hostname or hostname,
            "User": request.User or image.User,
            "Env": merge_env(request.Env, image.Env),
            "Entrypoint": entrypoint,
            "Cmd": command,
            "ExposedPorts": merge_mappings(image.ExposedPorts, request.ExposedPorts),
            "Volumes": merge_mappings(image.Volumes, request.Volumes),
            "Labels": {**(image.Labels or {}), **(request.Labels or {})},
            "WorkingDir": clean_path(request.WorkingDir) or image.WorkingDir,
            "StopSignal": request.StopSignal or image.StopSignal,
            "Shell": request.Shell or image.Shell,
            "Healthcheck": _merge_health(request.Healthcheck, image.Healthcheck),
            "OnBuild": None,
        }
    )


def build_argv(config: ContainerConfig) -> tuple[str, ...]:
    """Return the entrypoint followed by the command."""
    return (*(config.Entrypoint or []), *(config.Cmd or []))


def merge_argv(
    requested: ContainerConfig | ImageRunConfig, base: ImageRunConfig
) -> tuple[list[str] | None, list[str] | None]:
    """Return entrypoint and command, each inherited from `base` if not requested.

    A requested entrypoint also hides the command of `base`. The entrypoint `[]` removes only the
    entrypoint of `base`.
    """
    entrypoint = requested.Entrypoint
    command = requested.Cmd
    if not entrypoint:
        if not command:
            command = base.Cmd
        if entrypoint is None:
            entrypoint = base.Entrypoint
    return entrypoint, command


def merge_env(requested: Sequence[str] | None, image: Sequence[str] | None) -> list[str] | None:
    """Return the requested environment variables, then the image's that they do not override.

    Return None if `requested` is None and the image has no variables.
    """
    if not requested:
        return list(image) if image else None if requested is None else []
    names = {entry.partition("=")[0] for entry in requested}
    return [*requested, *(entry for entry in image or () if entry.partition("=")[0] not in names)]


def merge_mappings(
    image: Mapping[str, Any] | None, requested: Mapping[str, Any] | None
) -> dict[str, Any] | None:
    """Merge the request's mapping over the image's; return None if the result is empty."""
    return {**(image or {}), **(requested or {})} or None


def _merge_health(requested: HealthConfig | None, image: HealthSpec | None) -> HealthConfig | None:
    """Fill the request's unset health check fields from the image's."""
    if image is None:
        return requested
    health = requested or HealthConfig()
    names = HealthConfig.__struct_fields__
    return HealthConfig(**{name: getattr(health, name) or getattr(image, name) for name in names})


def read_host_settings(request: CreateRequest) -> HostSettings:
    """Return the request's `HostConfig`, with the top-level `Runtime` of old clients."""
    host = request.HostConfig
    return msgspec.structs.replace(host, Runtime=host.Runtime or request.Runtime)


def apply_host_defaults(host: HostSettings, defaults: Defaults) -> HostSettings:
    """Return a `HostConfig` with every default filled in, as inspect shows it.

    The daemon's log options apply only to its default driver. Swappiness -1 and a PID limit below 1
    become None. Privileged containers and `systempaths=unconfined` get no default masked or
    read-only paths.
    """
    unconfined = host.Privileged or "systempaths=unconfined" in (host.SecurityOpt or ())
    driver = host.LogConfig.Type or defaults.log_driver
    options = {**(host.LogConfig.Config or {})}
    if driver == defaults.log_driver:  # the daemon's options are for its own driver
        options = {**(defaults.log_options or {}), **options}
    changes: dict[str, Any] = {
        "NetworkMode": BRIDGE if host.NetworkMode in {"", "default"} else host.NetworkMode,
        "ShmSize": host.ShmSize or defaults.shm_size_bytes,
        "IpcMode": host.IpcMode or defaults.ipc_mode,
        "CgroupParent": host.CgroupParent or defaults.cgroup_parent,
        "Init": (defaults.init or None) if host.Init is None else host.Init,
        "SecurityOpt": _merge_security_options(host, defaults.security_options),
        "CgroupnsMode": host.CgroupnsMode or _choose_cgroupns(host, defaults),
        "Runtime": host.Runtime or defaults.runtime,
        "LogConfig": LogSettings(Type=driver, Config=options),
        "RestartPolicy": RestartSettings(
            Name=host.RestartPolicy.Name or "no",
            MaximumRetryCount=host.RestartPolicy.MaximumRetryCount,
        ),
        "PortBindings": host.PortBindings or {},
        "ConsoleSize": host.ConsoleSize or [0, 0],
        "MemorySwap": _choose_swap(host),
        "MemorySwappiness": None if host.MemorySwappiness == -1 else host.MemorySwappiness,
        "OomKillDisable": bool(host.OomKillDisable),
        "PidsLimit": host.PidsLimit if (host.PidsLimit or 0) > 0 else None,
        "MaskedPaths": _choose_paths(
            host.MaskedPaths, defaults.masked_paths, unconfined=unconfined
        ),
        "ReadonlyPaths": _choose_paths(
            host.ReadonlyPaths, defaults.readonly_paths, unconfined=unconfined
        ),
    }
    return msgspec.structs.replace(host, **changes)


def _merge_security_options(host: HostSettings, defaults: tuple[str, ...]) -> list[str] | None:
    """Add the daemon's security options that the container doesn't set itself.

    A privileged container doesn't get the daemon's seccomp profile.
    """
    explicit = {text.replace(":", "=", 1).partition("=")[0] for text in host.SecurityOpt or ()}
    if host.Privileged:
        explicit.add("seccomp")
    added = [text for text in defaults if text.partition("=")[0] not in explicit]
    return [*(host.SecurityOpt or ()), *added] if added else host.SecurityOpt


def _choose_cgroupns(host: HostSettings, defaults: Defaults) -> str:
    """Return the default cgroup namespace mode, which differs for privileged containers."""
    return defaults.privileged_cgroupns_mode if host.Privileged else defaults.cgroupns_mode


def _choose_swap(host: HostSettings) -> int:
    """Return the swap limit: twice the memory if only that is limited, as in Docker."""
    return host.Memory * 2 if host.Memory > 0 and host.MemorySwap == 0 else host.MemorySwap


def _choose_paths(
    requested: list[str] | None, defaults: tuple[str, ...], *, unconfined: bool
) -> list[str] | None:
    """Return the requested masked or read-only paths, else the defaults unless unconfined."""
    if requested is not None:
        return requested
    return None if unconfined else list(defaults)
