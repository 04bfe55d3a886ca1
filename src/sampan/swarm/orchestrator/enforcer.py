"""The constraint enforcer: evicts tasks whose node no longer meets their constraints.

A node's labels, role and resources can change while tasks run. The enforcer marks an affected task
as rejected. Its orchestrator then replaces it, and the agent stops it.
"""

from collections.abc import Iterable, Iterator

from sampan.swarm.model import Node
from sampan.swarm.orchestrator.tasks import (
    DRAIN,
    advance_task,
    affects_placement,
    can_run_on,
    is_desired,
    is_on_node,
    sort_by_age,
)
from sampan.swarm.reconciler import ChangeGroup, Reconciler
from sampan.swarm.scheduler.resources import ResourceCounts
from sampan.swarm.states import TaskState
from sampan.swarm.store.interface import StoreAction, StoreEvent, Update

REJECTED_MESSAGE = "task rejected by constraint enforcer"
REJECTED_ERROR = "assigned node no longer meets constraints"


class ConstraintEnforcer(Reconciler[str]):
    """Rejects tasks that no longer fit their node. Keys are ids of nodes."""

    def list_initial_keys(self) -> Iterator[str]:
        """Yield the ids of all nodes, to plan at the start."""
        return (node.id for node in self.tables.all(Node))

    def list_affected_keys(self, event: StoreEvent) -> Iterable[str]:
        """Return the node's id if the event changed something that placement depends on."""
        item = event.item
        if not isinstance(item, Node) or event.action == StoreAction.REMOVED:
            return ()
        return (item.id,) if affects_placement(event) else ()

    def plan(self, key: str) -> Iterable[ChangeGroup]:
        """Plan the rejection of the node's tasks that violate constraints or exceed resources.

        Older tasks get the resources first. Skips a drained node, and ignores resources until the
        node has reported them.
        """
        node = self.tables.find(Node, key)
        if node is None or node.spec.Availability == DRAIN:
            return
        available = ResourceCounts.from_spec(node.description.resources)
        # False until the node reports resources.
        has_resources = bool(available.nano_cpus and available.memory_bytes)
        for task in sort_by_age(self.tables.list_node_tasks(key)):
            if not is_desired(task) or not is_on_node(task):
                continue
            required = ResourceCounts.from_task(task)
            if can_run_on(task.spec, node) and (not has_resources or available.covers(required)):
                available.subtract(required)
            else:
                now_ns = self.clock.now_ns()
                yield [
                    Update(
                        advance_task(
                            task, TaskState.REJECTED, now_ns, REJECTED_MESSAGE, REJECTED_ERROR
                        )
                    )
                ]
