"""Starts, updates and stops this node's task managers as assignments arrive.

`start` resumes tasks from local records, and `apply` handles assignments from the session. A status
is saved before it is reported.

An assignment is applied in this order: networks, secrets and configs, tasks. A complete assignment
removes every task and leftover task container that it does not list. Removals are retried until
they succeed.
"""

import asyncio
import logging
from collections.abc import Coroutine, Mapping

from msgspec.structs import replace

from sampan.errors import SampanError, SystemFailed
from sampan.lib.concurrency.clock import Clock
from sampan.lib.log import fields
from sampan.swarm.agent.dependencies import Dependencies, list_file_ids
from sampan.swarm.agent.executor import Executor
from sampan.swarm.agent.load_meter import LoadMeter
from sampan.swarm.agent.reports import StatusQueue
from sampan.swarm.agent.stop_barrier import StopBarrier
from sampan.swarm.agent.task_manager import MAX_BACKOFF_NS, MIN_BACKOFF_NS, TaskManager
from sampan.swarm.agent.task_records import TaskRecord, TaskRecords
from sampan.swarm.concurrency import cancel_all
from sampan.swarm.messages import Assigned
from sampan.swarm.model import BaselineRequest, Task, TaskStatus
from sampan.swarm.states import TaskState, can_transition, is_terminal_state

log = logging.getLogger(__name__)


class Worker:
    """Runs this node's tasks. Closing it stops their task managers, but not their containers."""

    def __init__(self, executor: Executor, records: TaskRecords, clock: Clock) -> None:
        self._executor = executor
        self._records = records
        self.reports = StatusQueue()
        self._clock = clock
        self.stop_barrier = StopBarrier(clock)
        self._dependencies = Dependencies()
        self._managers: dict[str, TaskManager] = {}
        self._running: dict[str, asyncio.Task[None]] = {}
        self._removals: dict[str, asyncio.Task[None]] = {}
        self._background: set[asyncio.Task[None]] = set()  # file updates, probes and metering
        self._reassigned: dict[str, Task] = {}  # assigned again while they are being removed

    @property
    def tasks(self) -> Mapping[str, Task]:
        """Return the tasks by id, as managers sent them last."""
        return {task_id: manager.task for task_id, manager in self._managers.items()}

    async def start(self) -> None:
        """Resume the recorded tasks and start measuring loads."""
        for record in await self._records.load():
            self._start_manager(record.task, record.status)
        metering = LoadMeter(lambda: list(self._managers.values()), self.reports, self._clock)
        self._background.add(asyncio.create_task(metering.run(), name="metering"))

    async def close(self) -> None:
        """Cancel the task managers, removals and background jobs; containers keep running."""
        await cancel_all([*self._running.values(), *self._removals.values(), *self._background])

    async def apply(self, assigned: Assigned) -> None:
        """Apply an assignment: networks, then secrets and configs, then tasks.

        File updates and task removals continue in the background. A complete assignment also
        removes all tasks and task containers that it does not list.
        """
        if assigned.networks is not None:
            await self._executor.apply_networks(assigned.networks)
        changed = self._dependencies.apply(assigned)
        for task in assigned.tasks:
            await self._assign(task)
        self._update_files(changed)
        removed_ids = set(assigned.removed_tasks)
        if assigned.complete:
            existing_ids = self._managers.keys() | self._reassigned.keys()
            removed_ids |= existing_ids - {task.id for task in assigned.tasks}
        for task_id in removed_ids:
            await self._start_removal(task_id)
        if assigned.complete:
            await self._executor.remove_orphans(frozenset(self._managers) | self._removals.keys())

    def _update_files(self, changed: frozenset[str]) -> None:
        """Give running tasks the new content of their secrets and configs, in the background."""
        for manager in self._managers.values():
            if changed & list_file_ids(manager.task.spec):
                self._spawn(manager.update_files(), f"files of {manager.task.name}")

    def _spawn(self, work: Coroutine[None, None, None], name: str) -> None:
        job = asyncio.create_task(work, name=name)
        self._background.add(job)
        job.add_done_callback(self._background.discard)

    async def _report_baseline(self, manager: TaskManager, request: BaselineRequest) -> None:
        await manager.measure_baseline(request)
        self.reports.add(manager.task.id, manager.status)

    # --- one task ---------------------------------------------------------------------------------

    async def _assign(self, task: Task) -> None:
        """Save and start managing a new task, or pass an update on to the task's manager.

        A new task that can't be saved is rejected. An update is saved if its desired state changed,
        and the local status is reported again if the manager's lags. If the task is still being
        removed, the assignment is deferred until the removal finishes.
        """
        manager = self._managers.get(task.id)
        if manager is None:
            if task.id in self._removals:
                self._reassigned[task.id] = task
                return
            if await self._save_or_reject(task, task.status):
                self._start_manager(task, task.status)
            return
        changed = manager.task.desired_state != task.desired_state
        if task.baseline_request and task.baseline_request != manager.task.baseline_request:
            probe = self._report_baseline(manager, task.baseline_request)
            self._spawn(probe, f"baseline of {task.name}")
        manager.update(task)
        if changed:
            await self._save(task, manager.status)
        if task.status != manager.status and can_transition(
            task.status.state, manager.status.state
        ):
            self.reports.add(task.id, manager.status)  # a report was lost on its way

    async def _save_or_reject(self, task: Task, status: TaskStatus) -> bool:
        """Record a new task; if that fails, report it as rejected and return False."""
        try:
            await self._records.save(TaskRecord(task=task, status=status))
        except OSError as error:
            log.warning(fields("task.rejected", task=task.id, why=error))
            rejected = replace(
                status,
                state=TaskState.REJECTED,
                timestamp_ns=self._clock.now_ns(),
                message="preparing",
                err=SystemFailed(error).message,
            )
            self.reports.add(task.id, rejected)
            return False
        return True

    async def _save(self, task: Task, status: TaskStatus) -> None:
        """Update a task's record. On OSError, such as a full disk, only log a warning."""
        try:
            await self._records.save(TaskRecord(task=task, status=status))
        except OSError as error:
            log.warning(fields("task.not_recorded", task=task.id, why=error))

    def _start_manager(self, task: Task, status: TaskStatus) -> None:
        """Create the task's manager, and start it in the background."""
        controller = self._executor.create_controller(task, self._dependencies)
        manager = TaskManager(
            task,
            status,
            controller,
            self._record_status,
            self._clock,
            before_stop=self.stop_barrier.wait_for_withdrawal,
        )
        self._managers[task.id] = manager
        self._running[task.id] = asyncio.create_task(manager.run(), name=f"task {task.name}")

    async def _record_status(self, task: Task, status: TaskStatus) -> None:
        """Queue a status report, first saving the status if the task is running or has ended."""
        if status.state >= TaskState.RUNNING:  # earlier steps are done again after a restart
            await self._save(task, status)
        self.reports.add(task.id, status)

    async def _start_removal(self, task_id: str) -> None:
        """Stop managing the task, and start its removal in the background.

        Drops its queued status report and any deferred reassignment. An unknown task is ignored.
        """
        self._reassigned.pop(task_id, None)
        manager = self._managers.pop(task_id, None)
        if manager is None:
            return
        running = self._running.pop(task_id)
        running.cancel()
        self.reports.forget(task_id)
        self._removals[task_id] = asyncio.create_task(
            self._remove(manager, running), name=f"removal of {manager.task.name}"
        )

    async def _remove(self, manager: TaskManager, running: asyncio.Task[None]) -> None:
        """Stop and remove the task's container and record, then apply any reassignment.

        Failures are logged, and retried with backoff indefinitely.
        """
        await asyncio.gather(running, return_exceptions=True)
        backoff_ns = MIN_BACKOFF_NS
        task_id = manager.task.id
        while True:
            try:
                await manager.controller.shutdown()
                await manager.controller.remove()
                await self._records.delete(task_id)
                break
            except SampanError as error:
                log.warning(fields("task.not_removed", task=task_id, why=error.message))
            except Exception:
                log.exception(fields("task.removal_broke", task=task_id))
            await self._clock.sleep(backoff_ns)
            backoff_ns = min(backoff_ns * 2, MAX_BACKOFF_NS)
        del self._removals[task_id]
        if (reassigned := self._reassigned.pop(task_id, None)) is not None:
            await self._assign(reassigned)
        log.info(
            fields("task.removed", task=task_id, ended=is_terminal_state(manager.status.state))
        )
