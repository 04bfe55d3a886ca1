"""Observe whether a starting container talks to other containers over TCP.

A database in use writes all the time. Its writes show that a new version is migrating only if that
version is in contact with another container.
"""

import socket
import time
from collections.abc import Iterable
from contextlib import AbstractContextManager
from ipaddress import ip_address
from math import inf
from pathlib import Path

from sampan.engine.containers.record import Container
from sampan.linux.namespaces import enter_netns_at
from sampan.linux.net.listeners import list_tcp_listeners
from sampan.linux.net.tap import open_tap, read_segments
from sampan.linux.net.tcpdiag import list_established


class PeerTraffic(AbstractContextManager["PeerTraffic"]):
    """The traffic of one container, from the first `poll` onward."""

    def __init__(self) -> None:
        self._tap: socket.socket | None = None
        self._tapped_pid = 0
        self._last_contact = -inf

    def __exit__(self, *_: object) -> None:
        self._close_tap()

    def _close_tap(self) -> None:
        if self._tap:
            self._tap.close()
            self._tap = None

    def poll(self, container: Container, containers: Iterable[Container]) -> None:
        """Look for connections and data. Blocks.

        Traffic that can't be observed, as in a shared network namespace, counts as contact, so that
        no migration is cut short.
        """
        others = [other for other in containers if other.id != container.id]
        is_shared = not container.sandbox or any(
            other.host.NetworkMode == f"container:{container.id}" for other in others
        )
        try:
            has_contact = is_shared or self._has_contact(container, _list_addresses(others))
        except OSError:
            has_contact = True
        if has_contact:
            self._last_contact = time.monotonic()

    def has_contact_within(self, span_s: float) -> bool:
        return time.monotonic() - self._last_contact < span_s

    def _has_contact(self, container: Container, peers: set[bytes]) -> bool:
        if self._tap is None or self._tapped_pid != container.state.pid:
            self._close_tap()
            self._tap = open_tap(Path(container.sandbox))
            self._tapped_pid = container.state.pid
        segments = list(read_segments(self._tap))
        if any(
            segment.payload_bytes and peers.intersection(segment.addresses) for segment in segments
        ):
            return True
        with enter_netns_at(Path(container.sandbox)):
            return any(connection.remote.packed in peers for connection in list_established())


def _list_addresses(containers: Iterable[Container]) -> set[bytes]:
    """Return the containers' packed addresses, and the gateways that have their published ports."""
    addresses: set[str] = set()
    for container in containers:
        for membership in container.networks.values():
            if endpoint := membership.endpoint:
                addresses |= {endpoint.ipv4, endpoint.ipv6, endpoint.virtual, endpoint.virtual6}
                addresses |= {endpoint.gateway, endpoint.gateway6}
    return {ip_address(address).packed for address in addresses if address}


def has_outgoing_connection(container: Container) -> bool:
    """Return whether a running container is connected to a server, or may be. Blocks."""
    served = {listener.port for listener in list_tcp_listeners(container.state.pid)}
    try:
        with enter_netns_at(Path(f"/proc/{container.state.pid}/ns/net")):
            connections = list_established()
    except OSError:
        return True
    # A probe or a health check connects to one of the container's own ports.
    return any(
        served.isdisjoint((connection.local_port, connection.remote_port))
        for connection in connections
    )
