"""Aborts dead TCP connections between etcd peers within seconds.

Heartbeats to an unreachable member fill the send buffer after about 25 seconds. etcd then blocks on
that connection for up to ten seconds after the member returns. Each manager therefore aborts a peer
connection after 4 retransmissions (about 3 s), which makes etcd reconnect. Only connections with a
member's address and a peer port are affected.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Sequence
from ipaddress import ip_address
from urllib.parse import urlsplit

from sampan.errors import SampanError
from sampan.lib.concurrency.workers import Workers
from sampan.lib.log import fields
from sampan.lib.structs import BaseComponent
from sampan.linux.net import tcpdiag
from sampan.linux.net.tcpdiag import TcpConnection
from sampan.swarm.etcd.members import EtcdMember

log = logging.getLogger(__name__)

CHECK_INTERVAL_S = 1.0
SINGLE_MEMBER_INTERVAL_S = 5.0
MAX_RETRANSMISSIONS = 4  # the delay starts at 0.2 s and doubles


class DeadPeerMonitor(BaseComponent):
    """Aborts dead connections between etcd members. This member listens at `own_port`."""

    own_port: int
    members: Callable[[], Awaitable[Sequence[EtcdMember]]]
    workers: Workers
    is_alone: Callable[[], bool] = bool
    _peers: frozenset[tuple[str, int]] = frozenset()

    async def run(self) -> None:
        """Abort and log dead peer connections each second, except while this member is alone.

        Runs until cancelled, or until an OSError shows that the kernel can't abort connections.
        """
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            while self.is_alone():  # noqa: ASYNC110 - a late check does no harm
                await asyncio.sleep(SINGLE_MEMBER_INTERVAL_S)
            try:
                self._peers = list_peer_addresses(await self.members()) or self._peers
                aborted = await self.workers.run(self._abort_dead)
            except SampanError as error:  # local etcd is unresponsive; keep the known peers
                log.debug(fields("peers not listed", reason=error.message))
            except OSError as error:
                log.info(fields("silent peers can't be told off", reason=error))
                return
            else:
                for connection in aborted:
                    log.info(fields("store.silent_peer", peer=connection.remote))

    def _abort_dead(self) -> list[TcpConnection]:
        """Abort the connections to other etcd members that don't answer, and return them."""
        connections = tcpdiag.list_established(local_port=self.own_port)
        for port in {port for _, port in self._peers}:
            connections += tcpdiag.list_established(remote_port=port)
        aborted = list_dead_connections(connections, self.own_port, self._peers)
        for connection in aborted:
            tcpdiag.abort(connection)
        return aborted


def list_peer_addresses(members: Iterable[EtcdMember]) -> frozenset[tuple[str, int]]:
    """Return the members' addresses and ports, skipping members that have a host name."""
    addresses = set()
    for member in members:
        url = urlsplit(member.peer_url)
        try:
            addresses.add((str(ip_address(url.hostname or "")), url.port or 0))
        except ValueError:
            continue
    return frozenset(addresses)


def list_dead_connections(
    connections: Iterable[TcpConnection], own_port: int, peers: frozenset[tuple[str, int]]
) -> list[TcpConnection]:
    """Return the peer connections that have at least `MAX_RETRANSMISSIONS` retransmissions.

    A peer connection comes from a member's host to `own_port`, or goes to a member's address and
    port.
    """
    hosts = {host for host, _ in peers}
    return [
        connection
        for connection in connections
        if connection.retransmissions >= MAX_RETRANSMISSIONS
        and (
            (connection.local_port == own_port and str(connection.remote) in hosts)
            or (str(connection.remote), connection.remote_port) in peers
        )
    ]
