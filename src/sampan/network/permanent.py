"""Keep the address of a replaced container alive, as a virtual address of its successor.

Programs look a name up once and keep the address. So an endpoint that took over has its
predecessor's address as `virtual`: names resolve to it, and the rules that serve a swarm's services
(overlay/vips.py) route it to the real one in every sandbox of the network. When the container
exits, the address is released last under its name, so that its next run gets it as the real one.
Proxies that read labels use real addresses, so the direct predecessor's is kept too, as `former`.

Owned by the networking thread. Everything is derived from the endpoints. A marker file exists for
each network whose sandboxes may have rules, so that the next daemon can correct them.
"""

from collections.abc import Callable, Mapping
from contextlib import suppress

from sampan.network.ipam import AddressInUse, NetworkAddresses
from sampan.network.model import NetworkSettings, SandboxEndpoint
from sampan.network.overlay.model import OverlayService
from sampan.network.overlay.vips import Served, VirtualAddresses

_NO_VNI = 1 << 24  # the tables' numbers begin above those of overlay networks


class PermanentAddresses:
    """`list_endpoints` returns the endpoints of a network, by container id."""

    def __init__(
        self,
        settings: NetworkSettings,
        addresses: NetworkAddresses,
        list_endpoints: Callable[[str], Mapping[str, SandboxEndpoint]],
    ) -> None:
        self._root = settings.netns_root
        self._marks = self._root.with_name(f"{self._root.name}-permanent")
        self._addresses = addresses
        self._list_endpoints = list_endpoints
        self._rules = VirtualAddresses()
        self._held: dict[str, dict[str, str]] = {}  # by network: address -> container's name

    def resume(self) -> None:
        """Correct an earlier daemon's rules, once all containers are restored."""
        for mark in list(self._marks.glob("*")):
            self.open(mark.name)
            self.refresh(mark.name)

    def open(self, network_id: str) -> None:
        """Write the network's marker file and enable `refresh` until no virtual address is left."""
        self._marks.mkdir(exist_ok=True)
        (self._marks / network_id).touch()
        self._held.setdefault(network_id, {})

    def refresh(self, network_id: str) -> None:
        """Reconcile an enabled network's reservations and rules with its endpoints."""
        if network_id not in self._held:
            return
        ends = self._list_endpoints(network_id)
        held = self._reserve(network_id, ends)
        services = tuple(
            OverlayService(end.id, (), four, (end.ipv4,), six, (end.ipv6,))
            for end in ends.values()
            for four, six in ((end.virtual, end.virtual6), (end.former, end.former6))
            if four or six
        )
        paths = {  # a predecessor that still has the address keeps its traffic
            container_id: self._root / container_id
            for container_id, end in ends.items()
            if end.ipv4 not in held and end.ipv6 not in held
        }
        six = any(end.ipv6 for end in ends.values())
        served = Served(_NO_VNI + int(network_id[:12], 16), services, six, spares_open=True)
        self._rules.set(network_id, served, paths)
        if self._rules.late():
            self._rules.catch_up(network_id, paths)
        if not services:
            for container_id, path in paths.items():
                self._rules.leave(container_id, path, network_id)
            self._rules.drop(network_id)
            del self._held[network_id]
            (self._marks / network_id).unlink(missing_ok=True)

    def _reserve(self, network_id: str, ends: Mapping[str, SandboxEndpoint]) -> dict[str, str]:
        """Reserve and return the endpoints' virtual addresses, and release unused ones."""
        held = {
            address: end.container_name
            for end in ends.values()
            for address in filter(None, (end.former, end.former6, end.virtual, end.virtual6))
        }
        real = {address for end in ends.values() for address in (end.ipv4, end.ipv6)}
        for address, owner in self._held[network_id].items():
            if address not in held and address not in real:
                self._addresses.release(network_id, address, owner=owner)
        for address in held:
            with suppress(AddressInUse):  # already reserved, or still the predecessor's
                self._addresses.take(network_id, 6 if ":" in address else 4, address)
        self._held[network_id] = held
        return held

    def leave(self, container_id: str, network_id: str) -> None:
        """Remove the network's rules from a sandbox that has left it."""
        self._rules.leave(container_id, self._root / container_id, network_id)
        self.refresh(network_id)

    def forget(self, container_id: str) -> None:
        """Close the netfilter socket in a sandbox, before the sandbox is removed."""
        self._rules.forget(container_id)

    def close(self) -> None:
        self._rules.close()
