"""Plans the networks of a new container, and its settings in each.

mode            networks of the record
bridge, <name>  the requested endpoints, the mode's network first; by default only that network
none            "none"
host            "host"
container:<x>   none
any             none with `NetworkDisabled`: a sandbox with nothing but loopback

If endpoints are given, the container gets no others, as with dockerd: an implicit default mode must
not also connect it to the default bridge.
"""

from collections.abc import Mapping
from contextlib import suppress

import msgspec
from msgspec.structs import replace

from sampan.engine.containers.create.links import parse_link
from sampan.engine.containers.create.names import check_length
from sampan.engine.containers.record import NetworkMembership
from sampan.errors import InvalidArgument, NotFound
from sampan.network.bridge.device import derive_mac
from sampan.network.bridge.interface_settings import is_ipv6_disabled
from sampan.network.model import BRIDGE, HOST, NONE, EndpointRequest, LocalNetwork
from sampan.network.service import NodeNetworking
from sampan.wire.containers import (
    ContainerConfig,
    EndpointSettings,
    HostSettings,
    parse_container_mode,
)


async def plan_networks(
    networking: NodeNetworking,
    config: ContainerConfig,
    host: HostSettings,
    endpoints: Mapping[str, EndpointSettings],
) -> dict[str, NetworkMembership]:
    """Return the container's networks by current name, the primary network first.

    A network that does not exist yet keeps the requested name and is looked up at the start.
    Endpoint settings are validated against existing networks, and include `Config.MacAddress`.
    Raises InvalidArgument for conflicting network options.
    """
    is_container_mode = parse_container_mode(host.NetworkMode) is not None
    if config.NetworkDisabled:
        if is_container_mode or host.NetworkMode == HOST:
            raise InvalidArgument("conflicting options: disabled networking and the network mode")
        return {}
    if is_container_mode:
        if endpoints:
            raise InvalidArgument(
                "conflicting options: cannot attach container-type network to other networks"
            )
        return {}
    requested = {
        BRIDGE if name == "default" else name: endpoint for name, endpoint in endpoints.items()
    }
    memberships: dict[str, NetworkMembership] = {}
    for name, settings in (requested or {host.NetworkMode: EndpointSettings()}).items():
        settings = drop_reported_mac(settings)
        network = await find_network(networking, settings.NetworkID or name)
        key = network.name if network else name
        if key in memberships and settings == EndpointSettings():
            continue
        if network is not None and settings != EndpointSettings():
            await networking.check_request(
                make_endpoint_request(network.id, settings, config, host)
            )
        memberships[key] = NetworkMembership(network.id if network else "", settings)
    primary = await _resolve_primary_name(networking, host.NetworkMode, memberships)
    if {HOST, NONE} & {primary, *memberships} and set(memberships) != {primary}:
        raise InvalidArgument(
            "conflicting options: cannot attach both user-defined and non-user-defined "
            "network-modes"
        )
    ordered = {key: memberships[key] for key in sorted(memberships, key=lambda key: key != primary)}
    return _apply_mac(ordered, config, primary)


async def find_network(networking: NodeNetworking, text: str) -> LocalNetwork | None:
    """Return the network with this name or id, or None if there is none."""
    try:
        return await networking.get(text)
    except NotFound:
        return None


async def _resolve_primary_name(
    networking: NodeNetworking, mode: str, memberships: Mapping[str, NetworkMembership]
) -> str:
    """Resolve the network mode, a name or id, to a network name; `mode` itself if unknown."""
    if mode in memberships:
        return mode
    network = await find_network(networking, mode)
    return network.name if network else mode


def make_endpoint_request(
    network_id: str, settings: EndpointSettings, config: ContainerConfig, host: HostSettings
) -> EndpointRequest:
    """Convert a container's endpoint settings into a request, with a normalized MAC address.

    The request has no IPv6 if a sysctl disables it. Raises InvalidArgument for an overlong alias or
    a malformed link.
    """
    for alias in settings.Aliases or ():
        check_length("network alias", alias)
    ipam = settings.IPAMConfig
    return EndpointRequest(
        network_id=network_id,
        aliases=tuple(settings.Aliases or ()),
        ipv4=ipam.IPv4Address if ipam else "",
        ipv6=ipam.IPv6Address if ipam else "",
        mac=_normalise_mac(settings.MacAddress),
        driver_opts=settings.DriverOpts or {},
        gw_priority=settings.GwPriority,
        links=tuple(parse_link(text) for text in settings.Links or ()),
        hostname=config.Hostname,
        link_local=tuple((ipam and ipam.LinkLocalIPs) or ()),
        with_ipv6=not is_ipv6_disabled(host.Sysctls or {}),
    )


def drop_reported_mac(settings: EndpointSettings) -> EndpointSettings:
    """Return the settings without the MAC address if it is the one derived from `IPAddress`.

    Management UIs copy that generated address from `inspect` into requests.
    """
    with suppress(ValueError):
        if settings.IPAddress and _normalise_mac(settings.MacAddress) == derive_mac(
            settings.IPAddress
        ):
            return replace(settings, MacAddress="")
    return settings


def _normalise_mac(text: str) -> str:
    """Return the MAC address in lower case, with colons instead of hyphens."""
    return text.lower().replace("-", ":")


def _apply_mac(
    memberships: dict[str, NetworkMembership], config: ContainerConfig, primary: str
) -> dict[str, NetworkMembership]:
    """Apply the `Config.MacAddress` of old clients to the primary network, or the only one.

    Raises InvalidArgument if a MAC address conflicts with the network mode or the endpoint's
    address.
    """
    macs = {
        config.MacAddress,
        *(membership.requested.MacAddress for membership in memberships.values()),
    } - {""}
    if macs and {HOST, NONE} & set(memberships):
        raise InvalidArgument("conflicting options: mac-address and the network mode")
    if not config.MacAddress:
        return memberships
    name, first = next(iter(memberships.items()))
    if name != primary and len(memberships) > 1:
        raise InvalidArgument(
            "HostConfig.NetworkMode must match the identity of a network in "
            "NetworkSettings.Networks"
        )
    if _normalise_mac(first.requested.MacAddress) not in {"", _normalise_mac(config.MacAddress)}:
        raise InvalidArgument(
            "the container-wide MAC address must match the endpoint-specific MAC address for the "
            "main network, or be left empty"
        )
    settings = msgspec.structs.replace(first.requested, MacAddress=config.MacAddress)
    return {**memberships, name: replace(first, requested=settings)}
