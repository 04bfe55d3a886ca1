"""Compose progress displays: plain, JSON and quiet. terminal_display.py has the fourth."""

from contextlib import AbstractContextManager, nullcontext
from threading import Lock
from typing import Self, TextIO

from sampan.cli.command import Exit
from sampan.compose.apply.progress import StepEvent, StepPhase
from sampan.lib.jsontext import encode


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

    def suspended(self) -> AbstractContextManager[None]:
        """Suspend the display so that another one can draw."""
        return nullcontext()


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


def make_line_display(mode: str, out: TextIO) -> StepDisplay:
    """Return the display for a `--progress` value if nothing may be redrawn.

    Raises Exit for an unknown value.
    """
    if mode in {"auto", "", "plain", "tty"}:
        return PlainProgress(out)
    if mode in {"json", "rawjson"}:
        return JsonProgress(out)
    if mode in {"quiet", "none"}:
        return StepDisplay()
    raise Exit(1, f'unsupported --progress value "{mode}"')
