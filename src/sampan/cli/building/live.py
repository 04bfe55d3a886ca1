"""`--progress tty`: the steps as a block that is redrawn in place, with a timer each.

    [+] Building 3.2s (5/8)
     => [internal] load build context                                        0.0s
     => [2/3] RUN make                                                       2.1s
     => => # cc -c x.c

Running steps show their transfers and last lines of output; completed steps collapse to one line.
If the block is taller than the terminal, the oldest completed steps are hidden first.
"""

import time

from sampan.cli.building.trace import Trace, TracedLine, TracedStep, format_status
from sampan.cli.screen.line_width import fit_width, wrap_words
from sampan.cli.screen.live_block import LiveBlock
from sampan.cli.type_hints import TextIO
from sampan.wire.buildkit.control import StatusResponse

MAX_LOG_LINES = 6
MAX_STATUS_LINES = 8
_BLUE = "\x1b[34m"
_RED = "\x1b[31m"
_FAINT = "\x1b[2m"
_RESET = "\x1b[0m"


class LiveDisplay:
    """The `run.Display` for `--progress tty`."""

    def __init__(self, trace: Trace, out: TextIO, *, colours: bool = True) -> None:
        self._trace = trace
        self._block = LiveBlock(out)
        self._colours = colours
        self._started_s = time.time()

    def update(self, update: StatusResponse, lines: list[tuple[str, TracedLine]]) -> None:
        """Do nothing: the next tick draws the trace."""

    def tick(self) -> None:
        """Redraw the steps, so that their timers advance."""
        self._block.open()
        self._block.draw(self._render_block())

    def finish(self, outcome: str = "FINISHED") -> None:
        """Draw all steps a last time, without logs, and with the outcome in the title."""
        self._block.close(self._render_block(outcome))

    def _render_block(self, outcome: str = "") -> list[str]:
        """Return the title line and the lines of all steps.

        Without an `outcome`, the block is cut to the terminal's height: first the oldest completed
        steps are hidden, then the top lines.
        """
        columns, rows = self._block.measure()
        steps = list(self._trace.steps.values())
        now_s = time.time()
        completed = sum(step.is_completed for step in steps)
        title = f"[+] Building {now_s - self._started_s:.1f}s ({completed}/{len(steps)})"
        groups = [self._render_step(step, columns, now_s, finished=bool(outcome)) for step in steps]
        if outcome:
            return [f"{title} {outcome}", *(line for group in groups for line in group)]
        max_lines = max(rows - 1, 1)
        for number, step in enumerate(steps):
            if sum(map(len, groups)) <= max_lines:
                break
            if step.is_completed:
                groups[number] = []
        lines = [line for group in groups for line in group]
        return [title[:columns], *lines[-max_lines:]]

    def _render_step(
        self, step: TracedStep, columns: int, now_s: float, *, finished: bool
    ) -> list[str]:
        """Return the step's row with its CANCELED, ERROR or CACHED prefix and its duration.

        A running step's last statuses and log lines follow. After the build, all statuses follow,
        because they name the results.
        """
        is_canceled = step.is_canceled or (finished and not step.is_completed)
        prefix = "CANCELED " if is_canceled else "ERROR " if step.error else ""
        prefix = prefix or ("CACHED " if step.cached else "")
        duration = f"{step.get_duration_s(now_s):.1f}s"
        lines = [
            self._render_row(f" => {prefix}{step.name}", duration, columns, _choose_colour(step))
        ]
        for status in step.statuses.values() if finished else ():
            lines += wrap_words(f" => => {format_status(status)}", columns, "       ")
        if step.is_completed or finished:
            return lines
        statuses = list(step.statuses.values())[-MAX_STATUS_LINES:]
        return [
            *lines,
            *(
                self._render_row(f" => => {format_status(status)}", "", columns, "")
                for status in statuses
            ),
            *(
                self._render_row(f" => => # {line.text}", "", columns, _FAINT)
                for line in step.lines[-MAX_LOG_LINES:]
            ),
        ]

    def _render_row(self, text: str, right: str, columns: int, colour: str) -> str:
        """Fit the text to the terminal's width, with `right` at the right edge."""
        text_width = columns - len(right) - (1 if right else 0)
        row = fit_width(text, text_width) + (f" {right}" if right else "")
        return f"{colour}{row}{_RESET}" if colour and self._colours else row


def _choose_colour(step: TracedStep) -> str:
    """Return red for a failed step, blue for a completed one, else ""."""
    if step.error:
        return _RED
    return _BLUE if step.is_completed else ""
