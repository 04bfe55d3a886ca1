"""Collect the evidence about a container's network: lookups, connections, listeners and peers.

Lookups and counters belong to the sandbox of one run, so an exit is examined before its sandbox is
removed.
"""

import os
from collections.abc import Sequence

from msgspec.structs import replace

from sampan.engine.containers.create.ports import list_port_requests
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import HEALTH_STARTING, Container
from sampan.engine.containers.run.dependencies import find_network_owner
from sampan.engine.diagnosis.environment import (
    LOOPBACK_HOSTS,
    list_host_references,
    parse_environment,
)
from sampan.engine.diagnosis.evidence import ContainerEvidence, ListeningPorts, PeerEvidence
from sampan.engine.diagnosis.peers import (
    has_own_network,
    list_exposed_ports,
    list_peers,
    list_resolvable_names,
)
from sampan.engine.diagnosis.processes import read_listening_ports, read_namespace_ports
from sampan.lib.go.gotime import now_ns
from sampan.lib.units import NANOS
from sampan.network.dns.table import HOST_NAMES
from sampan.network.service import NodeNetworking

_MAX_PEER_STARTUP_NS = 300 * NANOS
_MAX_PEERS = 16


class ConnectionInspector(ContainerOperation, kw_only=True):
    network: NodeNetworking

    async def add_evidence(self, evidence: ContainerEvidence) -> ContainerEvidence:
        """Return the evidence with the container's network activity and, if relevant, its peers."""
        container = evidence.container
        # In a shared namespace, ports and connections may belong to a sidecar.
        is_alone = self._is_alone_in_network(container)
        if is_alone:
            lookups = self.network.resolvers.get_lookups(container.id)
            evidence = replace(
                evidence,
                resolved_names=lookups.list_resolved(),
                unresolved_names=lookups.list_unresolved(),
                counters=await self.network.read_tcp_counters(container.id),
                published=_map_published_ports(container),
                listening=await self._read_ports(container) if evidence.is_running else None,
            )
        if not (evidence.has_failed or evidence.failed_connections or evidence.unresolved_names):
            return evidence
        references = list_host_references(parse_environment(container.config.Env))
        others = self.registry.list()
        names = [*evidence.resolved_names, *evidence.unresolved_names]
        peers = list_peers(container, others, references, names)[:_MAX_PEERS]
        local = [
            reference
            for reference in references
            if is_alone and reference.is_database and reference.host in LOOPBACK_HOSTS
        ]
        return replace(
            evidence,
            references=references,
            local_references=local,
            resolvable_names=list_resolvable_names(container, others),
            peers=[await self._inspect_peer(peer, container) for peer in peers],
            host_listening=await self._read_host_ports(container, names),
        )

    async def _read_ports(self, container: Container) -> ListeningPorts | None:
        """Return a container's listeners, without those of its name server."""
        listening = await self.workers.run(read_listening_ports, container)
        if listening is None:
            return None
        server_ports = self.network.resolvers.get_lookups(container.id).server_ports
        return replace(listening, loopback_only=listening.loopback_only - server_ports)

    async def _read_host_ports(
        self, container: Container, names: Sequence[str]
    ) -> ListeningPorts | None:
        """Return the host's listeners if the container looked up or names the host."""
        has_entry = any(entry.endswith("host-gateway") for entry in container.host.ExtraHosts or ())
        settings = " ".join([*names, *container.argv, *(container.config.Env or ())])
        if has_entry or any(name in settings for name in HOST_NAMES):
            return await self.workers.run(read_namespace_ports, os.getpid())
        return None

    async def _inspect_peer(self, peer: PeerEvidence, container: Container) -> PeerEvidence:
        peer = replace(peer, listening=await self._read_ports(peer.container))
        return replace(peer, is_starting=_is_starting(peer, container))

    def _is_alone_in_network(self, container: Container) -> bool:
        """Return whether the container has its own network, which no other container joins.

        Joining any container of the same service counts.
        """
        for other in self.registry.list():
            owner = find_network_owner(other, self.registry.find)
            if owner and owner is not other and owner.service == container.service:
                return False
        return has_own_network(container)


def _is_starting(peer: PeerEvidence, container: Container) -> bool:
    """Return whether a server that was started in the last five minutes has no listener yet."""
    state = peer.container.state
    exited_ns = now_ns() if container.state.pid else container.state.finished_ns
    if not now_ns() - _MAX_PEER_STARTUP_NS < state.started_ns < exited_ns:
        return False
    if peer.listening is None or peer.listening.reachable or peer.listening.loopback_only:
        return False
    if state.health:
        return state.health.status == HEALTH_STARTING
    return bool(list_exposed_ports(peer.container))


def _map_published_ports(container: Container) -> dict[int, int]:
    """Return the TCP host ports by container port. A domain's hidden port has host port 0."""
    published = {port.container_port: 0 for port in container.ports if port.proto == "tcp"}
    for request in list_port_requests(container.config, container.host):
        if request.proto == "tcp":
            published[request.container_port] = request.host_port
    return published
