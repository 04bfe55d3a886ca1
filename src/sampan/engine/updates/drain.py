"""Decide from its TCP connections when a replaced container has drained.

New connections go to the successor, but a proxy keeps sending requests on its existing connections.
Only the server can close those between two requests, which servers do on their stop signal. So the
signal is sent as soon as no connection has unfinished work. A session of another protocol looks the
same in the kernel's counters, and gets the full drain time unless HTTP requests are observed.

A label-based proxy on the host network needs a few seconds to learn the new address. Inside
containers, the previous address routes to the successor (network/permanent.py).
"""

import re
import time
from contextlib import AbstractContextManager
from math import inf
from pathlib import Path

from sampan.engine.updates.proxies import DomainConnections
from sampan.linux.namespaces import enter_netns_at
from sampan.linux.net.tap import TcpSegment, open_tap, read_segments
from sampan.linux.net.tcpdiag import TcpConnection, list_established

IDLE_S = 3.0  # time without traffic after a response, or without a new connection
PROXY_RELOAD_S = 5.0  # for a proxy that reads labels; Traefik alone delays changes by 2 s

_SOL_PACKET = 263
_IGNORE_OUTGOING = 23
_HTTP_REQUEST_START = re.compile(rb"(GET|HEAD|POST|PUT|PATCH|DELETE|OPTIONS) /")


class ConnectionWatch(AbstractContextManager["ConnectionWatch"]):
    """Tracks the connections to the `ports` of one sandbox.

    The constructor and `poll` block, and raise OSError. `has_event_subscribers` means that a client
    reads the engine's events and may be a proxy.
    """

    def __init__(
        self,
        sandbox: Path,
        ports: frozenset[int],
        domains: DomainConnections,
        *,
        has_event_subscribers: bool,
    ) -> None:
        self._domains = domains
        self._sandbox = sandbox
        self._ports = ports
        self._new_connections_until = time.monotonic() + PROXY_RELOAD_S * bool(
            has_event_subscribers and ports
        )
        # How long to wait for a gap between requests.
        self._quiet_deadline = time.monotonic() + 2 * PROXY_RELOAD_S
        # When a client's port last sent an HTTP request.
        self._last_request_at: dict[int, float] = {}
        self._first_seen: dict[bytes, TcpConnection] = {}
        self.open: list[TcpConnection] = []
        self._tap = open_tap(sandbox)
        self._tap.setsockopt(_SOL_PACKET, _IGNORE_OUTGOING, 1)

    def __exit__(self, *_: object) -> None:
        self._tap.close()

    def poll(self) -> None:
        """Process the captured packets, and refresh the `open` connections; ignore loopback."""
        for segment in read_segments(self._tap):
            if segment.interface != "lo":
                self._record_segment(segment)
        with enter_netns_at(self._sandbox):
            connections = list_established(include_transitional=True)
        self.open = [
            self._domains.mark_if_busy(connection)
            for connection in connections
            if connection.local_port in self._ports and not connection.remote.is_loopback
        ]
        self._first_seen = {
            connection.id: self._first_seen.get(connection.id, connection)
            for connection in self.open
        }

    def _record_segment(self, segment: TcpSegment) -> None:
        """Record the time of an HTTP request; for a new connection, delay the signal by IDLE_S."""
        if segment.is_syn and segment.destination_port in self._ports:
            self._new_connections_until = max(
                self._new_connections_until, time.monotonic() + IDLE_S
            )
        elif _HTTP_REQUEST_START.match(segment.payload_start):
            self._last_request_at[segment.source_port] = time.monotonic()

    def list_busy(self) -> list[TcpConnection]:
        """Return the connections that are neither idle nor just used for one more HTTP request."""
        cutoff = time.monotonic() - IDLE_S
        return [
            connection
            for connection in self.open
            if not connection.send_idle_s > IDLE_S
            and self._last_request_at.get(connection.remote_port, -inf) < cutoff
        ]

    def can_signal(self) -> bool:
        """Return whether the container can get its stop signal now.

        New connections must have ceased, and no connection may be active at this instant (waived
        after 10 s). Busy connections are accepted only if HTTP requests were seen and they have
        exchanged data since their first poll.
        """
        now = time.monotonic()
        is_quiet = now > self._quiet_deadline or all(
            connection.send_idle_s for connection in self.open
        )
        return (
            now > self._new_connections_until
            and is_quiet
            and all(
                self._last_request_at
                and connection.has_exchanged_data_since(self._first_seen[connection.id])
                for connection in self.list_busy()
            )
        )
