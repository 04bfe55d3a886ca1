"""One rolling update (or rollback) of one service: its workers, its failures, its status.

Status transitions are pure functions that return the updated service; see update.py for the states.
"""

import asyncio
import logging
from collections.abc import Callable, Iterator, Sequence
from functools import partial

from msgspec.structs import replace

from sampan.errors import SampanError, Unavailable
from sampan.lib import log
from sampan.lib.concurrency.clock import Clock
from sampan.lib.concurrency.tasks import TaskGroup
from sampan.lib.units import NANOS
from sampan.swarm.model import Service, Task, TaskBaseline, UpdateStatus
from sampan.swarm.orchestrator import baseline as baselines
from sampan.swarm.orchestrator.policies import FailureAction, Order, Rollout, get_rollout
from sampan.swarm.orchestrator.starter import TaskStarter
from sampan.swarm.orchestrator.tasks import (
    Slot,
    find_pending_successor,
    get_baseline,
    has_task_terminated,
    is_desired,
    is_dirty,
    is_serving,
    is_slot_dirty,
    make_successor,
    plan_drain,
    plan_shutdown,
    sort_by_age,
)
from sampan.swarm.reconciler import CONFLICT_RETRY_NS, ERROR_RETRY_NS, UNAVAILABLE_RETRY_NS
from sampan.swarm.service_labels import keep_scaled_replicas
from sampan.swarm.states import TaskState
from sampan.swarm.store.interface import Change, Create, ObjectMissing, OutOfDate, Store, Update
from sampan.swarm.store.tables import get_slot_key
from sampan.swarm.task_settings import has_readiness
from sampan.swarm.volume_moves import has_moving_volumes

logger = logging.getLogger(__name__)

IN_PROGRESS_STATES = frozenset({"updating", "rollback_started"})
PAUSED_STATES = frozenset({"paused", "rollback_paused"})
ROLLBACK_STATES = frozenset({"rollback_started", "rollback_paused"})

StatusTransition = Callable[[Service, int], Service | None]
"""Computes the next state of a service at a given time, or None if it is unchanged."""


def _with_status(service: Service, now_ns: int, state: str, message: str) -> Service:
    """Return a copy of the service with this update status, preserving its start time.

    Sets the completion time for a completed update or rollback. Only a pause keeps the baseline.
    """
    old = service.update_status
    is_completed = state in {"completed", "rollback_completed"}
    status = UpdateStatus(
        state=state,
        started_ns=old.started_ns if old and old.started_ns else now_ns,
        completed_ns=now_ns if is_completed else 0,
        message=message,
        baseline=get_baseline(service) if state in PAUSED_STATES else None,
    )
    return replace(service, update_status=status)


def mark_started(service: Service, now_ns: int) -> Service | None:
    """Return the service marked as updating, or None if an update or rollback is under way."""
    if service.update_state in IN_PROGRESS_STATES:
        return None
    cleared = replace(service, update_status=None)
    return _with_status(cleared, now_ns, "updating", "update in progress")


def mark_finished(service: Service, now_ns: int) -> Service | None:
    """Return the service with its update or rollback completed, or None if none is running."""
    if service.update_state == "rollback_started":
        return _with_status(service, now_ns, "rollback_completed", "rollback completed")
    if service.update_state == "updating":
        return _with_status(service, now_ns, "completed", "update completed")
    return None


def mark_paused(service: Service, now_ns: int, *, task_id: str) -> Service | None:
    """Return the service with its update or rollback paused because this task failed."""
    is_rollback = service.update_state == "rollback_started"
    state, operation = ("rollback_paused", "rollback") if is_rollback else ("paused", "update")
    message = f"{operation} paused due to failure or early termination of task {task_id}"
    return _with_status(service, now_ns, state, message)


def mark_rolling_back(service: Service, now_ns: int, *, task_id: str) -> Service | None:
    """Return the service reverted to its previous spec and version; paused if it has none.

    Also reverts the registry credentials and clears the previous spec. An autoscaled replica count
    is retained.
    """
    if service.previous_spec is None:
        return mark_paused(service, now_ns, task_id=task_id)
    message = f"update rolled back due to failure or early termination of task {task_id}"
    reverted = replace(
        service,
        spec=keep_scaled_replicas(service.previous_spec, service.spec),
        spec_version=service.previous_spec_version,
        registry_auth=service.previous_registry_auth,
        previous_spec=None,
        previous_spec_version=0,
        previous_registry_auth="",
    )
    return _with_status(reverted, now_ns, "rollback_started", message)


class RollingUpdate:
    """One rolling update or rollback. `dirty_slots` holds the slots that it replaces."""

    def __init__(
        self,
        store: Store,
        clock: Clock,
        starter: TaskStarter,
        service: Service,
        slots: Sequence[Slot],
    ) -> None:
        """Select the outdated slots, and adopt the pending tasks of an update in progress.

        A service that is rolling back uses its RollbackConfig instead of its UpdateConfig.
        """
        self.service = service
        self.dirty_slots: list[Slot] = []
        self.task: asyncio.Task[None] | None = None  # the asyncio task that runs this update
        self.stopped = False
        self._store = store
        self._clock = clock
        self._starter = starter
        self._is_rollback = service.update_state in ROLLBACK_STATES
        spec = service.spec
        self._policy = get_rollout(spec.RollbackConfig if self._is_rollback else spec.UpdateConfig)
        self._monitor_ns = compute_monitor_ns(self._policy)
        self._running_since_ns: dict[str, int] = {}  # by new task id; 0 until it runs
        self._failed: set[str] = set()
        self._start_events: dict[str, asyncio.Event] = {}
        self._group: TaskGroup | None = None
        self._has_readiness = has_readiness(service)
        self._baseline = get_baseline(service)
        if self._has_readiness:  # finish the slots that are in trouble before touching the others
            slots = sorted(slots, key=lambda slot: all(map(is_serving, slot)))
        for slot in slots:
            if is_slot_dirty(service, slot, self._store.tables) or self._adopt(slot):
                self.dirty_slots.append(slot)
        self._has_only_moves = all(map(self._is_move_only, self.dirty_slots))

    def is_for(self, service: Service) -> bool:
        """Return whether this update is for the service's current spec and direction."""
        return (
            service.spec_version == self.service.spec_version
            and (service.update_state in ROLLBACK_STATES) == self._is_rollback
            and service.spec == self.service.spec
        )

    def handle_task_event(self, task: Task, *, is_removed: bool) -> None:
        """Record the progress of a task that this update tracks; ignore other tasks.

        Wakes the task's worker once the task runs, terminates, is removed or is no longer desired.
        A termination other than a shutdown counts as a failure, which may pause or roll back the
        update.
        """
        if task.id not in self._running_since_ns:
            return
        if task.status.state == TaskState.RUNNING and not self._running_since_ns[task.id]:
            self._running_since_ns[task.id] = self._clock.monotonic_ns()
        if is_removed or task.status.state >= TaskState.RUNNING or not is_desired(task):
            self._start_events[task.id].set()
        if has_task_terminated(task) and task.status.state != TaskState.SHUTDOWN:
            self._count_failure(task)

    async def run(self) -> bool:
        """Replace dirty slots and monitor new tasks; return False if stopped by failures.

        The final monitor period is skipped if the failure action is `continue`.
        """
        async with TaskGroup() as self._group:
            if self._has_readiness and self._baseline is None and not self._has_only_moves:
                await self._record_baseline()
            slots = iter(self.dirty_slots)
            async with TaskGroup() as workers:
                for _ in range(self._policy.parallelism or len(self.dirty_slots)):
                    workers.create_task(self._run_worker(slots))
            if not self.stopped and self._policy.failure_action != FailureAction.CONTINUE:
                await self._clock.sleep(self._monitor_ns)
        return not self.stopped

    async def record_status(self, transition: StatusTransition) -> None:
        """Store the service as `transition` changes it, retrying store errors indefinitely.

        Does nothing if `transition` returns None, or the service was removed or has a new spec.
        """

        def plan() -> list[Change]:
            service = self._store.tables.find(Service, self.service.id)
            if service is None or not self.is_for(service):
                return []
            changed = transition(service, self._clock.now_ns())
            return [] if changed is None else [Update(changed)]

        await self._apply_with_retry(plan)

    async def _record_baseline(self) -> None:
        """Store what the previous version serves. A rollback may answer worse, but not 5xx."""
        answer = await self._probe_previous_version()
        baseline = self._baseline = replace(
            answer,
            successful_sites=() if self._is_rollback else answer.successful_sites,
            is_start_first=self._policy.order == Order.START_FIRST,
        )
        await self.record_status(lambda service, _: baselines.with_baseline(service, baseline))

    async def _probe_previous_version(self) -> TaskBaseline:
        """Return the first answer of a node. Without one, the sites are unknown."""
        request = baselines.make_request(self.service, self._clock.now_ns())
        await self._apply_with_retry(
            lambda: baselines.plan_requests(self.service, self._store.tables, request)
        )
        deadline_ns = self._clock.monotonic_ns() + baselines.ANSWER_TIMEOUT_NS
        while self._clock.monotonic_ns() < deadline_ns:
            if answer := baselines.find_answer(self.service, self._store.tables, request):
                return answer
            await self._clock.sleep(baselines.POLL_INTERVAL_NS)
        return TaskBaseline(sites=None)

    def _is_move_only(self, slot: Slot) -> bool:
        """Return whether the slot's task has the current spec and only needs to move."""
        unmarked = (replace(task, is_relocating=False) for task in slot)
        return any(task.is_relocating for task in slot) and not any(map(self._is_dirty, unmarked))

    def _adopt(self, slot: Slot) -> bool:
        """Track a task that was created during this update but is not running yet.

        A previous leader or the restarter creates such tasks. Returns whether the slot has one.
        """
        status = self.service.update_status
        if status is None or self.service.update_state not in IN_PROGRESS_STATES:
            return False
        for task in slot:
            if task.created_ns >= status.started_ns and task.status.state < TaskState.RUNNING:
                self._track(task)
                return True
        return False

    def _track(self, task: Task) -> asyncio.Event:
        """Track a new task, and return the event that is set when it runs or fails."""
        self._running_since_ns[task.id] = 0
        started = self._start_events[task.id] = asyncio.Event()
        return started

    def _count_failure(self, task: Task) -> None:
        """Count a new task's failure; pause or roll back once too many have failed.

        Ignores failures after the monitor period, and all failures if the action is `continue`.
        Above the policy's failure ratio, sets `stopped` and stores the new status in the
        background.
        """
        policy = self._policy
        running_since_ns = self._running_since_ns[task.id]
        is_after_monitor = (
            running_since_ns and self._clock.monotonic_ns() - running_since_ns > self._monitor_ns
        )
        if (
            is_after_monitor
            or task.id in self._failed
            or policy.failure_action == FailureAction.CONTINUE
        ):
            return
        self._failed.add(task.id)
        if self.stopped or len(self._failed) / len(self.dirty_slots) <= policy.max_failure_ratio:
            return
        self.stopped = True
        # A failed move is unrelated to the spec, so a rollback would not help.
        may_roll_back = not (self._is_rollback or self._has_only_moves)
        rolls_back = policy.failure_action == FailureAction.ROLLBACK and may_roll_back
        transition = mark_rolling_back if rolls_back else mark_paused
        if self._group is None:
            return
        recording = self.record_status(partial(transition, task_id=task.id))
        try:
            self._group.create_task(recording)
        except RuntimeError:  # the group is closing; the next reconciliation continues
            recording.close()

    async def _run_worker(self, slots: Iterator[Slot]) -> None:
        """Replace the slots' tasks one slot at a time, with the policy's delay, until stopped."""
        for slot in slots:  # one iterator for all workers
            await self._replace(slot)
            if self._policy.delay_ns and not self.stopped:
                await self._clock.sleep(self._policy.delay_ns)
            if self.stopped:
                return

    async def _replace(self, slot: Slot) -> None:
        """Replace the slot's task with an up-to-date task, and wait until it runs or fails.

        Only waits if the slot's task was adopted. With start-first order, a move or moving volumes,
        the old task keeps running at first, and is shut down here only if the successor has run.
        """
        first = find_pending_successor(slot) or slot[0]
        if first.id in self._start_events:
            await self._start_events[first.id].wait()
            return
        if self._has_readiness and (starting := self._find_starting(first)):
            await self._track(starting).wait()
            if self._running_since_ns[starting.id]:
                await self._apply_with_retry(partial(self._plan_old_task_shutdown, starting.id))
            return
        successor = make_successor(
            self.service, self._clock.now_ns(), first, self._list_slot(first)
        )
        successor = replace(successor, baseline=self._baseline)
        is_move = any(task.is_relocating for task in slot)
        transfers_volumes = has_moving_volumes(successor.spec)  # old task runs until ready
        starts_first = transfers_volumes or is_move or self._policy.order == Order.START_FIRST
        if starts_first and not transfers_volumes:
            successor = replace(successor, desired_state=TaskState.RUNNING)
        started = self._track(successor)
        self._starter.set_delay(successor.id, 0)
        if not await self._apply_with_retry(
            partial(self._plan_slot, slot, successor, starts_first)
        ):
            return
        if self._store.tables.find(Task, successor.id) is None:
            return  # the slot already had an up-to-date task
        await started.wait()
        if starts_first and self._running_since_ns[successor.id]:
            await self._apply_with_retry(partial(self._plan_old_task_shutdown, successor.id))

    def _find_starting(self, member: Task) -> Task | None:
        """Return the up-to-date task of the member's slot that is not ready yet, unless one serves.

        A previous leader or the restarter has created it, and the old task must serve until then.
        """
        tasks = [task for task in self._list_slot(member) if is_desired(task)]
        up_to_date = self._list_up_to_date(sort_by_age(tasks))
        return up_to_date[-1] if up_to_date and not any(map(is_serving, up_to_date)) else None

    def _list_up_to_date(self, tasks: Slot) -> Slot:
        """Return the tasks that may stay. With readiness, a serving task displaces the others."""
        up_to_date = [task for task in tasks if not self._is_dirty(task)]
        if not self._has_readiness:
            return up_to_date
        alive = [task for task in up_to_date if not has_task_terminated(task)]
        return list(filter(is_serving, alive)) or alive

    def _plan_slot(self, slot: Slot, successor: Task, starts_first: bool) -> list[Change]:
        """Plan the successor's creation and the old tasks' shutdown.

        With `starts_first`, one old task keeps serving. If the slot already has an up-to-date task,
        only the other tasks are shut down. Plans nothing if the slot no longer exists or has an
        up-to-date pending successor.
        """
        current = [task for task in self._list_slot(slot[0]) if is_desired(task)]
        pending = find_pending_successor(current)
        if pending is not None and not self._is_dirty(pending):
            return []
        current = current or self._list_unrestarted(slot)
        up_to_date = self._list_up_to_date(current)
        if up_to_date:
            retained = max(up_to_date, key=lambda task: (task.desired_state, task.first_version))
            return plan_shutdown(task for task in current if task.id != retained.id)
        if not current:
            return []  # the slot was removed in the meantime
        # Keep exactly one task serving; an interrupted update may have left several.
        retained_ids = {_choose_serving(current).id} if starts_first else set()
        stopping = [task for task in current if task.id not in retained_ids]
        drains = [change for task in stopping for change in plan_drain(task, self._store.tables)]
        return [*drains, Create(successor)]

    def _plan_old_task_shutdown(self, successor_id: str) -> list[Change]:
        """Plan the shutdown of the tasks in the successor's slot that are older than it."""
        successor = self._store.tables.find(Task, successor_id)
        if successor is None or not is_desired(successor):
            return []
        slot = sort_by_age(task for task in self._list_slot(successor) if is_desired(task))
        return plan_shutdown(slot[: [task.id for task in slot].index(successor_id)])

    def _list_unrestarted(self, slot: Slot) -> Slot:
        """Return the slot's terminated, unrestarted task if it is still the newest."""
        ids = {task.id for task in slot}
        newest = sort_by_age(
            task for task in self._list_slot(slot[0]) if task.desired_state < TaskState.REMOVE
        )
        return [task for task in newest[-1:] if task.id in ids]

    def _list_slot(self, task: Task) -> list[Task]:
        return self._store.tables.list_slot_tasks(get_slot_key(task))

    def _is_dirty(self, task: Task) -> bool:
        """Return whether the task is out of date and must be replaced."""
        return is_dirty(self.service, task, self._store.tables)

    async def _apply_with_retry(self, plan: Callable[[], list[Change]]) -> bool:
        """Write the changes from `plan`, and return whether there were any.

        After any store error, sleeps and plans again, indefinitely. Logs errors other than
        conflicts and Unavailable.
        """
        while True:
            changes = plan()
            if not changes:
                return False
            try:
                await self._store.apply(*changes)
            except (OutOfDate, ObjectMissing):
                await self._clock.sleep(CONFLICT_RETRY_NS)
            except Unavailable:
                await self._clock.sleep(UNAVAILABLE_RETRY_NS)
            except SampanError as error:  # the store is full, but space may be freed
                name = self.service.spec.Name
                logger.warning(log.fields("update waits", service=name, error=error.message))
                await self._clock.sleep(ERROR_RETRY_NS)
            else:
                return True


def _choose_serving(tasks: Slot) -> Task:
    """Return the oldest running task, or else the newest task."""
    ordered = sort_by_age(tasks)
    running = (task for task in ordered if task.status.state == TaskState.RUNNING)
    return next(running, ordered[-1])


def compute_monitor_ns(policy: Rollout) -> int:
    """Return the monitor period, extended to the delay plus 1 s unless it exceeds the delay."""
    # A longer delay would hide failures.
    if policy.delay_ns >= policy.monitor_ns:
        return policy.delay_ns + NANOS
    return policy.monitor_ns
