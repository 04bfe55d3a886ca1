"""Bake file functions for CIDR networks such as `10.0.0.0/8`."""

from ipaddress import IPv4Network, IPv6Network, ip_network


def compute_host(prefix: str, number: int) -> str:
    """Return address `number` of a network; a negative number counts from its end."""
    return str(_parse_network(prefix)[number])


def compute_netmask(prefix: str) -> str:
    """Return the dotted netmask of an IPv4 network in CIDR notation. Raises ValueError for IPv6."""
    network = _parse_network(prefix)
    if network.version != 4:
        raise ValueError("IPv6 has no netmasks")
    return str(network.netmask)


def compute_subnet(prefix: str, new_bits: int, number: int) -> str:
    """Return subnet `number` of a CIDR network whose prefix grows by `new_bits`.

    Raises ValueError if `number` does not fit in `new_bits`.
    """
    network = _parse_network(prefix)
    if not 0 <= number < 1 << new_bits:
        raise ValueError(f"{new_bits} bits are not enough for the number {number}")
    return _format_subnet(
        network, int(network.network_address), network.prefixlen + new_bits, number
    )


def list_subnets(prefix: str, *new_bits: int) -> list[str]:
    """Return consecutive subnets whose prefixes are longer by `new_bits`, each aligned.

    Raises ValueError if they do not fit in the network.
    """
    network = _parse_network(prefix)
    next_address = int(network.network_address)
    subnets = []
    for bits in new_bits:
        length = network.prefixlen + bits
        size = 1 << (network.max_prefixlen - length)
        next_address = -(-next_address // size) * size
        subnets.append(_format_subnet(network, next_address, length, 0))
        next_address += size
    if next_address > int(network.broadcast_address) + 1:
        raise ValueError(f"{prefix} is too small for these networks")
    return subnets


def _parse_network(prefix: str) -> IPv4Network | IPv6Network:
    return ip_network(prefix, strict=False)


def _format_subnet(network: IPv4Network | IPv6Network, start: int, length: int, number: int) -> str:
    """Return subnet `number` of prefix `length`, counted from the address `start`."""
    address = start + (number << (network.max_prefixlen - length))
    return str(type(network)((address, length)))
