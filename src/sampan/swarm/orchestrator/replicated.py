"""Replicated services: one slot per replica, numbered from 1.

A slot is occupied by its desired tasks, or by its last task if the restart policy forbids a
restart. Scaling up fills the lowest free slots. Scaling down keeps the most even spread, and
prefers to remove tasks that are not running. The updater gets the remaining slots. The restarter
handles task exits, so they cause no work here.
"""

from collections.abc import Iterable, Iterator, Mapping

from sampan.swarm.model import Service, Task
from sampan.swarm.orchestrator.policies import Mode, get_mode, get_replicas
from sampan.swarm.orchestrator.restart import list_occupants
from sampan.swarm.orchestrator.tasks import Slot, is_desired, plan_desired_state
from sampan.swarm.orchestrator.update import SlotOrchestrator
from sampan.swarm.reconciler import ChangeGroup
from sampan.swarm.states import TaskState
from sampan.swarm.store.interface import StoreAction, StoreEvent
from sampan.swarm.task_settings import has_readiness


def split_surplus(
    slots: Iterable[Slot], count: int, *, keeps_running: bool = False
) -> tuple[list[Slot], list[Slot]]:
    """Split slots into the `count` to keep (evenly spread, running if possible) and the rest.

    With `keeps_running`, a running task matters more than an even spread.
    """
    count_by_node: dict[str, int] = {}
    ranked: list[tuple[tuple[bool, int], Slot]] = []
    for slot in sorted(slots, key=lambda slot: (not _is_running(slot), slot[0].slot)):
        node_id = slot[0].node_id if len(slot) == 1 else ""
        count_by_node[node_id] = count_by_node.get(node_id, 0) + 1
        ranked.append(((not node_id, count_by_node[node_id]), slot))
    ranked.sort(key=lambda entry: entry[0])
    ordered = [slot for _, slot in ranked]
    if keeps_running:
        ordered.sort(key=lambda slot: not _is_running(slot))
    return ordered[:count], ordered[count:]


def list_free_slots(used: Mapping[int, object], count: int) -> Iterator[int]:
    """Yield the `count` lowest slot numbers, from 1, that are not in `used`."""
    number = 0
    while count > 0:
        number += 1
        if number not in used:
            count -= 1
            yield number


def _is_running(slot: Slot) -> bool:
    """Return whether any task of the slot is running."""
    return any(task.status.state == TaskState.RUNNING for task in slot)


class ReplicatedServices(SlotOrchestrator[str]):
    """Maintains the replica count of replicated services. Keys are service ids."""

    def list_initial_keys(self) -> Iterator[str]:
        """Yield the ids of all services."""
        return (service.id for service in self.tables.all(Service))

    def list_affected_keys(self, event: StoreEvent) -> Iterable[str]:
        """Return the service's id if it changed, or a desired task was removed or must move."""
        item = event.item
        if isinstance(item, Service):
            return () if event.action == StoreAction.REMOVED else (item.id,)
        if not isinstance(item, Task) or not is_desired(item):
            return ()
        is_newly_moving = (
            item.is_relocating and isinstance(event.old, Task) and not event.old.is_relocating
        )
        return (item.service_id,) if event.action == StoreAction.REMOVED or is_newly_moving else ()

    def plan(self, key: str) -> Iterable[ChangeGroup]:
        """Plan new and removed tasks to match the replica count, and request updates if needed.

        The history of surplus and unoccupied slots is removed too. Plans nothing for a missing or
        non-replicated service.
        """
        service = self.tables.find(Service, key)
        if service is None or get_mode(service.spec) != Mode.REPLICATED:
            return
        now_ns = self.clock.now_ns()
        tasks_by_slot: dict[int, Slot] = {}
        for task in self.tables.list_service_tasks(key):
            tasks_by_slot.setdefault(task.slot, []).append(task)
        occupied: dict[int, Slot] = {}
        for number, slot in tasks_by_slot.items():
            occupants = list_occupants(service, slot, now_ns)
            if occupants:
                occupied[number] = occupants
            else:
                yield from (plan_desired_state(task, TaskState.REMOVE) for task in slot)
        replicas = get_replicas(service.spec)
        retained, surplus = split_surplus(
            occupied.values(), replicas, keeps_running=has_readiness(service)
        )
        for slot in surplus:
            old_tasks = tasks_by_slot[slot[0].slot]
            yield from (plan_desired_state(task, TaskState.REMOVE) for task in old_tasks)
        used = {slot[0].slot: slot for slot in retained}
        missing = replicas - len(retained)
        if missing and not self._postpone_for_baseline(key, service):
            for number in list_free_slots(used, missing):
                yield self._plan_new_task(service, tasks_by_slot.get(number, ()), number)
        self._updates.request_update(service, retained)
