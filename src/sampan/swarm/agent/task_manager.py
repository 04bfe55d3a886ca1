"""Runs one task's steps (steps.py) sequentially, from assignment to a terminal state.

A newer version of the task interrupts a step only if the task must stop. Each new status is passed
to `on_status`, which saves and reports it, before the next step begins.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable

from sampan.errors import Internal, SampanError
from sampan.lib.concurrency.clock import Clock
from sampan.lib.log import fields
from sampan.lib.units import NANOS
from sampan.swarm.agent import steps
from sampan.swarm.agent.executor import ObservedTask, TaskController
from sampan.swarm.agent.steps import TaskStep
from sampan.swarm.concurrency import run_until_first
from sampan.swarm.model import Task, TaskStatus
from sampan.swarm.states import TaskState, has_ended

log = logging.getLogger(__name__)

FIRST_PAUSE_NS = NANOS // 5
LONGEST_PAUSE_NS = 10 * NANOS

Tell = Callable[[Task, TaskStatus], Awaitable[None]]


class TaskManager:
    """Drives one task until cancelled. `before_stop` returns when a running task may stop."""

    def __init__(
        self,
        task: Task,
        status: TaskStatus,
        controller: TaskController,
        tell: Tell,
        clock: Clock,
        *,
        farewell: Callable[[Task], Awaitable[None]],
    ) -> None:
        self.task = task
        self.status = status
        self.controller = controller
        self._tell = tell
        self._clock = clock
        self._farewell = farewell
        self._news = asyncio.Event()
        self._over = asyncio.Event()
        self._note_desired()

    def assign(self, task: Task) -> None:
        """Apply a newer version of the task, and wake the step loop."""
        self.task = task
        if task.status.state > self.status.state and not has_ended(task.status.state):
            self.status = task.status  # reported before a daemon restart, but not saved locally
        self._note_desired()
        self._news.set()

    @property
    def desired(self) -> TaskState:
        """The desired state; SHUTDOWN if the managers already consider the task ended."""
        given_up = has_ended(self.task.status.state) and not has_ended(self.status.state)
        return TaskState.SHUTDOWN if given_up else self.task.desired_state

    async def run(self) -> None:
        """Run steps until cancelled, retrying transient failures with exponential backoff."""
        pause_ns = FIRST_PAUSE_NS
        while True:
            self._news.clear()
            step = steps.choose_step(self.desired, self.status.state)
            if step is None:
                await self._news.wait()
            elif await self._take(step):
                pause_ns = FIRST_PAUSE_NS
            else:
                await run_until_first(self._clock.sleep(pause_ns), self._news.wait())
                pause_ns = min(pause_ns * 2, LONGEST_PAUSE_NS)

    async def renew(self) -> None:
        """Give the running container its changed secrets and configs; only log failures."""
        try:
            await self.controller.update_files()
        except SampanError as error:
            log.warning(fields("task.files_stay", task=self.task.id, why=error.message))
        except Exception:
            log.exception(fields("task.renewal_broke", task=self.task.id))

    async def _take(self, step: TaskStep) -> bool:
        """Do one step and report its status; return False if it must be retried after a delay."""
        await self._move(steps.enter_step(self.status, step, self._clock.now_ns()))
        failure: SampanError | None = None
        try:
            if not await self._carry_out(step):
                return True
        except SampanError as error:
            failure = error
        except Exception as error:
            log.exception(fields("task.step_broke", task=self.task.id, step=step))
            failure = Internal(f"{type(error).__name__}: {error}")
        seen = await self._observe()
        status = steps.leave_step(self.status, step, failure, seen, self._clock.now_ns())
        await self._move(status)
        return not steps.needs_retry(step, failure)

    async def _carry_out(self, step: TaskStep) -> bool:
        """Call the controller for a step; return False if a stop request interrupted it."""
        match step:
            case TaskStep.ACCEPT:
                return True
            case TaskStep.STOP:
                if self.status.state == TaskState.RUNNING:
                    await self._farewell(self.task)
                await self.controller.shutdown()
                return True
            case TaskStep.PREPARE:
                return await self._unless_over(self.controller.prepare)
            case TaskStep.START:
                return await self._unless_over(self.controller.start)
            case TaskStep.WATCH:
                return await self._unless_over(self.controller.wait)

    async def _unless_over(self, action: Callable[[], Awaitable[None]]) -> bool:
        """Run `action`; cancel it and return False if the task is told to stop first."""
        return await run_until_first(action(), self._over.wait()) == 0

    async def _observe(self) -> ObservedTask:
        """Return the container's observed state, or an empty one if that fails."""
        try:
            return await self.controller.observe()
        except SampanError as error:
            log.warning(fields("task.not_observed", task=self.task.id, why=error.message))
            return ObservedTask()

    async def _move(self, status: TaskStatus) -> None:
        """Set the status and, if it changed, save and report it."""
        if status == self.status:
            return
        if status.state != self.status.state:
            log.info(
                fields(
                    "task.moved",
                    task=self.task.id,
                    name=self.task.name,
                    state=status.state.word,
                    err=status.err,
                )
            )
        self.status = status
        await self._tell(self.task, status)

    def _note_desired(self) -> None:
        """Interrupt the running step if the desired state says that the task must stop."""
        if steps.is_over(self.desired):
            self._over.set()
