"""`--progress tty`: the steps as a block that is redrawn in place, with a timer each.

    [+] Building 3.2s (5/8)
     => [internal] load build context                                        0.0s
     => [2/3] RUN make                                                       2.1s
     => => # cc -c x.c

Running steps show their transfers and last lines of output; completed steps collapse to one line.
If the block is taller than the terminal, the oldest completed steps are hidden first.
"""

import os
import time
import unicodedata

from sampan.cli.building.trace import Trace, TracedLine, TracedStep, format_status
from sampan.cli.type_hints import TextIO
from sampan.wire.buildkit.control import StatusResponse

MAX_LOG_LINES = 6
MAX_STATUS_LINES = 8
_BLUE = "\x1b[34m"
_RED = "\x1b[31m"
_FAINT = "\x1b[2m"
_RESET = "\x1b[0m"
_MIN_COLUMNS = 40


class LiveDisplay:
    """The `run.Display` for `--progress tty`."""

    def __init__(self, trace: Trace, out: TextIO, *, colours: bool = True) -> None:
        self._trace = trace
        self._out = out
        self._colours = colours
        self._drawn_lines = 0
        self._started_s = time.time()

    def update(self, update: StatusResponse, lines: list[tuple[str, TracedLine]]) -> None:
        """Do nothing: the next tick draws the trace."""

    def tick(self) -> None:
        """Redraw the steps, so that their timers advance."""
        self._draw(finished=False)

    def finish(self) -> None:
        """Draw all steps a last time, marked FINISHED and without statuses or logs."""
        self._draw(finished=True)

    def _draw(self, *, finished: bool) -> None:
        """Replace the previously drawn block with the current one, and flush."""
        columns, rows = _measure_terminal(self._out)
        block = self._render_block(columns, rows, finished=finished)
        up = f"\x1b[{self._drawn_lines}A" if self._drawn_lines else ""
        text = "".join(f"\x1b[2K{line}\n" for line in block)
        self._out.write(f"{up}\r{text}\x1b[J")
        self._out.flush()
        self._drawn_lines = 0 if finished else len(block)

    def _render_block(self, columns: int, rows: int, *, finished: bool) -> list[str]:
        """Return the title line and the lines of all steps.

        Unless `finished`, the block is cut to the terminal's height: first the oldest completed
        steps are hidden, then the top lines.
        """
        steps = list(self._trace.steps.values())
        now_s = time.time()
        completed = sum(step.is_completed for step in steps)
        title = f"[+] Building {now_s - self._started_s:.1f}s ({completed}/{len(steps)})"
        groups = [self._render_step(step, columns, now_s, finished=finished) for step in steps]
        if finished:
            return [f"{title} FINISHED", *(line for group in groups for line in group)]
        max_lines = max(rows - 2, 1)
        for number, step in enumerate(steps):
            if sum(map(len, groups)) <= max_lines:
                break
            if step.is_completed:
                groups[number] = []
        lines = [line for group in groups for line in group]
        return [title, *lines[-max_lines:]]

    def _render_step(
        self, step: TracedStep, columns: int, now_s: float, *, finished: bool
    ) -> list[str]:
        """Return the step's row with its CANCELED, ERROR or CACHED prefix and its duration.

        Unless the step or the build has finished, its last statuses and log lines follow.
        """
        prefix = "CANCELED " if step.is_canceled else "ERROR " if step.error else ""
        prefix = prefix or ("CACHED " if step.cached else "")
        duration = f"{step.get_duration_s(now_s):.1f}s"
        lines = [
            self._render_row(f" => {prefix}{step.name}", duration, columns, _choose_colour(step))
        ]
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


def fit_width(text: str, columns: int) -> str:
    """Cut or pad a text to exactly `columns` wide, and drop its control characters.

    Tabs are expanded, and wide characters count as two columns.
    """
    chars: list[str] = []
    used = 0
    for char in text.expandtabs(4):
        if not char.isprintable():
            continue
        char_width = 2 if unicodedata.east_asian_width(char) in {"W", "F"} else 1
        if used + char_width > columns:
            break
        chars.append(char)
        used += char_width
    return "".join(chars) + " " * (columns - used)


def _measure_terminal(out: TextIO) -> tuple[int, int]:
    """Return columns and rows, without the last column: some terminals wrap there.

    The minimum is 40 by 5. Returns (79, 24) if `out` is not a terminal.
    """
    try:
        size = os.get_terminal_size(out.fileno())
    except (OSError, ValueError):
        return 79, 24
    return max(size.columns - 1, _MIN_COLUMNS), max(size.lines, 5)
