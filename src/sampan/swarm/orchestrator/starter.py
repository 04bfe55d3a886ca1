"""Starts tasks held in desired state ready, once their delay has passed and their slot is free.

A slot is free when it has no stopping task on a live node, or after one minute plus the time that
its tasks may drain. A task's creator can set the delay with `set_delay`. Otherwise, as after a
leader change, the restart policy's delay applies from the task's creation.

A task with moving volumes becomes ready while its predecessor still runs. The starter then shuts
the predecessor down and waits for it without a timeout.
"""

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from sampan.lib.concurrency.clock import Clock
from sampan.lib.units import NANOS
from sampan.swarm.agent.container_spec import get_stop_grace_s
from sampan.swarm.model import Node, Service, Task
from sampan.swarm.orchestrator.policies import get_restart_policy, is_job
from sampan.swarm.orchestrator.tasks import (
    has_task_terminated,
    is_desired,
    is_on_node,
    plan_shutdown,
    sort_by_age,
)
from sampan.swarm.reconciler import ChangeGroup, Reconciler
from sampan.swarm.states import NodeState, TaskState
from sampan.swarm.store.interface import Store, StoreAction, StoreEvent, Update
from sampan.swarm.store.tables import get_slot_key
from sampan.swarm.task_settings import DRAIN_LABEL, has_readiness, read_durations_ns
from sampan.swarm.volume_moves import has_moving_volumes

PREDECESSOR_TIMEOUT_NS = 60 * NANOS


class TaskStarter(Reconciler[str]):
    """Starts tasks that wait in desired state ready. Keys are task ids."""

    def __init__(self, store: Store, clock: Clock) -> None:
        super().__init__(store, clock)
        self._delays: dict[str, int] = {}
        self._created_ns: dict[str, int] = {}  # by the monotonic clock

    def set_delay(self, task_id: str, delay_ns: int) -> None:
        """Set the start delay of a task that is about to be created, counted from its creation."""
        self._delays[task_id] = delay_ns

    def forget(self, task_id: str) -> None:
        """Drop the task's start delay and recorded creation time, if any."""
        self._delays.pop(task_id, None)
        self._created_ns.pop(task_id, None)

    def list_initial_keys(self) -> Iterator[str]:
        """Yield the ids of all tasks that wait to start."""
        return (task.id for task in self.tables.all(Task) if _is_waiting(task))

    def list_affected_keys(self, event: StoreEvent) -> Iterable[str]:
        """Return the ids of the waiting tasks that the event may allow to start.

        Also forgets the delay of a task that was removed or is no longer desired ready.
        """
        item = event.item
        if isinstance(item, Task):
            if event.action == StoreAction.REMOVED or item.desired_state != TaskState.READY:
                self.forget(item.id)
            if _is_waiting(item) and (
                event.action == StoreAction.CREATED or has_moving_volumes(item.spec)
            ):
                return [item.id]
            if has_task_terminated(item) or event.action == StoreAction.REMOVED:
                return [waiting_task.id for waiting_task in self._list_waiting_siblings(item)]
        elif isinstance(item, Node) and (
            event.action == StoreAction.REMOVED or _is_node_down(item)
        ):
            node_tasks = self.tables.list_node_tasks(item.id)
            return [
                waiting_task.id
                for task in node_tasks
                for waiting_task in self._list_waiting_siblings(task)
            ]
        return ()

    def measure_delay_ns(self, task: Task) -> int:
        """Return the remaining start delay of a task that is desired ready, even if it terminated.

        The result is 0 or negative once the delay has passed.
        """
        delay_ns = self._delays.get(task.id, get_restart_policy(task.spec).delay_ns)
        return delay_ns - self._measure_age_ns(task)

    def _measure_age_ns(self, task: Task) -> int:
        """Return the task's age: from wall-clock time at first, then from the monotonic clock."""
        now_ns = self.clock.monotonic_ns()
        age_ns = max(0, self.clock.now_ns() - task.created_ns)
        return now_ns - self._created_ns.setdefault(task.id, now_ns - age_ns)

    def plan(self, key: str) -> Iterable[ChangeGroup]:
        """Plan to start the waiting task once its delay is over and its predecessors are gone.

        Requeues the key while it waits, and plans the shutdown of predecessors that hold moving
        volumes. A job's task gets the desired state complete instead of running.
        """
        task = self.tables.find(Task, key)
        if task is None or not _is_waiting(task):
            return []
        if (delay_ns := self.measure_delay_ns(task)) > 0:
            self.enqueue_after(key, delay_ns)
            return []
        if has_moving_volumes(task.spec) and (older := self._list_volume_holders(task)):
            return [self._plan_predecessor_shutdown(task, older)]
        slot = self.tables.list_slot_tasks(get_slot_key(task))
        timeout_ns = max(map(_compute_stop_timeout_ns, filter(self._is_blocking, slot)), default=0)
        if (remaining_ns := timeout_ns - self._measure_age_ns(task)) > 0:
            self.enqueue_after(key, remaining_ns)
            return []
        service = self.tables.find(Service, task.service_id)
        runs_once = service is not None and is_job(service)
        state = TaskState.COMPLETE if runs_once else TaskState.RUNNING
        return [[Update(replace(task, desired_state=state))]]

    def _list_volume_holders(self, task: Task) -> list[Task]:
        """Return the slot's older tasks that may still use the moving volumes on a live node."""
        slot = sort_by_age(self.tables.list_slot_tasks(get_slot_key(task)))
        older = slot[: [sibling.id for sibling in slot].index(task.id)]
        return [
            older_task
            for older_task in older
            if not has_task_terminated(older_task) and not self._is_off_live_nodes(older_task)
        ]

    def _is_off_live_nodes(self, task: Task) -> bool:
        """Return whether the task's node is down or gone, or it is unassigned and undesired."""
        node = self.tables.find(Node, task.node_id)
        if not task.node_id:
            return not is_desired(task)
        return node is None or _is_node_down(node)

    def _plan_predecessor_shutdown(self, task: Task, older: Iterable[Task]) -> ChangeGroup:
        """Plan the shutdown of older tasks; assigned tasks continue until `task` is ready."""
        is_ready = task.status.state == TaskState.READY
        return plan_shutdown(
            older_task for older_task in older if is_ready or not is_on_node(older_task)
        )

    def _is_blocking(self, other: Task) -> bool:
        """Return whether `other` is a predecessor that is still stopping on a live node."""
        return not is_desired(other) and is_on_node(other) and not self._is_off_live_nodes(other)

    def _list_waiting_siblings(self, task: Task) -> Iterator[Task]:
        return (
            sibling
            for sibling in self.tables.list_slot_tasks(get_slot_key(task))
            if _is_waiting(sibling)
        )


def _compute_stop_timeout_ns(task: Task) -> int:
    """Return how long a successor waits for a stopping task."""
    if not has_readiness(task):
        return PREDECESSOR_TIMEOUT_NS
    grace_ns = get_stop_grace_s(task) * NANOS
    return PREDECESSOR_TIMEOUT_NS + read_durations_ns(task).get(DRAIN_LABEL, 0) + grace_ns


def _is_waiting(task: Task) -> bool:
    """Return whether the task is held in the desired state READY and has not terminated."""
    return task.desired_state == TaskState.READY and not has_task_terminated(task)


def _is_node_down(node: Node) -> bool:
    return node.status.state == NodeState.DOWN
