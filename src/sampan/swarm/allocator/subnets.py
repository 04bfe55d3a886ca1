"""Allocates subnets and VXLAN ids to overlay networks.

A network gets its requested subnets, or the first free subnet of the cluster's pools (by default
/20 subnets of 10.0.0.0/8; ingress gets 10.0.0.0/20). Subnets that contain a node's address are
skipped, because tasks could not reach that node's neighbors. The IPv6 subnet defaults to a unique
local prefix (RFC 4193), and the gateway to the first address.

VXLAN ids start at 4096 and are derived from the network id. The lowest free id could belong to a
just-removed network, whose devices remain on nodes while its tasks stop.
"""

import hashlib
import zlib
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from ipaddress import IPv4Network, IPv6Network, ip_network

from msgspec.structs import replace

from sampan.errors import InvalidArgument, Unavailable
from sampan.swarm.membership.addresses import split_address
from sampan.swarm.model import (
    DEFAULT_POOLS,
    DEFAULT_PREFIX_LENGTH,
    Cluster,
    Network,
    Node,
    generate_id,
)
from sampan.wire.networks import IPAMConfig, IPAMView

FIRST_VNI = 4096
LAST_VNI = 2**24 - 1
OVERLAY = "overlay"
INGRESS_NAME = "ingress"

Subnet = IPv4Network | IPv6Network


class PoolsExhausted(Unavailable):
    def __init__(self) -> None:
        super().__init__(
            "could not find an available, non-overlapping IPv4 address pool among "
            "the defaults to assign to the network"
        )


class SubnetOverlaps(InvalidArgument):
    def __init__(self, subnet: Subnet) -> None:
        super().__init__(
            f"invalid pool request: Pool overlaps with other one on this address space: {subnet}"
        )


def make_ingress_network() -> Network:
    """Return the routing mesh's network for a new cluster."""
    return Network(id=generate_id(), name=INGRESS_NAME, ingress=True, ipam=IPAMView())


def is_allocated(network: Network) -> bool:
    """Return whether the network has both a VXLAN id and subnets."""
    return bool(network.vni and network.subnets)


def needs_allocation(network: Network) -> bool:
    """Return whether this is an overlay network that has no subnet or VXLAN id yet."""
    return network.driver in {"", OVERLAY} and not is_allocated(network)


def allocate_network(
    network: Network,
    others: Iterable[Network],
    cluster: Cluster | None,
    nodes: Iterable[Node] = (),
) -> Network:
    """Return a copy of the network with subnets, gateways and a VXLAN id.

    Raises PoolsExhausted or SubnetOverlaps.
    """
    others = [other for other in others if other.id != network.id]
    used = [ip_network(text) for other in others for text in other.subnets]
    requested = [
        pool for pool in (network.ipam.Config or () if network.ipam else ()) if pool.Subnet
    ]
    pairs = [_check_requested(pool, used) for pool in requested]
    versions = {ip_network(subnet).version for subnet, _ in pairs}
    if 4 not in versions:
        subnet = _find_free_subnet(cluster, [*used, *_list_hosts(nodes)])
        pairs.insert(0, (str(subnet), f"{subnet[1]}"))
    if network.ipv6 and not network.ingress and 6 not in versions:
        local = _derive_local_subnet(network.id)
        pairs.append((str(local), f"{local[1]}"))
    return replace(
        network,
        vni=network.vni or choose_vni(network.id, (other.vni for other in others)),
        subnets=tuple(subnet for subnet, _ in pairs),
        gateways=tuple(gateway for _, gateway in pairs),
    )


def has_ipv6(network: Network) -> bool:
    """Return whether tasks get IPv6 addresses in the network; in ingress they never do."""
    return network.ipv6 and not network.ingress and any(":" in subnet for subnet in network.subnets)


def _derive_local_subnet(network_id: str) -> IPv6Network:
    """Derive a unique local IPv6 /64 from a hash of the network's id."""
    digest = hashlib.sha256(network_id.encode()).digest()[:7]
    return IPv6Network((b"\xfd" + digest + bytes(8), 64))


def choose_vni(network_id: str, used_vnis: Iterable[int]) -> int:
    """Return an unused VXLAN id that is derived from the network's id."""
    used = set(used_vnis)
    count = LAST_VNI + 1 - FIRST_VNI
    first = zlib.crc32(network_id.encode())
    candidates = (FIRST_VNI + (first + step) % count for step in range(count))
    return next(vni for vni in candidates if vni not in used)


def _list_hosts(nodes: Iterable[Node]) -> Iterator[Subnet]:
    """Yield the nodes' own addresses as subnets of one address."""
    for node in nodes:
        for text in (node.status.addr, node.manager.addr if node.manager else ""):
            with suppress(ValueError):  # a name, or not known yet
                yield ip_network(split_address(text)[0])


def _check_requested(requested: IPAMConfig, used: Sequence[Subnet]) -> tuple[str, str]:
    """Return the requested subnet and its gateway, by default the first address.

    Raises SubnetOverlaps if the subnet overlaps any in `used`.
    """
    subnet = ip_network(requested.Subnet, strict=False)
    if any(map(subnet.overlaps, used)):
        raise SubnetOverlaps(subnet)
    return str(subnet), requested.Gateway or str(subnet.network_address + 1)


def _find_free_subnet(cluster: Cluster | None, used: Sequence[Subnet]) -> Subnet:
    """Return the first free subnet of the cluster's address pools, or raise PoolsExhausted."""
    size = cluster.prefix_length if cluster else DEFAULT_PREFIX_LENGTH
    for text in cluster.address_pools if cluster else DEFAULT_POOLS:
        pool = ip_network(text, strict=False)
        for candidate in pool.subnets(new_prefix=max(size, pool.prefixlen)):
            if not any(candidate.overlaps(other) for other in used if other.version == 4):
                return candidate
    raise PoolsExhausted
