"""Tell managers which volumes a node has, and which of them its last backup contains."""

import asyncio
from types import NoneType

from msgspec.structs import replace

from sampan.engine.backups.coverage import BackupCoverage
from sampan.engine.containers.kinds import TASK
from sampan.errors import SampanError, Unavailable
from sampan.lib.structs import BaseComponent
from sampan.recorder.swarm.stack_data import NodeBackup
from sampan.swarm.model import Node
from sampan.swarm.node.role_factories import ManagerContext
from sampan.swarm.peer.methods import PeerMethod, Reply
from sampan.swarm.peer.server import MANAGERS, PeerRoute
from sampan.swarm.states import NodeState
from sampan.swarm.volume_moves import get_exchange_address, get_node_name
from sampan.wire.projects.node_volumes import NodeVolumes

LIST_VOLUMES = PeerMethod("/data/volumes", NoneType, NodeVolumes, MANAGERS)
DESCRIBE_BACKUP = PeerMethod("/data/backup", NoneType, NodeBackup, MANAGERS)


class NodeData(BaseComponent):
    """Answers for this node; on a manager, also queries all nodes."""

    coverage: BackupCoverage
    manager: ManagerContext | None = None

    def routes(self) -> list[PeerRoute]:
        return [
            LIST_VOLUMES.route(lambda _node_id, _: self._list_own_volumes()),
            DESCRIBE_BACKUP.route(lambda _node_id, _: self._describe_backup()),
        ]

    async def _list_own_volumes(self) -> NodeVolumes:
        results = self.coverage.results
        volumes = await results.workers.run(self.coverage.volumes.store.list)
        writers = {
            mount.name: container.display_name
            for container in results.registry.list_all()
            if container.state.running and container.kind is not TASK
            for mount in container.mounts
            if mount.type == "volume" and mount.rw
        }
        return NodeVolumes(Volumes=[volume.name for volume in volumes], Writers=writers)

    async def _describe_backup(self) -> NodeBackup:
        """Describe this node's last backup. Raises Unavailable if its content is unknown."""
        status = await self.coverage.describe()
        if not status.is_known:
            raise Unavailable("the last backup hasn't been read from its repository yet")
        attempts = [run for run in status.runs if run.kind == "save" and run.result != "cancelled"]
        backups = [run for run in (status.last_good, *attempts) if run and run.backup]
        return NodeBackup(
            repository=status.repository,
            saved_ns=backups[-1].ended_ns if backups else 0,
            is_on_schedule=bool(status.due_ns and attempts and attempts[-1].backup),
            saved=frozenset(self.coverage.results.state.saved),
            unsaved=frozenset(data.name for data in status.unsaved if not data.is_excluded),
            new=frozenset(data.name for data in status.unsaved if data.is_new),
            excluded=frozenset(data.name for data in status.unsaved if data.is_excluded),
        )

    async def run_as_manager(self, context: ManagerContext) -> None:
        """Use this manager's store and client for queries, until cancelled."""
        self.manager = context
        try:
            await asyncio.get_running_loop().create_future()
        finally:
            if self.manager is context:
                self.manager = None

    def get_manager(self) -> ManagerContext:
        if self.manager is None:
            raise Unavailable("this node isn't a ready swarm manager")
        return self.manager

    async def list_volumes(self) -> list[NodeVolumes]:
        """Query all nodes in parallel. Raises Unavailable unless this is a manager."""
        manager = self.get_manager()
        nodes = manager.store.tables.all(Node)
        return await asyncio.gather(*(_list_node_volumes(manager, node) for node in nodes))


async def _list_node_volumes(manager: ManagerContext, node: Node) -> NodeVolumes:
    try:
        volumes = await call_node(manager, node, LIST_VOLUMES)
    except SampanError as error:
        volumes = NodeVolumes(Error=error.message)
    return replace(volumes, NodeID=node.id, Hostname=get_node_name(node))


async def call_node(manager: ManagerContext, node: Node, method: PeerMethod[None, Reply]) -> Reply:
    """Call a manager or worker. Raises Unavailable if it is down, outdated or unreachable."""
    if node.status.state == NodeState.DOWN:
        raise Unavailable("the node is down")
    if not node.description.features:
        raise Unavailable("its engine is older than 0.4.0")
    return await manager.client.call(get_exchange_address(node), method, None, server=node.id)
