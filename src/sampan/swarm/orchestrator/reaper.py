"""The reapers: they remove unwanted tasks and old history, and orphan the tasks of lost nodes.

    ServiceRemoval   a service was removed: its tasks get the desired state remove
    TaskReaper       desired remove, and nothing of it is left on a node: deleted; so is a task that
                     was shut down before its assignment (its version was replaced)
    HistoryReaper    retains only the newest tasks of each slot (TaskHistoryRetentionLimit)
    OrphanReaper     the node is gone, or down for 24 hours: observed orphaned

A service's history is at least one longer than its restart attempts: attempts are counted from it.
"""

from collections.abc import Iterable, Iterator

from sampan.lib.concurrency.clock import is_in_future
from sampan.lib.units import NANOS
from sampan.swarm.model import Cluster, Node, Service, Task
from sampan.swarm.orchestrator.policies import get_restart_policy, is_job
from sampan.swarm.orchestrator.tasks import (
    advance_task,
    get_iteration,
    has_task_terminated,
    is_desired,
    is_on_node,
    plan_desired_state,
    sort_by_age,
)
from sampan.swarm.reconciler import ChangeGroup, Reconciler
from sampan.swarm.states import NodeState, TaskState
from sampan.swarm.store.interface import Remove, StoreAction, StoreEvent, Update
from sampan.swarm.store.tables import SlotKey, Tables, get_slot_key

DEFAULT_HISTORY_LIMIT = 5
ORPHANED_AFTER_NS = 24 * 3600 * NANOS
NODE_DELETED_MESSAGE = "Task belonged to a node that has been deleted"
NODE_LOST_MESSAGE = "Task belonged to a node that has been down for too long"


class ServiceRemoval(Reconciler[str]):
    """Marks the tasks of removed services for removal. Keys are ids of services."""

    def list_initial_keys(self) -> Iterable[str]:
        """Return the ids of all services that tasks refer to, to plan at the start."""
        return {task.service_id for task in self.tables.all(Task) if task.service_id}

    def list_affected_keys(self, event: StoreEvent) -> Iterable[str]:
        """Return the id of a removed service, also when a new task still refers to it."""
        item = event.item
        if isinstance(item, Service):
            return (item.id,) if event.action == StoreAction.REMOVED else ()
        if isinstance(item, Task) and event.action == StoreAction.CREATED and item.service_id:
            # The task's creator may not have seen the removal yet.
            return () if self.tables.find(Service, item.service_id) else (item.service_id,)
        return ()

    def plan(self, key: str) -> Iterable[ChangeGroup]:
        """Plan the removal of the service's tasks if the service no longer exists."""
        if self.tables.find(Service, key) is not None:
            return []
        return [
            plan_desired_state(task, TaskState.REMOVE)
            for task in self.tables.list_service_tasks(key)
        ]


class TaskReaper(Reconciler[str]):
    """Deletes tasks that have nothing left on a node. Keys are ids of tasks."""

    def list_initial_keys(self) -> Iterator[str]:
        """Yield the ids of all tasks that can be deleted, to plan at the start."""
        return (task.id for task in self.tables.all(Task) if _can_delete(task))

    def list_affected_keys(self, event: StoreEvent) -> Iterable[str]:
        """Return the task's id if the event leaves it ready for deletion."""
        item = event.item
        if isinstance(item, Task) and event.action != StoreAction.REMOVED and _can_delete(item):
            return (item.id,)
        return ()

    def plan(self, key: str) -> Iterable[ChangeGroup]:
        """Plan the task's deletion, if it still can be deleted."""
        task = self.tables.find(Task, key)
        return [[Remove(task)]] if task is not None and _can_delete(task) else []


def _can_delete(task: Task) -> bool:
    """Return whether the task is needed neither on a node nor as history.

    That is a terminated network attachment, a task that was shut down before its assignment, or a
    task in desired state remove that is no longer on its node.
    """
    if not task.service_id:  # a standalone container's network attachment
        return has_task_terminated(task)
    if task.desired_state >= TaskState.SHUTDOWN and task.status.state < TaskState.ASSIGNED:
        return True  # no agent would ever end it, and it has no useful history
    return task.desired_state == TaskState.REMOVE and not is_on_node(task)


class HistoryReaper(Reconciler[SlotKey]):
    """Deletes the oldest finished tasks of each slot. Keys are slot keys."""

    def list_initial_keys(self) -> Iterable[SlotKey]:
        """Return the keys (a service's slot or node) of all tasks, to plan at the start."""
        return {get_slot_key(task) for task in self.tables.all(Task)}

    def list_affected_keys(self, event: StoreEvent) -> Iterable[SlotKey]:
        """Return the slot of a new or ended task, or all slots if the history limit changed."""
        item = event.item
        if isinstance(item, Cluster):
            return self.list_initial_keys() if _has_new_limit(event) else ()
        if not isinstance(item, Task) or event.action == StoreAction.REMOVED or not item.service_id:
            return ()
        is_relevant = event.action == StoreAction.CREATED or has_task_terminated(item)
        return (get_slot_key(item),) if is_relevant else ()

    def plan(self, key: SlotKey) -> Iterable[ChangeGroup]:
        """Plan the deletion of the slot's oldest finished tasks beyond the history limit.

        The limit counts unfinished tasks too, and is at least one more than the restart attempts.
        For a job, only the current iteration is considered. Plans nothing if the service is gone or
        the limit is negative.
        """
        service = self.tables.find(Service, key[0])
        limit = get_history_limit(self.tables)
        if service is None or limit < 0:
            return []
        attempts = get_restart_policy(service.spec.TaskTemplate).max_attempts
        if attempts or is_job(service):  # a job whose failed task is deleted would run again
            limit = max(limit, attempts + 1)
        # Only the current job iteration: jobs.py limits the history of earlier runs.
        iteration = get_iteration(service) if is_job(service) else None
        slot = [
            task for task in self.tables.list_slot_tasks(key) if task.job_iteration == iteration
        ]
        surplus = len(slot) - limit
        if surplus <= 0:
            return []
        finished = sort_by_age(
            task for task in slot if not is_desired(task) and not is_on_node(task)
        )
        return [[Remove(task)] for task in finished[:surplus]]


def get_history_limit(tables: Tables) -> int:
    """Return how many tasks are retained per slot, 5 by default; below 0 means all."""
    cluster = tables.cluster
    limit = cluster.spec.Orchestration.TaskHistoryRetentionLimit if cluster else None
    return DEFAULT_HISTORY_LIMIT if limit is None else limit


def _has_new_limit(event: StoreEvent) -> bool:
    """Return whether the cluster's event may have changed the limit of task history."""
    old = event.old
    new = event.item
    if not isinstance(old, Cluster) or not isinstance(new, Cluster):
        return True
    return old.spec.Orchestration != new.spec.Orchestration


class OrphanReaper(Reconciler[str]):
    """Marks the tasks of lost nodes as orphaned. Keys are ids of nodes."""

    def list_initial_keys(self) -> Iterable[str]:
        """Return the ids of all nodes that have tasks, to plan at the start."""
        return {task.node_id for task in self.tables.all(Task) if task.node_id}

    def list_affected_keys(self, event: StoreEvent) -> Iterable[str]:
        """Return the id of the node that the event shows as down or removed, if any."""
        item = event.item
        if isinstance(item, Node):
            down = item.status.state == NodeState.DOWN
            return (item.id,) if down or event.action == StoreAction.REMOVED else ()
        if isinstance(item, Task) and event.action != StoreAction.REMOVED and is_on_node(item):
            # The task may have been assigned before the node's removal was seen.
            return () if self.tables.find(Node, item.node_id) else (item.node_id,)
        return ()

    def plan(self, key: str) -> Iterable[ChangeGroup]:
        """Plan to orphan the node's tasks if it was removed or has been down for 24 hours.

        Requeues a down node for that deadline. If the time at which it went down is in the future,
        rewrites the node to restart the wait.
        """
        node = self.tables.find(Node, key)
        message = NODE_DELETED_MESSAGE
        if node is not None:
            if node.status.state != NodeState.DOWN:
                return
            down_ns = min(node.status.since_ns, node.updated_ns)
            if is_in_future(down_ns, self.clock.now_ns()):
                yield [Update(node)]  # restart the wait with a fresh `updated_ns`
            lost_at_ns = down_ns + ORPHANED_AFTER_NS
            if self.clock.now_ns() < lost_at_ns:
                self.enqueue_at(key, lost_at_ns)
                return
            message = NODE_LOST_MESSAGE
        for task in self.tables.list_node_tasks(key):
            if is_on_node(task):
                now_ns = self.clock.now_ns()
                err = task.status.err
                yield [Update(advance_task(task, TaskState.ORPHANED, now_ns, message, err))]
