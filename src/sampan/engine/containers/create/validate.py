"""Stateless validation of create requests; each check raises InvalidArgument.

Pure; the messages match dockerd's. Limits (memory, CPUs, devices, capabilities) are checked by
`runtime.limits`, log options by `logs.drivers`, mounts by `mounts`.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from ipaddress import ip_address

from sampan.engine.containers.create.ports import list_port_requests
from sampan.errors import InvalidArgument
from sampan.runtime import restart
from sampan.runtime.signals import parse_signal
from sampan.wire.containers import (
    ContainerConfig,
    CreateRequest,
    EndpointSettings,
    HealthConfig,
    HostSettings,
    parse_container_mode,
)
from sampan.wire.extensions.labels import (
    CONTAINER,
    HEALTH_ACTIONS,
    HEALTH_ON_FAILURE,
    check_labels,
    read_labels,
)

_MILLISECOND_NS = 1_000_000
_MAC = re.compile(r"[0-9a-fA-F]{2}([:-][0-9a-fA-F]{2}){5}")
HOST_NAME_MAX = 64  # the kernel's limit
HOST_GATEWAY = "host-gateway"


class NoHostGateway(InvalidArgument):
    """`host-gateway` cannot be resolved because there is no default bridge."""

    def __init__(self) -> None:
        super().__init__(
            "unable to derive the IP value for host-gateway",
            hint="the daemon has no default bridge: set the address with --host-gateway-ip",
        )


def check_request(request: CreateRequest) -> None:
    """Raise InvalidArgument for an empty request, or for its first invalid setting."""
    if request == CreateRequest():
        raise InvalidArgument("config cannot be empty in order to create a container")
    check_config(request)
    check_host(request, request.HostConfig)
    endpoints = request.NetworkingConfig.EndpointsConfig or {}
    for settings in endpoints.values():
        check_endpoint(settings)


def check_config(config: ContainerConfig) -> None:
    """Raise InvalidArgument for an invalid `Config`.

    Checks the working directory (must be absolute), host name length, environment, stop signal, MAC
    address, health check and the engine's labels.
    """
    if config.WorkingDir and not config.WorkingDir.startswith("/"):
        raise InvalidArgument(
            f"the working directory '{config.WorkingDir}' is invalid, "
            "it needs to be an absolute path"
        )
    if len(config.Hostname.encode()) > HOST_NAME_MAX:
        raise InvalidArgument(
            f'hostname "{config.Hostname}" is too long: the maximum is {HOST_NAME_MAX} bytes'
        )
    for entry in config.Env or ():
        if not entry or entry.startswith("="):
            raise InvalidArgument(f"invalid environment variable: {entry}")
        if "\0" in entry:
            raise InvalidArgument("invalid environment variable: NUL byte")
    if config.StopSignal:
        parse_signal(config.StopSignal)
    if config.MacAddress:
        check_mac(config.MacAddress)
    check_health(config.Healthcheck)
    check_labels(config.Labels, CONTAINER)
    reaction = read_labels(config.Labels).get(HEALTH_ON_FAILURE, "none")
    if reaction not in HEALTH_ACTIONS:
        choices = ", ".join(HEALTH_ACTIONS)
        raise InvalidArgument(f"invalid label {HEALTH_ON_FAILURE}={reaction}: must be of {choices}")


def check_health(health: HealthConfig | None) -> None:
    """Raise InvalidArgument for a nonzero duration below 1 ms, or negative retries."""
    if health is None:
        return
    for name in ("Interval", "Timeout", "StartPeriod", "StartInterval"):
        value = getattr(health, name)
        if value != 0 and value < _MILLISECOND_NS:
            raise InvalidArgument(f"{name} in Healthcheck cannot be less than 1ms")
    if health.Retries < 0:
        raise InvalidArgument("Retries in Healthcheck cannot be negative")


def check_host(config: ContainerConfig, host: HostSettings) -> None:
    """Raise InvalidArgument for a host config that is invalid or conflicts with `config`.

    Checks restart policy, extra hosts, ports, namespace modes, OOM score, shm size, device
    requests, umask and annotations. `StorageOpt`, `Cgroup` and non-default `Isolation` are always
    refused.
    """
    restart.check_restart_policy(host.RestartPolicy, auto_remove=host.AutoRemove)
    for entry in host.ExtraHosts or ():
        parse_extra_host(entry)
    list(list_port_requests(config, host))
    if host.CgroupnsMode not in {"", "host", "private"}:
        raise InvalidArgument(f"invalid cgroup namespace mode: {host.CgroupnsMode}")
    if not -1000 <= host.OomScoreAdj <= 1000:
        raise InvalidArgument(
            f"Invalid value {host.OomScoreAdj}, range for oom score adj is [-1000, 1000]"
        )
    if host.ShmSize < 0:
        raise InvalidArgument("SHM size can not be less than 0")
    if host.StorageOpt:
        raise InvalidArgument(
            "--storage-opt is supported only for overlay over xfs with 'pquota' mount option"
        )
    if host.Isolation not in {"", "default"}:
        raise InvalidArgument(f'invalid isolation "{host.Isolation}" on linux')
    for device_request in host.DeviceRequests or ():
        from sampan.runtime.cdi.requests import check_device_request  # few containers have one

        check_device_request(device_request)
    if (host.Umask or 0) > 0o777:
        raise InvalidArgument(f"invalid umask {host.Umask:#o}: the maximum is 0o777")
    if "" in (host.Annotations or ()):
        raise InvalidArgument(
            "invalid Annotations: the empty string is not permitted as an annotation key"
        )
    if host.Cgroup:
        raise InvalidArgument(f"invalid cgroup specification: {host.Cgroup}")
    _check_modes(host)
    for reason in _list_network_conflicts(config, host):
        raise InvalidArgument(f"conflicting options: {reason}")


def parse_extra_host(entry: str) -> tuple[str, str]:
    """Parse `name:address` or `name=address`; the address may be "host-gateway".

    Brackets around the address are removed. Raises InvalidArgument for a bad format or address.
    """
    position = min((entry.find(separator) for separator in "=:" if separator in entry), default=-1)
    if position <= 0 or position == len(entry) - 1:
        raise InvalidArgument(f'bad format for add-host: "{entry}"')
    name = entry[:position]
    address = entry[position + 1 :].strip("[]")
    if address != HOST_GATEWAY:
        try:
            ip_address(address)
        except ValueError as error:
            raise InvalidArgument(f'invalid IP address in add-host: "{address}"') from error
    return name, address


def resolve_extra_hosts(
    entries: Sequence[str], get_gateways: Callable[[], tuple[str, ...]]
) -> list[tuple[str, str]]:
    """Return names with their addresses; `host-gateway` expands to all gateway addresses.

    Raises InvalidArgument for a malformed entry, and NoHostGateway if a required gateway is
    missing.
    """
    hosts = []
    for name, address in map(parse_extra_host, entries):
        addresses = get_gateways() if address == HOST_GATEWAY else (address,)
        if not addresses:
            raise NoHostGateway
        hosts += [(name, address) for address in addresses]
    return hosts


def check_endpoint(settings: EndpointSettings) -> None:
    """Raise InvalidArgument for a malformed MAC address, or static IPv4 or IPv6 address."""
    if settings.MacAddress:
        check_mac(settings.MacAddress)
    ipam = settings.IPAMConfig
    if ipam is None:
        return
    for version, text in ((4, ipam.IPv4Address), (6, ipam.IPv6Address)):
        if text:
            try:
                is_valid = ip_address(text).version == version
            except ValueError:
                is_valid = False
            if not is_valid:
                raise InvalidArgument(f"invalid IPv{version} address: {text}")


def check_mac(text: str) -> None:
    """Raise InvalidArgument unless the text is six hex pairs separated by `:` or `-`."""
    if _MAC.fullmatch(text) is None:
        raise InvalidArgument(f"address {text}: invalid MAC address")


def _check_modes(host: HostSettings) -> None:
    """Refuse an invalid network, user, UTS, PID or IPC namespace mode."""
    if parse_container_mode(host.NetworkMode) == "":
        raise InvalidArgument("Invalid network mode: invalid container format container:<name|id>")
    if host.UsernsMode not in {"", "host"}:
        raise InvalidArgument("--userns: invalid USER mode")
    if host.UTSMode not in {"", "host"}:
        raise InvalidArgument(f"invalid UTS mode: {host.UTSMode}")
    if host.PidMode not in {"", "host"} and not parse_container_mode(host.PidMode):
        raise InvalidArgument(f"invalid PID mode: {host.PidMode}")
    ipc_modes = {"", "none", "private", "shareable", "host"}
    if host.IpcMode not in ipc_modes and not parse_container_mode(host.IpcMode):
        raise InvalidArgument(f"invalid IPC mode: {host.IpcMode}")


def _list_network_conflicts(config: ContainerConfig, host: HostSettings) -> Iterator[str]:
    """Yield a description of each setting that conflicts with the network or UTS mode.

    The host UTS mode excludes host and domain name. Modes `host`, `none` and `container:` exclude a
    MAC address, `host` and `container:` also links, and `container:` also host name, DNS servers,
    extra hosts and ports.
    """
    is_container_mode = parse_container_mode(host.NetworkMode) is not None
    if config.Hostname and host.UTSMode == "host":
        yield "hostname and the UTS mode"
    if config.Domainname and host.UTSMode == "host":
        yield "domainname and the UTS mode"
    if is_container_mode and config.Hostname:
        yield "hostname and the network mode"
    if (is_container_mode or host.NetworkMode == "host") and host.Links:
        kind = "container" if is_container_mode else "host"
        yield (
            f"{kind} type network can't be used with links. This would result in undefined behavior"
        )
    if (is_container_mode or host.NetworkMode in {"host", "none"}) and config.MacAddress:
        yield "mac-address and the network mode"
    if not is_container_mode:
        return
    if host.Dns:
        yield "dns and the network mode"
    if host.ExtraHosts:
        yield "custom host-to-IP mapping and the network mode"
    if host.PortBindings or host.PublishAllPorts:
        yield "port publishing and the container type network mode"
    if config.ExposedPorts:
        yield "port exposing and the container type network mode"
