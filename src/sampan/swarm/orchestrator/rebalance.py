"""Automatically rebalances services with the rebalance label, one task at a time.

A task marked `is_relocating` is replaced start-first. The label's interval must pass between moves,
and before a recovered node becomes a target. No state is kept besides task and node timestamps.
"""

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from sampan.lib.concurrency.clock import is_recent
from sampan.swarm.model import Node, Service, Task
from sampan.swarm.orchestrator.balance import choose_moves
from sampan.swarm.orchestrator.policies import Mode, get_mode, get_replicas
from sampan.swarm.orchestrator.rollout import IN_PROGRESS_STATES, PAUSED_STATES
from sampan.swarm.orchestrator.tasks import affects_placement, is_available, is_desired
from sampan.swarm.reconciler import ChangeGroup, Reconciler
from sampan.swarm.service_labels import get_rebalance_ns
from sampan.swarm.states import TaskState
from sampan.swarm.store.interface import StoreAction, StoreEvent, Update
from sampan.swarm.store.tables import Tables


class Rebalancer(Reconciler[str]):
    """Moves tasks of services with the rebalance label. Keys are ids of services."""

    def list_initial_keys(self) -> Iterator[str]:
        """Yield the ids of all services with the rebalance label."""
        return (
            service.id for service in self.tables.all(Service) if get_rebalance_ns(service.spec)
        )

    def list_affected_keys(self, event: StoreEvent) -> Iterable[str]:
        """Return the ids of the rebalanced services that a change of service or node affects."""
        item = event.item
        if isinstance(item, Service) and event.action != StoreAction.REMOVED:
            return (item.id,) if get_rebalance_ns(item.spec) else ()
        if isinstance(item, Node) and affects_placement(event):
            return self.list_initial_keys()
        return ()

    def plan(self, key: str) -> Iterable[ChangeGroup]:
        """Plan at most one task move that improves the service's spread.

        Requeues the key instead if `find_move_blocker` gives a reason, or a task is newer than the
        label's interval. A node whose state changed within that interval is not a target; the key
        is requeued for when it becomes one.
        """
        service = self.tables.find(Service, key)
        interval_ns = get_rebalance_ns(service.spec) if service else 0
        if service is None or not interval_ns or find_move_blocker(service, self.tables):
            if interval_ns:
                self.enqueue_after(key, interval_ns)
            return []
        now_ns = self.clock.now_ns()
        active_tasks = [task for task in self.tables.list_service_tasks(key) if is_desired(task)]
        stable_nodes = []
        for node in list_target_nodes(self.tables):
            if is_recent(node.status.since_ns, interval_ns, now_ns):
                self.enqueue_at(key, node.status.since_ns + interval_ns)
            else:
                stable_nodes.append(node)
        if recent_times_ns := [
            service.created_ns
            for service in active_tasks
            if is_recent(service.created_ns, interval_ns, now_ns)
        ]:
            self.enqueue_at(key, max(recent_times_ns) + interval_ns)
            return []
        task_to_move = next(choose_moves(service, self.tables, stable_nodes), None)
        return [] if task_to_move is None else [[plan_move(task_to_move)]]


def plan_move(task: Task) -> Update:
    """Return the change that marks a task to be replaced on another node."""
    return Update(replace(task, is_relocating=True))


def list_target_nodes(tables: Tables) -> list[Node]:
    """Return the nodes that accept new tasks."""
    return list(filter(is_available, tables.all(Node)))


def find_move_blocker(service: Service, tables: Tables) -> str:
    """Return why the service's tasks can't be moved now, or "" if they can.

    The service must be replicated, have no running or paused update and no moving task, and run
    exactly its replica count.
    """
    if (mode := get_mode(service.spec)) != Mode.REPLICATED:
        return f"its mode is {mode}, not replicated"
    if service.update_state in IN_PROGRESS_STATES | PAUSED_STATES:
        operation = "rollback" if service.update_state.startswith("rollback") else "update"
        update_status = "paused" if service.update_state in PAUSED_STATES else "in progress"
        return f"its {operation} is {update_status}"
    active_tasks = [task for task in tables.list_service_tasks(service.id) if is_desired(task)]
    if any(task.is_relocating for task in active_tasks):
        return "some of its tasks are already being moved"
    running = sum(task.status.state == TaskState.RUNNING for task in active_tasks)
    if not running == len(active_tasks) == get_replicas(service.spec):
        task_count = max(len(active_tasks), get_replicas(service.spec))
        return f"{running} of its {task_count} tasks are running"
    return ""
