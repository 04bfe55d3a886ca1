"""Find a site's open WebSockets and event streams, which Caddy logs only when they close.

Without the keep-alive label, Caddy closes its connection to a container after each response. A
connection that has been answered and is still open at the next poll therefore serves a visitor.
"""

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from sampan.engine.containers.record import Container
from sampan.engine.updates.proxies import DomainConnections
from sampan.lib.concurrency.workers import Workers
from sampan.linux.namespaces import enter_netns_at
from sampan.linux.net.tcpdiag import list_established

_CONTINUE_BYTES = len(b"HTTP/1.1 100 Continue\r\n\r\n")


async def list_answered_connections(
    containers: Sequence[Container], port: int, workers: Workers
) -> set[bytes]:
    """Return the socket IDs of Caddy's open connections on which a container has responded."""
    socket_ids: set[bytes] = set()
    for container in containers:
        with suppress(OSError):  # no evidence: it has exited, or the kernel has no sock_diag
            socket_ids |= await workers.run(_list_in_container, container, port)
    return socket_ids


def _list_in_container(container: Container, port: int) -> set[bytes]:
    domains = DomainConnections(container)
    with enter_netns_at(Path(f"/proc/{container.state.pid}/ns/net")):
        connections = list_established(local_port=port)
    return {
        connection.id
        for connection in connections
        if domains.is_single_use(connection) and connection.sent_bytes > _CONTINUE_BYTES
    }
