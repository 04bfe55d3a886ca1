"""`--progress plain`: lines, each with the number of its step.

    #5 [2/3] RUN make
    #5 0.312 cc -c x.c
    #5 DONE 0.4s

Steps run concurrently, but only one is shown at a time: until it finishes, or for `PATIENCE_S` if
other steps have output. "#5 ..." means that the step is still running.
"""

import time

from sampan.cli.building.trace import Trace, TracedLine, TracedStep, format_status
from sampan.cli.hints import TextIO
from sampan.wire.buildkit.control import StatusResponse

PATIENCE_S = 5.0


class PlainDisplay:
    """The `run.Display` for `--progress plain`."""

    def __init__(self, trace: Trace, out: TextIO) -> None:
        self._trace = trace
        self._out = out
        self._waiting: dict[str, list[str]] = {}  # by digest, in order of arrival
        self._told: set[str] = set()
        self._current = ""
        self._since_s = 0.0

    def update(self, update: StatusResponse, lines: list[tuple[str, TracedLine]]) -> None:
        """Queue an update's statuses, log lines and step outcomes, and print the due lines."""
        for status in update.statuses:
            step = self._trace.steps.get(status.vertex)
            if step is not None and status.completed is not None:
                self._queue_line(status.vertex, f"#{step.number} {format_status(status)}")
        for digest, line in lines:
            number = self._trace.steps[digest].number
            self._queue_line(digest, f"#{number} {line.after_s:.3f} {line.text}")
        for record in update.vertexes:
            self._note_step(record.digest, self._trace.steps[record.digest])
        self._print()

    def tick(self) -> None:
        """Print the queued progress lines that are due."""
        self._print()

    def finish(self) -> None:
        """Print all progress lines that are still queued."""
        for digest in list(self._waiting):
            self._show(digest)

    def _note_step(self, digest: str, step: TracedStep) -> None:
        """Queue a step for printing, with its final line once it has completed."""
        if digest in self._told:
            return
        self._waiting.setdefault(digest, [])
        if step.ended:
            self._told.add(digest)
            self._queue_line(digest, f"#{step.number} {_word_end(step)}")

    def _queue_line(self, digest: str, line: str) -> None:
        self._waiting.setdefault(digest, []).append(line)

    def _print(self) -> None:
        """Print the current step's lines. Switch steps when it finishes or after PATIENCE_S."""
        while self._waiting:
            current = self._current
            if current in self._waiting:
                self._flush(current)
            step = self._trace.steps.get(current)
            going_on = step is not None and not step.ended
            others = [digest for digest in self._waiting if digest != current]
            if not others or (going_on and time.monotonic() - self._since_s < PATIENCE_S):
                break
            ended = [digest for digest in others if digest in self._told]
            self._show((ended or others)[0])
            self._waiting.pop(current, None)
        self._out.flush()

    def _show(self, digest: str) -> None:
        """Switch the output to the step with this digest, and print its queued lines."""
        step = self._trace.steps[digest]
        if self._current != digest:
            last = self._trace.steps.get(self._current)
            if last is not None:
                self._out.write("\n" if last.ended else f"#{last.number} ...\n\n")
            self._out.write(f"#{step.number} {step.name}\n")
            self._current, self._since_s = digest, time.monotonic()
        self._flush(digest)

    def _flush(self, digest: str) -> None:
        """Print and clear the queued lines of the step with this digest."""
        lines = self._waiting.pop(digest, [])
        self._out.write("".join(f"{line}\n" for line in lines))


def _word_end(step: TracedStep) -> str:
    """Return a step's outcome: CANCELED, ERROR, CACHED, or DONE with its time."""
    if step.canceled:
        return "CANCELED"
    if step.error:
        return f"ERROR: {step.error}"
    return "CACHED" if step.cached else f"DONE {step.took_s(step.completed_s):.1f}s"
