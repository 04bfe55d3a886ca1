"""The state of a running build: its steps in the order in which they started.

`Trace.add` applies the engine's updates and returns the new output with its steps. Displays store
only their drawing state.
"""

from sampan.wire.buildkit.common import Timestamp
from sampan.wire.buildkit.control import (
    StatusResponse,
    VertexLog,
    VertexRecord,
    VertexStatus,
    VertexWarning,
)

EXPLANATION_STREAM = 3  # the stream of logs that say why a step isn't cached
MAX_RETAINED_LINES = 1000
CANCELED_MESSAGE = "context canceled"


_UNITS = ("kB", "MB", "GB", "TB")


def format_size(size_bytes: float) -> str:
    """Format a size with two digits after the point: "95B", "1.20kB"."""
    power = 0
    while size_bytes >= 1000 and power < len(_UNITS):
        size_bytes /= 1000
        power += 1
    return f"{size_bytes:.2f}{_UNITS[power - 1]}" if power else f"{size_bytes:.0f}B"


def to_seconds(time: Timestamp | None) -> float:
    """Return the timestamp as Unix seconds; None gives 0."""
    return 0.0 if time is None else time.seconds + time.nanos / 1e9


class TracedLine:
    """A line of output: seconds since the step began, and the text."""

    __slots__ = ("after_s", "text")

    def __init__(self, after_s: float, text: str) -> None:
        self.after_s = after_s
        self.text = text


class TracedStep:
    """A build vertex. `lines` is its most recent output, and `reason` explains a cache miss."""

    def __init__(self, number: int, record: VertexRecord) -> None:
        self.number = number
        self.name = record.name
        self.started_s = 0.0
        self.completed_s = 0.0
        self.cached = False
        self.error = ""
        self.reason = ""
        self.lines: list[TracedLine] = []
        self.statuses: dict[str, VertexStatus] = {}
        self._partial_lines: dict[int, bytes] = {}

    @property
    def is_completed(self) -> bool:
        return bool(self.completed_s)

    @property
    def is_canceled(self) -> bool:
        return CANCELED_MESSAGE in self.error

    def get_duration_s(self, now_s: float) -> float:
        """Return the step's duration in seconds, up to `now_s` if it is still running."""
        return max(0.0, (self.completed_s or now_s) - self.started_s)

    def update(self, record: VertexRecord) -> None:
        """Update the step's times, cached flag and error from a vertex record.

        Unset fields keep their previous values.
        """
        self.started_s = to_seconds(record.started) or self.started_s
        self.completed_s = to_seconds(record.completed) or self.completed_s
        self.cached = record.cached or self.cached
        self.error = record.error or self.error

    def add_log(self, log: VertexLog) -> list[TracedLine]:
        """Add output, and return the lines that are now complete.

        A log on EXPLANATION_STREAM also sets `reason`.
        """
        if log.stream == EXPLANATION_STREAM:
            self.reason = log.msg.decode("utf-8", "replace").strip()
        data = self._partial_lines.pop(log.stream, b"") + log.msg
        *complete, partial = data.split(b"\n")
        if partial:
            self._partial_lines[log.stream] = partial
        return self._append_lines(complete, to_seconds(log.timestamp) - self.started_s)

    def flush(self) -> list[TracedLine]:
        """Append and return each stream's last line if it has no line break."""
        partial = list(self._partial_lines.values())
        self._partial_lines = {}
        return self._append_lines(partial, self.get_duration_s(self.completed_s))

    def _append_lines(self, texts: list[bytes], after_s: float) -> list[TracedLine]:
        """Decode and return log lines, and add them to the step's most recent lines."""
        lines = [
            TracedLine(max(0.0, after_s), text.rstrip(b"\r").decode("utf-8", "replace"))
            for text in texts
        ]
        self.lines += lines
        del self.lines[:-MAX_RETAINED_LINES]
        return lines


def format_status(status: VertexStatus) -> str:
    """Format a status line: "transferring context: 1.20kB / 3.00MB 0.5s done"."""
    text = status.ID
    if status.total:
        text += f" {format_size(status.current)} / {format_size(status.total)}"
    elif status.current:
        text += f" {format_size(status.current)}"
    duration_s = to_seconds(status.completed or status.timestamp) - to_seconds(status.started)
    if status.started is not None and duration_s > 0.01:
        text += f" {duration_s:.1f}s"
    return f"{text} done" if status.completed is not None else text


class Trace:
    def __init__(self) -> None:
        self.steps: dict[str, TracedStep] = {}
        self.warnings: list[VertexWarning] = []

    def add(self, update: StatusResponse) -> list[tuple[str, TracedLine]]:
        """Apply an update; return the new lines of output, each with its step's digest.

        Numbers new steps from 1, flushes a completed step's partial lines and collects warnings.
        Statuses and logs of unknown steps are dropped.
        """
        new_lines: list[tuple[str, TracedLine]] = []
        for record in update.vertexes:
            step = self.steps.get(record.digest)
            if step is None:
                step = self.steps[record.digest] = TracedStep(len(self.steps) + 1, record)
            step.update(record)
            if step.is_completed:
                new_lines += [(record.digest, line) for line in step.flush()]
        for status in update.statuses:
            if status.vertex in self.steps:
                self.steps[status.vertex].statuses[status.ID] = status
        for log in update.logs:
            if log.vertex in self.steps:
                new_lines += [(log.vertex, line) for line in self.steps[log.vertex].add_log(log)]
        self.warnings += update.warnings
        return new_lines

    def find_failed_step(self) -> TracedStep | None:
        """Return the last step that has an error and was not canceled, or None."""
        failed_steps = [step for step in self.steps.values() if step.error and not step.is_canceled]
        return failed_steps[-1] if failed_steps else None

    def list_cache_misses(self) -> list[TracedStep]:
        """Return the steps that have a reason why they weren't cached."""
        return [step for step in self.steps.values() if step.reason]
