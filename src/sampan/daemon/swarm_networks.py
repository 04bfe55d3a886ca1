"""Merges local and swarm networks for /networks.

On a manager, the store is authoritative for swarm networks. A node has a local network with the
same id for each swarm network that it uses, which supplies the containers. Other nodes show only
the networks that they have locally.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Protocol

from msgspec.structs import replace

from sampan.daemon.network_scope import is_swarm_scoped
from sampan.engine.networks import parse_until_ns
from sampan.errors import NotFound, SampanError
from sampan.server.routers.networks import NetworksBackend
from sampan.swarm.control.control import ManagerApi
from sampan.swarm.control.networks import NetworkNameInUse, matches_filters, view_network
from sampan.swarm.control.references import NODE_NETWORKS
from sampan.swarm.control.rpc_errors import AmbiguousReference
from sampan.swarm.model import Network
from sampan.swarm.store.interface import ObjectMissing
from sampan.wire.filters import Filters
from sampan.wire.networks import NetworkCreate, NetworkCreated, NetworksPruned, NetworkView

SWARM_SCOPE = "swarm"


class SwarmMember(Protocol):
    @property
    def control(self) -> ManagerApi:
        """Return the manager's API. Raises a client error if this node is not a manager."""
        ...


class AllNetworks:
    """Implements the backend of the networks router."""

    def __init__(self, local: NetworksBackend, swarm: SwarmMember) -> None:
        self._local = local
        self._swarm = swarm

    def _find_control(self) -> ManagerApi | None:
        """Return the swarm manager's API, or None if it isn't available on this node."""
        try:
            return self._swarm.control
        except SampanError:
            return None

    async def list(self, filters: Filters) -> Sequence[NetworkView]:
        """List the matching networks; on a manager, swarm networks come first, from the store."""
        views = list(await self._local.list(filters))
        control = self._find_control()
        if control is None:
            return views
        networks = control.networks.all()
        swarm_views = [
            view_network(network)
            for network in networks
            if matches_filters(
                network, filters, is_used=any(control.networks.list_tasks_in(network))
            )
        ]
        # Omit local copies of swarm networks: any that the store no longer has are being removed.
        return [*swarm_views, *(network for network in views if network.Scope != SWARM_SCOPE)]

    async def inspect(
        self, reference: str, *, scope: str = "", verbose: bool = False
    ) -> NetworkView:
        """Describe a swarm network with its details, or else a local one.

        `scope="local"` skips the swarm. With `scope="swarm"`, a manager reports a predefined node
        network as swarm-scoped, with its name as the id.
        """
        network = None if scope == "local" else await self._find_swarm_network(reference, scope)
        if network is not None:
            view = await self._make_swarm_view(network)
            return self._swarm.control.networks.add_details(view, network, verbose=verbose)
        if scope == SWARM_SCOPE and reference in NODE_NETWORKS and self._find_control() is not None:
            # Services can refer to each node's predefined networks by name.
            return replace(await self._local.inspect(reference), Id=reference, Scope=SWARM_SCOPE)
        return await self._local.inspect(reference, scope=scope)

    async def _make_swarm_view(self, network: Network) -> NetworkView:
        """Describe a swarm network, with the containers that this node has on it."""
        try:
            local_view = await self._local.inspect(network.id)
        except NotFound:
            return view_network(network)
        return view_network(network, local_view.Containers)

    async def create(self, request: NetworkCreate) -> NetworkCreated:
        """Create a local or swarm network.

        For a swarm network, raises NetworkNameInUse if a local network has the name, and a client
        error unless this node is a manager.
        """
        if not is_swarm_scoped(request):
            return await self._local.create(request)
        networks = self._swarm.control.networks
        if await self._has_local(request.Name.strip()):
            raise NetworkNameInUse(request.Name.strip())
        return NetworkCreated(Id=await networks.create(request))

    async def _has_local(self, name: str) -> bool:
        """Return whether one of the node's own networks has the name; the swarm's don't count."""
        networks = await self._local.list(Filters())
        return any(network.Name == name and network.Scope != SWARM_SCOPE for network in networks)

    async def remove(self, reference: str) -> None:
        """Remove the swarm network with this reference, or else the local one.

        Raises AmbiguousReference if a swarm network and a local one both have this name.
        """
        network = await self._find_swarm_network(reference)
        if network is None:
            await self._local.remove(reference)
        else:
            await self._swarm.control.networks.remove(network)

    async def _find_swarm_network(self, text: str, scope: str = "") -> Network | None:
        """Return the swarm's network with this id, name or id prefix; None also on a worker.

        Without `scope`, raises AmbiguousReference if a local network has the same name.
        """
        control = self._find_control()
        with suppress(ObjectMissing):
            network = control.networks.get(text) if control else None
            if network and network.name == text and not scope and await self._has_local(text):
                raise AmbiguousReference("network", text, 2)
            return network
        return None

    async def prune(self, filters: Filters) -> NetworksPruned:
        """Prune local networks and, on a manager, unused swarm networks other than ingress."""
        pruned = await self._local.prune(filters)
        control = self._find_control()
        if control is None:
            return pruned
        before_ns = parse_until_ns(filters)
        removed = list(pruned.NetworksDeleted or ())
        for network in control.networks.all():
            is_match = filters.match_labels(network.labels) and filters.match_negated_labels(
                network.labels
            )
            is_old = before_ns is None or network.created_ns < before_ns
            if is_match and is_old and not network.ingress:
                with suppress(SampanError):  # it is in use
                    await control.networks.remove(network)
                    removed.append(network.name)
        return replace(pruned, NetworksDeleted=removed or None)
