"""`--progress plain`: lines, each with the number of its step.

    #5 [2/3] RUN make
    #5 0.312 cc -c x.c
    #5 DONE 0.4s

Steps run concurrently, but only one is shown at a time: until it finishes, or for
`STEP_SWITCH_DELAY_S` if other steps have output. "#5 ..." means that the step is still running.
"""

import time

from sampan.cli.building.trace import Trace, TracedLine, TracedStep, format_status
from sampan.cli.type_hints import TextIO
from sampan.wire.buildkit.control import StatusResponse

STEP_SWITCH_DELAY_S = 5.0


class PlainDisplay:
    """The `run.Display` for `--progress plain`."""

    def __init__(self, trace: Trace, out: TextIO) -> None:
        self._trace = trace
        self._out = out
        self._queued: dict[str, list[str]] = {}  # by digest, in order of arrival
        self._completed: set[str] = set()
        self._current = ""
        self._current_since_s = 0.0

    def update(self, update: StatusResponse, lines: list[tuple[str, TracedLine]]) -> None:
        """Queue an update's statuses, log lines and step outcomes, and print the due lines.

        Only completed statuses are shown.
        """
        for status in update.statuses:
            step = self._trace.steps.get(status.vertex)
            if step is not None and status.completed is not None:
                self._queue_line(status.vertex, f"#{step.number} {format_status(status)}")
        for digest, line in lines:
            number = self._trace.steps[digest].number
            self._queue_line(digest, f"#{number} {line.after_s:.3f} {line.text}")
        for record in update.vertexes:
            self._queue_step(record.digest, self._trace.steps[record.digest])
        self._print_due_lines()

    def tick(self) -> None:
        """Print the queued progress lines that are due."""
        self._print_due_lines()

    def finish(self, _outcome: str = "") -> None:
        """Print all progress lines that are still queued."""
        for digest in list(self._queued):
            self._switch_to(digest)

    def _queue_step(self, digest: str, step: TracedStep) -> None:
        """Queue a step for printing, with its final line once it has completed."""
        if digest in self._completed:
            return
        self._queued.setdefault(digest, [])
        if step.is_completed:
            self._completed.add(digest)
            self._queue_line(digest, f"#{step.number} {_format_outcome(step)}")

    def _queue_line(self, digest: str, line: str) -> None:
        self._queued.setdefault(digest, []).append(line)

    def _print_due_lines(self) -> None:
        """Print the current step's queued lines, and switch to other steps that have some.

        A running step is left only after STEP_SWITCH_DELAY_S. Completed steps are preferred.
        """
        while self._queued:
            current = self._current
            if current in self._queued:
                self._flush(current)
            step = self._trace.steps.get(current)
            is_running = step is not None and not step.is_completed
            others = [digest for digest in self._queued if digest != current]
            if not others or (
                is_running and time.monotonic() - self._current_since_s < STEP_SWITCH_DELAY_S
            ):
                break
            completed = [digest for digest in others if digest in self._completed]
            self._switch_to((completed or others)[0])
            self._queued.pop(current, None)
        self._out.flush()

    def _switch_to(self, digest: str) -> None:
        """Switch the output to the step with this digest, and print its queued lines.

        On a change of step, first prints `#N ...` if the previous step is still running, a blank
        line and the new step's name.
        """
        step = self._trace.steps[digest]
        if self._current != digest:
            last = self._trace.steps.get(self._current)
            if last is not None:
                self._out.write("\n" if last.is_completed else f"#{last.number} ...\n\n")
            self._out.write(f"#{step.number} {step.name}\n")
            self._current = digest
            self._current_since_s = time.monotonic()
        self._flush(digest)

    def _flush(self, digest: str) -> None:
        """Print and clear the queued lines of the step with this digest."""
        lines = self._queued.pop(digest, [])
        self._out.write("".join(f"{line}\n" for line in lines))


def _format_outcome(step: TracedStep) -> str:
    """Return a step's outcome: CANCELED, ERROR, CACHED, or DONE with its time."""
    if step.is_canceled:
        return "CANCELED"
    if step.error:
        return f"ERROR: {step.error}"
    return "CACHED" if step.cached else f"DONE {step.get_duration_s(step.completed_s):.1f}s"
