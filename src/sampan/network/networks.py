"""The networks that exist, in memory and as documents of kind "network".

Owned by the networking thread; other threads may read, since a change replaces the whole map. A
document is written before its bridge is created and deleted after the bridge. After a crash in
between, the daemon recreates the bridge, so a bridge is never orphaned.
"""

from collections.abc import Iterable
from functools import lru_cache
from ipaddress import ip_network
from typing import Protocol

import msgspec

from sampan.errors import Conflict
from sampan.network.ipam import Net
from sampan.network.model import LocalNetwork, NoSuchNetwork


class NetworkDocuments(Protocol):
    """The store of networks' documents; writes are durable when they return."""

    def put(self, key: str, body: bytes, /) -> None: ...
    def remove_many(self, keys: Iterable[str], /) -> None: ...
    def list_all(self) -> list[tuple[str, bytes]]: ...


@lru_cache(4096)
def _parse_subnet(text: str) -> Net:
    """Parse a subnet, cached because each new network is compared with all others."""
    return ip_network(text)


class NetworkTable:
    def __init__(self, documents: NetworkDocuments) -> None:
        self._documents = documents
        self._networks: dict[str, LocalNetwork] = {}

    def load(self) -> None:
        decoder = msgspec.json.Decoder(LocalNetwork)
        self._networks = {key: decoder.decode(body) for key, body in self._documents.list_all()}

    def all(self) -> list[LocalNetwork]:
        """Return all networks, oldest first."""
        return sorted(self._networks.values(), key=lambda network: network.created_ns)

    def list_with_devices(self) -> Iterable[LocalNetwork]:
        """Return the networks that have an interface in the kernel."""
        return [network for network in self.all() if network.has_interfaces]

    def find_by_name(self, name: str) -> LocalNetwork | None:
        return next((entry for entry in self._networks.values() if entry.name == name), None)

    def find(self, identifier: str) -> LocalNetwork | None:
        """Return the network with this full id, or None."""
        return self._networks.get(identifier)

    def get(self, identifier: str) -> LocalNetwork:
        """Return the network with this id, name or unique id prefix, tried in this order.

        Raises NoSuchNetwork, or Conflict if the prefix is ambiguous.
        """
        network = self._networks.get(identifier) or self.find_by_name(identifier)
        if network:
            return network
        matches = [entry for key, entry in self._networks.items() if key.startswith(identifier)]
        if not identifier or not matches:
            raise NoSuchNetwork(identifier)
        if len(matches) > 1:
            raise Conflict(
                f"network {identifier} is ambiguous ({len(matches)} matches found on ID prefix)"
            )
        return matches[0]

    def put(self, network: LocalNetwork) -> None:
        self._documents.put(network.id, msgspec.json.encode(network))
        self._networks = {**self._networks, network.id: network}

    def remove(self, network: LocalNetwork) -> None:
        self.remove_many([network])

    def remove_many(self, networks: Iterable[LocalNetwork]) -> None:
        """Delete the networks' documents in one transaction."""
        removed_ids = {network.id for network in networks}
        self._documents.remove_many(removed_ids)
        self._networks = {
            key: network for key, network in self._networks.items() if key not in removed_ids
        }

    def list_subnets(self, *, exclude_id: str = "") -> list[Net]:
        """Return the subnets in use by all networks except `exclude_id`.

        Config-only networks, isolated copies and disabled IP versions don't count.
        """
        return [
            _parse_subnet(pool.subnet)
            for network in self._networks.values()
            if network.id != exclude_id and not (network.config_only or network.is_isolated_copy)
            for pool in network.enabled_pools
        ]
