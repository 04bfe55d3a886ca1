"""Attaches standalone containers to swarm networks, each through a task without a service.

    node                                   manager
      | -- AttachmentRequest --------------> |  a new task of that node: {ContainerID}, no service
      | <- the task's id ------------------ |
      |        (the allocator gives it an address, the scheduler confirms its node)
      | <- networks, then the task -------- |  with the node's other tasks
      | -- running -----------------------> |  now all nodes know the container's names
      | -- complete, once it left --------> |  the reaper removes it, the address is free

A repeated request for the same container and network returns the same task, so a node can retry
after a lost response. The network must be attachable.
"""

import msgspec

from sampan.errors import Denied, NotFound
from sampan.swarm.model import Network, Task, TaskStatus, generate_id
from sampan.swarm.peer.methods import PeerMethod
from sampan.swarm.peer.server import PeerRoute
from sampan.swarm.states import TaskState, is_terminal_state
from sampan.swarm.store.interface import Create, Store
from sampan.wire.services import AttachedContainer, NetworkAttachmentConfig, TaskSpec


class AttachmentRequest(msgspec.Struct, frozen=True, kw_only=True):
    """A container's request to join a network (id or name), with its names in that network."""

    network: str
    container_id: str
    names: tuple[str, ...] = ()


ATTACH = PeerMethod("/attachments", AttachmentRequest, str)


class NotAttachable(Denied):
    def __init__(self, name: str) -> None:
        super().__init__(
            f"Could not attach to network {name}: rpc error: code = PermissionDenied desc = "
            f"network {name} not manually attachable"
        )


class AttachmentTasks:
    """Creates attachment tasks, on every manager."""

    def __init__(self, store: Store) -> None:
        self._store = store

    async def attach(self, node_id: str, request: AttachmentRequest) -> str:
        """Return the id of the container's attachment task, creating the task if needed.

        Raises NotFound for an unknown network, or NotAttachable.
        """
        tables = self._store.tables
        network = tables.find(Network, request.network) or tables.find_named(
            Network, request.network
        )
        if network is None:
            raise NotFound(f"network {request.network} not found")
        if not network.attachable:
            raise NotAttachable(network.name)
        existing = self._find_task(node_id, request.container_id, network.id)
        if existing is not None:
            return existing.id
        task = _make_task(node_id, network, request)
        await self._store.apply(Create(task))
        return task.id

    def _find_task(self, node_id: str, container_id: str, network_id: str) -> Task | None:
        """Return the node's live task that attaches the container to the network, or None."""
        for task in self._store.tables.list_node_tasks(node_id):
            attached = task.spec.NetworkAttachmentSpec
            if attached is None or attached.ContainerID != container_id:
                continue
            if task.desired_state != TaskState.RUNNING or is_terminal_state(task.status.state):
                continue
            if any(network.Target == network_id for network in task.spec.Networks or ()):
                return task
        return None

    def routes(self) -> list[PeerRoute]:
        return [ATTACH.route(self.attach)]


def _make_task(node_id: str, network: Network, request: AttachmentRequest) -> Task:
    """Build the task, without a service, that attaches a plain container to the network."""
    attachment = NetworkAttachmentConfig(Target=network.id, Aliases=list(request.names) or None)
    return Task(
        id=generate_id(),
        spec=TaskSpec(
            NetworkAttachmentSpec=AttachedContainer(ContainerID=request.container_id),
            Networks=[attachment],
        ),
        node_id=node_id,
        status=TaskStatus(state=TaskState.NEW, message="created"),
        desired_state=TaskState.RUNNING,
    )
