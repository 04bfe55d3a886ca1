"""Rolling updates and rollbacks: replaces the tasks of outdated slots, a few at a time.

    (none) --> updating --> completed                 rollback_started --> rollback_completed
                  |  |                                   ^      |
                  |  +--> failures, action rollback -----+      +--> failures --> rollback_paused
                  +--> failures, action pause --> paused

Orchestrators pass a service's slots to `request_update`. If any is dirty, a `RollingUpdate` runs
until it completes, fails or is superseded by a new spec. Its workers replace slots in one of two
orders:

    stop-first   new task desired ready, old ones shut down; the starter lets the new one run
    start-first  new task desired running; old ones shut down once it runs

A new task counts as failed if it terminates before running or within the monitor period. Progress
is derived from the tasks, so a new leader resumes the update and restarts the monitoring.
"""

import asyncio
import logging
from collections.abc import Iterable, Sequence

from sampan.errors import SampanError
from sampan.lib import log
from sampan.lib.concurrency.clock import Clock
from sampan.lib.concurrency.tasks import TaskGroup, background_tasks
from sampan.swarm.model import Service, Task
from sampan.swarm.orchestrator.baseline import POLL_INTERVAL_NS, is_baseline_pending
from sampan.swarm.orchestrator.rollout import (
    IN_PROGRESS_STATES,
    PAUSED_STATES,
    RollingUpdate,
    mark_finished,
    mark_started,
)
from sampan.swarm.orchestrator.starter import TaskStarter
from sampan.swarm.orchestrator.tasks import Slot, is_desired, is_on_node, is_slot_dirty, make_task
from sampan.swarm.reconciler import ChangeGroup, Key, Reconciler
from sampan.swarm.states import TaskState
from sampan.swarm.store.interface import Create, Store, StoreAction, StoreEvent
from sampan.swarm.store.tables import SlotKey, get_slot_key
from sampan.swarm.task_settings import has_readiness

PendingUpdate = tuple[Service, list[Slot]]

logger = logging.getLogger(__name__)


class Updates:
    """Runs rolling updates, at most one per service."""

    def __init__(self, store: Store, clock: Clock, starter: TaskStarter) -> None:
        self._store = store
        self._clock = clock
        self._starter = starter
        self._running: dict[str, RollingUpdate] = {}
        self._requests: dict[str, PendingUpdate] = {}
        self._wake = asyncio.Event()

    def request_update(self, service: Service, slots: Sequence[Slot]) -> None:
        """Start, replace or cancel the service's update.

        `slots` are all its remaining slots. A running update for the same spec continues; otherwise
        a paused status cancels the update. Does nothing if no update is in progress and no slot is
        dirty. `run` starts the update later.
        """
        state = service.update_state
        running = self._running.get(service.id)
        if running is not None and running.is_for(service):
            return  # even when paused, so that partly replaced slots finish
        if state in PAUSED_STATES:
            self._cancel(service.id)
            return
        if (
            running is None
            and state not in IN_PROGRESS_STATES
            and not self.has_dirty(service, slots)
        ):
            return
        self._requests[service.id] = (service, list(slots))
        self._wake.set()

    def has_dirty(self, service: Service, slots: Iterable[Slot]) -> bool:
        """Return whether any of the slots needs an update to the service's spec."""
        return any(is_slot_dirty(service, slot, self._store.tables) for slot in slots)

    async def run(self) -> None:
        """Run requested updates and feed them events, until cancelled or the store closes."""
        self._running.clear()
        with self._store.watch() as commits:
            async with background_tasks() as group:
                group.create_task(self._start_requested(group))
                async for commit in commits:
                    for event in commit.events:
                        self._handle_event(event)

    def _handle_event(self, event: StoreEvent) -> None:
        """Pass a task event to its service's update; cancel the update of a removed service."""
        item = event.item
        if isinstance(item, Task):
            running = self._running.get(item.service_id)
            if running is not None:
                running.handle_task_event(item, is_removed=event.action == StoreAction.REMOVED)
        elif isinstance(item, Service) and event.action == StoreAction.REMOVED:
            self._cancel(item.id)

    def _cancel(self, service_id: str) -> None:
        """Drop the service's pending request and cancel its running update, without waiting."""
        self._requests.pop(service_id, None)
        running = self._running.pop(service_id, None)
        if running is not None and running.task is not None:
            running.task.cancel()

    async def _start_requested(self, group: TaskGroup) -> None:
        """Start each requested rolling update, cancelling the service's running one."""
        while True:
            await self._wake.wait()
            self._wake = asyncio.Event()
            requests, self._requests = self._requests, {}
            for service, slots in requests.values():
                self._cancel(service.id)
                rolling = RollingUpdate(self._store, self._clock, self._starter, service, slots)
                self._running[service.id] = rolling
                rolling.task = group.create_task(self._run_update(rolling))

    async def _run_update(self, rolling: RollingUpdate) -> None:
        """Run one update, and store its started and completed status.

        Logs a SampanError. Afterwards, unregisters the update, and requests another if slots became
        dirty.
        """
        service_id = rolling.service.id
        try:
            if rolling.dirty_slots:
                await rolling.record_status(mark_started)
            if not rolling.dirty_slots or await rolling.run():
                await rolling.record_status(self._finish)
        except SampanError as error:
            # The status is still in progress, so the next reconciliation restarts the update.
            logger.warning(log.fields("update failed", service=service_id, error=error.message))
        finally:
            if self._running.get(service_id) is rolling:
                del self._running[service_id]
        self._restart_if_dirty(rolling)

    def _finish(self, service: Service, now_ns: int) -> Service | None:
        """Complete the update, unless a service with readiness checks has dirty slots again.

        Their replacement needs the same baseline, and a rollback must not end as an update.
        """
        if has_readiness(service) and self.has_dirty(service, self._list_slots(service)):
            return None
        return mark_finished(service, now_ns)

    def _restart_if_dirty(self, rolling: RollingUpdate) -> None:
        """Request another update if the service has dirty slots after this one.

        Does nothing if the service is gone, or the update was stopped by failures. A service
        without readiness checks gets no other update either if this one replaced no slots.
        """
        service = self._store.tables.find(Service, rolling.service.id)
        if service is None or rolling.stopped:
            return
        slots = self._list_slots(service)
        if (rolling.dirty_slots or has_readiness(service)) and self.has_dirty(service, slots):
            self.request_update(service, slots)

    def _list_slots(self, service: Service) -> list[Slot]:
        slots: dict[SlotKey, Slot] = {}
        for task in self._store.tables.list_service_tasks(service.id):
            if is_desired(task):
                slots.setdefault(get_slot_key(task), []).append(task)
        return list(slots.values())


class SlotOrchestrator(Reconciler[Key]):
    """The base of the orchestrators that fill slots and request updates of outdated slots."""

    def __init__(self, store: Store, clock: Clock, starter: TaskStarter, updates: Updates) -> None:
        super().__init__(store, clock)
        self._starter = starter
        self._updates = updates

    def release_reservations(self, group: ChangeGroup) -> None:
        """Forget the start delays of tasks whose creation the store refused."""
        for change in group:
            if isinstance(change, Create):
                self._starter.forget(change.item.id)

    def _postpone_for_baseline(self, key: Key, service: Service) -> bool:
        """Requeue the key and return True if new tasks must wait for an update's baseline."""
        is_pending = is_baseline_pending(service, self.tables, self.clock.now_ns())
        if is_pending:
            self.enqueue_after(key, POLL_INTERVAL_NS)
        return is_pending

    def _plan_new_task(
        self, service: Service, old_tasks: Sequence[Task], slot: int = 0, node_id: str = ""
    ) -> ChangeGroup:
        """Plan the creation of a slot's new task.

        If an old task is still on its node, the new task is desired ready, and is registered with
        the starter without a delay.
        """
        must_wait = any(is_on_node(task) for task in old_tasks)
        desired = TaskState.READY if must_wait else TaskState.RUNNING
        now_ns = self.clock.now_ns()
        task = make_task(
            service, now_ns, slot=slot, node_id=node_id, desired=desired, predecessors=old_tasks
        )
        if must_wait:
            self._starter.set_delay(task.id, 0)
        return [Create(task)]
