"""Run the steps of one change, and store its progress.

A step with side effects is stored as begun before it runs, so a full disk stops the change. After a
crash the step runs again and must first check what it has already done. A step that only waits is
not stored, and a cancellation interrupts it.
"""

import asyncio
import logging
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from typing import Generic, Self, TypeVar

from sampan.deploys.model import CancelMode, ChangeCancelled, ChangePlan, ChangeProgress
from sampan.deploys.steps import (
    MAX_ATTEMPTS,
    DeployStep,
    StepKind,
    list_next_steps,
)
from sampan.errors import Conflict, Internal, SampanError, SystemFailed
from sampan.lib.go import gotime
from sampan.wire.projects.deploys import TargetService

log = logging.getLogger(__name__)

Plan = TypeVar("Plan", bound=ChangePlan)


class StepRunner(ABC, Generic[Plan]):
    """Runs the steps of one change. A subclass stores the progress."""

    def __init__(
        self, intent: Plan, progress: ChangeProgress, steps: dict[str, DeployStep]
    ) -> None:
        self.intent = intent
        self.target = intent.target
        self.progress = progress
        self.steps = steps
        self.errors: list[SampanError] = list(map(Conflict, progress.failures.values()))
        self.has_ended = False  # no further step will run
        self._interruptible: set[asyncio.Timeout] = set()
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._slots = asyncio.Semaphore(intent.target.Parallel or len(steps))

    @property
    def is_complete(self) -> bool:
        """Return whether nothing failed and all steps are done."""
        return self.steps.keys() <= self.progress.done and not self.progress.failures

    def get_service(self, name: str) -> TargetService:
        return next(service for service in self.target.Services if service.Name == name)

    async def run_steps(self, perform: Callable[[Self, DeployStep], Awaitable[None]]) -> None:
        """Run steps until none is left. Their failures go to `progress` and `errors`.

        Steps whose dependencies are done run concurrently, each at most once. If this call is
        cancelled, the running steps are cancelled and awaited.
        """
        attempted: set[str] = set()
        try:
            while True:
                for step in list_next_steps(self.intent, self.steps, self.progress, self._tasks):
                    if step.id not in attempted:
                        attempted.add(step.id)
                        self._tasks[step.id] = asyncio.create_task(self._run_step(step, perform))
                if not self._tasks:
                    return
                await asyncio.wait(self._tasks.values(), return_when=asyncio.FIRST_COMPLETED)
                self._tasks = {name: task for name, task in self._tasks.items() if not task.done()}
        finally:
            for task in self._tasks.values():
                task.cancel()
            await asyncio.gather(*self._tasks.values(), return_exceptions=True)

    async def _run_step(
        self, step: DeployStep, perform: Callable[[Self, DeployStep], Awaitable[None]]
    ) -> None:
        """Run one step and save the progress. Records errors as failures instead of raising.

        A step with side effects takes a parallel slot, and its attempt is saved first. A step that
        only waits saves nothing if it succeeds. ChangeCancelled leaves the step neither done nor
        failed.
        """
        try:
            if step.kind.only_waits:
                await perform(self, step)
                self.progress.done.add(step.id)
                return
            async with self._slots:
                await self._record_attempt(step)
                await perform(self, step)
            self.progress.done.add(step.id)
        except ChangeCancelled:
            return
        except SampanError as error:
            self.record_failure(step.id, error)
        except OSError as error:
            self.record_failure(step.id, SystemFailed(error))
        except Exception as error:  # the boundary of the step's task
            log.exception("step failed project=%s step=%s", self.intent.key, step.id)
            self.record_failure(step.id, Internal(f"{type(error).__name__}: {error}"))
        with suppress(SampanError, OSError):  # the next step fails if the disk is still full
            await self.save()

    async def _record_attempt(self, step: DeployStep) -> None:
        """Count and save an attempt of the step, before the step runs.

        Raises ChangeCancelled if the step must not begin, and Conflict after `MAX_ATTEMPTS`.
        """
        self.check_not_cancelled(is_update=step.is_update)
        attempts = self.progress.attempts.get(step.id, 0)
        if attempts >= MAX_ATTEMPTS:
            raise Conflict(f'the engine stopped {attempts} times during the step "{step.id}"')
        self.progress.attempts[step.id] = attempts + 1
        is_migration = step.kind is StepKind.START and self.intent.is_new_migration(
            self.get_service(step.service)
        )
        if is_migration or step.kind is StepKind.PRE_START:
            self.progress.migrated_ns = self.progress.migrated_ns or gotime.now_ns()
        await self.save()

    def is_repeated(self, step: DeployStep) -> bool:
        """Return whether an earlier daemon has begun this step."""
        return self.progress.attempts.get(step.id, 0) > 1

    def check_not_cancelled(self, *, is_update: bool = False) -> None:
        """Raise ChangeCancelled after a cancellation; for an update, also after any failure."""
        if self.progress.cancel or (is_update and self.progress.failures):
            raise ChangeCancelled(self.progress.cancel_reason)

    def check_not_aborted(self) -> None:
        """Raise ChangeCancelled if a user is stopping the project."""
        if self.progress.cancel is CancelMode.ABORT:
            raise ChangeCancelled(self.progress.cancel_reason)

    @property
    def is_discarded(self) -> bool:
        return self.progress.cancel is CancelMode.DISCARD

    def check_not_discarded(self) -> None:
        """Raise ChangeCancelled after `rollback --now`, until the change has ended."""
        if self.is_discarded and not self.has_ended:
            raise ChangeCancelled(self.progress.cancel_reason)

    @asynccontextmanager
    async def interruptible(self) -> AsyncIterator[None]:
        """Let `rollback --now` interrupt the block, which then raises ChangeCancelled."""
        self.check_not_discarded()
        scope = asyncio.timeout(None)
        try:
            async with scope:
                self._interruptible.add(scope)
                yield
        except TimeoutError as error:
            if not scope.expired():
                raise
            raise ChangeCancelled(self.progress.cancel_reason) from error
        finally:
            self._interruptible.discard(scope)

    def record_failure(self, name: str, error: SampanError) -> None:
        """Record a failure under `name`, in memory only."""
        self.progress.failures[name] = error.message
        self.errors.append(error)

    @abstractmethod
    async def save(self) -> None:
        """Store the progress durably."""

    async def cancel(self, mode: CancelMode, reason: str) -> None:
        """Prevent further steps, and interrupt the steps that only wait.

        The cancellation applies even if it can't be stored. It never replaces a stronger one, but
        DISCARD interrupts the `interruptible` blocks in any case.
        """
        while mode is CancelMode.DISCARD and self._interruptible:
            self._interruptible.pop().reschedule(0)
        if not mode.is_stronger_than(self.progress.cancel):
            return
        self.progress.cancel = mode
        self.progress.cancel_reason = reason
        for name, task in self._tasks.items():
            if self.steps[name].kind.only_waits:
                task.cancel()
        with suppress(SampanError, OSError):
            await self.save()
