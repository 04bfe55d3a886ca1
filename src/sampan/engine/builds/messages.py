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
from sampan.engine.builds.backpressure import ReaderBackpressure
from sampan.engine.builds.classic_stream import EventRenderer, Message, make_error_message
from sampan.engine.images.progress import StorageError
from sampan.errors import Internal, SampanError
from sampan.lib.concurrency.tasks import read_while_running

log = logging.getLogger(__name__)

_MAX_UNREAD_BYTES = 256 << 10  # above this, processes wait before writing more
_MAX_BUFFERED_BYTES = 8 << 20  # per buffered stage; above this, the oldest output is dropped
_MAX_QUIET_MESSAGES = 10_000  # retained in case a quiet build fails
_OMITTED_NOTICE = progress.UserNotice("[some output was omitted]\n")
_EVENT_OVERHEAD_BYTES = 256  # overhead counted per event


class ClassicProgress:
    """Queues a build's events as classic messages (progress.BuildEmit).

    With `quiet`, events are shown only if the build fails.
    """

    def __init__(self, *, quiet: bool) -> None:
        self._renderer = EventRenderer()
        self._quiet = quiet
        self._suppressed: deque[Message] = deque(maxlen=_MAX_QUIET_MESSAGES)
        self._queue: deque[Message] = deque()
        self._changed = asyncio.Event()
        self._backpressure = ReaderBackpressure()
        self._unread_bytes = 0
        self._is_dropping = False
        self._started = False  # a message was read
        self._closed = False
        self._stages: deque[StageMessages] = deque()  # the first stage is being displayed

    def __call__(self, event: progress.Event) -> None:
        self.render_event(self._renderer, event)

    def stage(self, index: int) -> "StageMessages":
        """Return the event receiver for a new stage, which is shown after all earlier stages."""
        stage = StageMessages(self)
        self._stages.append(stage)
        if len(self._stages) == 1:
            stage.activate()
        return stage

    def render_event(self, renderer: EventRenderer, event: progress.Event) -> None:
        """Render and queue an event; a quiet build only retains it in case of a failure.

        While the reader is stalled, process output is replaced by a single notice.
        """
        if isinstance(event, progress.ProgramOutput):
            was_dropping, self._is_dropping = self._is_dropping, self._backpressure.is_stalled
            if self._is_dropping:
                if was_dropping:
                    return
                event = _OMITTED_NOTICE
        for message in renderer.render(event):
            if self._quiet:
                self._suppressed.append(message)
            else:
                self.put(message)

    def advance_stage(self) -> None:
        """Flush the leading finished stages, and start displaying the first unfinished stage."""
        while self._stages and self._stages[0].finished:
            self._stages.popleft()
            if self._stages:
                self._stages[0].activate()

    async def ready(self) -> None:
        """Wait while the client has too many bytes of messages still to read."""
        await self._backpressure.wait_while(lambda: self._unread_bytes > _MAX_UNREAD_BYTES)

    def put(self, message: Message) -> None:
        """Queue a message for the reader, even in a quiet build."""
        self._queue.append(message)
        self._unread_bytes += _estimate_size(message)
        self._changed.set()

    def fail(self, error: SampanError) -> None:
        """Queue the buffered output of failed stages and of a quiet build, then the error."""
        for stage in self._stages:
            if stage.failed:
                stage.activate()
        for message in self._suppressed:
            if "stream" in message:
                self.put(message)
        self._suppressed.clear()
        self.put(make_error_message(error))

    @property
    def has_started(self) -> bool:
        """Return whether there is output, so that a failure can no longer become an HTTP status."""
        has_messages = self._started or self._queue or self._suppressed
        return bool(has_messages) or any(stage.has_buffered_failure for stage in self._stages)

    def close(self) -> None:
        self._closed = True
        self._changed.set()

    async def read_messages(self) -> AsyncIterator[Message]:
        """Yield the queued messages until `close` is called."""
        while True:
            while self._queue:
                self._started = True
                self._unread_bytes -= _estimate_size(self._queue[0])
                self._backpressure.record_read()
                yield self._queue.popleft()
            if self._closed:
                return
            self._changed.clear()
            await self._changed.wait()


class StageMessages:
    """Receives one stage's events and buffers them until it is displayed (progress.Emit)."""

    def __init__(self, owner: ClassicProgress) -> None:
        self._owner = owner
        self._renderer = EventRenderer()
        self._buffer: deque[progress.Event] = deque()
        self._buffered_bytes = 0
        self._is_active = False
        self.finished = False
        self.failed = False

    def __call__(self, event: progress.Event) -> None:
        """Show the event, or buffer it until the stage is displayed.

        StepFailed only sets `failed`, unless the step was cancelled. StageFinished lets the next
        stage be displayed.
        """
        if isinstance(event, progress.StepFailed):
            self.failed = self.failed or not event.cancelled
            return
        if self._is_active:
            self._owner.render_event(self._renderer, event)
        else:
            self._buffer_event(event)
        if isinstance(event, progress.StageFinished):
            self.finished = True
            self._owner.advance_stage()

    @property
    def has_buffered_failure(self) -> bool:
        """Return whether the stage has failed and still has buffered events."""
        return self.failed and bool(self._buffer)

    async def ready(self) -> None:
        """Wait while the client is far behind, if this stage is the one being shown."""
        if self._is_active:
            await self._owner.ready()

    def _buffer_event(self, event: progress.Event) -> None:
        """Buffer an event until the stage is shown.

        Above the limit, the oldest process output is replaced by a notice, down to half of the
        limit.
        """
        self._buffer.append(event)
        if isinstance(event, progress.ProgramOutput):
            self._buffered_bytes += _EVENT_OVERHEAD_BYTES + len(event.data)
        if self._buffered_bytes <= _MAX_BUFFERED_BYTES:
            return
        retained: list[progress.Event] = []
        while self._buffered_bytes > _MAX_BUFFERED_BYTES // 2:
            oldest = self._buffer.popleft()
            if isinstance(oldest, progress.ProgramOutput):
                self._buffered_bytes -= _EVENT_OVERHEAD_BYTES + len(oldest.data)
            elif oldest is not _OMITTED_NOTICE:
                retained.append(oldest)
        self._buffer.extendleft([_OMITTED_NOTICE, *reversed(retained)])

    def activate(self) -> None:
        """Flush the buffered events, and forward later events immediately."""
        self._is_active = True
        while self._buffer:
            self._owner.render_event(self._renderer, self._buffer.popleft())


def _estimate_size(message: Message) -> int:
    """Estimate a message's size in bytes."""
    return _EVENT_OVERHEAD_BYTES + len(message.get("stream", ""))


def stream_build(
    work: Callable[[ClassicProgress], Awaitable[None]], *, quiet: bool
) -> AsyncGenerator[Message, None]:
    """Run `work` and yield its messages; closing the generator cancels it.

    A failure before the first message is raised, and a later one is the last message.
    """
    messages = ClassicProgress(quiet=quiet)

    async def run() -> None:
        try:
            await _convert_failures(work(messages))
        except SampanError as error:
            if not messages.has_started:
                raise
            messages.fail(error)

    return read_while_running(run, messages.read_messages(), messages.close)


async def _convert_failures(work: Awaitable[None]) -> None:
    """Await `work`; raise StorageError for an OSError, and log a bug and raise Internal."""
    try:
        await work
    except SampanError:
        raise
    except OSError as error:
        raise StorageError(what="build", error=error) from error
    except Exception as error:
        log.exception("build failed unexpectedly")
        raise Internal(f"build: {type(error).__name__}") from error
