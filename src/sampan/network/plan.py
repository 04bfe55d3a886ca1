"""Check a request for a new network, and choose the subnets and names that it leaves open. Pure."""

import secrets
from collections.abc import Mapping, Sequence
from ipaddress import IPv6Network, ip_address, ip_network

from msgspec.structs import replace

from sampan.errors import Denied, Internal, InvalidArgument, NotFound, Unavailable
from sampan.lib.ids import random_id, shorten_id
from sampan.network.bridge.parents import make_dummy_parent_name
from sampan.network.ipam import (
    AddressInUse,
    Net,
    SubnetAllocator,
    check_pool,
    choose_subnet,
    find_first_address,
    find_overlap,
)
from sampan.network.model import (
    BRIDGE,
    DRIVERS,
    IPVLAN,
    MACVLAN,
    OPTION_BRIDGE_NAME,
    OPTION_IPVLAN_FLAG,
    OPTION_IPVLAN_MODE,
    OPTION_MACVLAN_MODE,
    OPTION_PARENT,
    PREDEFINED,
    InvalidNetwork,
    LocalNetwork,
    NetworkSpec,
    Pool,
)
from sampan.network.options import check_options

_MAX_NAME_LENGTH = 255
_ULA_PREFIX_LENGTH = 48
_LINK_LOCAL = ip_network("fe80::/64")


def check_spec(spec: NetworkSpec) -> None:
    """Raise an error for a request that is invalid regardless of other networks.

    Checks the name, driver, IPAM driver, options and pools, and that an IP version is enabled.
    """
    check_name(spec.name)
    _check_driver(spec.driver)
    if spec.ipam_driver not in {"", "default"}:
        raise InvalidArgument(f'ipam driver "{spec.ipam_driver}" not found')
    if not spec.enable_ipv4 and not spec.enable_ipv6:
        raise InvalidArgument("IPv4 or IPv6 must be enabled")
    check_options(spec)
    check_pools(spec)


def check_name(name: str) -> None:
    """Validate a new network's name.

    Raises InvalidArgument if it is blank, too long, `container` or `container:...`, and Denied if
    it is predefined or "default".
    """
    if not name.strip():
        raise InvalidArgument("invalid network name: name is empty")
    if len(name) > _MAX_NAME_LENGTH:
        raise InvalidArgument(f"invalid network name: more than {_MAX_NAME_LENGTH} characters")
    if name.partition(":")[0] == "container":  # `--network` would mean a container's network
        raise InvalidArgument(f"invalid network name {name}: it is the name of a network mode")
    if name in {*PREDEFINED, "default"}:  # the mode "default" means one of them
        raise Denied(f"operation is not permitted on predefined {name} network ")


def _check_driver(driver: str) -> None:
    """Refuse any driver for a new local network but bridge, macvlan and ipvlan.

    Raises Unavailable for overlay, Denied for host and null, and NotFound for an unknown driver.
    """
    if driver == "overlay":
        raise Unavailable(
            'This node is not a swarm manager. Use "docker swarm init" or "docker swarm join"'
            " to connect this node to swarm and try again."
        )
    if driver not in DRIVERS:
        raise NotFound(f"could not find plugin {driver} in v1 plugin registry: plugin not found")
    if driver not in {BRIDGE, MACVLAN, IPVLAN}:
        raise Denied(f'only one instance of "{driver}" network is allowed')


def check_pools(spec: NetworkSpec) -> None:
    """Raise InvalidNetwork for invalid pools, Denied for two bridge subnets of one IP version."""
    reasons = []
    for pool in spec.pools:
        if pool.subnet or pool.gateway or pool.ip_range or pool.aux:
            reasons += check_pool(pool, ipv6=spec.enable_ipv6)
    if reasons:
        raise InvalidNetwork(reasons)
    versions = [ip_network(pool.subnet).version for pool in spec.pools if pool.subnet]
    if spec.driver == BRIDGE and spec.enable_ipv6:
        reasons = [reason for pool in spec.pools if (reason := _check_ipv6(pool))]
        if reasons:
            raise InvalidNetwork(reasons)
    if spec.driver == BRIDGE and len(versions) > len(set(versions)):
        raise Denied("bridge driver doesn't support multiple subnets")


def _check_ipv6(pool: Pool) -> str:
    """Return why a bridge can't have the pool's IPv6 subnet; "" if it can, or if it isn't IPv6.

    IPv4-mapped and multicast subnets are refused, as is any overlap with fe80::/64 except that
    subnet itself.
    """
    subnet = ip_network(pool.subnet) if pool.subnet else None
    if not isinstance(subnet, IPv6Network):
        return ""
    if subnet.network_address.ipv4_mapped:
        return f"'{subnet}' is not a valid IPv6 subnet"
    if subnet.is_multicast:
        return f"multicast subnet '{subnet}' is not allowed"
    if subnet != _LINK_LOCAL and subnet.overlaps(_LINK_LOCAL):
        return f"'{subnet}' clashes with the Link-Local prefix '{_LINK_LOCAL}'"
    return ""


def plan_network(
    spec: NetworkSpec,
    *,
    created_ns: int,
    network_subnets: Sequence[Net],
    host_subnets: Sequence[Net],
    default_pools: Sequence[tuple[str, int]],
    bridges: Mapping[str, str],
) -> LocalNetwork:
    """Validate a request and return the network's record, with a new id and complete pools.

    An enabled IP version without a subnet gets a free one. `bridges` maps existing bridge names to
    network ids. Raises Denied for a used bridge name or an overlap with another network (except for
    an isolated copy), NotFound if no subnet is free, and the errors of `check_spec`.
    """
    check_spec(spec)
    identifier = random_id()
    network = LocalNetwork(
        id=identifier,
        name=spec.name,
        driver=spec.driver,
        created_ns=created_ns,
        internal=spec.internal,
        attachable=spec.attachable,
        ingress=spec.ingress,
        enable_ipv4=spec.enable_ipv4,
        enable_ipv6=spec.enable_ipv6,
        options=spec.options,
        labels=spec.labels,
        ipam_driver=spec.ipam_driver or "default",
        ipam_options=spec.ipam_options,
        bridge_name=_choose_device(spec, identifier, bridges),
        config_from=spec.config_from,
    )
    used = [*network_subnets, *host_subnets]
    pools = [_normalise(pool, default_pools, used) for pool in spec.pools if pool.subnet]
    requested = replace(network, pools=tuple(pools))
    for pool in requested.enabled_pools:
        if find_overlap(ip_network(pool.subnet), network_subnets) and not network.is_isolated_copy:
            raise Denied("invalid pool request: Pool overlaps with other one on this address space")
    versions = {ip_network(pool.subnet).version for pool in requested.enabled_pools}
    pools = [
        _add_gateway(network, pool) if pool in requested.enabled_pools else pool
        for pool in requested.pools
    ]
    if spec.enable_ipv4 and 4 not in versions:
        free_subnet = choose_subnet(default_pools, used)
        pools.insert(0, _add_gateway(network, Pool(subnet=str(free_subnet))))
    if spec.enable_ipv6 and 6 not in versions:
        pools.append(_add_gateway(network, Pool(subnet=str(make_local_ipv6_subnet()))))
    return replace(network, pools=tuple(pools))


def _normalise(pool: Pool, default_pools: Sequence[tuple[str, int]], used: Sequence[Net]) -> Pool:
    """Return the pool with its subnet in canonical form.

    An unspecified subnet such as 0.0.0.0/24 or ::/64 becomes a free subnet of that size; raises
    NotFound if there is none.
    """
    subnet = ip_network(pool.subnet)
    if subnet.network_address.is_unspecified and subnet.version == 4:
        subnet = choose_subnet(default_pools, used, length=subnet.prefixlen)
    elif subnet.network_address.is_unspecified:
        subnet = make_local_ipv6_subnet(subnet.prefixlen or 64)
    return replace(pool, subnet=str(subnet))


def _add_gateway(network: LocalNetwork, pool: Pool) -> Pool:
    """Return the completed pool, with a default gateway only if the network needs one."""
    return complete_pool(
        pool, choose_gateway=network.needs_gateway(ip_network(pool.subnet).version)
    )


def _choose_device(spec: NetworkSpec, identifier: str, used: Mapping[str, str]) -> str:
    """Return the name of the network's bridge or parent.

    Raises Denied for a bridge in use. Without the option that names it, a bridge is `br-<short
    ID>`, and a parent is a dummy interface.
    """
    if spec.driver in {MACVLAN, IPVLAN}:
        return spec.options.get(OPTION_PARENT) or make_dummy_parent_name(
            spec.driver, shorten_id(identifier)
        )
    name = spec.options.get(OPTION_BRIDGE_NAME) or f"br-{shorten_id(identifier)}"
    if name in used:
        raise Denied(
            f"cannot create network {identifier} ({name}): conflicts with network "
            f"{used[name]} ({name}): networks have same bridge name"
        )
    return name


def can_share_parent(network: LocalNetwork, other: LocalNetwork) -> bool:
    """Return whether two networks can have the same parent interface.

    They need the same driver, ipvlan mode and ipvlan flag, and neither may use passthru.
    """
    if network.driver != other.driver:
        return False
    if network.driver == MACVLAN:
        return "passthru" not in {
            candidate.options.get(OPTION_MACVLAN_MODE) for candidate in (network, other)
        }
    modes = {
        (
            candidate.options.get(OPTION_IPVLAN_MODE) or "l2",
            candidate.options.get(OPTION_IPVLAN_FLAG),
        )
        for candidate in (network, other)
    }
    return len(modes) == 1


def complete_pool(pool: Pool, *, choose_gateway: bool = True) -> Pool:
    """Return the pool with its gateway: the requested one or, with `choose_gateway`, the first IP.

    Raises Internal if the gateway or an auxiliary address is reserved or used twice.
    """
    subnet = ip_network(pool.subnet)
    ip_range = ip_network(pool.ip_range) if pool.ip_range else None
    gateway = pool.gateway and str(ip_address(pool.gateway))
    if choose_gateway and not gateway:
        gateway = str(find_first_address(subnet, ip_range))
    addresses = SubnetAllocator(subnet)
    if gateway:
        _reserve(addresses, gateway, f"gateway ({gateway})")
    for name, address in pool.aux.items():
        _reserve(addresses, address, f"secondary ip address ({name}:{address})")
    return replace(pool, gateway=gateway)


def _reserve(addresses: SubnetAllocator, address: str, label: str) -> None:
    """Reserve the IP address; if it is in use, raise Internal, naming it `label`."""
    try:
        addresses.reserve(ip_address(address))
    except AddressInUse as error:
        raise Internal(f"failed to allocate {label}: {error.message}") from error


def make_local_ipv6_subnet(length: int = 64) -> Net:
    """Return the first subnet of a random unique local /48 (RFC 4193).

    Raises NotFound if `length` is below 48.
    """
    if length < _ULA_PREFIX_LENGTH:
        raise NotFound(
            "could not find an available, non-overlapping IPv6 address pool among the defaults to"
            " assign to the network"
        )
    return ip_network((b"\xfd" + secrets.token_bytes(5) + bytes(10), length))
