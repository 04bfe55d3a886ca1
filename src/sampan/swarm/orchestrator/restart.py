"""Restarts: replaces a task that terminated or whose node is down or drained.

A task never runs twice. One transaction sets its desired state to shutdown and, if the policy
allows, creates a successor from the current spec in desired state ready. The starter releases the
successor once the old task has stopped and the delay has passed. A successor that is rejected
earlier (for example, for a missing image) is replaced only after its own delay.

A task with moving volumes keeps running on a drained node. The starter shuts it down once the
successor is ready and has copied all but the latest changes.

Restart attempts are counted from the slot's history, so they survive a leader change: all tasks of
one spec version except the oldest are restarts. The reaper retains enough tasks for that.
"""

from collections.abc import Iterable, Iterator, Sequence

from sampan.lib.concurrency.clock import Clock, is_recent
from sampan.swarm.model import Node, Service, Task
from sampan.swarm.orchestrator.baseline import POLL_INTERVAL_NS, is_baseline_pending
from sampan.swarm.orchestrator.policies import Condition, Mode, get_mode, get_restart_policy, is_job
from sampan.swarm.orchestrator.starter import TaskStarter
from sampan.swarm.orchestrator.tasks import (
    DRAIN,
    find_pending_successor,
    has_task_terminated,
    is_desired,
    is_on_node,
    is_unusable,
    make_successor,
    plan_drain,
    sort_by_age,
)
from sampan.swarm.reconciler import ChangeGroup, Reconciler
from sampan.swarm.states import NodeState, TaskState
from sampan.swarm.store.interface import Create, Store, StoreAction, StoreEvent
from sampan.swarm.store.tables import get_slot_key
from sampan.swarm.volume_moves import has_moving_volumes


def may_restart(task: Task, slot: Iterable[Task], now_ns: int, *, job: bool = False) -> bool:
    """Return whether the task's restart policy gives it a successor.

    `slot` is its history. Attempts are counted within the policy's window, for the task's spec
    version and job iteration. With `job`, a completed task is never restarted.
    """
    policy = get_restart_policy(task.spec)
    if policy.condition == Condition.NONE:
        return False
    if task.status.state == TaskState.COMPLETE and (
        job or policy.condition == Condition.ON_FAILURE
    ):
        return False
    if not policy.max_attempts:
        return True
    same_version = [
        sibling
        for sibling in slot
        if sibling.spec_version == task.spec_version
        and sibling.job_iteration == task.job_iteration
        and sibling.desired_state < TaskState.REMOVE
    ]
    restarts = sort_by_age(same_version)[1:]
    if policy.window_ns:
        restarts = [
            restart
            for restart in restarts
            if is_recent(restart.created_ns, policy.window_ns, now_ns)
        ]
    return len(restarts) < policy.max_attempts


def list_occupants(service: Service, slot: Sequence[Task], now_ns: int) -> list[Task]:
    """Return the tasks that occupy a slot: the desired tasks, or the last if not restarted.

    During a rollback, only desired tasks occupy a slot.
    """
    desired_tasks = [task for task in slot if is_desired(task)]
    if desired_tasks:
        return desired_tasks
    if service.update_state == "rollback_started":
        return []
    remaining = [task for task in slot if task.desired_state < TaskState.REMOVE]
    if not remaining:
        return []
    newest = sort_by_age(remaining)[-1]
    return [] if may_restart(newest, remaining, now_ns, job=is_job(service)) else [newest]


class Restarter(Reconciler[str]):
    """Replaces terminated tasks and tasks on unusable nodes, in all modes. Keys are task ids."""

    def __init__(self, store: Store, clock: Clock, starter: TaskStarter) -> None:
        super().__init__(store, clock)
        self._starter = starter

    def list_initial_keys(self) -> Iterator[str]:
        """Yield the ids of all tasks that may need a successor."""
        return (task.id for task in self.tables.all(Task) if self._needs_replacement(task))

    def list_affected_keys(self, event: StoreEvent) -> Iterable[str]:
        """Return the ids of the tasks that the event terminated or left on an unusable node."""
        item = event.item
        if isinstance(item, Task):
            is_removed = event.action == StoreAction.REMOVED
            return () if is_removed or not self._needs_replacement(item) else (item.id,)
        if isinstance(item, Node):
            is_node_unusable = event.action == StoreAction.REMOVED or is_unusable(item)
            return (
                [task.id for task in self.tables.list_node_tasks(item.id)]
                if is_node_unusable
                else ()
            )
        return ()

    def plan(self, key: str) -> Iterable[ChangeGroup]:
        """Plan the task's shutdown and, if its restart policy allows it, a successor.

        Registers the successor's start delay with the starter; a drained node causes no delay. A
        task that failed before it was started is requeued until its own delay has passed. A
        superseded task gets no successor. A task with moving volumes on a live node is not shut
        down if it has a successor. Skips completed job tasks, and global tasks on unusable nodes.
        """
        task = self.tables.find(Task, key)
        service = self.tables.find(Service, task.service_id) if task else None
        if task is None or service is None or not self._needs_replacement(task):
            return []
        node = self.tables.find(Node, task.node_id)
        mode = get_mode(service.spec)
        if mode in {Mode.GLOBAL, Mode.GLOBAL_JOB} and is_unusable(node):
            return []  # a global task cannot move to another node
        if is_job(service) and task.status.state == TaskState.COMPLETE:
            return []  # retained as the record of completion
        is_rejected = has_task_terminated(task) and task.desired_state == TaskState.READY
        if is_rejected and (delay_ns := self._starter.measure_delay_ns(task)) > 0:
            self.enqueue_after(key, delay_ns)
            return []
        slot = self.tables.list_slot_tasks(get_slot_key(task))
        keeps_running = _is_transferring_volumes(task, node)
        if (
            keeps_running
            and find_pending_successor(sibling for sibling in slot if is_desired(sibling))
            is not None
        ):
            return []  # the starter shuts it down
        shutdown = plan_drain(task, self.tables)
        now_ns = self.clock.now_ns()
        if _is_superseded(task, slot) or not may_restart(task, slot, now_ns, job=is_job(service)):
            return [shutdown]
        if is_baseline_pending(service, self.tables, now_ns):
            self.enqueue_after(key, POLL_INTERVAL_NS)
            return []
        successor = make_successor(service, now_ns, task, slot)
        # Leaving a drained node is not a failure, so there is no delay (as in swarmkit).
        drained = node is not None and node.spec.Availability == DRAIN
        delay_ns = 0 if drained else get_restart_policy(task.spec).delay_ns
        self._starter.set_delay(successor.id, delay_ns)
        return [[Create(successor)] if keeps_running else [*shutdown, Create(successor)]]

    def release_reservations(self, group: ChangeGroup) -> None:
        """Forget the start delays of tasks whose changes the store refused."""
        for change in group:
            self._starter.forget(change.item.id)

    def _needs_replacement(self, task: Task) -> bool:
        """Return whether a service's desired task has terminated or is on an unusable node."""
        if not is_desired(task) or not task.service_id:
            return False
        if has_task_terminated(task):
            return True
        return bool(task.node_id) and is_unusable(self.tables.find(Node, task.node_id))


def _is_transferring_volumes(task: Task, node: Node | None) -> bool:
    """Return whether the task must keep running until its moving volumes are on another node."""
    is_node_up = node is not None and node.status.state != NodeState.DOWN
    return is_node_up and is_on_node(task) and has_moving_volumes(task.spec)


def _is_superseded(task: Task, slot: Iterable[Task]) -> bool:
    """Return whether a newer task of its slot is already desired, as in a start-first update."""
    newest = sort_by_age(sibling for sibling in slot if is_desired(sibling))[-1:]
    return bool(newest) and newest[0].id != task.id
