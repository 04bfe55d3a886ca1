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
from sampan.builder.progress import ChangedInput, MissReason
from sampan.engine.builds.buildkit.failures import format_failure
from sampan.engine.builds.buildkit.frontends.lint import make_rule_url
from sampan.engine.builds.buildkit.status_log import StatusLog
from sampan.errors import SampanError
from sampan.lib.go import gotime
from sampan.wire.buildkit.common import Position, Range, SourceInfo, Timestamp, make_timestamp
from sampan.wire.buildkit.control import (
    StatusResponse,
    VertexLog,
    VertexRecord,
    VertexStatus,
    VertexWarning,
)

MIN_STATUS_INTERVAL_NS = 100_000_000
_STDOUT = 1
_STDERR = 2
_EXPLANATION_STREAM = 3


def _read_clock() -> Timestamp:
    return make_timestamp(gotime.now_ns())


class VertexProgress:
    """A started vertex. `complete`, `fail` or leaving its context finishes it, only once."""

    def __init__(self, log: StatusLog, digest: str, name: str, inputs: list[str]) -> None:
        self.digest = digest
        self.cached = False
        self._log = log
        self._name = name
        self._inputs = inputs
        self._started = _read_clock()
        self._completed = False
        self._error = ""
        self._status_started: dict[str, Timestamp] = {}
        self._last_status_ns = 0
        self._publish()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        """Complete the vertex, or fail it with the error's message or "context canceled"."""
        if isinstance(error, SampanError):
            self.fail(format_failure(error))
        elif error is not None:
            self.fail(str(error) or "context canceled")
        self.complete()

    def complete(self) -> None:
        self._finish("")

    def fail(self, message: str) -> None:
        self._finish(message)

    def resend_completion(self) -> None:
        """Resend a finished vertex: Compose prints a warning only when its vertex changes."""
        if self._completed:
            self._publish(completed=_read_clock(), error=self._error)

    def output(self, data: bytes, *, is_stderr: bool = False) -> None:
        """Add a chunk of the step's stdout or stderr to the build's log."""
        stream = _STDERR if is_stderr else _STDOUT
        self._log.add(StatusResponse(logs=[VertexLog(self.digest, _read_clock(), stream, data)]))

    def explain(self, line: bytes) -> None:
        """Log the reason why the step isn't cached; clients show it like output."""
        self._log.add(
            StatusResponse(logs=[VertexLog(self.digest, _read_clock(), _EXPLANATION_STREAM, line)])
        )

    def update_status(
        self, label: str, *, current: int = 0, total: int = 0, done: bool = False, name: str = ""
    ) -> None:
        """Update a status line of the vertex; intermediate updates are limited to 10 per second.

        A label's first update and a `done` one are always sent; others over the limit are dropped.
        """
        now_ns = gotime.now_ns()
        started = self._status_started.get(label)
        if (
            started is not None
            and not done
            and now_ns - self._last_status_ns < MIN_STATUS_INTERVAL_NS
        ):
            return
        self._last_status_ns = now_ns
        now = make_timestamp(now_ns)
        if started is None:
            started = self._status_started[label] = now
        line = VertexStatus(
            ID=label,
            vertex=self.digest,
            name=name,
            current=current,
            total=total,
            timestamp=now,
            started=started,
            completed=now if done else None,
        )
        self._log.add(StatusResponse(statuses=[line]))

    def _finish(self, error: str) -> None:
        """Publish the vertex as completed now, with `error` if any; later calls do nothing."""
        if not self._completed:
            self._completed = True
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
        self._default_stage = StageVertices(self)
        self._stages = [self._default_stage]
        self.last_vertex: VertexProgress | None = None  # the vertex that gets warnings
        self.where: SourceRange | None = None  # the running or failed instruction
        self.failed = False
        self.source: SourceInfo | None = None  # the Dockerfile
        self.platform = ""  # the current platform of a multi-platform build

    def start_vertex(
        self, name: str, inputs: list[str] | None = None, digest: str = ""
    ) -> VertexProgress:
        """Create a vertex, publish its start, and return it; generate a unique digest if needed.

        The first vertex gets the warnings until a step starts.
        """
        self._count += 1
        unique = f"{self._reference}\0{self._count}\0{name}".encode()
        digest = digest or f"sha256:{hashlib.sha256(unique).hexdigest()}"
        vertex = VertexProgress(self._log, digest, name, inputs or [])
        self.last_vertex = self.last_vertex or vertex
        return vertex

    def __call__(self, event: progress.Event) -> None:
        self._default_stage(event)

    def stage(self, index: int) -> "StageVertices":
        """Create and register a new receiver of one stage's progress events; `index` is unused."""
        stage = StageVertices(self)
        self._stages.append(stage)
        return stage

    async def ready(self) -> None:
        """Wait while a watcher of the build's progress is far behind."""
        await self._log.wait_for_readers()

    def fail(self, message: str) -> None:
        """End the running steps of a failed build with this message."""
        for stage in self._stages:
            stage.fail(message)

    def add_lint_warning(self, warning: progress.LintReported) -> None:
        """Warn "RULE: MESSAGE (line N)", with the source lines and the rule's documentation URL."""
        line = warning.where.first_line
        text = f"{warning.rule}: {warning.message}" + (f" (line {line})" if line else "")
        self.warn(
            text, source_range=warning.where, detail=warning.detail, url=make_rule_url(warning.rule)
        )

    def add_warning(self, warning: VertexWarning) -> None:
        """Add a warning to the status log unchanged."""
        self._log.add(StatusResponse(warnings=[warning]))

    def warn(
        self,
        text: str,
        *,
        source_range: SourceRange | None = None,
        detail: str = "",
        url: str = "",
    ) -> None:
        """Add a warning to the latest vertex, and resend that vertex if it has finished."""
        ranges = []
        if source_range is not None:
            ranges = [Range(Position(source_range.first_line), Position(source_range.last_line))]
        warning = VertexWarning(
            vertex=self.last_vertex.digest if self.last_vertex else "",
            level=1,
            short=text.encode(),
            detail=[detail.encode()] if detail else [],
            url=url,
            info=self.source if ranges else None,
            ranges=ranges,
        )
        self.add_warning(warning)
        if self.last_vertex is not None:
            self.last_vertex.resend_completion()


class StageVertices:
    """Converts the events of one stage's sequential steps to vertices (progress.Emit)."""

    def __init__(self, owner: Vertices) -> None:
        self._owner = owner
        self._step: VertexProgress | None = None
        self._last_digest = ""
        self._source_range: SourceRange | None = None
        self._cancelled = False

    def __call__(self, event: progress.Event) -> None:
        """Apply an event to the stage's vertices; warnings go to the build.

        Output and status events are dropped while no step has a vertex.
        """
        match event:
            case progress.StepStarted():
                self._start(event)
            case progress.UserNotice(is_warning=True):
                self._owner.warn(event.text)
            case progress.LintReported():
                self._owner.add_lint_warning(event)
            case progress.StepResult():
                self._finish()
            case progress.StepFailed():
                self._record_failure(event)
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
        """Finish the current step, and start a vertex for the new step if it has a prefix.

        The vertex follows the stage's previous one, shows the platform in a multi-platform build,
        and gets further warnings. The step becomes the build's current instruction, unless one has
        failed.
        """
        self._finish()
        self._source_range = event.where
        if not self._owner.failed:
            self._owner.where = event.where
        if event.prefix:
            inputs = [self._last_digest] if self._last_digest else []
            prefix = event.prefix
            if self._owner.platform:
                prefix = f"[{self._owner.platform} {prefix.removeprefix('[')}"
            self._step = self._owner.start_vertex(
                f"{prefix} {event.text}".strip(), inputs, event.digest
            )
            self._last_digest = self._step.digest
            self._owner.last_vertex = self._step

    def _finish(self) -> None:
        """Mark the current step, if any, as done."""
        if self._step is not None:
            self._step.complete()
            self._step = None

    def _record_failure(self, event: progress.StepFailed) -> None:
        """Record the build's first failed instruction, or that this stage was cancelled.

        The vertex fails later, with the build's error.
        """
        if event.cancelled:
            self._cancelled = True
        elif not self._owner.failed:
            self._owner.failed = True
            self._owner.where = self._source_range

    def _show_event(self, step: VertexProgress, event: progress.Event) -> None:
        """Show a cache hit, output, notice or pull on the step, and with `explain` a miss."""
        match event:
            case progress.CacheUsed():
                step.cached = True
            case progress.CacheMissed() if self._owner.explain:
                step.explain(f"not cached: {format_cache_miss(event.reasons)}\n".encode())
            case progress.ProgramOutput():
                step.output(event.data, is_stderr=event.is_stderr)
            case progress.UserNotice():
                step.output(event.text.encode())
            case progress.PullProgress():
                _show_pull(step, event.message)


def _show_pull(step: VertexProgress, message: Mapping[str, Any]) -> None:
    """Show a progress object of a pull as a layer's status line; ignore other objects."""
    layer = str(message.get("id", ""))
    status = str(message.get("status", ""))
    if not layer or not status:
        return
    detail = message.get("progressDetail") or {}
    finished = status in {"Pull complete", "Already exists"}
    step.update_status(
        layer,
        current=int(detail.get("current") or 0),
        total=int(detail.get("total") or 0),
        done=finished,
        name=status.lower(),
    )


MAX_REASONS_SHOWN = 5

_REASON_TEMPLATES = {
    ChangedInput.BASE: "base image {name} changed",
    ChangedInput.SOURCE: "{name}, which files come from, changed",
    ChangedInput.FILE_ADDED: "file {name} added",
    ChangedInput.FILE_CHANGED: "file {name} changed",
    ChangedInput.FILE_REMOVED: "file {name} removed",
    ChangedInput.ARGUMENT: "build argument {name} changed",
    ChangedInput.ENVIRONMENT: "environment variable {name} changed",
    ChangedInput.SETTING: "{name} changed",
}


def format_cache_miss(reasons: Sequence[MissReason]) -> str:
    """Return the reasons for a cache miss as one line: "file app/x.py changed, ...".

    Shows at most five, followed by "and N more".
    """
    descriptions = [_format_reason(reason) for reason in reasons[:MAX_REASONS_SHOWN]]
    omitted = len(reasons) - MAX_REASONS_SHOWN
    if omitted > 0:
        descriptions.append(f"and {omitted} more")
    return ", ".join(descriptions)


def _format_reason(reason: MissReason) -> str:
    """Describe one reason for a cache miss, with the old and the new value if known."""
    template = _REASON_TEMPLATES.get(reason.changed)
    text = (
        template.format(name=reason.name) if template and reason.name else str(reason.changed.value)
    )
    if reason.before or reason.after:
        return f"{text} ({_shorten(reason.before)} -> {_shorten(reason.after)})"
    return text


def _shorten(value: str) -> str:
    """Cut a SHA-256 digest to 12 digits, and show an empty value as "unset"."""
    if value.startswith("sha256:"):
        return value[: len("sha256:") + 12]
    return value or "unset"
