"""Compose progress displays on stderr: plain, TTY, JSON and quiet.

plain                          on a terminal
 Container x-db-1  Creating    [+] Running 1/2
 Container x-db-1  Created      ✔ Container x-db-1   Created  0.1s
                                ⠋ Container x-web-1  Starting  0.0s
"""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from threading import Event as Flag
from threading import Lock, Thread
from typing import Self, TextIO

from sampan.cli.command import Exit
from sampan.compose.apply.progress import StepEvent, StepPhase
from sampan.lib.jsontext import encode
from sampan.lib.records import LightRecord

REDRAW_INTERVAL_S = 0.1
SPINNER = "⠋⠙⠹⠸⠼⠴⠦⠧⠇⠏"
GREEN = "\033[32m"
RED = "\033[31m"
YELLOW = "\033[33m"
BLUE = "\033[34m"
RESET = "\033[0m"
PHASE_SYMBOLS = {
    StepPhase.DONE: ("✔", GREEN),
    StepPhase.WARNING: ("!", YELLOW),
    StepPhase.ERROR: ("✘", RED),
}


def format_event(event: StepEvent) -> str:
    """Return an event's status and detail, without repeating a prefix such as "Error"."""
    if event.detail.startswith(event.text):
        return event.detail
    return f"{event.text} {event.detail}".rstrip()


class StepDisplay:
    """The base display, which prints nothing. Any thread may report events while it is entered."""

    def report(self, event: StepEvent) -> None:
        """Show an event."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_failure: object) -> None:
        """Close the display."""

    @contextmanager
    def suspended(self) -> Iterator[None]:
        """Suspend the display so that other code can print."""
        yield


class PlainProgress(StepDisplay):
    """One line for each event."""

    def __init__(self, out: TextIO) -> None:
        self._out = out
        self._lock = Lock()

    def report(self, event: StepEvent) -> None:
        with self._lock:
            self._out.write(self._format(event) + "\n")
            self._out.flush()

    def _format(self, event: StepEvent) -> str:
        """Return the event's line: subject, status and detail.

        The compact form has single spaces, and drops the detail's `Error response from daemon: `
        prefix.
        """
        if not event.is_compact:
            return f" {event.subject}  {format_event(event)}"
        detail = event.detail.removeprefix("Error response from daemon: ")
        return f" {event.subject} {event.text} {detail}"


class JsonProgress(PlainProgress):
    """One JSON object for each event."""

    def _format(self, event: StepEvent) -> str:
        """Return `{"id", "status"}` as JSON, plus `text` for a detail and `error` for a failure."""
        document: dict[str, object] = {"id": event.subject, "status": event.text}
        if event.detail:
            document["text"] = event.detail
        if event.phase is StepPhase.ERROR:
            document["error"] = True
        return encode(document)


class _Row(LightRecord):
    event: StepEvent
    started_s: float
    ended_s: float = 0.0


class TerminalProgress(StepDisplay):
    """A display with one row per subject, redrawn ten times per second by a background thread."""

    def __init__(self, out: TextIO, title: str, *, columns: int, rows: int) -> None:
        self._out = out
        self._title = title
        self._columns = columns
        self._max_rows = max(rows - 2, 3)
        self._rows: dict[str, _Row] = {}
        self._lock = Lock()
        self._drawn_lines = 0
        self._paused = False
        self._frame = 0
        self._closed = Flag()
        self._thread = Thread(target=self._draw_until_closed, daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def report(self, event: StepEvent) -> None:
        """Update the row of the event's subject, for the next redraw."""
        now_s = time.monotonic()
        with self._lock:
            row = self._rows.setdefault(event.subject, _Row(event, now_s))
            row.event = event
            row.ended_s = 0.0 if event.phase is StepPhase.WORKING else now_s

    def __exit__(self, *_failure: object) -> None:
        """Stop the redraw thread, and draw the final state."""
        self._closed.set()
        self._thread.join()
        self._draw()

    @contextmanager
    def suspended(self) -> Iterator[None]:
        """Suspend drawing, and resume below any output printed in the meantime."""
        self._draw()
        with self._lock:
            self._paused = True
        try:
            yield
        finally:
            with self._lock:
                self._paused = False
                self._drawn_lines = 0

    def _draw_until_closed(self) -> None:
        while not self._closed.wait(REDRAW_INTERVAL_S):
            self._draw()

    def _draw(self) -> None:
        """Redraw the block in place and advance the spinner, unless suspended or empty."""
        with self._lock:
            if self._paused or not self._rows:
                return
            lines = self._format_lines()
            up = f"\033[{self._drawn_lines}A" if self._drawn_lines else ""
            body = "".join(f"\033[2K{line}\n" for line in lines)
            self._out.write(f"{up}\r\033[?25l{body}\033[J\033[?25h")
            self._out.flush()
            self._drawn_lines = len(lines)
            self._frame += 1

    def _format_lines(self) -> list[str]:
        """Return the header with the done count, and one line per subject.

        If they do not fit, working rows come first, then the latest finished ones.
        """
        done = sum(row.event.phase is not StepPhase.WORKING for row in self._rows.values())
        header = f"[+] {self._title} {done}/{len(self._rows)}"
        if done == len(self._rows):
            header = f"{BLUE}{header}{RESET}"
        width = max(len(subject) for subject in self._rows)
        visible = list(self._rows.items())
        if len(visible) > self._max_rows:
            busy = [item for item in visible if item[1].event.phase is StepPhase.WORKING]
            finished = [item for item in visible if item[1].event.phase is not StepPhase.WORKING]
            visible = (busy + finished[::-1])[: self._max_rows]
        return [header, *(self._format_line(subject, row, width) for subject, row in visible)]

    def _format_line(self, subject: str, row: _Row, width: int) -> str:
        """Return a coloured row: symbol or spinner, subject, truncated status and elapsed time."""
        event = row.event
        symbol, colour = PHASE_SYMBOLS.get(
            event.phase, (SPINNER[self._frame % len(SPINNER)], YELLOW)
        )
        elapsed_s = (row.ended_s or time.monotonic()) - row.started_s
        text = f" {format_event(event)}"
        time_text = f" {elapsed_s:.1f}s "
        text_width = max(self._columns - width - len(time_text) - 5, 8)
        if len(text) > text_width:
            text = text[: text_width - 3] + "..."
        text_colour = colour if event.phase is not StepPhase.WORKING else GREEN
        return (
            f" {colour}{symbol}{RESET} {subject.ljust(width)} {text_colour}{text}{RESET}"
            f" {BLUE}{time_text}{RESET}"
        )


def make_display(mode: str, title: str, out: TextIO, *, coloured: bool) -> StepDisplay:
    """Return the display for a `--progress` value. Raises Exit for an unknown one.

    "auto" means "tty" on a terminal, else "plain". Without `coloured`, both are plain.
    """
    if mode in {"auto", ""}:
        mode = "tty" if coloured and out.isatty() else "plain"
    if mode == "tty" and coloured:
        from sampan.cli.terminal import get_size

        rows, columns = get_size(out.fileno())
        return TerminalProgress(out, title, columns=columns or 80, rows=rows or 25)
    if mode in {"plain", "tty"}:
        return PlainProgress(out)
    if mode in {"json", "rawjson"}:
        return JsonProgress(out)
    if mode in {"quiet", "none"}:
        return StepDisplay()
    raise Exit(1, f'unsupported --progress value "{mode}"')
