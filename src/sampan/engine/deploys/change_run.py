"""A project's running change: its steps, its client, and the events that it publishes."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import contextmanager

from sampan.deploys.model import CancelMode, ChangeCancelled, ChangeProgress
from sampan.deploys.runner import StepRunner
from sampan.deploys.steps import (
    StepKind,
    plan_steps,
)
from sampan.engine.deploys.model import ChangeIntent
from sampan.errors import SampanError, Unavailable
from sampan.wire.projects.deploys import ChangeDriver, ChangeEvent

_START_WAIT_TIMEOUT_S = 30.0


class ChangeRun(StepRunner[ChangeIntent]):
    """A running change. `save` stores its progress durably."""

    def __init__(
        self,
        intent: ChangeIntent,
        progress: ChangeProgress,
        save: Callable[["ChangeRun"], Awaitable[None]],
    ) -> None:
        steps = plan_steps(intent) if intent.driver is ChangeDriver.ENGINE else {}
        super().__init__(intent, progress, steps)
        self.is_resumed = False
        self.summary = ""  # the state in which a failure has left the project
        self.drain_tasks: list[asyncio.Task[None]] = []  # old containers that drain and stop
        self.client_done = asyncio.Event()  # the client that runs the steps finished or left
        self.finished = asyncio.Event()  # the result is stored, and the next change may begin
        self.hook_containers: list[str] = []  # the IDs of the containers in which a hook runs
        self._save = save
        self.events: list[ChangeEvent] = []
        self._has_new_events = asyncio.Event()
        self._is_closed = False

    @property
    def migrations(self) -> list[str]:
        return [service.Name for service in self.target.Services if service.IsMigration]

    @property
    def is_complete(self) -> bool:
        """Return whether nothing failed and all steps are done.

        For a change that a client drives, return whether it neither failed nor was cancelled.
        """
        if self.intent.driver is ChangeDriver.ENGINE:
            return super().is_complete
        return not (self.progress.failures or self.progress.cancel)

    async def save(self) -> None:
        await self._save(self)

    async def cancel(self, mode: CancelMode, reason: str) -> None:
        """Cancel the steps, and set `client_done`."""
        await super().cancel(mode, reason)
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
