"""Publish container ports: host port reservations, NAT rules and conntrack cleanup.

Owned by the networking thread. A port is reserved before its rule is written and released after
its rule is gone; a published port keeps its reservation even while it has no target (its network
was disconnected).

A port published on all of the host's IPv4 addresses is published on all of the IPv6 ones too, if
the host has any. Relays (userland_proxy.py) carry what rules can't translate: clients on the host's
own ::1, link-local addresses, and IPv6 clients of a container without IPv6.

    NodeNetworking.publish      switches to the networking thread, and starts relays
    SandboxController.publish   chooses the container's and the host's address
    PortPublisher.publish       reserves the host's ports
    Firewall.add_ports          writes the rules
"""

import logging
import socket
from collections.abc import Collection, Sequence
from contextlib import ExitStack
from ipaddress import IPv6Address, ip_address
from pathlib import Path
from typing import NamedTuple

from msgspec import Struct, field
from msgspec.structs import replace

from sampan.errors import Unsupported
from sampan.lib.concurrency.cleanup import call_logging_errors
from sampan.lib.log import fields
from sampan.linux.net.conntrack import delete_udp_flows_to_ports
from sampan.network.model import PortRequest, PublishedPort
from sampan.network.ports.firewall import Firewall
from sampan.network.ports.portmap import (
    PortBindFailed,
    PortReservations,
    Reservation,
    format_host_ip,
    start_listening,
)
from sampan.network.ports.ruleset import IPV4, IPV6, PortRule

log = logging.getLogger(__name__)

_HOST_IPV6 = Path("/proc/thread-self/net/if_inet6")  # missing if the kernel has no IPv6
_LOOPBACK6 = "0" * 31 + "1 "
_RELAYED_PROTOCOLS = frozenset({"tcp", "udp"})
_EPHEMERAL_CHOICES = 1 << 16  # larger than any requested range


class PortTarget(NamedTuple):
    """The container addresses that ports forward to; "" for none."""

    ipv4: str = ""
    ipv6: str = ""

    def get_address_for(self, host_ip: str) -> str:
        """Return the container's address for packets to `host_ip`; "" if rules can't do it."""
        if ":" not in host_ip:
            return self.ipv4
        return "" if host_ip == IPV6.loopback else self.ipv6


class Publication(Struct):
    """The ports of one container, and the addresses that they forward to."""

    ports: list[tuple[Reservation, int]] = field(default_factory=list)  # with container port
    target: PortTarget = field(default_factory=PortTarget)

    def build_rules(self) -> list[PortRule]:
        """Return the firewall rules for the ports that have a target address and aren't relayed."""
        rules = []
        for reservation, container_port in self.ports:
            address = self.target.get_address_for(reservation.host_ip)
            if address and not reservation.relayed:
                rules.append(
                    PortRule(
                        reservation.proto,
                        reservation.host_ip,
                        reservation.port,
                        address,
                        container_port,
                    )
                )
        return rules

    def describe(self) -> tuple[PublishedPort, ...]:
        """Return one `PublishedPort` per reservation, that is, per host port and address."""
        return tuple(
            PublishedPort(reservation.proto, port, reservation.host_ip, reservation.port)
            for reservation, port in self.ports
        )


class PortPublisher:
    """The published ports of all containers; with `relay` they work without a firewall."""

    def __init__(
        self,
        firewall: Firewall,
        *,
        relay: bool = True,
        reservations: PortReservations | None = None,
    ) -> None:
        self._firewall = firewall
        self._relay = relay
        self._reservations = reservations or PortReservations()
        self._publications: dict[str, Publication] = {}

    def get_target(self, container_id: str) -> PortTarget:
        """Return the addresses that the container's ports forward to. Thread-safe."""
        publication = self._publications.get(container_id)
        return publication.target if publication else PortTarget()

    def choose_relay_target(self, container_id: str, family: socket.AddressFamily) -> str:
        """Return the container's address for a relay, or ""; IPv6 clients fall back to IPv4.

        May be called from any thread.
        """
        target = self.get_target(container_id)
        return target.ipv4 if family == socket.AF_INET else target.ipv6 or target.ipv4

    def publish(
        self,
        container_id: str,
        target: PortTarget,
        requests: Sequence[PortRequest],
        default_host_ip: str,
    ) -> tuple[PublishedPort, ...]:
        """Reserve host ports and write rules for all `requests`, or for none.

        Adds to the container's ports, and returns only the new ones, one per host address. Deletes
        tracked UDP flows to them. Raises PortAllocated, PortBindFailed, HostPortsExhausted or
        Unsupported.
        """
        has_ipv6 = has_host_ipv6()
        reserved: dict[int, list[Reservation]] = {}  # by request index
        with ExitStack() as undo:
            for index in sorted(
                range(len(requests)), key=lambda index: _count_choices(requests[index])
            ):
                addresses = choose_host_addresses(
                    requests[index], target, default_host_ip, has_ipv6=has_ipv6
                )
                addresses = self._select_reachable(requests[index].proto, addresses)
                reserved[index] = self._reservations.reserve(requests[index], addresses)
                if requests[index].relayed:
                    reserved[index] = [replace(entry, relayed=True) for entry in reserved[index]]
                for entry in reserved[index]:
                    undo.callback(self._reservations.release, entry)
            bindings = [
                (entry, request.container_port)
                for index, request in enumerate(requests)
                for entry in reserved[index]
            ]
            publication = Publication(bindings, target)
            if bindings:
                rules = publication.build_rules()
                undo.callback(
                    call_logging_errors, self._firewall.remove_ports, rules, what="undo ports"
                )
                self._firewall.add_ports(rules)
                self._switch_traffic(publication)
                self._publications.setdefault(
                    container_id, Publication([], target)
                ).ports += bindings
            undo.pop_all()
        return publication.describe()

    def transfer(
        self,
        source: str,
        successor: str,
        target: PortTarget,
        requests: Sequence[PortRequest],
        default_host_ip: str,
    ) -> tuple[PublishedPort, ...]:
        """Publish `requests` for `successor`, taking over the matching ports of `source`.

        Those ports switch in one transaction, and open connections keep their target. The other
        ports of `source` are withdrawn. Returns all of the successor's ports. Raises the errors of
        `publish`.
        """
        old = self._publications.get(source, Publication())
        remaining = list(old.ports)
        moved = Publication(target=target)
        missing = []
        for request in sorted(requests, key=_count_choices):
            addresses = choose_host_addresses(
                request, target, default_host_ip, has_ipv6=has_host_ipv6()
            )
            matches = [
                binding
                for binding in remaining
                if binding[0].host_ip in addresses and _matches_request(*binding, request)
            ]
            matches = [
                candidate for candidate in matches if candidate[0].port == matches[0][0].port
            ]
            remaining = [binding for binding in remaining if binding not in matches]
            moved.ports += [(reservation, request.container_port) for reservation, _ in matches]
            if not matches:
                missing.append(request)
        self.publish(successor, target, missing, default_host_ip)
        old.ports = remaining
        publication = self._publications.setdefault(successor, Publication(target=target))
        publication.ports += moved.ports
        self._firewall.add_ports(moved.build_rules())
        self._switch_traffic(moved)
        self.withdraw_ports(
            source, {(reservation.proto, reservation.port) for reservation, _ in remaining}
        )
        return publication.describe()

    def _select_reachable(self, proto: str, addresses: list[str]) -> list[str]:
        """Return the host addresses on which a rule or a relay can serve the protocol.

        Raises Unsupported if there are none.
        """
        reachable = [
            address
            for address in addresses
            if proto in _RELAYED_PROTOCOLS or self._firewall.has_rules_for(address)
        ]
        if not reachable:
            raise Unsupported(
                f"publishing {proto} needs kernel firewall rules, but iptables is off"
            )
        return reachable

    def restore(
        self, container_id: str, target: PortTarget, ports: Sequence[PublishedPort]
    ) -> None:
        """Adopt the ports published by a previous daemon, whose rules still work.

        A port that another program has bound meanwhile is logged, and kept without a socket.
        """
        bindings: list[tuple[Reservation, int]] = []
        for port in ports:
            request = PortRequest(port.proto, port.container_port, port.host_ip, port.host_port)
            try:
                entry = self._reservations.reserve(request, (port.host_ip,))[0]
            except PortBindFailed as failure:  # bound while the daemon was down; our rule wins
                log.warning(fields("port.not_reserved", reason=failure.message))
                entry = Reservation(port.proto, port.host_ip, port.host_port, None)
            bindings.append((entry, port.container_port))
        if bindings:
            self._publications[container_id] = Publication(bindings, target)
            self._firewall.restore_ports(self._publications[container_id].build_rules())
            self._set_reservation_targets(self._publications[container_id])

    def redirect(self, container_id: str, target: PortTarget) -> None:
        """Point the container's ports at `target`, which may be empty; revert on failure.

        Deletes their tracked UDP flows. Does nothing without ports, or if the target is unchanged.
        """
        publication = self._publications.get(container_id)
        if publication is None or publication.target == target:
            return
        previous = publication.target
        with ExitStack() as undo:
            undo.callback(
                call_logging_errors,
                self._retarget,
                publication,
                previous,
                what="undo a redirection",
            )
            self._retarget(publication, target)
            undo.pop_all()

    def _retarget(self, publication: Publication, target: PortTarget) -> None:
        """Redirect the published ports to a new target, and delete their tracked UDP flows."""
        old_rules = publication.build_rules()
        publication.target = target
        new_rules = publication.build_rules()
        replaced = {rule.key for rule in new_rules}
        self._firewall.add_ports(new_rules)
        self._firewall.remove_ports([rule for rule in old_rules if rule.key not in replaced])
        self._switch_traffic(publication)

    def _switch_traffic(self, publication: Publication) -> None:
        """Point the reservations at the publication's target, and delete tracked UDP flows."""
        self._set_reservation_targets(publication)
        self._delete_udp_flows(publication)

    def _set_reservation_targets(self, publication: Publication) -> None:
        """Set each reservation's forwarding target, which only a rootless engine uses."""
        ipv4, ipv6 = publication.target
        for reservation, port in publication.ports:
            self._reservations.set_target(
                reservation, (ipv6 or ipv4) if ":" in reservation.host_ip else ipv4, port
            )

    def withdraw_ports(self, container_id: str, ports: Collection[tuple[str, int]]) -> None:
        """Withdraw only these (protocol, host port) pairs of the container."""
        publication = self._publications.get(container_id)
        if publication is None:
            return
        removed = [port for port in publication.ports if (port[0].proto, port[0].port) in ports]
        publication.ports = [port for port in publication.ports if port not in removed]
        self._unpublish(Publication(removed, publication.target))

    def withdraw_address(self, container_id: str, host_ip: str) -> None:
        """Withdraw only the container's ports on this host address."""
        publication = self._publications.get(container_id, Publication())
        removed = [port for port in publication.ports if port[0].host_ip == host_ip]
        publication.ports = [port for port in publication.ports if port not in removed]
        self._unpublish(Publication(removed, publication.target))

    def withdraw(self, container_id: str) -> None:
        """Withdraw all of the container's published ports."""
        if publication := self._publications.pop(container_id, None):
            self._unpublish(publication)

    def _unpublish(self, publication: Publication) -> None:
        """Remove the ports' rules and UDP flows; release the reservations even if that fails."""
        try:
            self._firewall.remove_ports(publication.build_rules())
            self._delete_udp_flows(publication)
        finally:
            for reservation, _ in publication.ports:
                self._reservations.release(reservation)

    def _delete_udp_flows(self, publication: Publication) -> None:
        """Drop the tracked UDP flows to the ports, so that the current rules apply.

        Raises NetlinkError.
        """
        ports = [
            (reservation.port, ":" in reservation.host_ip)
            for reservation, _ in publication.ports
            if reservation.is_udp
        ]
        delete_udp_flows_to_ports({port for port, is_ipv6 in ports if not is_ipv6}, socket.AF_INET)
        delete_udp_flows_to_ports({port for port, is_ipv6 in ports if is_ipv6}, socket.AF_INET6)

    def open_relay_listeners(self, container_id: str) -> list[tuple[socket.socket, int]]:
        """Listen on the TCP and UDP ports that need a relay; skip ports without a bound socket.

        Returns pairs of a non-blocking duplicate of the socket and the container port.
        """
        publication = self._publications.get(container_id)
        listeners: list[tuple[socket.socket, int]] = []
        for reservation, container_port in publication.ports if publication else ():
            needs_relay = reservation.relayed or self._is_relayed(reservation.host_ip)
            if reservation.proto in _RELAYED_PROTOCOLS and reservation.bound_socket and needs_relay:
                start_listening(reservation.bound_socket)
                listener = reservation.bound_socket.dup()
                listener.setblocking(False)
                listeners.append((listener, container_port))
        return listeners

    def _is_relayed(self, host_ip: str) -> bool:
        """Return whether the host address gets a proxy: any IPv6 one, or all if rules are off.

        Without rules, the `relay` setting decides.
        """
        return ":" in host_ip if self._firewall.has_rules_for(IPV4.any) else self._relay

    def close(self) -> None:
        """Release all host port reservations; the rules remain."""
        for publication in self._publications.values():
            for reservation, _ in publication.ports:
                self._reservations.release(reservation)
        self._publications.clear()


def _matches_request(reservation: Reservation, container_port: int, request: PortRequest) -> bool:
    """Return whether a published port is the requested one, or was chosen for such a request.

    A fixed port needs only the same protocol and host port. For a range or any port, the container
    port must match too, unless the request `is_slot`.
    """
    if reservation.proto != request.proto:
        return False
    if request.host_port and not request.host_port_end > request.host_port:
        return reservation.port == request.host_port
    in_range = (
        not request.host_port or request.host_port <= reservation.port <= request.host_port_end
    )
    return in_range and (request.is_slot or container_port == request.container_port)


def _count_choices(request: PortRequest) -> int:
    """Return a sort key that serves narrow requests first: a range's width, 0 for a fixed port.

    A request for any port sorts last.
    """
    if not request.host_port:
        return _EPHEMERAL_CHOICES
    return max(request.host_port_end - request.host_port, 0)


def has_host_ipv6() -> bool:
    """Return whether the host has the IPv6 loopback address."""
    try:
        return _LOOPBACK6 in _HOST_IPV6.read_text()
    except OSError:
        return False


def choose_host_addresses(
    request: PortRequest, target: PortTarget, default: str, *, has_ipv6: bool = True
) -> list[str]:
    """Return the host addresses on which to publish a port.

    A default of 0.0.0.0 also publishes on `::` where IPv6 can be served, and only there if the
    container has no IPv4 address. Raises Unsupported if neither a rule nor a relay can reach the
    container from the requested address.
    """
    address = ip_address(request.host_ip or default)
    host_ip = str((address.ipv4_mapped or address) if isinstance(address, IPv6Address) else address)
    relayed = request.proto in _RELAYED_PROTOCOLS
    if not request.host_ip and host_ip == IPV4.any and has_ipv6 and (target.ipv6 or relayed):
        return [host_ip, IPV6.any] if target.ipv4 else [IPV6.any]
    if not target.get_address_for(host_ip):
        if ":" not in host_ip:
            raise Unsupported(f"publishing on {host_ip}: the container has no IPv4 address")
        if not relayed:
            raise Unsupported(
                f"publishing {request.proto} on {format_host_ip(host_ip)}:"
                " only TCP and UDP are relayed from there",
                hint="publish on 127.0.0.1, or on another address of the host",
            )
    return [host_ip]
