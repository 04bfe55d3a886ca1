"""Allocate addresses and subnets: pure bookkeeping, no system calls.

A `SubnetAllocator` allocates the lowest free address, as Docker does, with two differences. A
container gets its previous address back if it is free, because other programs cache DNS results.
Other containers get an address only two seconds after its release, unless the pool is otherwise
exhausted or they request it explicitly: the kernel deletes a removed sandbox's interface
asynchronously, and until then the interface still answers for the address.

`NetworkAddresses` has the pools of all networks, and belongs to the networking thread.
"""

import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network
from typing import NamedTuple

from sampan.errors import Denied, NotFound, Unavailable
from sampan.network.model import LocalNetwork, Pool, parse_address

Address = IPv4Address | IPv6Address
Net = IPv4Network | IPv6Network

REUSE_DELAY_S = 2.0

_MAX_COUNT = 2**64 - 1  # the largest count that API clients can decode


class AddressInUse(Denied):
    def __init__(self) -> None:
        super().__init__("Address already in use")


class PoolExhausted(Unavailable):
    def __init__(self, subnet: Net) -> None:
        super().__init__(
            f"no available IPv{subnet.version} addresses on this network's address pools: {subnet}"
        )


class _Release(NamedTuple):
    owner: str
    time_s: float


class SubnetAllocator:
    """The addresses of one subnet. `ip_range` restricts `allocate`, but not `reserve`."""

    def __init__(
        self,
        subnet: Net,
        *,
        ip_range: Net | None = None,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self.subnet = subnet
        self._clock = clock
        self._reserved = _list_reserved(subnet)
        allocatable = ip_range or subnet
        self._range = range(
            int(allocatable.network_address), int(allocatable.broadcast_address) + 1
        )
        self._used: set[int] = set()
        self._released: dict[int, _Release] = {}  # free addresses, the last released one last

    def allocate(self, owner: str = "") -> Address:
        """Allocate an address. Raises PoolExhausted.

        Prefers the address that `owner` released last, then the lowest one that has been free for
        REUSE_DELAY_S, then the least recently released one.
        """
        free = [number for number in self._released if number in self._range]
        for number in reversed(free):
            if owner and self._released[number].owner == owner:
                return self._mark_used(number)
        cutoff = self._clock() - REUSE_DELAY_S
        recently_released = {number for number in free if self._released[number].time_s > cutoff}
        for number in self._range:
            if not (
                number in self._used or number in recently_released or number in self._reserved
            ):
                return self._mark_used(number)
        if free:
            return self._mark_used(free[0])
        raise PoolExhausted(self.subnet)

    def _mark_used(self, number: int) -> Address:
        """Mark the address with this integer value as used, and return it."""
        self._used.add(number)
        self._released.pop(number, None)
        base = self.subnet.network_address
        return base + (number - int(base))

    def count_addresses(self) -> tuple[int, int]:
        """Return how many addresses are used or reserved, and how many of the range are free.

        The free count is capped at 2**64 - 1.
        """
        used = self._used | self._reserved
        size = self._range.stop - self._range.start  # may be too much for len()
        free = size - sum(number in self._range for number in used)
        return len(used), min(free, _MAX_COUNT)

    def reserve(self, address: Address) -> None:
        """Reserve a specific address. Raises AddressInUse."""
        number = int(address)
        if number in self._used or number in self._reserved:
            raise AddressInUse
        self._mark_used(number)

    def release(self, address: Address, owner: str = "") -> None:
        """Free the address, and prefer it for the next allocation by `owner`. Idempotent."""
        number = int(address)
        if number in self._used:
            self._used.discard(number)
            self._released[number] = _Release(owner, self._clock())


def _list_reserved(subnet: Net) -> set[int]:
    """Return the subnet's reserved addresses, as integers.

    These are IPv4's network and broadcast, except in a /31 (RFC 3021) or /32, and IPv6's first (RFC
    4291, 2.6.1), except in a /128.
    """
    first = int(subnet.network_address)
    last = int(subnet.broadcast_address)
    if subnet.version == 6:
        return {first} - {last}
    return {first, last} if last - first > 1 else set()


def find_overlap(subnet: Net, others: Iterable[Net]) -> Net | None:
    """Return the first of `others` that has the same IP version and overlaps `subnet`, or None."""
    overlapping = (
        other for other in others if other.version == subnet.version and subnet.overlaps(other)
    )
    return next(overlapping, None)


def choose_subnet(pools: Sequence[tuple[str, int]], used: Sequence[Net], *, length: int = 0) -> Net:
    """Return the first subnet of the pools (base, prefix length) that overlaps nothing taken.

    A nonzero `length` overrides the pools' prefix length, and pools too small for it are skipped.
    Raises NotFound if no subnet is free.
    """
    spans = sorted(map(_to_int_range, used))
    for base, default_length in pools:
        pool_subnet = ip_network(base)
        if 0 < length < pool_subnet.prefixlen:
            continue
        used_ranges = [span[1:] for span in spans if span[0] == pool_subnet.version]
        subnet = _find_first_gap(pool_subnet, length or default_length, used_ranges)
        if subnet is not None:
            return subnet
    raise NotFound(
        "could not find an available, non-overlapping IPv4 address pool among the defaults to"
        " assign to the network"
    )


def _to_int_range(subnet: Net) -> tuple[int, int, int]:
    """Return a subnet's version, first and last address as numbers, which are quick to compare."""
    first = int(subnet.network_address)
    return subnet.version, first, first + (1 << (subnet.max_prefixlen - subnet.prefixlen)) - 1


def _find_first_gap(pool_subnet: Net, length: int, used: Sequence[tuple[int, int]]) -> Net | None:
    """Return the first subnet of this length in the pool outside the sorted ranges `used`."""
    size = 1 << (pool_subnet.max_prefixlen - length)
    _, start, end = _to_int_range(pool_subnet)
    for first, last in used:
        if first >= start + size:
            break
        if last >= start:
            start = (last // size + 1) * size
    if start > end:
        return None
    return ip_network((start.to_bytes(pool_subnet.max_prefixlen // 8, "big"), length))


def find_first_address(subnet: Net, ip_range: Net | None) -> Address:
    """Return the first usable address of the range or subnet, which is the default gateway.

    Raises PoolExhausted if there is none.
    """
    return SubnetAllocator(subnet, ip_range=ip_range).allocate()


def parse_cidr(text: str) -> Net:
    """Parse a subnet in CIDR notation (`10.0.0.0/24`), not with a netmask.

    Host bits are cleared. Raises ValueError.
    """
    address, _, length = text.partition("/")
    if not (length.isascii() and length.isdecimal()):
        raise ValueError(f"no CIDR block: {text}")
    return ip_network((parse_address(address), int(length)), strict=False)


def check_pool(pool: Pool, *, ipv6: bool) -> list[str]:
    """Return all validation errors of a requested pool, worded as in Docker.

    Without `ipv6`, an IPv6 pool is unused and not validated further.
    """
    try:
        subnet = parse_cidr(pool.subnet)
    except ValueError:
        return [f"invalid subnet {pool.subnet}: invalid CIDR block notation"]
    if subnet.version == 6 and not ipv6:
        return []
    reasons = []
    if ip_address(pool.subnet.partition("/")[0]) != subnet.network_address:
        reasons.append(f"invalid subnet {pool.subnet}: it should be {subnet}")
    reasons += _check_range(pool.ip_range, subnet)
    reasons += _check_in_subnet("gateway", pool.gateway, subnet)
    for name, text in pool.aux.items():
        reasons += _check_in_subnet("auxiliary address", text, subnet, name=name)
    return reasons


def _check_range(text: str, subnet: Net) -> list[str]:
    """Return the reasons why `text` is not a valid IP range of the subnet; "" is valid."""
    if not text:
        return []
    try:
        block = parse_cidr(text)
    except ValueError:
        return [f"invalid ip-range {text}: invalid CIDR block notation"]
    if block.version != subnet.version:
        return [f"invalid ip-range {text}: parent subnet is an IPv{subnet.version} block"]
    if block.prefixlen < subnet.prefixlen:
        return [f"invalid ip-range {text}: CIDR block is bigger than its parent subnet {subnet}"]
    if ip_address(text.partition("/")[0]) != block.network_address:
        return [f"invalid ip-range {text}: it should be {block}"]
    if not block.subnet_of(subnet):  # type: ignore[arg-type]  # of one version, see above
        return [f"invalid ip-range {text}: parent subnet {subnet} doesn't contain ip-range"]
    return []


def _check_in_subnet(label: str, text: str, subnet: Net, *, name: str = "") -> list[str]:
    """Return the reasons why the address `text` isn't in the subnet; "" is valid.

    The message has `label`, followed by `name` or else the address.
    """
    if not text:
        return []
    label = f"{label} {name or text}"
    try:
        address = parse_address(text)
    except ValueError:
        return [f"invalid {label}: invalid address"]
    if address.version != subnet.version:
        return [f"invalid {label}: parent subnet is an IPv{subnet.version} block"]
    if address not in subnet:
        return [f"invalid {label}: parent subnet {subnet} doesn't contain this address"]
    return []


class NetworkAddresses:
    def __init__(self) -> None:
        self._pools: dict[str, list[SubnetAllocator]] = {}

    def add_network(self, network: LocalNetwork) -> None:
        """Create allocators for the network's new subnets; reserve gateway and aux addresses."""
        pools = self._pools.setdefault(network.id, [])
        existing = {pool.subnet for pool in pools}
        for spec in network.enabled_pools:
            subnet = ip_network(spec.subnet)
            if subnet in existing:
                continue
            ip_range = ip_network(spec.ip_range) if spec.ip_range else None
            pool = SubnetAllocator(subnet, ip_range=ip_range)
            for text in {spec.gateway, *spec.aux.values()} - {""}:
                pool.reserve(ip_address(text))
            pools.append(pool)

    def remove_network(self, network_id: str) -> None:
        """Forget the network's address pools."""
        self._pools.pop(network_id, None)

    def allocate(
        self, network_id: str, version: int, requested: str = "", *, owner: str = ""
    ) -> str:
        """Allocate the `requested` or a free address, and return it as "10.0.0.2/24".

        Returns "" if the network has no matching pool. A free address comes from the first pool of
        that IP version that is not full. Prefers the address that the container `owner` had last.
        Raises AddressInUse or PoolExhausted.
        """
        pools = [pool for pool in self._pools[network_id] if pool.subnet.version == version]
        for pool in pools:
            if requested and ip_address(requested) in pool.subnet:
                address = ip_address(requested)
                pool.reserve(address)
                return f"{address}/{pool.subnet.prefixlen}"
        if requested or not pools:
            return ""
        for pool in pools[:-1]:
            with suppress(PoolExhausted):
                return f"{pool.allocate(owner)}/{pool.subnet.prefixlen}"
        return f"{pools[-1].allocate(owner)}/{pools[-1].subnet.prefixlen}"

    def count_addresses(self, network_id: str) -> dict[str, tuple[int, int]]:
        """Return the numbers of used and of free addresses, by subnet."""
        return {
            str(pool.subnet): pool.count_addresses() for pool in self._pools.get(network_id, [])
        }

    def release(self, network_id: str, *addresses: str, owner: str = "") -> None:
        """Free addresses (without prefix length); `owner` gets them back if they stay free.

        Empty strings and addresses that are already free are ignored.
        """
        for text in filter(None, addresses):
            for pool in self._pools.get(network_id, []):
                if ip_address(text) in pool.subnet:
                    pool.release(ip_address(text), owner)
