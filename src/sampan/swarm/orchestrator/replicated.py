"""Replicated services: as many slots as there shall be replicas, numbered from 1.

A slot is occupied by tasks that shall run, or by the last one if its restart policy lets it rest.
Too few: new tasks in the lowest free slots. Too many: those go that leave the rest most evenly
spread over nodes, and of these rather the ones that don't run. What stays is shown to the updater,
which replaces tasks of an older spec. Ends of single tasks are the restarter's business, so an
event of a task costs nothing here.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from sampan.lib.concurrency.clock import Clock
from sampan.swarm.model import Service, Task
from sampan.swarm.orchestrator.policies import Mode, get_mode, get_replicas
from sampan.swarm.orchestrator.restart import list_occupants
from sampan.swarm.orchestrator.starter import TaskStarter
from sampan.swarm.orchestrator.tasks import Slot, is_on_node, is_wanted, make_task, plan_desired
from sampan.swarm.orchestrator.update import Updates
from sampan.swarm.reconciler import Group, Reconciler
from sampan.swarm.states import TaskState
from sampan.swarm.store.interface import Create, Store, StoreAction, StoreEvent


def split_surplus(slots: Iterable[Slot], count: int) -> tuple[list[Slot], list[Slot]]:
    """Return the `count` slots that stay, evenly spread and running if possible, and the rest."""
    copies: dict[str, int] = {}
    ranked: list[tuple[tuple[bool, int], Slot]] = []
    for slot in sorted(slots, key=lambda slot: (not _is_running(slot), slot[0].slot)):
        node_id = slot[0].node_id if len(slot) == 1 else ""
        copies[node_id] = copies.get(node_id, 0) + 1
        ranked.append(((not node_id, copies[node_id]), slot))
    ranked.sort(key=lambda entry: entry[0])
    best = [slot for _, slot in ranked]
    return best[:count], best[count:]


def list_free_slots(taken: Mapping[int, object], count: int) -> Iterator[int]:
    """Yield the `count` lowest slot numbers, from 1, that aren't taken."""
    number = 0
    while count > 0:
        number += 1
        if number not in taken:
            count -= 1
            yield number


def _is_running(slot: Slot) -> bool:
    return any(task.status.state == TaskState.RUNNING for task in slot)


class ReplicatedServices(Reconciler[str]):
    """Keeps the number of slots of replicated services. Keys are ids of services."""

    def __init__(self, store: Store, clock: Clock, starter: TaskStarter, updates: Updates) -> None:
        super().__init__(store, clock)
        self._starter = starter
        self._updates = updates

    def seed(self) -> Iterator[str]:
        """Yield the ids of all services, to plan at the start."""
        return (service.id for service in self.tables.all(Service))

    def keys(self, event: StoreEvent) -> Iterable[str]:
        """Return the service's id if it changed, or a wanted task was removed or is to move."""
        item = event.item
        if isinstance(item, Service):
            return () if event.action == StoreAction.REMOVED else (item.id,)
        if not isinstance(item, Task) or not is_wanted(item):
            return ()
        begins_to_move = item.moves and isinstance(event.old, Task) and not event.old.moves
        return (item.service_id,) if event.action == StoreAction.REMOVED or begins_to_move else ()

    def plan(self, key: str) -> Iterable[Group]:
        """Plan new and removed tasks to match the replica count, and request updates if needed."""
        service = self.tables.find(Service, key)
        if service is None or get_mode(service.spec) != Mode.REPLICATED:
            return
        now_ns = self.clock.now_ns()
        everything: dict[int, Slot] = {}
        for task in self.tables.tasks_of(key):
            everything.setdefault(task.slot, []).append(task)
        occupied: dict[int, Slot] = {}
        for number, slot in everything.items():
            wanted = list_occupants(service, slot, now_ns)
            if wanted:
                occupied[number] = wanted
            else:
                yield from (
                    [change] for task in slot for change in plan_desired(task, TaskState.REMOVE)
                )
        replicas = get_replicas(service.spec)
        kept, surplus = split_surplus(occupied.values(), replicas)
        for slot in surplus:
            old = everything[slot[0].slot]
            yield from ([change] for task in old for change in plan_desired(task, TaskState.REMOVE))
        taken = {slot[0].slot: slot for slot in kept}
        for number in list_free_slots(taken, replicas - len(kept)):
            yield self._fill(service, number, everything.get(number, ()), now_ns)
        self._updates.consider(service, kept)

    def refused(self, group: Group) -> None:
        """Forget the start delays of tasks whose creation the store refused."""
        for change in group:
            if isinstance(change, Create):
                self._starter.forget(change.item.id)

    def _fill(self, service: Service, slot: int, old: Sequence[Task], now_ns: int) -> Group:
        """Plan a slot's new task; it waits in state ready while an old one is still stopping."""
        waits = any(is_on_node(task) for task in old)
        desired = TaskState.READY if waits else TaskState.RUNNING
        task = make_task(service, now_ns, slot=slot, desired=desired, after=old)
        if waits:
            self._starter.expect(task.id, 0)
        return [Create(task)]
