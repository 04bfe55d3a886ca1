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
from sampan.swarm.orchestrator.policies import Condition, Mode, get_mode, get_restart_policy, is_job
from sampan.swarm.orchestrator.starter import TaskStarter
from sampan.swarm.orchestrator.tasks import (
    DRAIN,
    find_heir,
    has_task_ended,
    is_on_node,
    is_unusable,
    is_wanted,
    make_successor,
    plan_desired,
    sort_by_age,
)
from sampan.swarm.reconciler import Group, Reconciler
from sampan.swarm.states import NodeState, TaskState
from sampan.swarm.store.interface import Create, Store, StoreAction, StoreEvent
from sampan.swarm.store.tables import get_place
from sampan.swarm.volume_moves import has_moving_volumes


def may_restart(task: Task, slot: Iterable[Task], now_ns: int, *, job: bool = False) -> bool:
    """Return whether the task's restart policy gives it a successor. `slot` is its history."""
    policy = get_restart_policy(task.spec)
    if policy.condition == Condition.NONE:
        return False
    if task.status.state == TaskState.COMPLETE and (
        job or policy.condition == Condition.ON_FAILURE
    ):
        return False
    if not policy.max_attempts:
        return True
    alike = [
        sibling
        for sibling in slot
        if sibling.spec_version == task.spec_version
        and sibling.job_iteration == task.job_iteration
        and sibling.desired_state < TaskState.REMOVE
    ]
    restarts = sort_by_age(alike)[1:]
    if policy.window_ns:
        restarts = [
            restart
            for restart in restarts
            if is_recent(restart.created_ns, policy.window_ns, now_ns)
        ]
    return len(restarts) < policy.max_attempts


def list_occupants(service: Service, slot: Sequence[Task], now_ns: int) -> list[Task]:
    """Return the tasks that occupy a slot: the desired tasks, or the last if not restarted."""
    running = [task for task in slot if is_wanted(task)]
    if running:
        return running
    if service.update_state == "rollback_started":
        return []
    left = [task for task in slot if task.desired_state < TaskState.REMOVE]
    if not left:
        return []
    newest = sort_by_age(left)[-1]
    return [] if may_restart(newest, left, now_ns, job=is_job(service)) else [newest]


class Restarter(Reconciler[str]):
    """Replaces terminated tasks and tasks on unusable nodes, in all modes. Keys are task ids."""

    def __init__(self, store: Store, clock: Clock, starter: TaskStarter) -> None:
        super().__init__(store, clock)
        self._starter = starter

    def seed(self) -> Iterator[str]:
        """Yield the ids of all tasks that may need a successor."""
        return (task.id for task in self.tables.all(Task) if self._needs_care(task))

    def keys(self, event: StoreEvent) -> Iterable[str]:
        """Return the ids of the tasks that the event terminated or left on an unusable node."""
        item = event.item
        if isinstance(item, Task):
            gone = event.action == StoreAction.REMOVED
            return () if gone or not self._needs_care(item) else (item.id,)
        if isinstance(item, Node):
            now_invalid = event.action == StoreAction.REMOVED or is_unusable(item)
            return [task.id for task in self.tables.tasks_on(item.id)] if now_invalid else ()
        return ()

    def plan(self, key: str) -> Iterable[Group]:
        """Plan the task's shutdown and, if its restart policy allows it, a successor.

        Registers the successor's start delay with the starter. A task that failed before it was
        started is requeued until its own delay has passed.
        """
        task = self.tables.find(Task, key)
        service = self.tables.find(Service, task.service_id) if task else None
        if task is None or service is None or not self._needs_care(task):
            return []
        node = self.tables.find(Node, task.node_id)
        mode = get_mode(service.spec)
        if mode in {Mode.GLOBAL, Mode.GLOBAL_JOB} and is_unusable(node):
            return []  # a global task cannot move to another node
        if is_job(service) and task.status.state == TaskState.COMPLETE:
            return []  # retained as the record of completion
        is_rejected = has_task_ended(task) and task.desired_state == TaskState.READY
        if is_rejected and (delay_ns := self._starter.measure_delay_ns(task)) > 0:
            self.ask_in(key, delay_ns)
            return []
        slot = self.tables.tasks_at(get_place(task))
        stays = _is_handing_over(task, node)
        if stays and find_heir(sibling for sibling in slot if is_wanted(sibling)) is not None:
            return []  # the starter shuts it down
        retired = plan_desired(task, TaskState.SHUTDOWN)
        now_ns = self.clock.now_ns()
        if _is_superseded(task, slot) or not may_restart(task, slot, now_ns, job=is_job(service)):
            return [retired]
        successor = make_successor(service, now_ns, task, slot)
        # Leaving a drained node is not a failure, so there is no delay (as in swarmkit).
        drained = node is not None and node.spec.Availability == DRAIN
        delay_ns = 0 if drained else get_restart_policy(task.spec).delay_ns
        self._starter.expect(successor.id, delay_ns)
        return [[Create(successor)] if stays else [*retired, Create(successor)]]

    def refused(self, group: Group) -> None:
        """Forget the start delays of tasks whose changes the store refused."""
        for change in group:
            self._starter.forget(change.item.id)

    def _needs_care(self, task: Task) -> bool:
        """Return whether a service's desired task has terminated or is on an unusable node."""
        if not is_wanted(task) or not task.service_id:
            return False
        if has_task_ended(task):
            return True
        return bool(task.node_id) and is_unusable(self.tables.find(Node, task.node_id))


def _is_handing_over(task: Task, node: Node | None) -> bool:
    """Return whether the task must keep running until its moving volumes are on another node."""
    there = node is not None and node.status.state != NodeState.DOWN
    return there and is_on_node(task) and has_moving_volumes(task.spec)


def _is_superseded(task: Task, slot: Iterable[Task]) -> bool:
    """Return whether a newer task of its slot is already desired, as in a start-first update."""
    newest = sort_by_age(sibling for sibling in slot if is_wanted(sibling))[-1:]
    return bool(newest) and newest[0].id != task.id
