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
from sampan.swarm.orchestrator.tasks import advance_task, affects_placement, is_on_node, is_wanted
from sampan.swarm.reconciler import Group, Reconciler
from sampan.swarm.scheduler.choice import make_choice
from sampan.swarm.scheduler.filters import FilterPipeline
from sampan.swarm.scheduler.nodeset import NodeInfo, NodeSet, Version
from sampan.swarm.scheduler.resources import Amounts, assign_resources, list_pieces
from sampan.swarm.states import TaskState
from sampan.swarm.store.interface import Store, StoreAction, StoreEvent, Update
from sampan.swarm.store.tables import Tables, get_place
from sampan.swarm.volume_moves import VolumeLocation, locate_volume, map_moving_volumes

ASSIGNED = "scheduler assigned task to node"
CONFIRMED = "scheduler confirmed task can run on preassigned node"
RETRY_NS = 200_000_000

Key = tuple[str, int, str]  # service id, spec version, task id if it is preassigned


class Scheduler(Reconciler[Key]):
    def __init__(self, store: Store, clock: Clock) -> None:
        super().__init__(store, clock)
        self._nodes = NodeSet()
        self._waiting: dict[Key, dict[str, None]] = {}
        self._tried_ns: dict[Key, int] = {}
        self.checks = 0  # number of nodes checked, for performance measurements

    def seed(self) -> Iterable[Key]:
        """Rebuild the view of the nodes from the store, and return the keys of pending tasks."""
        self._nodes = NodeSet()
        self._waiting = {}
        self._tried_ns = {}
        for node in self.tables.all(Node):
            self._nodes.put_node(node, self.tables.tasks_on(node.id))
        for task in self.tables.all(Task):
            if _is_pending(task):
                self._wait_for_node(task)
        return list(self._waiting)

    def keys(self, event: StoreEvent) -> Iterable[Key]:
        """Update the view of the nodes for a store event, and return the keys to plan again."""
        if isinstance(event.item, Node):
            return self._note_node(event, event.item)
        if isinstance(event.item, Volume):
            return list(self._waiting)
        if isinstance(event.item, Task):
            old = event.old if isinstance(event.old, Task) else None
            return self._note_task(event.action, event.item, old)
        return ()

    def plan(self, key: Key) -> Iterable[Group]:
        """Assign the key's pending tasks to nodes, or confirm a task's preassigned node."""
        self._tried_ns[key] = self.clock.monotonic_ns()
        candidates = [self.tables.find(Task, task_id) for task_id in self._waiting.get(key, ())]
        tasks = [task for task in candidates if task is not None and _is_pending(task)]
        if not tasks:
            self._waiting.pop(key, None)
            self._tried_ns.pop(key, None)
            return []
        return self._confirm(tasks[0]) if key[2] else self._place(tasks)

    def refused(self, group: Group) -> None:
        """Free the nodes' resources for assignments that the store refused."""
        for change in group:
            if isinstance(change.item, Task) and is_on_node(change.item):
                self._nodes.drop_task(change.item)

    # --- events ------------------------------------------------------------------------------

    def _note_node(self, event: StoreEvent, node: Node) -> Iterable[Key]:
        """Update the node in the view; return all waiting keys if placement may have changed."""
        if event.action == StoreAction.REMOVED:
            self._nodes.drop_node(node.id)
        else:
            self._nodes.put_node(node, self.tables.tasks_on(node.id))
        return list(self._waiting) if affects_placement(event) else ()

    def _note_task(self, action: StoreAction, task: Task, old: Task | None) -> Iterable[Key]:
        """Update the task in the view; return its key if it has just become pending."""
        if action == StoreAction.REMOVED or not is_on_node(task):
            self._nodes.drop_task(task)
            if old is not None and is_on_node(old):
                self._note_end(task)
        else:
            self._nodes.put_task(task)
        if action != StoreAction.REMOVED and _is_pending(task):
            new = old is None or not _is_pending(old)
            return (self._wait_for_node(task),) if new else ()
        self._stop_waiting(task)
        return ()

    def _note_end(self, task: Task) -> None:
        """Record a failure against the task's node if it failed, and retry waiting tasks soon."""
        now_ns = self.clock.monotonic_ns()
        if task.status.state in {TaskState.FAILED, TaskState.REJECTED}:
            self._nodes.note_failure(task, now_ns)
        for key in self._waiting:  # resources may be free now; retries are rate-limited
            self.ask_in(key, self._tried_ns.get(key, 0) + RETRY_NS - now_ns)

    def _wait_for_node(self, task: Task) -> Key:
        """Add the task to those that wait for a node, and return its key."""
        key = _make_key(task)
        self._waiting.setdefault(key, {})[task.id] = None
        return key

    def _stop_waiting(self, task: Task) -> None:
        for key in {_make_key(task), (task.service_id, task.spec_version, "")}:
            waiting = self._waiting.get(key)
            if waiting is not None:
                waiting.pop(task.id, None)
                if not waiting:
                    del self._waiting[key]
                    self._tried_ns.pop(key, None)

    # --- decisions ---------------------------------------------------------------------------

    def _place(self, tasks: Sequence[Task]) -> Iterator[Group]:
        """Plan a node or a pending reason for each task, preferring the node of its volumes.

        Reserves the resources on the chosen nodes.
        """
        first = tasks[0]
        version: Version = (first.service_id, first.spec_version)
        pipeline = FilterPipeline(first, self.tables)
        choice = make_choice(
            self._nodes, list_spread_labels(first.spec), version, self.clock.monotonic_ns()
        )
        why = ""
        for task in tasks:
            home = self._find_home(task)
            if home and home.why:
                yield self._plan_waiting(task, home.why)
                continue
            info = self._nodes.find(home.node_id) if home else None
            if info is None or not pipeline.fits(info):
                is_bound = home is not None and bool(home.mark)  # pinned to the copy's node
                info = None if why or is_bound else choice.take(pipeline.fits)
            if info is not None:
                yield [Update(self._put(task, info, ASSIGNED))]
                continue
            why = why or pipeline.explain(self._nodes.all())
            yield self._plan_waiting(task, why)
        self.checks += pipeline.checks

    def _find_home(self, task: Task) -> VolumeLocation | None:
        """Return the node of the task's moving volumes, or why they are unavailable.

        Returns None if no node has them yet, or if the task is being moved on purpose.
        """
        for name, mode in map_moving_volumes(task).items():
            location = locate_volume(self.tables, task, name, mode)
            if location.why or location.node_id:
                return location if location.why or not _is_leaving(task, self.tables) else None
        return None

    def _confirm(self, task: Task) -> list[Group]:
        """Assign the task to its preassigned node if that fits, or else record why not."""
        info = self._nodes.find(task.node_id)
        infos = [] if info is None else [info]
        pipeline = FilterPipeline(task, self.tables)
        if info is not None and pipeline.fits(info):
            return [[Update(self._put(task, info, CONFIRMED))]]
        return [self._plan_waiting(task, pipeline.explain(infos))]

    def _put(self, task: Task, info: NodeInfo, message: str) -> Task:
        """Return the task as assigned to the node, and reserve its resources there."""
        wanted = Amounts.of_task(task).kinds
        has = list_pieces(info.node.description.resources.GenericResources)
        assigned = replace(
            advance_task(task, TaskState.ASSIGNED, self.clock.now_ns(), message),
            node_id=info.node.id,
            generic_resources=assign_resources(wanted, has, info.pieces) if wanted else (),
        )
        self._nodes.put_task(assigned)
        return assigned

    def _plan_waiting(self, task: Task, why: str) -> Group:
        """Plan to record why the task has no node, unless its status already has that reason."""
        if task.status.err == why:
            return []
        status = replace(task.status, timestamp_ns=self.clock.now_ns(), err=why)
        return [Update(replace(task, status=status))]


def _is_pending(task: Task) -> bool:
    return task.status.state == TaskState.PENDING and is_wanted(task)


def _make_key(task: Task) -> Key:
    """Return the task's scheduling group: service, spec version, and its id if it has a node."""
    return task.service_id, task.spec_version, task.id if task.node_id else ""


def _is_leaving(task: Task, tables: Tables) -> bool:
    """Return whether the task's predecessor was marked to move to another node."""
    slot = tables.tasks_at(get_place(task))
    return any(sibling.moves and is_wanted(sibling) for sibling in slot if sibling.id != task.id)
