"""Validate and name a container's endpoints, and choose its default gateway. Pure."""

import re
from collections.abc import Iterable
from ipaddress import ip_network

from msgspec.structs import replace

from sampan.errors import Conflict, Denied, InvalidArgument
from sampan.lib.ids import shorten_id
from sampan.network.bridge.interface_settings import parse_endpoint_sysctls
from sampan.network.model import (
    BRIDGE,
    IPVLAN,
    OPTION_IFACE_PREFIX,
    OPTION_IFNAME,
    EndpointRequest,
    LocalNetwork,
    SandboxEndpoint,
    parse_address,
)

_INTERFACE_PREFIX = "eth"
_INTERFACE_NAME = re.compile(r"[^\s/:%]{1,15}")
_MAC = re.compile(r"[0-9a-fA-F]{2}(:[0-9a-fA-F]{2}){5}")


Route = tuple[str, str]  # interface, gateway


def rename(endpoint: SandboxEndpoint, container_name: str) -> SandboxEndpoint:
    """Return the endpoint with the container's new name, also among its DNS names."""
    old = endpoint.container_name
    names = tuple(container_name if name == old else name for name in endpoint.dns_names)
    return replace(endpoint, dns_names=names, container_name=container_name)


def check_request(network: LocalNetwork, request: EndpointRequest) -> None:
    """Raise InvalidArgument for invalid settings, or Denied for a config-only network.

    One error lists all problems with the aliases, addresses, MAC address, interface name and
    sysctls.
    """
    if network.config_only:
        raise Denied("cannot create endpoint on configuration-only network")
    reasons = []
    if request.aliases and not network.user_defined and network.driver == BRIDGE:
        reasons.append("network-scoped aliases are only supported for user-defined networks")
    for text in filter(None, (request.ipv4, request.ipv6)):
        reasons += _check_address(network, text)
    if request.mac and not _MAC.fullmatch(request.mac):
        reasons.append(f"invalid MAC address: address {request.mac}: invalid MAC address")
    if request.mac and network.driver == IPVLAN:
        reasons.append("ipvlan interfaces do not support custom mac address assignment")
    name = request.driver_opts.get(OPTION_IFNAME)
    if name is not None and (not _INTERFACE_NAME.fullmatch(name) or name in {".", "..", "lo"}):
        reasons.append(f'invalid network interface name "{name}"')
    reasons += [
        f"invalid link-local IP address: {text}"
        for text in request.link_local
        if not _is_link_local(text)
    ]
    try:
        parse_endpoint_sysctls(request.driver_opts)
    except InvalidArgument as error:
        reasons.append(error.message)
    if reasons:
        raise InvalidArgument(
            f"invalid config for network {network.name}: invalid endpoint settings:\n"
            + "\n".join(reasons)
        )


def _check_address(network: LocalNetwork, text: str) -> list[str]:
    """Return the reasons why an endpoint can't request this IP address in the network.

    The address must be valid and in a subnet of a user-defined network; it may be in use.
    """
    try:
        address = parse_address(text)
    except ValueError:
        return [f"invalid IP address: {text}"]
    if not network.user_defined:
        return ["user-specified IP address is supported on user-defined networks only"]
    # if IPv6 is disabled, an IPv6 subnet is still stored and shown, and so is an address in it
    if not any(address in ip_network(pool.subnet) for pool in network.pools):
        return [f"no configured subnet contains IP address {text}"]
    return []


def _is_link_local(text: str) -> bool:
    try:
        return parse_address(text).is_link_local
    except ValueError:
        return False


def list_dns_names(
    network: LocalNetwork,
    container_id: str,
    container_name: str,
    aliases: Iterable[str],
    hostname: str,
) -> tuple[str, ...]:
    """Return all names that resolve to the container in `network`; none on the default bridge."""
    if not network.user_defined:
        return ()
    return list_container_names(container_id, container_name, aliases, hostname)


def list_container_names(
    container_id: str, container_name: str, aliases: Iterable[str], hostname: str
) -> tuple[str, ...]:
    """Return the container's DNS names, without repeats: name, aliases, short id, hostname."""
    names = [container_name, *aliases, shorten_id(container_id), hostname]
    return tuple({name: None for name in names if name})


def choose_interface_name(
    endpoints: Iterable[SandboxEndpoint], network: LocalNetwork, request: EndpointRequest
) -> str:
    """Return the requested interface name, or the lowest free one of eth0, eth1, ...

    A network option can replace the prefix "eth". Raises Conflict if the requested name is in use.
    """
    requested = request.driver_opts.get(OPTION_IFNAME)
    used = {endpoint.interface for endpoint in endpoints}
    if requested in used:
        raise Conflict(
            f"error renaming interface to {requested}: the container already has an interface with "
            "that name"
        )
    if requested:
        return requested
    prefix = network.options.get(OPTION_IFACE_PREFIX) or _INTERFACE_PREFIX
    index = 0
    while f"{prefix}{index}" in used:
        index += 1
    return f"{prefix}{index}"


def find_gateway_endpoint(endpoints: Iterable[SandboxEndpoint]) -> SandboxEndpoint | None:
    """Return the highest-ranked endpoint with external connectivity, or None."""
    return next(iter(_rank_gateways(endpoints)), None)


def choose_gateways(endpoints: Iterable[SandboxEndpoint]) -> dict[int, SandboxEndpoint]:
    """Return the endpoint that has the default route, by IP version.

    Versions for which no endpoint has a gateway are omitted.
    """
    ranked = _rank_gateways(endpoints)
    return {
        version: next(endpoint for endpoint in ranked if _get_gateway(endpoint, version))
        for version in (4, 6)
        if any(_get_gateway(endpoint, version) for endpoint in ranked)
    }


def list_default_routes(endpoints: Iterable[SandboxEndpoint]) -> dict[int, Route]:
    """Return interface and gateway of the default route, by IP version."""
    return {
        version: (endpoint.interface, _get_gateway(endpoint, version))
        for version, endpoint in choose_gateways(endpoints).items()
    }


def _rank_gateways(endpoints: Iterable[SandboxEndpoint]) -> list[SandboxEndpoint]:
    """Sort endpoints with egress as dockerd does: by priority, then dual-stack, then name.

    Within a priority, an endpoint without a gateway comes last: external names resolve, but packets
    have no route.
    """
    candidates = [
        (
            -endpoint.gw_priority,
            endpoint.is_external,
            -len(versions),
            endpoint.network_name,
            index,
            endpoint,
        )
        for index, endpoint in enumerate(endpoints)
        if (versions := [version for version in (4, 6) if _get_gateway(endpoint, version)])
        or endpoint.is_external
    ]
    return [candidate[-1] for candidate in sorted(candidates)]


def _get_gateway(endpoint: SandboxEndpoint, version: int) -> str:
    """Return the gateway: the unspecified address for a direct route, "" without egress."""
    if version == 4:
        return "0.0.0.0" if endpoint.direct and endpoint.ipv4 else endpoint.gateway
    return "::" if endpoint.direct and endpoint.ipv6 else endpoint.gateway6
