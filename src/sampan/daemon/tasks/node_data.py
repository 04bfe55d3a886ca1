"""Tell managers which volumes a node has."""

import asyncio
from types import NoneType

from sampan.engine.backups.coverage import BackupCoverage
from sampan.errors import SampanError, Unavailable
from sampan.lib.structs import BaseComponent
from sampan.swarm.model import Node
from sampan.swarm.node.role_factories import ManagerContext
from sampan.swarm.peer.methods import PeerMethod, Reply
from sampan.swarm.peer.server import MANAGERS, PeerRoute
from sampan.swarm.states import NodeState
from sampan.swarm.volume_moves import get_exchange_address, get_node_name
from sampan.wire.node_volumes import NodeVolumes

LIST_VOLUMES = PeerMethod("/data/volumes", NoneType, list[str], MANAGERS)


class NodeData(BaseComponent):
    """Answers for this node; on a manager, also queries all nodes."""

    coverage: BackupCoverage
    manager: ManagerContext | None = None

    def routes(self) -> list[PeerRoute]:
        return [LIST_VOLUMES.route(lambda _node_id, _: self._list_own_volumes())]

    async def _list_own_volumes(self) -> list[str]:
        volumes = await self.coverage.results.workers.run(self.coverage.volumes.store.list)
        return [volume.name for volume in volumes]

    async def run_as_manager(self, context: ManagerContext) -> None:
        """Use this manager's store and client for queries, until cancelled."""
        self.manager = context
        try:
            await asyncio.get_running_loop().create_future()
        finally:
            if self.manager is context:
                self.manager = None

    async def list_volumes(self) -> list[NodeVolumes]:
        """Query all nodes in parallel. Raises Unavailable unless this is a manager."""
        manager = self.manager
        if manager is None:
            raise Unavailable("this node isn't a ready swarm manager")
        nodes = manager.store.tables.all(Node)
        return await asyncio.gather(*(_list_node_volumes(manager, node) for node in nodes))


async def _list_node_volumes(manager: ManagerContext, node: Node) -> NodeVolumes:
    try:
        names = await call_node(manager, node, LIST_VOLUMES)
    except SampanError as error:
        return NodeVolumes(NodeID=node.id, Hostname=get_node_name(node), Error=error.message)
    return NodeVolumes(NodeID=node.id, Hostname=get_node_name(node), Volumes=names)


async def call_node(manager: ManagerContext, node: Node, method: PeerMethod[None, Reply]) -> Reply:
    """Call a manager or worker. Raises Unavailable if it is down, outdated or unreachable."""
    if node.status.state == NodeState.DOWN:
        raise Unavailable("the node is down")
    if not node.description.features:
        raise Unavailable("its engine is older than 0.4.0")
    return await manager.client.call(get_exchange_address(node), method, None, server=node.id)
