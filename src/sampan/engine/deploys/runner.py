"""Run the steps of one change, store its progress, and publish its events.

A step with side effects is stored as begun before it runs, so a full disk stops the change. After a
crash the step runs again and must first check what it has already done. A step that only waits is
not stored, and a cancellation interrupts it.
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress

from sampan.engine.deploys.model import CancelMode, ChangeCancelled, ChangeIntent, ChangeProgress
from sampan.engine.deploys.steps import (
    MAX_ATTEMPTS,
    DeployStep,
    StepKind,
    list_next_steps,
    plan_steps,
)
from sampan.errors import Conflict, Internal, SampanError, SystemFailed, Unavailable
from sampan.lib.go import gotime
from sampan.wire.projects.deploys import ChangeDriver, ChangeEvent, TargetService

log = logging.getLogger(__name__)

StepPerformer = Callable[["ChangeRun", DeployStep], Awaitable[None]]
_START_WAIT_TIMEOUT_S = 30.0


class ChangeRun:
    """A running change. `save` stores its progress durably."""

    def __init__(
        self,
        intent: ChangeIntent,
        progress: ChangeProgress,
        save: Callable[["ChangeRun"], Awaitable[None]],
    ) -> None:
        self.intent = intent
        self.target = intent.target
        self.progress = progress
        self.steps = plan_steps(intent) if intent.driver is ChangeDriver.ENGINE else {}
        self.errors: list[SampanError] = list(map(Conflict, progress.failures.values()))
        self.is_resumed = False
        self.has_ended = False  # no further step will run
        self.summary = ""  # the state in which a failure has left the project
        self.drain_tasks: list[asyncio.Task[None]] = []  # old containers that drain and stop
        self.client_done = asyncio.Event()  # the client that runs the steps finished or left
        self.finished = asyncio.Event()  # the result is stored, and the next change may begin
        self.hook_containers: list[str] = []  # the IDs of the containers in which a hook runs
        self._interruptible: set[asyncio.Timeout] = set()
        self._save = save
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self.events: list[ChangeEvent] = []
        self._has_new_events = asyncio.Event()
        self._is_closed = False
        self._slots = asyncio.Semaphore(intent.target.Parallel or len(self.steps))

    def get_service(self, name: str) -> TargetService:
        return next(service for service in self.target.Services if service.Name == name)

    @property
    def migrations(self) -> list[str]:
        return [service.Name for service in self.target.Services if service.IsMigration]

    @property
    def is_complete(self) -> bool:
        """Return whether nothing failed and all steps are done.

        For a change that a client drives, return whether it neither failed nor was cancelled.
        """
        if self.intent.driver is ChangeDriver.ENGINE:
            return self.steps.keys() <= self.progress.done and not self.progress.failures
        return not (self.progress.failures or self.progress.cancel)

    # --- steps ------------------------------------------------------------------------------------

    async def run_steps(self, perform: StepPerformer) -> None:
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

    async def _run_step(self, step: DeployStep, perform: StepPerformer) -> None:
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

    async def save(self) -> None:
        await self._save(self)

    async def cancel(self, mode: CancelMode, reason: str) -> None:
        """Prevent further steps, interrupt the steps that only wait, and set `client_done`.

        The cancellation applies even if it can't be stored. It never replaces a stronger one, but
        DISCARD interrupts the `interruptible` blocks in any case.
        """
        while mode is CancelMode.DISCARD and self._interruptible:
            self._interruptible.pop().reschedule(0)
        strength = list(CancelMode).index
        if strength(mode) <= strength(self.progress.cancel):
            return
        self.progress.cancel = mode
        self.progress.cancel_reason = reason
        for name, task in self._tasks.items():
            if self.steps[name].kind.only_waits:
                task.cancel()
        with suppress(SampanError, OSError):
            await self.save()
        self.client_done.set()

    async def await_starts(self) -> None:
        """Wait up to 30 s for running starts, which a user's `stop` would otherwise miss."""
        starts = [
            task for name, task in self._tasks.items() if self.steps[name].kind is StepKind.START
        ]
        if starts:
            await asyncio.wait(starts, timeout=_START_WAIT_TIMEOUT_S)

    # --- events -----------------------------------------------------------------------------------

    def publish(self, event: ChangeEvent) -> None:
        """Add an event for all followers, unless it repeats the last event."""
        if self.events[-1:] == [event]:  # several services wait for the same container
            return
        self.events.append(event)
        self._has_new_events.set()

    def warn(self, text: str) -> None:
        """Publish a warning event without a subject."""
        self.publish(ChangeEvent(Text=text, Phase="warning"))

    def report(self, container: str, text: str, phase: str = "working", detail: str = "") -> None:
        """Publish a progress event with the subject "Container NAME"."""
        self.publish(
            ChangeEvent(Subject=f"Container {container}", Text=text, Phase=phase, Detail=detail)
        )

    @contextmanager
    def reporting(self, container: str, start_text: str, done_text: str) -> Iterator[None]:
        """Report `start_text`, and after the block `done_text`, or "Error" for a SampanError."""
        self.report(container, start_text)
        try:
            yield
        except SampanError:
            self.report(container, "Error", "error")
            raise
        self.report(container, done_text, "done")

    def describe_activity(self) -> str:
        """Return what the change is doing, such as "shop-web-1: Replacing", or ""."""
        latest = {event.Subject: event for event in self.events}
        for event in latest.values():
            if event.Phase == "working":
                return f"{event.Subject.partition(' ')[2]}: {event.Text.partition(':')[0]}"
        return ""

    def close(self) -> None:
        """Close the event stream, so that `follow` returns."""
        self._is_closed = True
        self._has_new_events.set()

    async def await_closed(self) -> None:
        """Wait until the event stream is closed."""
        async for _ in self.follow():
            pass

    async def await_success(self) -> None:
        """Wait until the change finishes, and raise its first error if it is incomplete.

        Raises Unavailable if the engine shuts down first.
        """
        await self.await_closed()
        if not self.finished.is_set():
            raise Unavailable(
                "the engine is shutting down, and will finish the change when it starts"
            )
        if not self.is_complete:
            raise self.list_errors()[0]

    def list_errors(self) -> list[SampanError]:
        """Return why a change is not complete: its errors, then ChangeCancelled if cancelled.

        Never empty: without any error, the change counts as cancelled.
        """
        if self.errors and not self.progress.cancel:
            return self.errors
        text = f"change {self.intent.entry.Number} was cancelled: {self.progress.cancel_reason}"
        return [*self.errors, ChangeCancelled(text)]

    async def follow(self) -> AsyncIterator[ChangeEvent]:
        """Yield all events from the first, until `close`. A slow reader blocks nothing."""
        position = 0
        while position < len(self.events) or not self._is_closed:
            if position == len(self.events):
                self._has_new_events.clear()
                await self._has_new_events.wait()
            else:
                yield self.events[position]
                position += 1
