"""Global services: one task on every node that the placement rules allow.

    node ready and active, rules met    one task there
    paused                              existing tasks remain; no new ones, no update
    drained, down, gone, rules not met  shut down

Keys are (service, node); an empty node means all of them. Tasks are bound to their node from the
start: the scheduler only confirms that they fit.
"""

from collections.abc import Iterable, Iterator

from sampan.swarm.model import Node, Service, Task
from sampan.swarm.orchestrator.policies import Mode, get_mode
from sampan.swarm.orchestrator.restart import list_occupants
from sampan.swarm.orchestrator.tasks import (
    PAUSE,
    Slot,
    affects_placement,
    can_run_on,
    is_unusable,
    plan_desired_state,
)
from sampan.swarm.orchestrator.update import SlotOrchestrator
from sampan.swarm.reconciler import ChangeGroup
from sampan.swarm.states import NodeState, TaskState
from sampan.swarm.store.interface import StoreAction, StoreEvent

Key = tuple[str, str]
ALL_NODES = ""


class GlobalServices(SlotOrchestrator[Key]):
    def list_initial_keys(self) -> Iterator[Key]:
        """Yield a key for each global service on all nodes, to plan at the start."""
        return ((service.id, ALL_NODES) for service in self._list_services())

    def list_affected_keys(self, event: StoreEvent) -> Iterable[Key]:
        """Return the (service, node) pairs to plan again after a service or node changed."""
        item = event.item
        if isinstance(item, Service):
            return () if event.action == StoreAction.REMOVED else ((item.id, ALL_NODES),)
        if isinstance(item, Node) and affects_placement(event):
            return [(service.id, item.id) for service in self._list_services()]
        return ()

    def get_rank(self, key: Key) -> int:
        """Rank keys for all nodes before keys for a single node."""
        return 0 if key[1] == ALL_NODES else 1  # separate ranks: both can touch the same tasks

    def plan(self, key: Key) -> Iterable[ChangeGroup]:
        """Plan a global service's tasks on one node or on all, and request updates if needed.

        If a single node has an outdated task, enqueues the key for all nodes to request the update.
        """
        service_id, node_id = key
        service = self.tables.find(Service, service_id)
        if service is None or get_mode(service.spec) != Mode.GLOBAL:
            return
        node_ids = self._list_node_ids(service_id) if node_id == ALL_NODES else [node_id]
        slots: list[Slot] = []
        for target_node in node_ids:
            slot: Slot = []
            yield from self._plan_node(service, target_node, slot)
            if slot:
                slots.append(slot)
        if node_id == ALL_NODES:
            self._updates.request_update(service, slots)
        elif self._updates.has_dirty(service, slots):
            self.enqueue((service_id, ALL_NODES))

    def _list_services(self) -> Iterator[Service]:
        return (
            service for service in self.tables.all(Service) if get_mode(service.spec) == Mode.GLOBAL
        )

    def _list_node_ids(self, service_id: str) -> Iterable[str]:
        """Return the ids of all nodes, including removed nodes with tasks of the service."""
        node_ids = {node.id: None for node in self.tables.all(Node)}
        node_ids.update(
            dict.fromkeys(task.node_id for task in self.tables.list_service_tasks(service_id))
        )
        return node_ids

    def _plan_node(self, service: Service, node_id: str, retained: Slot) -> Iterable[ChangeGroup]:
        """Plan the service's task on one node, and append updatable tasks to `retained`.

        Removes the tasks of a removed node, shuts down those on an unusable or ineligible node, and
        skips a paused node. Creates a task if the node is ready and its slot is unoccupied.
        """
        node = self.tables.find(Node, node_id)
        tasks = self.tables.list_slot_tasks((service.id, 0, node_id))
        if node is None:
            return [plan_desired_state(task, TaskState.REMOVE) for task in tasks]
        if is_unusable(node) or not can_run_on(service.spec.TaskTemplate, node):
            return [plan_desired_state(task, TaskState.SHUTDOWN) for task in tasks]
        if node.spec.Availability == PAUSE:
            return []
        # A task evicted for node state or constraints does not occupy the node's slot.
        now_ns = self.clock.now_ns()
        alive = [task for task in tasks if not _was_shut_down(task)]
        retained.extend(list_occupants(service, alive, now_ns))
        if retained or node.status.state != NodeState.READY:
            return []
        if self._postpone_for_baseline((service.id, node_id), service):
            return []
        return [self._plan_new_task(service, tasks, node_id=node_id)]


def _was_shut_down(task: Task) -> bool:
    """Return whether the task was shut down, as opposed to completing or failing."""
    state = task.status.state
    is_stopped = state <= TaskState.RUNNING or state in {TaskState.SHUTDOWN, TaskState.ORPHANED}
    return task.desired_state == TaskState.SHUTDOWN and is_stopped
