"""Converts a running build into the message stream of the classic build API.

The build runs in its own task, which is cancelled and awaited if the reader disconnects. A slow
reader blocks the build's processes; while a reader is stalled, their output is dropped. A failure
before the first message is raised and becomes an HTTP status. A later failure is the last message.

Stages run concurrently, but classic clients expect sequential steps, so a stage's events are
buffered until all earlier stages have ended. Its processes are not blocked, because an earlier
stage may need their slot or cache mount. If the build fails, cancelled stages are not shown.
"""

import asyncio
import logging
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable

from sampan.builder import progress
from sampan.engine.builds.backpressure import ReaderPace
from sampan.engine.builds.classic_stream import EventRenderer, Message, make_error_message
from sampan.engine.images.progress import StorageFailed
from sampan.errors import Internal, SampanError
from sampan.lib.concurrency.tasks import read_while

log = logging.getLogger(__name__)

_UNREAD_BYTES = 256 << 10  # above this, processes wait before writing more
_HELD_BACK_BYTES = 8 << 20  # per buffered stage; above this, the oldest output is dropped
_KEPT_MESSAGES = 10_000  # retained in case a quiet build fails
_LEFT_OUT = progress.UserNotice("[some output was omitted]\n")
_EVENT_BYTES = 256  # overhead counted per event


class ClassicProgress:
    """Queues a build's events as classic messages (progress.BuildEmit).

    With `quiet`, events are shown only if the build fails.
    """

    def __init__(self, *, quiet: bool) -> None:
        self._renderer = EventRenderer()
        self._quiet = quiet
        self._kept: deque[Message] = deque(maxlen=_KEPT_MESSAGES)
        self._items: deque[Message] = deque()
        self._changed = asyncio.Event()
        self._pace = ReaderPace()
        self._unread_bytes = 0
        self._is_leaving_out = False
        self._begun = False  # a message was read
        self._ended = False
        self._stages: deque[StageMessages] = deque()  # the first stage is being displayed

    def __call__(self, event: progress.Event) -> None:
        self.tell(self._renderer, event)

    def stage(self, index: int) -> "StageMessages":
        """Return the event receiver for a new stage, which is displayed after all earlier stages."""
        stage = StageMessages(self)
        self._stages.append(stage)
        if len(self._stages) == 1:
            stage.begin_turn()
        return stage

    def tell(self, renderer: EventRenderer, event: progress.Event) -> None:
        """Render and queue an event; process output is dropped while the reader is stalled."""
        if isinstance(event, progress.ProgramOutput):
            was_leaving_out, self._is_leaving_out = self._is_leaving_out, self._pace.is_stalled
            if self._is_leaving_out:
                if was_leaving_out:
                    return
                event = _LEFT_OUT
        for message in renderer.render(event):
            if self._quiet:
                self._kept.append(message)
            else:
                self.put(message)

    def stage_ended(self) -> None:
        """Flush the leading finished stages, and start displaying the first unfinished stage."""
        while self._stages and self._stages[0].ended:
            self._stages.popleft()
            if self._stages:
                self._stages[0].begin_turn()

    async def ready(self) -> None:
        """Wait while the client has too many bytes of messages still to read."""
        await self._pace.wait_while(lambda: self._unread_bytes > _UNREAD_BYTES)

    def put(self, message: Message) -> None:
        """Queue a message for the reader, even in a quiet build."""
        self._items.append(message)
        self._unread_bytes += _weigh(message)
        self._changed.set()

    def fail(self, error: SampanError) -> None:
        """Queue the buffered output of failed stages and of a quiet build, then the error."""
        for stage in self._stages:
            if stage.failed:
                stage.begin_turn()
        for message in self._kept:
            if "stream" in message:
                self.put(message)
        self._kept.clear()
        self.put(make_error_message(error))

    @property
    def has_begun(self) -> bool:
        """Whether there is output, so that a failure can no longer become an HTTP status."""
        there = self._begun or self._items or self._kept
        return bool(there) or any(stage.waits for stage in self._stages)

    def end(self) -> None:
        self._ended = True
        self._changed.set()

    async def items(self) -> AsyncIterator[Message]:
        """Yield the queued messages until `close` is called."""
        while True:
            while self._items:
                self._begun = True
                self._unread_bytes -= _weigh(self._items[0])
                self._pace.note_read()
                yield self._items.popleft()
            if self._ended:
                return
            self._changed.clear()
            await self._changed.wait()


class StageMessages:
    """Receives one stage's events and buffers them until it is displayed (progress.Emit)."""

    def __init__(self, owner: ClassicProgress) -> None:
        self._owner = owner
        self._renderer = EventRenderer()
        self._held: deque[progress.Event] = deque()
        self._held_bytes = 0
        self._has_turn = False
        self.ended = False
        self.failed = False

    def __call__(self, event: progress.Event) -> None:
        if isinstance(event, progress.StepFailed):
            self.failed = self.failed or not event.cancelled
            return
        if self._has_turn:
            self._owner.tell(self._renderer, event)
        else:
            self._hold_back(event)
        if isinstance(event, progress.StageFinished):
            self.ended = True
            self._owner.stage_ended()

    @property
    def waits(self) -> bool:
        """Whether the stage has failed and still has buffered events."""
        return self.failed and bool(self._held)

    async def ready(self) -> None:
        """Wait while the client is far behind, if this stage is the one being shown."""
        if self._has_turn:
            await self._owner.ready()

    def _hold_back(self, event: progress.Event) -> None:
        """Buffer an event until the stage is displayed, dropping the oldest output over the limit."""
        self._held.append(event)
        if isinstance(event, progress.ProgramOutput):
            self._held_bytes += _EVENT_BYTES + len(event.data)
        if self._held_bytes <= _HELD_BACK_BYTES:
            return
        earlier: list[progress.Event] = []
        while self._held_bytes > _HELD_BACK_BYTES // 2:
            oldest = self._held.popleft()
            if isinstance(oldest, progress.ProgramOutput):
                self._held_bytes -= _EVENT_BYTES + len(oldest.data)
            elif oldest is not _LEFT_OUT:
                earlier.append(oldest)
        self._held.extendleft([_LEFT_OUT, *reversed(earlier)])

    def begin_turn(self) -> None:
        """Flush the buffered events, and forward later events immediately."""
        self._has_turn = True
        while self._held:
            self._owner.tell(self._renderer, self._held.popleft())


def _weigh(message: Message) -> int:
    """Estimate a message's size in bytes."""
    return _EVENT_BYTES + len(message.get("stream", ""))


def read_build(
    work: Callable[[ClassicProgress], Awaitable[None]], *, quiet: bool
) -> AsyncGenerator[Message, None]:
    """Run `work` and yield its messages. A failure before the first message is raised."""
    messages = ClassicProgress(quiet=quiet)

    async def run() -> None:
        try:
            await _convert_failures(work(messages))
        except SampanError as error:
            if not messages.has_begun:
                raise
            messages.fail(error)

    return read_while(run, messages.items(), messages.end)


async def _convert_failures(work: Awaitable[None]) -> None:
    """Await `work`; convert disk failures and bugs to errors that a client can be shown."""
    try:
        await work
    except SampanError:
        raise
    except OSError as error:
        raise StorageFailed(what="build", error=error) from error
    except Exception as error:
        log.exception("build failed unexpectedly")
        raise Internal(f"build: {type(error).__name__}") from error
