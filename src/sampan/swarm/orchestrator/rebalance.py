"""Automatically rebalances services with the rebalance label, one task at a time.

A task marked `moves` is replaced start-first. The label's interval must pass between moves, and
before a recovered node becomes a target. No state is kept besides task and node timestamps.
"""

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from sampan.lib.concurrency.clock import is_recent
from sampan.swarm.model import Node, Service, Task
from sampan.swarm.orchestrator.balance import choose_moves
from sampan.swarm.orchestrator.policies import Mode, get_mode, get_replicas
from sampan.swarm.orchestrator.rollout import GOING_ON
from sampan.swarm.orchestrator.tasks import affects_placement, is_available, is_wanted
from sampan.swarm.orchestrator.update import STOPPED
from sampan.swarm.reconciler import Group, Reconciler
from sampan.swarm.service_labels import get_rebalance_ns
from sampan.swarm.states import TaskState
from sampan.swarm.store.interface import StoreAction, StoreEvent, Update
from sampan.swarm.store.tables import Tables


class Rebalancer(Reconciler[str]):
    """Moves tasks of services with the rebalance label. Keys are ids of services."""

    def seed(self) -> Iterator[str]:
        """Yield the ids of all services with the rebalance label."""
        return (
            service.id for service in self.tables.all(Service) if get_rebalance_ns(service.spec)
        )

    def keys(self, event: StoreEvent) -> Iterable[str]:
        """Return the ids of the rebalanced services that a change of service or node affects."""
        item = event.item
        if isinstance(item, Service) and event.action != StoreAction.REMOVED:
            return (item.id,) if get_rebalance_ns(item.spec) else ()
        if isinstance(item, Node) and affects_placement(event):
            return self.seed()
        return ()

    def plan(self, key: str) -> Iterable[Group]:
        """Plan at most one task move that improves the service's spread.

        Requeues the key instead if the service is not stable or a task is newer than the label's
        interval.
        """
        service = self.tables.find(Service, key)
        pace_ns = get_rebalance_ns(service.spec) if service else 0
        if service is None or not pace_ns or find_unsettled(service, self.tables):
            if pace_ns:
                self.ask_in(key, pace_ns)
            return []
        now_ns = self.clock.now_ns()
        wanted = [task for task in self.tables.tasks_of(key) if is_wanted(task)]
        trusted = []
        for node in list_targets(self.tables):
            if is_recent(node.status.since_ns, pace_ns, now_ns):
                self.ask_at(key, node.status.since_ns + pace_ns)
            else:
                trusted.append(node)
        if young := [
            service.created_ns
            for service in wanted
            if is_recent(service.created_ns, pace_ns, now_ns)
        ]:
            self.ask_at(key, max(young) + pace_ns)
            return []
        first = next(choose_moves(service, self.tables, trusted), None)
        return [] if first is None else [[plan_move(first)]]


def plan_move(task: Task) -> Update:
    """Return the change that marks a task to be replaced on another node."""
    return Update(replace(task, moves=True))


def list_targets(tables: Tables) -> list[Node]:
    """Return the nodes that accept new tasks."""
    return list(filter(is_available, tables.all(Node)))


def find_unsettled(service: Service, tables: Tables) -> str:
    """Return why the service's tasks can't be moved now, or "" if they can."""
    if (mode := get_mode(service.spec)) != Mode.REPLICATED:
        return f"its mode is {mode}, not replicated"
    if service.update_state in GOING_ON | STOPPED:
        what = "rollback" if service.update_state.startswith("rollback") else "update"
        return f"its {what} is {'paused' if service.update_state in STOPPED else 'in progress'}"
    wanted = [task for task in tables.tasks_of(service.id) if is_wanted(task)]
    if any(task.moves for task in wanted):
        return "some of its tasks are already being moved"
    running = sum(task.status.state == TaskState.RUNNING for task in wanted)
    if not running == len(wanted) == get_replicas(service.spec):
        return f"{running} of its {max(len(wanted), get_replicas(service.spec))} tasks are running"
    return ""
