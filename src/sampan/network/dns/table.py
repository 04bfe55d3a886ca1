"""The names and addresses of endpoints by network, from which DNS queries are answered.

Written by the networking thread, read by the event loop: readers see a network's table before or
after a change, never half of it, because a change replaces the table. Names are case-insensitive.
Several endpoints may share a name (an alias); all their addresses are answered.
"""

from collections.abc import Iterable, Mapping
from types import MappingProxyType

from msgspec import Struct, field

from sampan.network.model import SandboxEndpoint

_Table = Mapping[str, tuple[SandboxEndpoint, ...]]
_EMPTY: _Table = MappingProxyType({})

# Docker Desktop's names for the host; with dockerd on Linux they need --add-host
HOST_NAMES = ("host.docker.internal", "gateway.docker.internal")


class DnsView(Struct, frozen=True):
    """One sandbox's view of names: its networks (id -> name) in order, its links, and the host."""

    networks: Mapping[str, str] = field(default_factory=dict)
    links: Mapping[tuple[str, str], str] = field(default_factory=dict)  # (network, alias) -> name
    forwards: bool = True  # connected to a network with egress
    hosts: Mapping[str, tuple[str, ...]] = field(default_factory=dict)  # name -> addresses


class NameTable:
    """The names and addresses of all endpoints in networks that resolve names."""

    def __init__(self) -> None:
        self._names: dict[str, _Table] = {}
        self._addresses: dict[str, Mapping[str, SandboxEndpoint]] = {}
        self._endpoints: dict[str, SandboxEndpoint] = {}  # by id, as they were added
        self._swarm: dict[str, tuple[_Table, Mapping[str, SandboxEndpoint]]] = {}

    def add(self, endpoint: SandboxEndpoint) -> None:
        """Register the endpoint's names and addresses, replacing earlier ones of the same id."""
        names, addresses = self._copy_without(endpoint)
        for name in _list_names(endpoint):
            names[name] = (*names.get(name, ()), endpoint)
        addresses |= {address: endpoint for address in (endpoint.ipv4, endpoint.ipv6) if address}
        self._endpoints[endpoint.id] = endpoint
        self._publish(endpoint.network_id, names, addresses)

    def remove(self, endpoint: SandboxEndpoint) -> None:
        """Unregister the names and addresses that were added under the endpoint's id, if any."""
        names, addresses = self._copy_without(endpoint)
        self._endpoints.pop(endpoint.id, None)
        self._publish(endpoint.network_id, names, addresses)

    def _copy_without(
        self, endpoint: SandboxEndpoint
    ) -> tuple[dict[str, tuple[SandboxEndpoint, ...]], dict[str, SandboxEndpoint]]:
        """Return copies of the network's names and addresses, without those of this endpoint."""
        names = dict(self._names.get(endpoint.network_id, _EMPTY))
        addresses = dict(self._addresses.get(endpoint.network_id, {}))
        previous = self._endpoints.get(endpoint.id)
        if previous is not None:
            for name in _list_names(previous):
                names[name] = tuple(entry for entry in names[name] if entry.id != endpoint.id)
                if not names[name]:
                    del names[name]
            for address in (previous.ipv4, previous.ipv6):
                if addresses.get(address) is previous:  # otherwise another endpoint has it by now
                    del addresses[address]
        return names, addresses

    def _publish(
        self, network: str, names: _Table, addresses: Mapping[str, SandboxEndpoint]
    ) -> None:
        """Replace the network's tables of names and addresses, or drop them if both are empty."""
        if names or addresses:
            self._names[network] = names
            self._addresses[network] = addresses
        else:
            self._names.pop(network, None)
            self._addresses.pop(network, None)

    def set_swarm_names(
        self, network: str, names: _Table, addresses: Mapping[str, SandboxEndpoint]
    ) -> None:
        """Set a network's swarm names and addresses, which take precedence over local ones."""
        self._swarm[network] = names, addresses

    def drop_swarm_names(self, network: str) -> None:
        self._swarm.pop(network, None)

    def _find(self, network: str, name: str) -> tuple[SandboxEndpoint, ...] | None:
        """Return the endpoints with this lowercase name, preferring the swarm's, or None."""
        swarm_names, _ = self._swarm.get(network, (_EMPTY, {}))
        return swarm_names.get(name) or self._names.get(network, _EMPTY).get(name)

    def resolve(self, view: DnsView, name: str) -> tuple[SandboxEndpoint, ...]:
        """Return the endpoints that a sandbox knows as `name` or `name.network`, or ().

        Link aliases are followed. Only the view's first network with a match is used.
        """
        query = name.rstrip(".").lower()
        for network, network_name in view.networks.items():
            target = view.links.get((network, query), query)
            matches = self._find(network, target)
            if matches is None:
                matches = self._find(network, target.removesuffix(f".{network_name.lower()}"))
            if matches:
                return matches
        return ()

    def resolve_reverse(self, view: DnsView, address: str) -> str:
        """Return `name.network` of the endpoint that has `address`, or ""."""
        for network, network_name in view.networks.items():
            _, swarm_addresses = self._swarm.get(network, (_EMPTY, {}))
            entry = swarm_addresses.get(address) or self._addresses.get(network, {}).get(address)
            if entry and entry.dns_names:
                return f"{entry.dns_names[0]}.{network_name}"
        return ""


def _list_names(endpoint: SandboxEndpoint) -> Iterable[str]:
    """Return the endpoint's DNS names in lower case, each once."""
    return dict.fromkeys(name.lower() for name in endpoint.dns_names)
