"""The swarm backend of the API routers: membership and manager operations.

Manager operations check on each request that this node is a working manager, and otherwise fail
with dockerd's messages.
"""

from collections.abc import Callable
from contextlib import suppress

from msgspec.structs import replace

from sampan.errors import SampanError
from sampan.lib.structs import BaseComponent
from sampan.swarm.control.control import ManagerApi
from sampan.swarm.control.image_ids import FindImage
from sampan.swarm.control.logs import LogSource
from sampan.swarm.model import Network, Node
from sampan.swarm.node.node import SwarmNode, wait_until
from sampan.swarm.states import NodeState
from sampan.swarm.store.interface import Store
from sampan.wire.swarm_views import InitRequest, JoinRequest, SwarmInfo

READY_TIMEOUT_S = 10.0


class SwarmApi(BaseComponent):
    """Implements the backends of the swarm's routers."""

    node: SwarmNode
    logs: LogSource
    random_name: Callable[[], str]
    find_image: FindImage
    _cached: tuple[Store, ManagerApi] | None = None

    @property
    def control(self) -> ManagerApi:
        """Return the manager's API. Raises NotManager, NodeIsWorker, SwarmLocked and others."""
        store = self.node.get_store()
        if self._cached is None or self._cached[0] is not store:
            control = ManagerApi(
                store,
                self.node,
                self.node,
                self.logs,
                random_name=self.random_name,
                find_image=self.find_image,
            )
            self._cached = store, control
        return self._cached[1]

    async def wait_for_manager(self) -> None:
        """Wait for the manager of a node that has just started, 20 s at most, as dockerd does."""
        await self.node.wait_for_manager()

    async def refresh(self) -> None:
        """Wait until this manager's replica has all changes that any manager has confirmed.

        First waits for a starting manager. Errors of the refresh are ignored, as on a worker.
        """
        await self.wait_for_manager()
        with suppress(SampanError):  # no manager: there's nothing to be read
            await self.node.get_store().refresh()

    def get_info(self) -> SwarmInfo:
        """Return this node's swarm status for `docker info`.

        A working manager adds the cluster's info, and warnings about nearly full networks.
        """
        info = self.node.get_info()
        if not info.ControlAvailable:
            return info
        try:
            control = self.control
            warnings = [*(info.Warnings or ()), *control.networks.list_warnings()] or None
            return replace(info, Cluster=control.cluster.get_info(), Warnings=warnings)
        except SampanError:
            return info

    async def init(self, request: InitRequest) -> str:
        """Create a swarm; return the node's id once the node is ready, as dockerd does.

        After `READY_TIMEOUT_S`, returns the id anyway.
        """
        node_id = await self.node.init(request)
        with suppress(SampanError):
            await wait_until(lambda: self._is_ready(node_id), READY_TIMEOUT_S)
        return node_id

    def _is_ready(self, node_id: str) -> bool:
        """Return whether the node is ready and has its address in the ingress network."""
        tables = self.node.get_store().tables
        node = tables.find(Node, node_id)
        if node is None or node.status.state is not NodeState.READY:
            return False
        addressed_ids = {
            attachment.network_id for attachment in node.attachments if attachment.addresses
        }
        return all(
            network.id in addressed_ids for network in tables.all(Network) if network.ingress
        )

    async def join(self, request: JoinRequest) -> None:
        await self.node.join(request)

    async def leave(self, *, force: bool) -> None:
        await self.node.leave(force=force)

    async def unlock(self, key: str) -> None:
        await self.node.unlock(key)

    async def take_snapshot(self) -> None:
        await self.node.take_snapshot()
