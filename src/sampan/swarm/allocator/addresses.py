"""IP address allocation in the cluster's networks.

Owners are task, service and node ids. Addresses are allocated round-robin to delay reuse, because
DNS records and connections may still point to a released address. The pools are rebuilt from the
stored objects.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import suppress
from ipaddress import IPv4Network, ip_interface, ip_network

from sampan.errors import Unavailable
from sampan.swarm.allocator.subnets import Subnet
from sampan.swarm.model import Network, Node, Object, Service, Task, TaskAttachment
from sampan.swarm.states import has_ended
from sampan.swarm.store.tables import Tables

CROWDED = 0.8
RESERVED = 3  # the network's own address, the gateway's and the last one


class AddressesExhausted(Unavailable):
    def __init__(self, network: Network) -> None:
        super().__init__(
            "could not find an available IP while allocating an address of network "
            f"{network.name} ({', '.join(network.subnets)})"
        )
        self.network_id = network.id


class _Pool:
    """The address pool of one network and IP version."""

    def __init__(self, network: Network, version: int) -> None:
        subnets = [
            subnet for subnet in map(ip_network, network.subnets) if subnet.version == version
        ]
        self.subnet = next(iter(subnets), None)
        self._owners: dict[int, str] = {}
        self._next = self._first = self._size = 0
        if self.subnet is None:
            return
        given = _find_range(network, self.subnet)
        self._first = max(int(self.subnet[0]) + 1, int(given[0]))
        self._size = max(0, min(int(self.subnet[-1]) - 1, int(given[-1])) - self._first + 1)
        for text in (*network.gateways, *_list_auxiliary(network)):
            if text and ip_interface(text).version == version:
                self.take(text, network.id)

    def take(self, text: str, owner: str) -> bool:
        """Reserve an address (maybe with a prefix length); return False if another owner has it."""
        number = int(ip_interface(text))
        if number in self._owners:
            return self._owners[number] == owner
        self._owners[number] = owner
        if number < self._first + self._size:
            self._next = max(self._next, number - self._first + 1)
        return True

    def give(self, owner: str) -> str | None:
        """Reserve the next free address and return it with its prefix length; None if full."""
        if self.subnet is None or len(self._owners) >= self.subnet.num_addresses - 2:
            return None
        for step in range(self._size):
            turn = (self._next + step) % self._size
            number = self._first + turn
            if number not in self._owners:
                self._owners[number] = owner
                self._next = (turn + 1) % self._size
                return f"{self.subnet[number - int(self.subnet[0])]}/{self.subnet.prefixlen}"
        return None

    def count(self) -> tuple[int, int]:
        """Return the used and free address counts. The first and last addresses count as used."""
        inside = sum(0 <= number - self._first < self._size for number in self._owners)
        return len(self._owners) + 2, min(self._size - inside, 2**64 - 1)

    def release(self, text: str, owner: str) -> None:
        number = int(ip_interface(text))
        if self._owners.get(number) == owner:
            del self._owners[number]


def _find_range(network: Network, subnet: Subnet) -> Subnet:
    """Return the part of the subnet that `--ip-range` asks for, or else all of it."""
    for config in (network.ipam.Config or ()) if network.ipam else ():
        with suppress(ValueError):  # no range, or an invalid range stored by an earlier version
            if (part := ip_network(config.IPRange, strict=False))[0] in subnet:
                return part
    return subnet


def _list_auxiliary(network: Network) -> Iterable[str]:
    """Yield the auxiliary addresses that the network's IPAM configuration reserves."""
    for config in (network.ipam.Config or ()) if network.ipam else ():
        yield from (config.AuxiliaryAddresses or {}).values()


def list_addresses(item: Object) -> Iterator[tuple[str, str]]:
    """Yield the network id and address of each address that a stored object holds."""
    places: tuple[TaskAttachment, ...] = ()
    if isinstance(item, Node):
        places = item.attachments
    elif isinstance(item, Task) and not has_ended(item.status.state):
        places = item.networks
    elif isinstance(item, Service) and item.endpoint:
        for vip in item.endpoint.virtual_ips:
            yield from ((vip.network_id, address) for address in (vip.addr, vip.addr6) if address)
    for place in places:
        for address in place.addresses:
            yield place.network_id, address


def _get_ip_version(address: str) -> int:
    return 6 if ":" in address else 4


class AddressPools:
    """The addresses in use in all networks."""

    def __init__(self) -> None:
        self._pools: dict[tuple[str, int], _Pool] = {}  # by network id and IP version
        self._held: dict[str, dict[tuple[str, str], None]] = {}

    def put_network(self, network: Network) -> None:
        """Create the network's pools, unless they exist or the network has no subnets yet."""
        if (network.id, 4) not in self._pools and network.subnets:
            for version in (4, 6):
                self._pools[network.id, version] = _Pool(network, version)

    def drop_network(self, network_id: str) -> None:
        for version in (4, 6):
            self._pools.pop((network_id, version), None)

    def hold(self, owner: str, network_id: str, address: str) -> bool:
        """Record an existing address. Return False if it has another owner or no pool."""
        pool = self._pools.get((network_id, _get_ip_version(address)))
        if pool is None or not pool.take(address, owner):
            return False
        self._held.setdefault(owner, {})[network_id, address] = None
        return True

    def give(self, owner: str, network: Network, version: int = 4) -> str:
        """Reserve a new address and return it with its prefix length. Raises AddressesExhausted."""
        pool = self._pools.get((network.id, version))
        address = pool.give(owner) if pool else None
        if address is None:
            raise AddressesExhausted(network)
        self._held.setdefault(owner, {})[network.id, address] = None
        return address

    def release(self, owner: str, *, but: Iterable[tuple[str, str]] = ()) -> list[str]:
        """Free the owner's addresses except `keep`; return the network id of each freed one."""
        kept = set(but)
        held = self._held.get(owner, {})
        freed = [place for place in held if place not in kept]
        for network_id, address in freed:
            del held[network_id, address]
            pool = self._pools.get((network_id, _get_ip_version(address)))
            if pool is not None:
                pool.release(address, owner)
        if not held:
            self._held.pop(owner, None)
        return [network_id for network_id, _ in freed]


def count_addresses(tables: Tables, network: Network) -> dict[str, tuple[int, int]]:
    """Return the numbers of used and of free addresses of a network, by subnet."""
    pools = {version: _Pool(network, version) for version in (4, 6)}
    for holder in tables.everything():
        for network_id, address in list_addresses(holder):
            if network_id == network.id:
                pools[_get_ip_version(address)].take(address, holder.id)
    return {str(pool.subnet): pool.count() for pool in pools.values() if pool.subnet}


def warn_of_crowded(tables: Tables) -> Iterator[str]:
    """Yield a warning for each network that has 80 % of its addresses in use."""
    holders = (*tables.all(Service), *tables.all(Node), *tables.all(Task))
    held = Counter(
        network_id
        for holder in holders
        for network_id, address in list_addresses(holder)
        if ":" not in address  # IPv4 only
    )
    for network in tables.all(Network):
        for subnet in map(ip_network, network.subnets):
            if not isinstance(subnet, IPv4Network):  # IPv6 subnets have 2**64 addresses
                continue
            size = max(0, subnet.num_addresses - RESERVED)
            if (used := min(held[network.id], size)) >= CROWDED * size:
                yield (
                    f"WARNING: Network {network.name} ({subnet}) has {used} of {size} addresses in "
                    "use: services and tasks that get none will wait"
                )
