"""The summary after a build: reasons for cache misses, warnings and the failure.

Not cached:
  #7 [2/3] COPY . /app: file app/x.py changed

 1 warning found:
 - LegacyKeyValueFormat: "ENV key=value" should be used (line 3)

------
 > [3/3] RUN make:
0.312 make: *** No rule
------
Dockerfile:4
--------------------
   3 |     COPY . /app
   4 | >>> RUN make
--------------------
ERROR: failed to solve: process "/bin/sh -c make" did not complete successfully: exit code: 2
"""

import base64
import binascii
import json

from sampan.builder.dockerfile.excerpt import render_excerpt
from sampan.cli.building.trace import Trace
from sampan.cli.type_hints import Any, Iterator
from sampan.wire.buildkit.common import Status
from sampan.wire.buildkit.control import VertexWarning

_SOURCE_TYPE_URL = "errdefs.Source+json"
_MAX_LOG_LINES = 50


def render_explanations(trace: Trace) -> str:
    """Render the list of build steps that missed the cache, each with its reason.

    Without any, the text says that all steps were cached.
    """
    explanations = [
        f"  #{step.number} {step.name}: {step.reason.removeprefix('not cached: ')}\n"
        for step in trace.list_cache_misses()
    ]
    return (
        "".join(["\nNot cached:\n", *explanations])
        if explanations
        else "\nAll steps were cached.\n"
    )


def render_warnings(warnings: list[VertexWarning]) -> str:
    """Render the warnings as a list under their count; return "" if there are none."""
    if not warnings:
        return ""
    count = "1 warning" if len(warnings) == 1 else f"{len(warnings)} warnings"
    lines = [f" - {_render_warning(warning)}\n" for warning in warnings]
    return "".join([f"\n {count} found:\n", *lines])


def _render_warning(warning: VertexWarning) -> str:
    """Return the warning's short text, with `(line N)` appended unless it names a line."""
    text = warning.short.decode("utf-8", "replace")
    line = next((span.start.line for span in warning.ranges if span.start is not None), 0)
    return f"{text} (line {line})" if line and "(line " not in text else text


def render_failure(trace: Trace, status: Status) -> str:
    """Return the failed step's last output and its lines in the Dockerfile."""
    return "".join([*_render_log(trace), *_render_source(status)])


def _render_log(trace: Trace) -> Iterator[str]:
    """Yield the last log lines of the failed build step, between separator lines.

    Yields nothing without a failed step or output.
    """
    step = trace.find_failed_step()
    if step is None or not step.lines:
        return
    yield f"------\n > {step.name}:\n"
    for line in step.lines[-_MAX_LOG_LINES:]:
        yield f"{line.after_s:.3f} {line.text}\n"
    yield "------\n"


def _render_source(status: Status) -> Iterator[str]:
    """Yield the Dockerfile excerpts in an error's details, with failed lines marked.

    Malformed details are skipped.
    """
    for detail in status.details:
        if not detail.type_url.endswith(_SOURCE_TYPE_URL):
            continue
        try:
            source = json.loads(detail.value)
            yield from _mark_lines(source["info"], source["ranges"])
        except (KeyError, TypeError, ValueError, binascii.Error):
            continue  # unknown detail format: only the error message is shown


def _mark_lines(info: dict[str, Any], ranges: list[dict[str, Any]]) -> Iterator[str]:
    """Yield an excerpt of the source file in `info`, with the lines in `ranges` marked."""
    lines = base64.b64decode(info["data"]).decode("utf-8", "replace").splitlines()
    failed = {
        number
        for span in ranges
        for number in range(span["start"]["line"], span["end"]["line"] + 1)
    }
    for line in render_excerpt(info["filename"], lines, failed):
        yield f"{line}\n"
