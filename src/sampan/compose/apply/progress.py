"""The events that are reported while a plan is executed: one for each change of an object.

The messages are Docker Compose's (`Container x-web-1  Started`), because scripts look for them. The
command line decides how they are shown.
"""

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from enum import StrEnum
from typing import Protocol

from sampan.errors import SampanError
from sampan.lib.records import LightRecord


class StepPhase(StrEnum):
    WORKING = "working"
    DONE = "done"
    WARNING = "warning"
    ERROR = "error"


class StepEvent(LightRecord, frozen=True):
    """A progress event, displayed as `subject` ("Container x-web-1"), `text` and `detail`.

    `is_compact` surrounds `text` with single spaces, as Docker Compose does for images.
    """

    subject: str
    text: str
    phase: StepPhase = StepPhase.WORKING
    detail: str = ""
    is_compact: bool = False


class Progress(Protocol):
    """A display that takes events from any thread."""

    def report(self, event: StepEvent) -> None: ...


class StepReporter:
    """A sender of one object's events: working, then done or failed."""

    def __init__(self, progress: Progress, subject: str, *, is_compact: bool = False) -> None:
        self._progress = progress
        self._subject = subject
        self._is_compact = is_compact

    def working(self, text: str) -> None:
        self._report(text, StepPhase.WORKING)

    def done(self, text: str) -> None:
        self._report(text, StepPhase.DONE)

    def warning(self, text: str, detail: str = "") -> None:
        self._report(text, StepPhase.WARNING, detail)

    def failed(self, text: str = "Error", detail: str = "") -> None:
        self._report(text, StepPhase.ERROR, detail)

    def _report(self, text: str, phase: StepPhase, detail: str = "") -> None:
        self._progress.report(StepEvent(self._subject, text, phase, detail, self._is_compact))


@contextmanager
def report_step(
    progress: Progress, subject: str, start_text: str, done_text: str, *, error_text: str = "Error"
) -> Iterator[None]:
    """Report `start_text`, then `done_text` after the block, or `error_text` on SampanError."""
    reporter = StepReporter(progress, subject)
    reporter.working(start_text)
    try:
        yield
    except SampanError as error:
        reporter.failed(error_text, error.message)
        raise
    reporter.done(done_text)


def report_container_step(
    progress: Progress, name: str, start_text: str, done_text: str
) -> AbstractContextManager[None]:
    """Return `report_step` with the container as its subject."""
    return report_step(progress, format_container_subject(name), start_text, done_text)


def format_container_subject(name: str) -> str:
    """Return the subject of a container's progress events: "Container NAME"."""
    return f"Container {name}"
