"""A build's progress as BuildKit's clients show it: vertices with their times, logs and transfers.

A vertex is one progress line: a step that produces files, or an internal operation such as
`[internal] load build context`. Its digest only has to be stable across updates. Builder events
(builder/progress.py) are ordered within a stage, and stages run concurrently. Operations outside a
stage use `start_vertex`.
"""

import hashlib
from collections.abc import Mapping, Sequence
from typing import Any, Self

from sampan.builder import progress
from sampan.builder.dockerfile.source import SourceRange
from sampan.builder.progress import Changed, Reason
from sampan.engine.builds.buildkit.failures import word_failure
from sampan.engine.builds.buildkit.frontends.lint import make_rule_url
from sampan.engine.builds.buildkit.status_log import StatusLog
from sampan.errors import SampanError
from sampan.lib.go import gotime
from sampan.wire.buildkit.common import Position, Range, SourceInfo, Timestamp, timestamp
from sampan.wire.buildkit.control import (
    StatusResponse,
    VertexLog,
    VertexRecord,
    VertexStatus,
    VertexWarning,
)

TRANSFER_INTERVAL_NS = 100_000_000
_STDOUT = 1
_STDERR = 2
_EXPLANATION = 3


def _read_clock() -> Timestamp:
    return timestamp(gotime.now_ns())


class VertexProgress:
    """A started vertex. `complete`, `fail` or leaving its context finishes it, only once."""

    def __init__(self, log: StatusLog, digest: str, name: str, inputs: list[str]) -> None:
        self.digest = digest
        self.cached = False
        self._log = log
        self._name = name
        self._inputs = inputs
        self._started = _read_clock()
        self._ended = False
        self._error = ""
        self._begun: dict[str, Timestamp] = {}
        self._told_ns = 0
        self._publish()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        if isinstance(error, SampanError):
            self.fail(word_failure(error))
        elif error is not None:
            self.fail(str(error) or "context canceled")
        self.done()

    def done(self) -> None:
        self._end("")

    def fail(self, message: str) -> None:
        self._end(message)

    def repeat_end(self) -> None:
        """Resend a finished vertex: Compose prints a warning only when its vertex changes."""
        if self._ended:
            self._publish(completed=_read_clock(), error=self._error)

    def output(self, data: bytes, *, is_stderr: bool = False) -> None:
        """Add a chunk of the step's stdout or stderr to the build's log."""
        stream = _STDERR if is_stderr else _STDOUT
        self._log.add(StatusResponse(logs=[VertexLog(self.digest, _read_clock(), stream, data)]))

    def explain(self, line: bytes) -> None:
        """Log the reason why the step isn't cached; clients show it like output."""
        self._log.add(
            StatusResponse(logs=[VertexLog(self.digest, _read_clock(), _EXPLANATION, line)])
        )

    def status(
        self, label: str, *, current: int = 0, total: int = 0, done: bool = False, name: str = ""
    ) -> None:
        """Update a status line of the vertex; intermediate updates are limited to 10 per second."""
        now_ns = gotime.now_ns()
        begun = self._begun.get(label)
        if begun is not None and not done and now_ns - self._told_ns < TRANSFER_INTERVAL_NS:
            return
        self._told_ns = now_ns
        now = timestamp(now_ns)
        if begun is None:
            begun = self._begun[label] = now
        line = VertexStatus(
            ID=label,
            vertex=self.digest,
            name=name,
            current=current,
            total=total,
            timestamp=now,
            started=begun,
            completed=now if done else None,
        )
        self._log.add(StatusResponse(statuses=[line]))

    def _end(self, error: str) -> None:
        if not self._ended:
            self._ended = True
            self._error = error
            self._publish(completed=_read_clock(), error=error)

    def _publish(self, completed: Timestamp | None = None, error: str = "") -> None:
        """Add the vertex's current record to the build's status log."""
        record = VertexRecord(
            digest=self.digest,
            inputs=self._inputs,
            name=self._name,
            cached=self.cached,
            started=self._started,
            completed=completed,
            error=error,
        )
        self._log.add(StatusResponse(vertexes=[record]))


class Vertices:
    """Converts a build's progress events to vertices (progress.BuildEmit).

    `reference` is the build's id; it makes vertex digests unique across builds.
    """

    def __init__(self, log: StatusLog, reference: str) -> None:
        self.explain = False
        self._log = log
        self._reference = reference
        self._count = 0
        self._own = StageVertices(self)
        self._all = [self._own]
        self.last: VertexProgress | None = None  # the vertex that gets warnings
        self.where: SourceRange | None = None  # the running or failed instruction
        self.failed = False
        self.source: SourceInfo | None = None  # the Dockerfile
        self.platform = ""  # the current platform of a multi-platform build

    def begin(self, name: str, inputs: list[str] | None = None, digest: str = "") -> VertexProgress:
        """Create a vertex, publish its start, and return it."""
        self._count += 1
        unique = f"{self._reference}\0{self._count}\0{name}".encode()
        digest = digest or f"sha256:{hashlib.sha256(unique).hexdigest()}"
        vertex = VertexProgress(self._log, digest, name, inputs or [])
        self.last = self.last or vertex
        return vertex

    def __call__(self, event: progress.Event) -> None:
        self._own(event)

    def stage(self, index: int) -> "StageVertices":
        """Create the receiver of one build stage's progress events."""
        steps = StageVertices(self)
        self._all.append(steps)
        return steps

    async def ready(self) -> None:
        """Wait while a watcher of the build's progress is far behind."""
        await self._log.ready()

    def fail(self, message: str) -> None:
        """End the running steps of a failed build with this message."""
        for steps in self._all:
            steps.fail(message)

    def lint(self, warning: progress.LintFound) -> None:
        """Show a lint finding as a warning of the build."""
        line = warning.where.first_line
        text = f"{warning.rule}: {warning.message}" + (f" (line {line})" if line else "")
        self.warn(text, where=warning.where, detail=warning.detail, url=make_rule_url(warning.rule))

    def add_warning(self, warning: VertexWarning) -> None:
        """Add a warning to the status log unchanged."""
        self._log.add(StatusResponse(warnings=[warning]))

    def warn(
        self,
        text: str,
        *,
        where: SourceRange | None = None,
        detail: str = "",
        url: str = "",
    ) -> None:
        """Add a warning to the latest vertex, and resend that vertex if it has finished."""
        ranges = []
        if where is not None:
            ranges = [Range(Position(where.first_line), Position(where.last_line))]
        warning = VertexWarning(
            vertex=self.last.digest if self.last else "",
            level=1,
            short=text.encode(),
            detail=[detail.encode()] if detail else [],
            url=url,
            info=self.source if ranges else None,
            ranges=ranges,
        )
        self.add_warning(warning)
        if self.last is not None:
            self.last.repeat_end()


class StageVertices:
    """Converts the events of one stage's sequential steps to vertices (progress.Emit)."""

    def __init__(self, owner: Vertices) -> None:
        self._owner = owner
        self._step: VertexProgress | None = None
        self._last = ""
        self._where: SourceRange | None = None
        self._cancelled = False

    def __call__(self, event: progress.Event) -> None:
        match event:
            case progress.StepStarted():
                self._start(event)
            case progress.UserNotice(is_warning=True):
                self._owner.warn(event.text)
            case progress.LintFound():
                self._owner.lint(event)
            case progress.StepResult():
                self._finish()
            case progress.StepFailed():
                self._note_failure(event)
            case _ if self._step is not None:
                self._show_event(self._step, event)

    async def ready(self) -> None:
        """Wait while a watcher of the build's progress is far behind."""
        await self._owner.ready()

    def fail(self, message: str) -> None:
        """End the current step, if any, with this error or as cancelled."""
        if self._step is not None:
            self._step.fail("context canceled" if self._cancelled else message)
            self._step = None

    def _start(self, event: progress.StepStarted) -> None:
        """Finish the current step, and start a vertex for the new step if it has a prefix."""
        self._finish()
        self._where = event.where
        if not self._owner.failed:
            self._owner.where = event.where
        if event.place:
            inputs = [self._last] if self._last else []
            place = event.place
            if self._owner.platform:
                place = f"[{self._owner.platform} {place.removeprefix('[')}"
            self._step = self._owner.begin(f"{place} {event.text}".strip(), inputs, event.digest)
            self._last, self._owner.last = self._step.digest, self._step

    def _finish(self) -> None:
        """Mark the current step, if any, as done."""
        if self._step is not None:
            self._step.done()
            self._step = None

    def _note_failure(self, event: progress.StepFailed) -> None:
        """Record the first failed instruction. The vertex fails later, with the build's error."""
        if event.cancelled:
            self._cancelled = True
        elif not self._owner.failed:
            self._owner.failed = True
            self._owner.where = self._where

    def _show_event(self, step: VertexProgress, event: progress.Event) -> None:
        match event:
            case progress.CacheUsed():
                step.cached = True
            case progress.CacheMissed() if self._owner.explain:
                step.explain(f"not cached: {explain_miss(event.reasons)}\n".encode())
            case progress.ProgramOutput():
                step.output(event.data, is_stderr=event.is_stderr)
            case progress.UserNotice():
                step.output(event.text.encode())
            case progress.Pulling():
                _show_pull(step, event.message)


def _show_pull(step: VertexProgress, message: Mapping[str, Any]) -> None:
    """Show a progress object of a pull as a layer's status line."""
    layer = str(message.get("id", ""))
    status = str(message.get("status", ""))
    if not layer or not status:
        return
    detail = message.get("progressDetail") or {}
    finished = status in {"Pull complete", "Already exists"}
    step.status(
        layer,
        current=int(detail.get("current") or 0),
        total=int(detail.get("total") or 0),
        done=finished,
        name=status.lower(),
    )


SHOWN = 5

_NAMED = {
    Changed.BASE: "base image {name} changed",
    Changed.SOURCE: "{name}, which files come from, changed",
    Changed.FILE_ADDED: "file {name} added",
    Changed.FILE_CHANGED: "file {name} changed",
    Changed.FILE_REMOVED: "file {name} removed",
    Changed.ARGUMENT: "build argument {name} changed",
    Changed.ENVIRONMENT: "environment variable {name} changed",
    Changed.SETTING: "{name} changed",
}


def explain_miss(reasons: Sequence[Reason]) -> str:
    """Return the reasons for a cache miss as one line: "file app/x.py changed, ..."."""
    told = [_word_reason(reason) for reason in reasons[:SHOWN]]
    rest = len(reasons) - SHOWN
    if rest > 0:
        told.append(f"and {rest} more")
    return ", ".join(told)


def _word_reason(reason: Reason) -> str:
    """Describe one reason for a cache miss, with the old and the new value if known."""
    form = _NAMED.get(reason.changed)
    text = form.format(name=reason.name) if form and reason.name else str(reason.changed.value)
    if reason.before or reason.after:
        return f"{text} ({_shorten(reason.before)} -> {_shorten(reason.after)})"
    return text


def _shorten(value: str) -> str:
    """Cut a SHA-256 digest to 12 digits, and show an empty value as "unset"."""
    if value.startswith("sha256:"):
        return value[: len("sha256:") + 12]
    return value or "unset"
