"""The scheduler: assigns pending tasks to nodes.

Tasks of one service and spec version are placed together, each on the best node at that point.
Preassigned tasks (global services, network attachments) are only confirmed. An unschedulable task
remains pending with the reason, and is retried when a node changes or a task terminates.

Resources are reserved during planning, and released if the write fails.
"""

from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import replace

from sampan.lib.concurrency.clock import Clock
from sampan.swarm.model import Node, Task, Volume
from sampan.swarm.orchestrator.policies import list_spread_labels
from sampan.swarm.orchestrator.tasks import (
    advance_task,
    affects_placement,
    is_desired,
    is_on_node,
    is_serving,
)
from sampan.swarm.reconciler import ChangeGroup, Reconciler
from sampan.swarm.scheduler.filters import FilterPipeline
from sampan.swarm.scheduler.nodeset import NodeInfo, NodeSet, ServiceVersion
from sampan.swarm.scheduler.resources import ResourceCounts, assign_resources, list_named_resources
from sampan.swarm.scheduler.strategies import make_node_picker
from sampan.swarm.states import TaskState
from sampan.swarm.store.interface import Store, StoreAction, StoreEvent, Update
from sampan.swarm.store.tables import Tables, get_slot_key
from sampan.swarm.task_settings import has_readiness
from sampan.swarm.volume_moves import VolumeLocation, locate_volume, map_moving_volumes

ASSIGNED_MESSAGE = "scheduler assigned task to node"
CONFIRMED_MESSAGE = "scheduler confirmed task can run on preassigned node"
MIN_RETRY_INTERVAL_NS = 200_000_000

SchedulingKey = tuple[str, int, str]  # service id, spec version, task id if it is preassigned


class Scheduler(Reconciler[SchedulingKey]):
    def __init__(self, store: Store, clock: Clock) -> None:
        super().__init__(store, clock)
        self._nodes = NodeSet()
        self._waiting: dict[SchedulingKey, dict[str, None]] = {}
        self._last_attempt_ns: dict[SchedulingKey, int] = {}
        self.check_count = 0  # number of nodes checked, for performance measurements

    def list_initial_keys(self) -> Iterable[SchedulingKey]:
        """Rebuild the view of the nodes from the store, and return the keys of pending tasks."""
        self._nodes = NodeSet()
        self._waiting = {}
        self._last_attempt_ns = {}
        for node in self.tables.all(Node):
            self._nodes.put_node(node, self.tables.list_node_tasks(node.id))
        for task in self.tables.all(Task):
            if _is_pending(task):
                self._add_waiting(task)
        return list(self._waiting)

    def list_affected_keys(self, event: StoreEvent) -> Iterable[SchedulingKey]:
        """Update the view of the nodes for a store event, and return the keys to plan again.

        Any volume event returns all waiting keys.
        """
        if isinstance(event.item, Node):
            return self._handle_node_event(event, event.item)
        if isinstance(event.item, Volume):
            return list(self._waiting)
        if isinstance(event.item, Task):
            old = event.old if isinstance(event.old, Task) else None
            return self._handle_task_event(event.action, event.item, old)
        return ()

    def plan(self, key: SchedulingKey) -> Iterable[ChangeGroup]:
        """Assign the key's pending tasks to nodes, or confirm a task's preassigned node.

        Reserves their resources. A task that fits nowhere gets the reason in its status. Forgets a
        key without pending tasks.
        """
        self._last_attempt_ns[key] = self.clock.monotonic_ns()
        candidates = [self.tables.find(Task, task_id) for task_id in self._waiting.get(key, ())]
        tasks = [task for task in candidates if task is not None and _is_pending(task)]
        if not tasks:
            self._waiting.pop(key, None)
            self._last_attempt_ns.pop(key, None)
            return []
        return self._confirm(tasks[0]) if key[2] else self._schedule(tasks)

    def release_reservations(self, group: ChangeGroup) -> None:
        """Free the nodes' resources for assignments that the store refused."""
        for change in group:
            if isinstance(change.item, Task) and is_on_node(change.item):
                self._nodes.drop_task(change.item)

    # --- events ------------------------------------------------------------------------------

    def _handle_node_event(self, event: StoreEvent, node: Node) -> Iterable[SchedulingKey]:
        """Update the node in the view; return all waiting keys if placement may have changed."""
        if event.action == StoreAction.REMOVED:
            self._nodes.drop_node(node.id)
        else:
            self._nodes.put_node(node, self.tables.list_node_tasks(node.id))
        return list(self._waiting) if affects_placement(event) else ()

    def _handle_task_event(
        self, action: StoreAction, task: Task, old: Task | None
    ) -> Iterable[SchedulingKey]:
        """Update the task in the view; return its key if it has just become pending.

        If the task has just left its node, also calls `_handle_task_exit`.
        """
        if action == StoreAction.REMOVED or not is_on_node(task):
            self._nodes.drop_task(task)
            if old is not None and is_on_node(old):
                self._handle_task_exit(task)
        else:
            self._nodes.put_task(task)
        if action != StoreAction.REMOVED and _is_pending(task):
            is_newly_pending = old is None or not _is_pending(old)
            return (self._add_waiting(task),) if is_newly_pending else ()
        self._remove_waiting(task)
        return ()

    def _handle_task_exit(self, task: Task) -> None:
        """Record a failure against the task's node if it failed, and retry waiting tasks soon."""
        now_ns = self.clock.monotonic_ns()
        if task.status.state in {TaskState.FAILED, TaskState.REJECTED}:
            self._nodes.record_failure(task, now_ns)
        for key in self._waiting:  # resources may be free now; retries are rate-limited
            self.enqueue_after(
                key, self._last_attempt_ns.get(key, 0) + MIN_RETRY_INTERVAL_NS - now_ns
            )

    def _add_waiting(self, task: Task) -> SchedulingKey:
        """Add the task to those that wait for a node, and return its key."""
        key = _make_key(task)
        self._waiting.setdefault(key, {})[task.id] = None
        return key

    def _remove_waiting(self, task: Task) -> None:
        """Remove the task from those that wait for a node, and forget keys that become empty."""
        for key in {_make_key(task), (task.service_id, task.spec_version, "")}:
            waiting = self._waiting.get(key)
            if waiting is not None:
                waiting.pop(task.id, None)
                if not waiting:
                    del self._waiting[key]
                    self._last_attempt_ns.pop(key, None)

    # --- decisions ---------------------------------------------------------------------------

    def _schedule(self, tasks: Sequence[Task]) -> Iterator[ChangeGroup]:
        """Plan a node or a pending reason for each task, preferring the node of its volumes.

        Reserves the resources on the chosen nodes. A task remains pending if its volumes are
        unavailable, or if it is pinned to a node that does not fit.
        """
        first = tasks[0]
        version: ServiceVersion = (first.service_id, first.spec_version)
        pipeline = FilterPipeline(first, self.tables)
        picker = make_node_picker(
            self._nodes, list_spread_labels(first.spec), version, self.clock.monotonic_ns()
        )
        reason = ""
        for task in tasks:
            location = self._find_volume_location(task)
            if location and location.unavailable_reason:
                yield self._plan_waiting(task, location.unavailable_reason)
                continue
            info = self._nodes.find(location.node_id) if location else self._find_home(task)
            if info is None or not pipeline.fits(info):
                # Pinned to the copy's node.
                is_bound = location is not None and bool(location.copy_id)
                info = None if reason or is_bound else picker.pick(pipeline.fits)
            if info is not None:
                yield [Update(self._assign(task, info, ASSIGNED_MESSAGE))]
                continue
            reason = reason or pipeline.explain(self._nodes.all())
            yield self._plan_waiting(task, reason)
        self.check_count += pipeline.check_count

    def _find_home(self, task: Task) -> NodeInfo | None:
        """Return the node whose only replica this task replaces, for a service with readiness.

        The old task of a start-first update still counts on its node. Ranking the nodes by load
        could therefore leave all replicas on one of them.
        """
        if not has_readiness(task) or list_spread_labels(task.spec):
            return None
        for old in self.tables.list_slot_tasks(get_slot_key(task)):
            info = self._nodes.find(old.node_id) if is_serving(old) else None
            if info and not old.is_relocating and info.by_service[task.service_id] == 1:
                return info
        return None

    def _find_volume_location(self, task: Task) -> VolumeLocation | None:
        """Return the node of the task's moving volumes, or why they are unavailable.

        The first volume with a node or a reason decides. Returns None if there is none, or if the
        volume is available and the task's predecessor is marked to move.
        """
        for name, mode in map_moving_volumes(task).items():
            location = locate_volume(self.tables, task, name, mode)
            if location.unavailable_reason or location.node_id:
                return (
                    location
                    if location.unavailable_reason or not _is_predecessor_moving(task, self.tables)
                    else None
                )
        return None

    def _confirm(self, task: Task) -> list[ChangeGroup]:
        """Plan to assign the task to its preassigned node, and reserve its resources there.

        If the node is unknown or does not fit, plans to record the reason in the task's status
        instead.
        """
        info = self._nodes.find(task.node_id)
        infos = [] if info is None else [info]
        pipeline = FilterPipeline(task, self.tables)
        if info is not None and pipeline.fits(info):
            return [[Update(self._assign(task, info, CONFIRMED_MESSAGE))]]
        return [self._plan_waiting(task, pipeline.explain(infos))]

    def _assign(self, task: Task, info: NodeInfo, message: str) -> Task:
        """Return the task as assigned to the node, and reserve its resources there."""
        requested = ResourceCounts.from_task(task).generic_counts
        available = list_named_resources(info.node.description.resources.GenericResources)
        assigned = replace(
            advance_task(task, TaskState.ASSIGNED, self.clock.now_ns(), message),
            node_id=info.node.id,
            generic_resources=assign_resources(requested, available, info.named_resources)
            if requested
            else (),
        )
        self._nodes.put_task(assigned)
        return assigned

    def _plan_waiting(self, task: Task, reason: str) -> ChangeGroup:
        """Plan to record why the task has no node, unless its status already has that reason."""
        if task.status.err == reason:
            return []
        status = replace(task.status, timestamp_ns=self.clock.now_ns(), err=reason)
        return [Update(replace(task, status=status))]


def _is_pending(task: Task) -> bool:
    """Return whether the task is in state pending and still desired."""
    return task.status.state == TaskState.PENDING and is_desired(task)


def _make_key(task: Task) -> SchedulingKey:
    """Return the task's scheduling group: service, spec version, and its id if it has a node."""
    return task.service_id, task.spec_version, task.id if task.node_id else ""


def _is_predecessor_moving(task: Task, tables: Tables) -> bool:
    """Return whether the task's predecessor was marked to move to another node."""
    slot = tables.list_slot_tasks(get_slot_key(task))
    return any(
        sibling.is_relocating and is_desired(sibling) for sibling in slot if sibling.id != task.id
    )
