"""What is reported while a plan is carried out: one event a change of one object.

The words are Docker Compose's (`Container x-web-1  Started`): scripts look for them. Who shows the
events, and how, is the command line's affair.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from enum import StrEnum
from typing import Protocol

from sampan.errors import SampanError
from sampan.lib.records import Record


class Phase(StrEnum):
    WORKING = "working"
    DONE = "done"
    WARNING = "warning"
    ERROR = "error"


class Event(Record, frozen=True):
    """`subject` is "Container x-web-1", `text` the word behind it, `detail` what follows.

    `near`: one blank stands before the word, and one behind it. That's how images are told of.
    """

    subject: str
    text: str
    phase: Phase = Phase.WORKING
    detail: str = ""
    near: bool = False


class Progress(Protocol):
    """Gets events from any thread."""

    def report(self, event: Event) -> None: ...


class Reporter:
    """Events for one object: begin, then done or failed."""

    def __init__(self, progress: Progress, subject: str, *, near: bool = False) -> None:
        self._progress = progress
        self._subject = subject
        self._near = near

    def working(self, text: str) -> None:
        self._report(text, Phase.WORKING)

    def done(self, text: str) -> None:
        self._report(text, Phase.DONE)

    def warning(self, text: str, detail: str = "") -> None:
        self._report(text, Phase.WARNING, detail)

    def failed(self, text: str = "Error", detail: str = "") -> None:
        self._report(text, Phase.ERROR, detail)

    def _report(self, text: str, phase: Phase, detail: str = "") -> None:
        self._progress.report(Event(self._subject, text, phase, detail, self._near))


@contextmanager
def report_step(
    progress: Progress, subject: str, begun: str, done: str, *, failed: str = "Error"
) -> Iterator[None]:
    """Report `begun`, then `done` after the block, or `failed` if it raises a SampanError."""
    reporter = Reporter(progress, subject)
    reporter.working(begun)
    try:
        yield
    except SampanError as error:
        reporter.failed(failed, error.message)
        raise
    reporter.done(done)


def container_subject(name: str) -> str:
    return f"Container {name}"
