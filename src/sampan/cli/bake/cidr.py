"""Functions of bake files on IP networks, as `10.0.0.0/8`."""

from __future__ import annotations

from ipaddress import ip_network

TYPE_CHECKING = False
if TYPE_CHECKING:
    from ipaddress import IPv4Network, IPv6Network


def find_host(prefix: str, number: int) -> str:
    """The address `number` of a network; a negative one counts from its end."""
    return str(_read(prefix)[number])


def find_mask(prefix: str) -> str:
    network = _read(prefix)
    if network.version != 4:
        raise ValueError("IPv6 has no netmasks")
    return str(network.netmask)


def find_subnet(prefix: str, more_bits: int, number: int) -> str:
    network = _read(prefix)
    if not 0 <= number < 1 << more_bits:
        raise ValueError(f"{more_bits} bits are too few for number {number}")
    return _place(network, int(network.network_address), network.prefixlen + more_bits, number)


def list_subnets(prefix: str, *more_bits: int) -> list[str]:
    """Networks of these sizes one behind the other, each at the next place where it can begin."""
    network = _read(prefix)
    free, found = int(network.network_address), []
    for bits in more_bits:
        length = network.prefixlen + bits
        size = 1 << (network.max_prefixlen - length)
        free = -(-free // size) * size
        found.append(_place(network, free, length, 0))
        free += size
    if free > int(network.broadcast_address) + 1:
        raise ValueError(f"{prefix} is too small for these networks")
    return found


def _read(prefix: str) -> IPv4Network | IPv6Network:
    return ip_network(prefix, strict=False)


def _place(network: IPv4Network | IPv6Network, start: int, length: int, number: int) -> str:
    address = start + (number << (network.max_prefixlen - length))
    return str(type(network)((address, length)))
