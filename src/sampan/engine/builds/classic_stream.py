r"""Renders build events as the classic protocol's JSON objects, which clients parse and print.

    {"stream": "Step 1/4 : FROM busybox\n"}      {"stream": " ---> Using cache\n"}
    {"stream": " ---> Running in 1f2b8edef8c5\n"}   {"aux": {"ID": "sha256:..."}}
    {"errorDetail": {"code": 9, "message": "..."}, "error": "..."}

Stderr output is colored red. The texts match moby's (v28 builder/dockerfile), including
"# Executing 1 build trigger".
"""

import codecs
from collections.abc import Iterator
from typing import Any

from sampan.builder import progress
from sampan.builder.ops.exec import RunFailed
from sampan.errors import SampanError
from sampan.lib.ids import shorten_id

Message = dict[str, Any]

_RED = "\x1b[91m"
_RESET = "\x1b[0m"


class EventRenderer:
    """Renders build events, buffering UTF-8 sequences that are split across output chunks."""

    def __init__(self) -> None:
        decoder_type = codecs.getincrementaldecoder("utf-8")
        self._decoders = {False: decoder_type("replace"), True: decoder_type("replace")}

    def render(self, event: progress.Event) -> Iterator[Message]:
        """Yield the event's JSON object, if any; cache misses and step failures have none."""
        match event:
            case progress.ProgramOutput():
                yield from self._render_output(event)
            case progress.PullProgress():
                yield dict(event.message)
            case progress.StageFinished():
                yield {"aux": {"ID": event.image_id}}
            case progress.CacheMissed() | progress.StepFailed():
                return
            case _:
                yield make_stream_message(_render_text(event))

    def _render_output(self, event: progress.ProgramOutput) -> Iterator[Message]:
        """Yield the output as a `stream` object, red for stderr, unless it decodes to ""."""
        text = self._decoders[event.is_stderr].decode(event.data)
        if text:
            yield make_stream_message(f"{_RED}{text}{_RESET}" if event.is_stderr else text)


def _render_text(event: progress.Event) -> str:
    """Return the classic builder's text for the event, or "" if it has none."""
    match event:
        case progress.StepStarted():
            return f"Step {event.number}/{event.total} : {event.text}\n"
        case progress.CacheUsed():
            return " ---> Using cache\n"
        case progress.StepContainerStarted():
            return f" ---> Running in {shorten_id(event.id)}\n"
        case progress.StepContainerRemoved():
            return f" ---> Removed intermediate container {shorten_id(event.id)}\n"
        case progress.StepResult():
            return f" ---> {shorten_id(event.image_id)}\n"
        case progress.TriggersStarted():
            return f"# Executing {event.count} build trigger{'s' if event.count > 1 else ''}\n"
        case progress.LintReported():
            line = event.where.first_line
            return f"[Warning] {event.rule}: {event.message} (line {line})\n"
        case progress.UserNotice():
            return f"{_RED}{event.text}\n{_RESET}" if event.is_warning else event.text
        case _:
            return ""


def make_stream_message(text: str) -> Message:
    return {"stream": text}


def make_error_message(error: SampanError) -> Message:
    """Return the last object of a failed build, with `error` and `errorDetail`.

    For a failed command, `errorDetail` also has its exit `code`, with which the client exits.
    """
    detail: dict[str, Any] = {"message": error.message}
    if isinstance(error, RunFailed):
        detail = {"code": error.code, **detail}
    return {"errorDetail": detail, "error": error.message}
