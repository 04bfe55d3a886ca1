"""Track the nodes that don't answer probes, and take their tasks out of the topology. Pure.

Managers report which nodes are down, as long as they have a quorum. Without a quorum, and until the
managers notice, nodes detect failures themselves. Each node probes the others once a second (see
probes), and removes the tasks of a node that is unresponsive for some seconds from DNS, virtual
addresses and the mesh. The first reply restores them. The kernel replies to probes, so neither a
busy machine nor a stopped daemon counts as a failure. A node that has never replied may still be
joining the ingress network, and gets more time.
"""

from collections.abc import Collection, Container, Iterable, Iterator

from msgspec.structs import replace

from sampan.network.overlay.model import MeshRoute, OverlayPeer, OverlayState, Topology

MAX_MISSED_PROBES = 5  # consecutive unanswered probes
INITIAL_GRACE_PROBES = 15  # additional probes for a node that has never replied


class FailureDetector:
    """The counts of unanswered probes, by VTEP."""

    def __init__(self) -> None:
        self._missed: dict[str, int] = {}

    @property
    def unreachable(self) -> frozenset[str]:
        """The VTEPs of the nodes that missed too many probes."""
        return frozenset(
            peer for peer, missed in self._missed.items() if missed >= MAX_MISSED_PROBES
        )

    def record_round(self, probed: Iterable[str], answered: Container[str]) -> None:
        """Count a missed probe for each probed node, and reset the count of those that answered.

        A node's count starts at minus `INITIAL_GRACE_PROBES`.
        """
        for peer in probed:
            self._missed[peer] = (
                0 if peer in answered else self._missed.get(peer, -INITIAL_GRACE_PROBES) + 1
            )

    def retain(self, vteps: Collection[str]) -> None:
        """Forget all nodes except those with these VTEPs."""
        for peer in self._missed.keys() - set(vteps):
            del self._missed[peer]


def list_other_nodes(topology: Topology) -> Iterator[OverlayPeer]:
    """Yield the other nodes' own peers in the ingress network, where they answer probes."""
    for state in topology.networks:
        if state.ingress:
            yield from (peer for peer in state.peers if peer.node and peer.vtep != topology.vtep)


def exclude_nodes(topology: Topology, unreachable: Collection[str]) -> Topology:
    """Return the topology without the tasks, service backends and mesh backends at these VTEPs.

    Peers are retained.
    """
    if not unreachable:
        return topology
    lost_by_network = {
        state.id: {
            address
            for peer in state.peers
            if peer.vtep in unreachable
            for address in (peer.address, peer.address6)
        }
        for state in topology.networks
    }
    ingress = next(
        (lost_by_network[state.id] for state in topology.networks if state.ingress), set()
    )
    return replace(
        topology,
        networks=tuple(
            _drop_tasks(state, lost_by_network[state.id]) for state in topology.networks
        ),
        mesh=tuple(
            replace(port, backends=_drop_addresses(port.backends, ingress))
            for port in topology.mesh
        ),
        routes=tuple(_drop_backends(route, ingress) for route in topology.routes),
    )


def _drop_tasks(state: OverlayState, lost: set[str]) -> OverlayState:
    """Return the state without the tasks and service backends at the `lost` addresses."""
    if not lost:
        return state
    return replace(
        state,
        services=tuple(
            replace(
                service,
                backends=_drop_addresses(service.backends, lost),
                backends6=_drop_addresses(service.backends6, lost),
            )
            for service in state.services
        ),
        tasks=tuple(task for task in state.tasks if task.address not in lost),
    )


def _drop_backends(route: MeshRoute, lost: set[str]) -> MeshRoute:
    backends = tuple((address, port) for address, port in route.backends if address not in lost)
    return replace(route, backends=backends)


def _drop_addresses(addresses: Iterable[str], lost: set[str]) -> tuple[str, ...]:
    return tuple(address for address in addresses if address not in lost)
