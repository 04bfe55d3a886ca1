"""Runs one task's steps (steps.py) sequentially, from assignment to a terminal state.

A newer version of the task interrupts a step only if the task must stop. Each new status is passed
to `on_status`, which saves and reports it, before the next step begins.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable

from msgspec.structs import replace

from sampan.errors import Internal, SampanError
from sampan.lib.concurrency.clock import Clock
from sampan.lib.log import fields
from sampan.lib.units import NANOS
from sampan.swarm.agent import steps
from sampan.swarm.agent.executor import ObservedTask, TaskController
from sampan.swarm.agent.steps import TaskStep
from sampan.swarm.concurrency import run_until_first
from sampan.swarm.model import BaselineRequest, Task, TaskStatus
from sampan.swarm.states import TaskState, is_terminal_state
from sampan.swarm.task_settings import has_readiness

log = logging.getLogger(__name__)

MIN_BACKOFF_NS = NANOS // 5
MAX_BACKOFF_NS = 10 * NANOS

StatusCallback = Callable[[Task, TaskStatus], Awaitable[None]]


class TaskManager:
    """Drives one task until cancelled. `before_stop` returns when a running task may stop."""

    def __init__(
        self,
        task: Task,
        status: TaskStatus,
        controller: TaskController,
        on_status: StatusCallback,
        clock: Clock,
        *,
        before_stop: Callable[[Task], Awaitable[None]],
    ) -> None:
        self.task = task
        self.status = status
        self.controller = controller
        self._on_status = on_status
        self._clock = clock
        self._before_stop = before_stop
        self._wakeup = asyncio.Event()
        self._stop_requested = asyncio.Event()
        self._signal_if_stopping()

    def update(self, task: Task) -> None:
        """Apply a newer version of the task, and wake the step loop.

        Adopts the task's status if it is ahead of ours and not terminal. Interrupts the running
        step if the task must stop.
        """
        self.task = task
        if task.status.state > self.status.state and not is_terminal_state(task.status.state):
            self.status = task.status  # reported before a daemon restart, but not saved locally
        self._signal_if_stopping()
        self._wakeup.set()

    @property
    def desired(self) -> TaskState:
        """The desired state; SHUTDOWN if the managers already consider the task ended."""
        ended_remotely = is_terminal_state(self.task.status.state) and not is_terminal_state(
            self.status.state
        )
        return TaskState.SHUTDOWN if ended_remotely else self.task.desired_state

    async def run(self) -> None:
        """Run steps until cancelled, retrying transient failures with exponential backoff."""
        backoff_ns = MIN_BACKOFF_NS
        while True:
            self._wakeup.clear()
            step = steps.choose_step(self.desired, self.status.state)
            if step is None:
                await self._wakeup.wait()
            elif await self._run_step(step):
                backoff_ns = MIN_BACKOFF_NS
            else:
                await run_until_first(self._clock.sleep(backoff_ns), self._wakeup.wait())
                backoff_ns = min(backoff_ns * 2, MAX_BACKOFF_NS)

    async def update_files(self) -> None:
        """Give the running container its changed secrets and configs; only log failures."""
        try:
            await self.controller.update_files()
        except SampanError as error:
            log.warning(fields("task.files_stay", task=self.task.id, why=error.message))
        except Exception:
            log.exception(fields("task.renewal_broke", task=self.task.id))

    async def measure_baseline(self, request: BaselineRequest) -> None:
        """Probe the running task for the leader, and add the result to the status."""
        try:
            baseline = await self.controller.measure_baseline(request)
        except (SampanError, OSError) as error:
            log.warning(fields("task.not_probed", task=self.task.id, why=error))
            return
        if self.status.state == TaskState.RUNNING and self.task.baseline_request == request:
            self.status = replace(self.status, baseline=baseline)

    async def _run_step(self, step: TaskStep) -> bool:
        """Do one step and report its status; return False if it must be retried after a delay.

        Errors become part of the status. An interrupted step reports no result, and returns True.
        """
        await self._set_status(steps.enter_step(self.status, step, self._clock.now_ns()))
        failure: SampanError | None = None
        try:
            if not await self._call_controller(step):
                return True
        except SampanError as error:
            failure = error
        except Exception as error:
            log.exception(fields("task.step_broke", task=self.task.id, step=step))
            failure = Internal(f"{type(error).__name__}: {error}")
        observed = await self._observe()
        status = steps.finish_step(self.status, step, failure, observed, self._clock.now_ns())
        await self._set_status(status)
        return not steps.needs_retry(step, failure)

    async def _call_controller(self, step: TaskStep) -> bool:
        """Call the controller for a step; return False if a stop request interrupted it.

        Stopping a running task first awaits `before_stop`, and then drains the task.
        """
        match step:
            case TaskStep.ACCEPT:
                return True
            case TaskStep.STOP:
                if self.status.state == TaskState.RUNNING:
                    await self._before_stop(self.task)
                    if has_readiness(self.task):
                        await self.controller.drain(self.task)
                await self.controller.shutdown()
                return True
            case TaskStep.PREPARE:
                return await self._run_unless_stopped(self.controller.prepare)
            case TaskStep.START:
                return await self._run_unless_stopped(self.controller.start)
            case TaskStep.WATCH:
                return await self._run_unless_stopped(self.controller.wait)

    async def _run_unless_stopped(self, action: Callable[[], Awaitable[None]]) -> bool:
        """Run `action`; cancel it and return False if the task is told to stop first."""
        return await run_until_first(action(), self._stop_requested.wait()) == 0

    async def _observe(self) -> ObservedTask:
        """Return the container's observed state, or an empty one if that fails."""
        try:
            return await self.controller.observe()
        except SampanError as error:
            log.warning(fields("task.not_observed", task=self.task.id, why=error.message))
            return ObservedTask()

    async def _set_status(self, status: TaskStatus) -> None:
        """Set the status and, if it changed, pass it to `on_status`; log a change of state."""
        if status == self.status:
            return
        if status.state != self.status.state:
            log.info(
                fields(
                    "task.moved",
                    task=self.task.id,
                    name=self.task.name,
                    state=status.state.api_name,
                    err=status.err.partition("\n")[0],
                )
            )
        self.status = status
        await self._on_status(self.task, status)

    def _signal_if_stopping(self) -> None:
        """Interrupt the running step if the desired state says that the task must stop."""
        if steps.should_stop(self.desired):
            self._stop_requested.set()
