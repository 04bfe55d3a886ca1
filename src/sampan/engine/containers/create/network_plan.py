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
from sampan.engine.containers.create.validate import parse_container_mode
from sampan.engine.containers.record import NetworkMembership
from sampan.errors import InvalidArgument, NotFound
from sampan.network.bridge.device import derive_mac
from sampan.network.bridge.interface_settings import is_ipv6_disabled
from sampan.network.model import BRIDGE, HOST, NONE, EndpointRequest, LocalNetwork
from sampan.network.service import NodeNetworking
from sampan.wire.containers import ContainerConfig, EndpointSettings, HostSettings


async def plan_networks(
    known: NodeNetworking,
    config: ContainerConfig,
    host: HostSettings,
    asked: Mapping[str, EndpointSettings],
) -> dict[str, NetworkMembership]:
    """Return the container's networks by current name, the primary network first.

    A network that does not exist yet keeps the requested name and is looked up at the start. Raises
    InvalidArgument for conflicting network options.
    """
    shared = parse_container_mode(host.NetworkMode) is not None
    if config.NetworkDisabled:
        if shared or host.NetworkMode == HOST:
            raise InvalidArgument("conflicting options: disabled networking and the network mode")
        return {}
    if shared:
        if asked:
            raise InvalidArgument(
                "conflicting options: cannot attach container-type network to other networks"
            )
        return {}
    named = {BRIDGE if name == "default" else name: endpoint for name, endpoint in asked.items()}
    memberships: dict[str, NetworkMembership] = {}
    for name, settings in (named or {host.NetworkMode: EndpointSettings()}).items():
        settings = drop_reported_mac(settings)
        network = await find_network(known, settings.NetworkID or name)
        key = network.name if network else name
        if key in memberships and settings == EndpointSettings():
            continue
        if network is not None and settings != EndpointSettings():
            await known.check(make_endpoint_request(network.id, settings, config, host))
        memberships[key] = NetworkMembership(network.id if network else "", settings)
    main = await _find_main_name(known, host.NetworkMode, memberships)
    if {HOST, NONE} & {main, *memberships} and set(memberships) != {main}:
        raise InvalidArgument(
            "conflicting options: cannot attach both user-defined and non-user-defined "
            "network-modes"
        )
    ordered = {key: memberships[key] for key in sorted(memberships, key=lambda key: key != main)}
    return _apply_mac(ordered, config, main)


async def find_network(known: NodeNetworking, text: str) -> LocalNetwork | None:
    try:
        return await known.get(text)
    except NotFound:
        return None


async def _find_main_name(
    known: NodeNetworking, mode: str, memberships: Mapping[str, NetworkMembership]
) -> str:
    """Resolve the network mode, a name or id, to a network name; `mode` itself if unknown."""
    if mode in memberships:
        return mode
    network = await find_network(known, mode)
    return network.name if network else mode


def make_endpoint_request(
    network_id: str, asked: EndpointSettings, config: ContainerConfig, host: HostSettings
) -> EndpointRequest:
    for alias in asked.Aliases or ():
        check_length("network alias", alias)
    addressing = asked.IPAMConfig
    return EndpointRequest(
        network_id=network_id,
        aliases=tuple(asked.Aliases or ()),
        ipv4=addressing.IPv4Address if addressing else "",
        ipv6=addressing.IPv6Address if addressing else "",
        mac=_normalise_mac(asked.MacAddress),
        driver_opts=asked.DriverOpts or {},
        gw_priority=asked.GwPriority,
        links=tuple(parse_link(text) for text in asked.Links or ()),
        hostname=config.Hostname,
        link_local=tuple((addressing and addressing.LinkLocalIPs) or ()),
        with_ipv6=not is_ipv6_disabled(host.Sysctls or {}),
    )


def drop_reported_mac(asked: EndpointSettings) -> EndpointSettings:
    """Drop a generated MAC address, which management UIs copy from `inspect` into requests."""
    with suppress(ValueError):
        if asked.IPAddress and _normalise_mac(asked.MacAddress) == derive_mac(asked.IPAddress):
            return replace(asked, MacAddress="")
    return asked


def _normalise_mac(text: str) -> str:
    return text.lower().replace("-", ":")


def _apply_mac(
    memberships: dict[str, NetworkMembership], config: ContainerConfig, main: str
) -> dict[str, NetworkMembership]:
    """Apply the `Config.MacAddress` of old clients to the primary network, or the only one.

    Raises InvalidArgument if a MAC address conflicts with the network mode or the endpoint's
    address.
    """
    macs = {
        config.MacAddress,
        *(membership.asked.MacAddress for membership in memberships.values()),
    } - {""}
    if macs and {HOST, NONE} & set(memberships):
        raise InvalidArgument("conflicting options: mac-address and the network mode")
    if not config.MacAddress:
        return memberships
    name, first = next(iter(memberships.items()))
    if name != main and len(memberships) > 1:
        raise InvalidArgument(
            "HostConfig.NetworkMode must match the identity of a network in "
            "NetworkSettings.Networks"
        )
    if _normalise_mac(first.asked.MacAddress) not in {"", _normalise_mac(config.MacAddress)}:
        raise InvalidArgument(
            "the container-wide MAC address must match the endpoint-specific MAC address for the "
            "main network, or be left empty"
        )
    asked = msgspec.structs.replace(first.asked, MacAddress=config.MacAddress)
    return {**memberships, name: replace(first, asked=asked)}
