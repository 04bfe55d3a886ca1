"""Starts, updates and stops this node's task managers as assignments arrive.

`start` resumes tasks from local records, and `apply` handles assignments from the session. A status
is saved before it is reported.

An assignment is applied in this order: networks, secrets and configs, tasks. A complete assignment
removes every task and leftover task container that it does not list. Removals are retried until
they succeed.
"""

import asyncio
import logging
from collections.abc import Mapping

from msgspec.structs import replace

from sampan.errors import SampanError, SystemFailed
from sampan.lib.concurrency.clock import Clock
from sampan.lib.log import fields
from sampan.swarm.agent.dependencies import Dependencies, list_file_ids
from sampan.swarm.agent.executor import Executor
from sampan.swarm.agent.load_meter import LoadMeter
from sampan.swarm.agent.reports import Reports
from sampan.swarm.agent.stop_barrier import StopBarrier
from sampan.swarm.agent.task_manager import FIRST_PAUSE_NS, LONGEST_PAUSE_NS, TaskManager
from sampan.swarm.agent.task_records import TaskRecord, TaskRecords
from sampan.swarm.concurrency import cancel_all
from sampan.swarm.messages import Assigned
from sampan.swarm.model import Task, TaskStatus
from sampan.swarm.states import TaskState, can_become, has_ended

log = logging.getLogger(__name__)


class Worker:
    """Runs this node's tasks. Closing it stops their task managers, but not their containers."""

    def __init__(self, executor: Executor, records: TaskRecords, clock: Clock) -> None:
        self._executor = executor
        self._records = records
        self.reports = Reports()
        self._clock = clock
        self.farewells = StopBarrier(clock)
        self._dependencies = Dependencies()
        self._managers: dict[str, TaskManager] = {}
        self._running: dict[str, asyncio.Task[None]] = {}
        self._removals: dict[str, asyncio.Task[None]] = {}
        self._beside: set[asyncio.Task[None]] = set()  # file updates and metering
        self._returned: dict[str, Task] = {}  # assigned again while they are being removed

    @property
    def tasks(self) -> Mapping[str, Task]:
        """Return the tasks by id, as managers sent them last."""
        return {identifier: manager.task for identifier, manager in self._managers.items()}

    async def start(self) -> None:
        """Resume the recorded tasks and start measuring loads."""
        for record in await self._records.load():
            self._manage(record.task, record.status)
        metering = LoadMeter(lambda: list(self._managers.values()), self.reports, self._clock)
        self._beside.add(asyncio.create_task(metering.run(), name="metering"))

    async def close(self) -> None:
        await cancel_all([*self._running.values(), *self._removals.values(), *self._beside])

    async def apply(self, assigned: Assigned) -> None:
        """Apply an assignment: networks, then secrets and configs, then tasks.

        A complete assignment also removes all tasks and task containers that it does not list.
        """
        if assigned.networks is not None:
            await self._executor.apply_networks(assigned.networks)
        changed = self._dependencies.apply(assigned)
        for task in assigned.tasks:
            await self._assign(task)
        self._renew(changed)
        gone = set(assigned.removed_tasks)
        if assigned.complete:
            known = self._managers.keys() | self._returned.keys()
            gone |= known - {task.id for task in assigned.tasks}
        for identifier in gone:
            await self._drop(identifier)
        if assigned.complete:
            await self._executor.remove_orphans(frozenset(self._managers) | self._removals.keys())

    def _renew(self, changed: frozenset[str]) -> None:
        """Give running tasks the new content of their secrets and configs, in the background."""
        for manager in self._managers.values():
            if changed & list_file_ids(manager.task.spec):
                work = asyncio.create_task(manager.renew(), name=f"files of {manager.task.name}")
                self._beside.add(work)
                work.add_done_callback(self._beside.discard)

    # --- one task ---------------------------------------------------------------------------------

    async def _assign(self, task: Task) -> None:
        """Start managing a new task, or pass an update on to the task's manager.

        If the task is still being removed, the assignment is deferred until the removal finishes.
        """
        manager = self._managers.get(task.id)
        if manager is None:
            if task.id in self._removals:
                self._returned[task.id] = task
                return
            if await self._keep(task, task.status):
                self._manage(task, task.status)
            return
        changed = manager.task.desired_state != task.desired_state
        manager.assign(task)
        if changed:
            await self._save(task, manager.status)
        if task.status != manager.status and can_become(task.status.state, manager.status.state):
            self.reports.add(task.id, manager.status)  # a report was lost on its way

    async def _keep(self, task: Task, status: TaskStatus) -> bool:
        """Record a new task; if that fails, report it as rejected and return False."""
        try:
            await self._records.save(TaskRecord(task=task, status=status))
        except OSError as error:
            log.warning(fields("task.rejected", task=task.id, why=error))
            refused = replace(
                status,
                state=TaskState.REJECTED,
                timestamp_ns=self._clock.now_ns(),
                message="preparing",
                err=SystemFailed(error).message,
            )
            self.reports.add(task.id, refused)
            return False
        return True

    async def _save(self, task: Task, status: TaskStatus) -> None:
        """Update a task's record. On OSError, such as a full disk, only log a warning."""
        try:
            await self._records.save(TaskRecord(task=task, status=status))
        except OSError as error:
            log.warning(fields("task.not_recorded", task=task.id, why=error))

    def _manage(self, task: Task, status: TaskStatus) -> None:
        """Create the task's manager, and start it in the background."""
        controller = self._executor.create_controller(task, self._dependencies)
        manager = TaskManager(
            task,
            status,
            controller,
            self._record_status,
            self._clock,
            farewell=self.farewells.wait_for_withdrawal,
        )
        self._managers[task.id] = manager
        self._running[task.id] = asyncio.create_task(manager.run(), name=f"task {task.name}")

    async def _record_status(self, task: Task, status: TaskStatus) -> None:
        """Queue a status report, first saving the status if the task is running or has ended."""
        if status.state >= TaskState.RUNNING:  # earlier steps are done again after a restart
            await self._save(task, status)
        self.reports.add(task.id, status)

    async def _drop(self, identifier: str) -> None:
        """Stop managing the task, and start its removal in the background."""
        self._returned.pop(identifier, None)
        manager = self._managers.pop(identifier, None)
        if manager is None:
            return
        running = self._running.pop(identifier)
        running.cancel()
        self.reports.forget(identifier)
        self._removals[identifier] = asyncio.create_task(
            self._remove(manager, running), name=f"removal of {manager.task.name}"
        )

    async def _remove(self, manager: TaskManager, running: asyncio.Task[None]) -> None:
        """Remove the task's container and record with retries, then apply any reassignment."""
        await asyncio.gather(running, return_exceptions=True)
        pause_ns = FIRST_PAUSE_NS
        identifier = manager.task.id
        while True:
            try:
                await manager.controller.shutdown()
                await manager.controller.remove()
                await self._records.forget(identifier)
                break
            except SampanError as error:
                log.warning(fields("task.not_removed", task=identifier, why=error.message))
            except Exception:
                log.exception(fields("task.removal_broke", task=identifier))
            await self._clock.sleep(pause_ns)
            pause_ns = min(pause_ns * 2, LONGEST_PAUSE_NS)
        del self._removals[identifier]
        if (returned := self._returned.pop(identifier, None)) is not None:
            await self._assign(returned)
        log.info(fields("task.removed", task=identifier, ended=has_ended(manager.status.state)))
