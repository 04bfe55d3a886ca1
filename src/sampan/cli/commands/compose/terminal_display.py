"""Compose's progress display on a terminal: one row for each subject, redrawn in place.

    [+] Running 1/2
     ✔ Container x-web-1     Replaced  4.1s
       Ready: it answers GET / with status 200
     ⠋ Container x-worker-1  Starting  0.0s

A row shows its subject's latest event. A warning, and an error that a later event replaces, are
printed above the rows and remain. Long texts are wrapped, never cut.
"""

import time
from contextlib import AbstractContextManager
from threading import Event as Flag
from threading import Lock, Thread
from typing import Self, TextIO

from sampan.cli.commands.compose.display import StepDisplay, format_event
from sampan.cli.screen.line_width import measure_width, wrap_words
from sampan.cli.screen.live_block import LiveBlock
from sampan.compose.apply.progress import StepEvent, StepPhase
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
_INDENT = "   "
# These stages of an update say why it took its course, so they remain below their row.
_EVIDENCE_STAGES = frozenset({"Stopping first", "Ready"})


class _Row(LightRecord):
    event: StepEvent
    started_s: float
    evidence: dict[str, str]  # the latest text of each stage
    ended_s: float = 0.0


class TerminalProgress(StepDisplay):
    """A display that a background thread redraws ten times per second."""

    def __init__(self, out: TextIO, title: str) -> None:
        self._out = out
        self._block = LiveBlock(out)
        self._title = title
        self._rows: dict[str, _Row] = {}
        self._lock = Lock()
        self._frame = 0
        self._closed = Flag()
        self._thread = Thread(target=self._draw_until_closed, daemon=True)

    def __enter__(self) -> Self:
        self._block.open()
        self._thread.start()
        return self

    def report(self, event: StepEvent) -> None:
        """Update the row of the event's subject, for the next redraw."""
        now_s = time.monotonic()
        with self._lock:
            row = self._rows.setdefault(event.subject, _Row(event, now_s, {}))
            if row.event.phase is StepPhase.ERROR and row.event != event:
                self._print_message(row.event)
            if event.phase is StepPhase.WARNING:
                self._print_message(event)
            elif event.phase is StepPhase.ERROR:
                row.evidence.clear()
            stage, _, reason = event.text.partition(": ")
            if reason and stage in _EVIDENCE_STAGES:
                row.evidence[stage] = event.text
            row.event = event
            row.ended_s = 0.0 if event.phase is StepPhase.WORKING else now_s

    def __exit__(self, *_failure: object) -> None:
        """Stop the redraw thread, and draw all rows, even if they scroll."""
        self._closed.set()
        self._thread.join()
        with self._lock:
            self._block.close(self._format_rows(self._list_rows()))

    def suspended(self) -> AbstractContextManager[None]:
        return self._block.suspended()

    def _print_message(self, event: StepEvent) -> None:
        symbol, colour = PHASE_SYMBOLS[event.phase]
        text = f" {symbol} {event.subject}  {format_event(event)}"
        for line in wrap_words(text, self._block.measure()[0], _INDENT):
            self._block.write_above(self._out, f"{colour}{line}{RESET}\n")

    def _list_rows(self) -> list[_Row]:
        """Return the rows, except those whose latest event was printed as a warning."""
        return [row for row in self._rows.values() if row.event.phase is not StepPhase.WARNING]

    def _draw_until_closed(self) -> None:
        """Draw frames. If rows do not fit, working rows come first, then the latest finished."""
        while not self._closed.wait(REDRAW_INTERVAL_S):
            height = self._block.measure()[1]
            with self._lock:
                rows = self._list_rows()
                lines = self._format_rows(rows)
                if len(lines) > height:
                    rows.sort(key=lambda row: (bool(row.ended_s), -row.ended_s))
                    lines = self._format_rows(rows)[:height]
            self._block.draw(lines)
            self._frame += 1

    def _format_rows(self, rows: list[_Row]) -> list[str]:
        """Return the header with the done count, and the lines of each row."""
        if not rows:
            return []
        columns = self._block.measure()[0]
        done = sum(row.event.phase is not StepPhase.WORKING for row in rows)
        header = f"[+] {self._title} {done}/{len(rows)}"[:columns]
        lines = [f"{BLUE}{header}{RESET}" if done == len(rows) else header]
        subject_width = max(len(row.event.subject) for row in rows)
        for row in rows:
            lines += self._format_status(row, subject_width, columns)
            for text in row.evidence.values():
                if text != row.event.text:
                    lines += wrap_words(_INDENT + text, columns, _INDENT)
        return lines

    def _format_status(self, row: _Row, subject_width: int, columns: int) -> list[str]:
        """Return a row's symbol or spinner, subject, status and elapsed time, in colour."""
        event = row.event
        spinner = SPINNER[self._frame % len(SPINNER)]
        symbol, colour = PHASE_SYMBOLS.get(event.phase, (spinner, YELLOW))
        text = format_event(event)
        text_colour = GREEN if event.phase is StepPhase.WORKING else colour
        elapsed = f"{(row.ended_s or time.monotonic()) - row.started_s:.1f}s"
        subject = event.subject.ljust(subject_width)
        plain_line = f" {symbol} {subject}  {text}  {elapsed}"
        if plain_line.isprintable() and measure_width(plain_line) <= columns:
            status = f"{text_colour}{text}{RESET}  {BLUE}{elapsed}{RESET}"
            return [f" {colour}{symbol}{RESET} {subject}  {status}"]
        lines = wrap_words(f" {symbol} {event.subject}", columns, _INDENT)
        lines[0] = lines[0].replace(symbol, f"{colour}{symbol}{RESET}", 1)
        status_lines = wrap_words(f"{_INDENT}{text}  {elapsed}", columns, _INDENT)
        return lines + [f"{text_colour}{line}{RESET}" for line in status_lines]
