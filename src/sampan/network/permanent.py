"""Keep the address of a replaced container alive, as a virtual address of its successor.

Programs look a name up once and keep the address. So an endpoint that took over has its
predecessor's address as `virtual`: names resolve to it, and the rules that serve a swarm's services
(overlay/vips.py) route it to the real one in every sandbox of the network. When the container
exits, the address is released last under its name, so that its next run gets it as the real one.
Proxies that read labels use real addresses, so the previous container's real address is kept too,
in the field `previous_ipv4`.

Owned by the networking thread. Everything is derived from the endpoints. A marker file exists for
each network whose sandboxes may have rules, so that the next daemon can correct them.
"""

from collections.abc import Callable, Mapping
from contextlib import suppress

from sampan.network.ipam import AddressInUse, NetworkAddresses
from sampan.network.model import NetworkSettings, SandboxEndpoint
from sampan.network.overlay.model import OverlayService
from sampan.network.overlay.vips import NetworkVips, VirtualAddresses

_PSEUDO_VNI_BASE = 1 << 24  # the tables' numbers begin above those of overlay networks


class PermanentAddresses:
    """`list_endpoints` returns the endpoints of a network, by container id."""

    def __init__(
        self,
        settings: NetworkSettings,
        addresses: NetworkAddresses,
        list_endpoints: Callable[[str], Mapping[str, SandboxEndpoint]],
    ) -> None:
        self._root = settings.netns_root
        self._marker_dir = self._root.with_name(f"{self._root.name}-permanent")
        self._addresses = addresses
        self._list_endpoints = list_endpoints
        self._vips = VirtualAddresses()
        self._reserved: dict[str, dict[str, str]] = {}  # by network: address -> container's name

    def resume(self) -> None:
        """Correct an earlier daemon's rules, once all containers are restored."""
        for marker in list(self._marker_dir.glob("*")):
            self.enable(marker.name)
            self.refresh(marker.name)

    def enable(self, network_id: str) -> None:
        """Write the network's marker file and enable `refresh` until no virtual address is left."""
        self._marker_dir.mkdir(exist_ok=True)
        (self._marker_dir / network_id).touch()
        self._reserved.setdefault(network_id, {})

    def refresh(self, network_id: str) -> None:
        """Reconcile an enabled network's reservations and rules with its endpoints.

        When no virtual address is left, removes the rules and the marker file, which disables the
        network.
        """
        if network_id not in self._reserved:
            return
        endpoints = self._list_endpoints(network_id)
        reserved = self._reserve(network_id, endpoints)
        services = tuple(
            OverlayService(endpoint.id, (), ipv4, (endpoint.ipv4,), ipv6, (endpoint.ipv6,))
            for endpoint in endpoints.values()
            for ipv4, ipv6 in (
                (endpoint.virtual, endpoint.virtual6),
                (endpoint.previous_ipv4, endpoint.previous_ipv6),
            )
            if ipv4 or ipv6
        )
        paths = {  # a predecessor that still has the address keeps its traffic
            container_id: self._root / container_id
            for container_id, endpoint in endpoints.items()
            if endpoint.ipv4 not in reserved and endpoint.ipv6 not in reserved
        }
        ipv6 = any(endpoint.ipv6 for endpoint in endpoints.values())
        vips = NetworkVips(
            _PSEUDO_VNI_BASE + int(network_id[:12], 16), services, ipv6, keep_established=True
        )
        self._vips.update(network_id, vips, paths)
        if self._vips.list_deferred():
            self._vips.apply_deferred(network_id, paths)
        if not services:
            for container_id, path in paths.items():
                self._vips.leave(container_id, path, network_id)
            self._vips.forget_network(network_id)
            del self._reserved[network_id]
            (self._marker_dir / network_id).unlink(missing_ok=True)

    def _reserve(self, network_id: str, endpoints: Mapping[str, SandboxEndpoint]) -> dict[str, str]:
        """Reserve the endpoints' virtual and previous addresses; return their owners by address.

        Releases earlier reservations that are no longer virtual, previous or real addresses.
        """
        reserved = {
            address: endpoint.container_name
            for endpoint in endpoints.values()
            for address in filter(
                None,
                (
                    endpoint.previous_ipv4,
                    endpoint.previous_ipv6,
                    endpoint.virtual,
                    endpoint.virtual6,
                ),
            )
        }
        real = {
            address for endpoint in endpoints.values() for address in (endpoint.ipv4, endpoint.ipv6)
        }
        for address, owner in self._reserved[network_id].items():
            if address not in reserved and address not in real:
                self._addresses.release(network_id, address, owner=owner)
        for address in reserved:
            with suppress(AddressInUse):  # already reserved, or still the predecessor's
                self._addresses.allocate(network_id, 6 if ":" in address else 4, address)
        self._reserved[network_id] = reserved
        return reserved

    def leave(self, container_id: str, network_id: str) -> None:
        """Remove the network's rules from a sandbox that has left it, and refresh the network."""
        self._vips.leave(container_id, self._root / container_id, network_id)
        self.refresh(network_id)

    def forget(self, container_id: str) -> None:
        """Close the netfilter socket in a sandbox, before the sandbox is removed."""
        self._vips.forget_container(container_id)

    def close(self) -> None:
        self._vips.close()
