"""Let the HTTP requests in progress finish, before a stop-first update sends the stop signal.

The requests began before the update did, so only the kernel's counters and later packets show what
a connection carries:

    the client sent last                        a request waits for its response, or is an upload
    the server sent within `STREAM_GAP_S`       a response may still be streaming
    the client sends again after an answer      finished: keep-alive, or another protocol
    a packet is exactly one WebSocket frame     a WebSocket

Without the keep-alive label, a domain's proxy opens a connection for each request. There, a client
that sent last although the server has answered is a WebSocket too.
"""

import asyncio
import logging
import time
from collections.abc import Collection
from contextlib import AbstractContextManager
from pathlib import Path

from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.containers.run.dependencies import find_network_owner
from sampan.engine.domains.replicas import has_listener
from sampan.engine.updates.gate import UpdateGate, has_own_network
from sampan.engine.updates.proxies import DomainConnections
from sampan.lib.log import fields
from sampan.linux.namespaces import enter_netns_at
from sampan.linux.net.listeners import list_tcp_listeners
from sampan.linux.net.tap import open_tap, read_segments
from sampan.linux.net.tcpdiag import TcpConnection, list_established
from sampan.network.model import HOST

log = logging.getLogger(__name__)

MAX_WAIT_S = 15.0  # new requests wait meanwhile
STREAM_GAP_S = 2.0
_POLL_INTERVAL_S = 0.1
_MIN_REQUEST_BYTES = len(b"GET / HTTP/1.0\r\n\r\n")
_CONTINUE_BYTES = len(b"HTTP/1.1 100 Continue\r\n\r\n")
# text, binary, ping, pong; two compressed.
_WEBSOCKET_FIRST_BYTES = frozenset(b"\x81\x82\x89\x8a\xc1\xc2")


def may_carry_request(connection: TcpConnection, *, is_proxied: bool) -> bool:
    """Return whether a connection's counters fit an HTTP request in progress.

    It must have received a whole request line and been active in the last 2 s. A proxied connection
    that awaits a response counts if at most "100 Continue" was sent.
    """
    if connection.received_bytes < _MIN_REQUEST_BYTES:
        return False
    if is_proxied and connection.is_response_due:
        return connection.sent_bytes <= _CONTINUE_BYTES
    return connection.send_idle_s < STREAM_GAP_S


def has_client_resumed(previous: TcpConnection, current: TcpConnection) -> bool:
    """Return whether the client has sent data after a response, between two polls. Pure."""
    if current.received_bytes == previous.received_bytes or current.sent_bytes <= _CONTINUE_BYTES:
        return False
    was_answered = previous.sent_bytes > _CONTINUE_BYTES and not previous.is_response_due
    return was_answered or (current.sent_bytes > previous.sent_bytes and current.is_response_due)


def is_websocket_frame(start: bytes, size_bytes: int) -> bool:
    """Return whether a payload of this size and beginning is one whole frame (RFC 6455). Pure."""
    if len(start) < 2 or start[0] not in _WEBSOCKET_FIRST_BYTES:
        return False
    mask_bytes = 4 if start[1] & 0x80 else 0
    length = start[1] & 0x7F
    if length == 126:  # the length follows in two bytes
        return size_bytes == 4 + mask_bytes + int.from_bytes(start[2:4])
    return size_bytes == 2 + mask_bytes + length


class RequestWatch(AbstractContextManager["RequestWatch"]):
    """The connections to a container's `ports`. Creation and `count` block, and raise OSError."""

    def __init__(
        self, container: Container, ports: Collection[int], domains: DomainConnections
    ) -> None:
        self._netns = Path(f"/proc/{container.state.pid}/ns/net")
        self._ports = ports
        self._is_on_host = container.host.NetworkMode == HOST
        self._domains = domains
        self._previous: dict[bytes, TcpConnection] = {}
        self._finished: set[tuple[int, int]] = set()  # the container's port, and the client's
        self._tap = open_tap(self._netns)

    def __exit__(self, *_: object) -> None:
        self._tap.close()

    def count(self) -> int:
        """Return the number of requests in progress.

        WebSockets, and connections whose client has sent again after a response, never count again.
        """
        self._record_websockets()
        with enter_netns_at(self._netns):
            connections = list(filter(self._is_client, list_established(include_transitional=True)))
        running = 0
        for connection in connections:
            ports = (connection.local_port, connection.remote_port)
            if has_client_resumed(self._previous.get(connection.id, connection), connection):
                self._finished.add(ports)
            is_proxied = self._domains.is_single_use(connection)
            resolved = self._domains.mark_if_busy(connection)
            if ports not in self._finished and may_carry_request(resolved, is_proxied=is_proxied):
                running += 1
        self._previous = {connection.id: connection for connection in connections}
        return running

    def _is_client(self, connection: TcpConnection) -> bool:
        """Return whether a connection is to a watched port; loopback counts on the host only."""
        is_internal = connection.remote.is_loopback and not self._is_on_host
        return connection.local_port in self._ports and not is_internal

    def _record_websockets(self) -> None:
        """Mark the connections on which a WebSocket frame was captured as finished."""
        for segment in read_segments(self._tap):
            if is_websocket_frame(segment.payload_start, segment.payload_bytes):
                self._finished.add((segment.source_port, segment.destination_port))
                self._finished.add((segment.destination_port, segment.source_port))


class RunningRequests(ContainerOperation, kw_only=True):
    gate: UpdateGate

    async def finish(self, old: Container, drain_s: float) -> None:
        """Hold new requests to a container that is about to stop, and wait for the running ones.

        Waits up to `drain_s`, at most 15 s; a timeout or an OSError is only logged. Does nothing
        unless the container runs and `drain_s` is set. The gate may be closed afterwards: open it
        if the container isn't stopped after all.
        """
        old = self.registry.get(old.id)
        if old.state.status != "running" or not drain_s:
            return
        await self.live.notify_stopping(old.id)
        domains = DomainConnections(find_network_owner(old, self.registry.find) or old)
        await self.await_finished(old, domains, drain_s, closes_gate=True)

    async def await_finished(
        self,
        old: Container,
        domains: DomainConnections,
        drain_s: float,
        *,
        closes_gate: bool = False,
    ) -> None:
        """Wait up to `drain_s`, at most 15 s, until the container has no request in progress."""
        deadline = time.monotonic() + min(drain_s, MAX_WAIT_S)
        try:
            with await self.workers.run(_watch_requests, old, domains) as watch:
                running = await self.workers.run(watch.count)
                if running and closes_gate:
                    await self.gate.close(old)
                while running and time.monotonic() < deadline:
                    await asyncio.sleep(_POLL_INTERVAL_S)
                    running = await self.workers.run(watch.count)
                if running:
                    log.warning(fields("update.requests_unfinished", id=old.id, count=running))
        except OSError as error:  # it has just exited, or the kernel has no packet sockets
            log.info(fields("update.connections_not_watched", id=old.id, why=error))


def _watch_requests(container: Container, domains: DomainConnections) -> RequestWatch:
    """Watch the container's listening ports; in a shared network, only its own. Blocks."""
    ports = {listener.port for listener in list_tcp_listeners(container.state.pid)}
    if not has_own_network(container):
        ports = {port for port in ports if has_listener(container, port)}
    return RequestWatch(container, ports, domains)
