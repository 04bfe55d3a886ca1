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
from sampan.swarm.states import is_terminal_state
from sampan.swarm.store.tables import Tables

USAGE_WARNING_RATIO = 0.8
RESERVED_ADDRESSES = 3  # the network's own address, the gateway's and the last one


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
        """Use the first subnet of this IP version; reserve gateways and auxiliary addresses."""
        subnets = [
            subnet for subnet in map(ip_network, network.subnets) if subnet.version == version
        ]
        self.subnet = next(iter(subnets), None)
        self._owners: dict[int, str] = {}
        self._next = self._first = self._size = 0
        if self.subnet is None:
            return
        ip_range = _find_range(network, self.subnet)
        self._first = max(int(self.subnet[0]) + 1, int(ip_range[0]))
        self._size = max(0, min(int(self.subnet[-1]) - 1, int(ip_range[-1])) - self._first + 1)
        for address in (*network.gateways, *_list_auxiliary(network)):
            if address and ip_interface(address).version == version:
                self.reserve(address, network.id)

    def reserve(self, address: str, owner: str) -> bool:
        """Reserve an address (maybe with a prefix length); return False if another owner has it.

        Round-robin allocation then continues above it.
        """
        number = int(ip_interface(address))
        if number in self._owners:
            return self._owners[number] == owner
        self._owners[number] = owner
        if number < self._first + self._size:
            self._next = max(self._next, number - self._first + 1)
        return True

    def allocate(self, owner: str) -> str | None:
        """Reserve the next free address and return it with its prefix length; None if full."""
        if self.subnet is None or len(self._owners) >= self.subnet.num_addresses - 2:
            return None
        for step in range(self._size):
            offset = (self._next + step) % self._size
            number = self._first + offset
            if number not in self._owners:
                self._owners[number] = owner
                self._next = (offset + 1) % self._size
                return f"{self.subnet[number - int(self.subnet[0])]}/{self.subnet.prefixlen}"
        return None

    def count(self) -> tuple[int, int]:
        """Return the used and free address counts. The first and last addresses count as used."""
        used_in_range = sum(0 <= number - self._first < self._size for number in self._owners)
        return len(self._owners) + 2, min(self._size - used_in_range, 2**64 - 1)

    def release(self, address: str, owner: str) -> None:
        """Free the address, only if `owner` has it."""
        number = int(ip_interface(address))
        if self._owners.get(number) == owner:
            del self._owners[number]


def _find_range(network: Network, subnet: Subnet) -> Subnet:
    """Return the part of the subnet that `--ip-range` asks for, or else all of it."""
    for config in (network.ipam.Config or ()) if network.ipam else ():
        with suppress(ValueError):  # no range, or an invalid range stored by an earlier version
            if (ip_range := ip_network(config.IPRange, strict=False))[0] in subnet:
                return ip_range
    return subnet


def _list_auxiliary(network: Network) -> Iterable[str]:
    """Yield the auxiliary addresses that the network's IPAM configuration reserves."""
    for config in (network.ipam.Config or ()) if network.ipam else ():
        yield from (config.AuxiliaryAddresses or {}).values()


def list_addresses(item: Object) -> Iterator[tuple[str, str]]:
    """Yield the network id and address of each address that a node, task or service holds.

    A task in a terminal state holds none.
    """
    attachments: tuple[TaskAttachment, ...] = ()
    if isinstance(item, Node):
        attachments = item.attachments
    elif isinstance(item, Task) and not is_terminal_state(item.status.state):
        attachments = item.networks
    elif isinstance(item, Service) and item.endpoint:
        for vip in item.endpoint.virtual_ips:
            yield from ((vip.network_id, address) for address in (vip.addr, vip.addr6) if address)
    for attachment in attachments:
        for address in attachment.addresses:
            yield attachment.network_id, address


def _get_ip_version(address: str) -> int:
    return 6 if ":" in address else 4


class AddressPools:
    """The addresses in use in all networks."""

    def __init__(self) -> None:
        self._pools: dict[tuple[str, int], _Pool] = {}  # by network id and IP version
        self._by_owner: dict[str, dict[tuple[str, str], None]] = {}

    def put_network(self, network: Network) -> None:
        """Create the network's pools, unless they exist or the network has no subnets yet."""
        if (network.id, 4) not in self._pools and network.subnets:
            for version in (4, 6):
                self._pools[network.id, version] = _Pool(network, version)

    def remove_network(self, network_id: str) -> None:
        """Forget the network's IPv4 and IPv6 pools, if any."""
        for version in (4, 6):
            self._pools.pop((network_id, version), None)

    def reserve(self, owner: str, network_id: str, address: str) -> bool:
        """Record an existing address. Return False if it has another owner or no pool."""
        pool = self._pools.get((network_id, _get_ip_version(address)))
        if pool is None or not pool.reserve(address, owner):
            return False
        self._by_owner.setdefault(owner, {})[network_id, address] = None
        return True

    def allocate(self, owner: str, network: Network, version: int = 4) -> str:
        """Reserve a new address and return it with its prefix length. Raises AddressesExhausted."""
        pool = self._pools.get((network.id, version))
        address = pool.allocate(owner) if pool else None
        if address is None:
            raise AddressesExhausted(network)
        self._by_owner.setdefault(owner, {})[network.id, address] = None
        return address

    def release(self, owner: str, *, keep: Iterable[tuple[str, str]] = ()) -> list[str]:
        """Free the owner's addresses except `keep`; return the network id of each freed one."""
        keep_set = set(keep)
        owned = self._by_owner.get(owner, {})
        freed = [entry for entry in owned if entry not in keep_set]
        for network_id, address in freed:
            del owned[network_id, address]
            pool = self._pools.get((network_id, _get_ip_version(address)))
            if pool is not None:
                pool.release(address, owner)
        if not owned:
            self._by_owner.pop(owner, None)
        return [network_id for network_id, _ in freed]


def count_addresses(tables: Tables, network: Network) -> dict[str, tuple[int, int]]:
    """Return the numbers of used and of free addresses of a network, by subnet."""
    pools = {version: _Pool(network, version) for version in (4, 6)}
    for owner in tables.iter_objects():
        for network_id, address in list_addresses(owner):
            if network_id == network.id:
                pools[_get_ip_version(address)].reserve(address, owner.id)
    return {str(pool.subnet): pool.count() for pool in pools.values() if pool.subnet}


def list_address_warnings(tables: Tables) -> Iterator[str]:
    """Yield a warning for each IPv4 subnet that has at least 80% of its addresses in use."""
    owners = (*tables.all(Service), *tables.all(Node), *tables.all(Task))
    used_by_network = Counter(
        network_id
        for owner in owners
        for network_id, address in list_addresses(owner)
        if ":" not in address  # IPv4 only
    )
    for network in tables.all(Network):
        for subnet in map(ip_network, network.subnets):
            if not isinstance(subnet, IPv4Network):  # IPv6 subnets have 2**64 addresses
                continue
            size = max(0, subnet.num_addresses - RESERVED_ADDRESSES)
            if (used := min(used_by_network[network.id], size)) >= USAGE_WARNING_RATIO * size:
                yield (
                    f"WARNING: Network {network.name} ({subnet}) has {used} of {size} addresses in "
                    "use: services and tasks that get none will wait"
                )
