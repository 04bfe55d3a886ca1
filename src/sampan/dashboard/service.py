"""The detail page of a service or other subject: timeline, load and logs."""

import asyncio
import time
from collections.abc import Mapping, Sequence
from itertools import groupby

from sampan.dashboard.engine import EngineReader, attempt
from sampan.dashboard.logs import read_logs
from sampan.dashboard.rows import make_row
from sampan.errors import InvalidArgument
from sampan.wire.recorder.egress import EgressReport
from sampan.wire.recorder.formatting import CRASH_LOOP_KINDS
from sampan.wire.recorder.records import LoadReport, RecordedFact, SubjectTimeline
from sampan.wire.recorder.subjects import SubjectView

SPANS = {"hour": (3600, 60), "day": (86400, 144), "month": (30 * 86400, 180)}  # seconds, points
_LOAD_PATH = "/sampan/load"
_MAX_FACTS = 2000
_MAX_RUNS = 20


async def show_service(engine: EngineReader, query: Mapping[str, str]) -> dict[str, object]:
    """Return the service page's template values.

    The query has `name`, and optionally `span`, `until`, `run` (a saved log), `q` (a search) and
    `lines` (more lines). Raises InvalidArgument for an invalid query or an expired log, and
    NotFound for an unknown name.
    """
    name = query.get("name", "")
    span = query.get("span", "")
    now_s = int(time.time())
    if not name or (span and span not in SPANS):
        raise InvalidArgument("the URL needs a name, and a span of hour, day or month")
    until_s = _read_number(query, "until")
    until_s = until_s if SPANS["month"][0] < until_s < now_s else 0
    timeline, subjects = await asyncio.gather(
        engine.read("/sampan/history", SubjectTimeline, name=name, until=until_s, limit=_MAX_FACTS),
        engine.read("/sampan/subjects", list[SubjectView]),
    )
    subject = next((subject for subject in subjects if subject.Name == timeline.Subject), None)
    span = span or ("hour" if subject and subject.First > now_s - 3600 else "day")
    span_s, points = SPANS[span]
    since = until_s - span_s if until_s else f"{span_s}s"  # relative to the engine's clock
    runs = [fact for fact in reversed(timeline.Facts) if fact.Log]
    log_number = _read_number(query, "run")
    selected_runs = [run for run in runs if run.Log == log_number]
    if log_number and not selected_runs:
        raise InvalidArgument(f"the log of that run of {timeline.Subject} is no longer kept")
    containers = subject.Containers if subject else []
    search = query.get("q", "").strip()
    runs_to_read = selected_runs or runs[: _MAX_RUNS if search else int(not containers)]
    load, logs = await asyncio.gather(
        attempt(
            engine.read(
                _LOAD_PATH, LoadReport, name=name, since=since, until=until_s, points=points
            )
        ),
        read_logs(
            engine,
            [] if selected_runs else containers,
            runs_to_read,
            search,
            service=subject.Name if subject and not selected_runs else "",
            is_long="lines" in query,
        ),
    )
    return {
        "story": timeline,
        "row": make_row(subject, None, _index_open_problems(timeline))
        if subject and containers
        else None,
        "span": span,
        "spans": SPANS,
        "until": until_s,
        "load": load,
        "timeline": _collapse_crash_loops(timeline.Facts),
        "runs": runs[:_MAX_RUNS] + [run for run in runs[_MAX_RUNS:] if run in selected_runs],
        "logs": logs,
        "egress": await attempt(engine.read("/sampan/egress", EgressReport, name=name)),
    }


def _index_open_problems(timeline: SubjectTimeline) -> dict[str, RecordedFact]:
    """Return the related findings and the open headline, by subject."""
    problems = {problem.Subject: problem for problem in timeline.Related}
    if timeline.IsOpen and timeline.Headline:
        problems[timeline.Subject] = timeline.Headline
    return problems


def _read_number(query: Mapping[str, str], name: str) -> int:
    """Return a numeric query parameter, or 0 if it is absent. Raises InvalidArgument."""
    text = query.get(name, "0")
    if not text.isdecimal() or len(text) > 18:
        raise InvalidArgument(f"{name} in the URL must be a number")
    return int(text)


def _collapse_crash_loops(facts: Sequence[RecordedFact]) -> list[RecordedFact | int]:
    """Return the facts, newest first, with the middle of a crash loop replaced by a count.

    A series of six or more such facts keeps its first two and last two.
    """
    rows: list[RecordedFact | int] = []
    for is_loop, group in groupby(reversed(facts), lambda fact: fact.Kind in CRASH_LOOP_KINDS):
        grouped = list(group)
        rows += (
            [*grouped[:2], len(grouped) - 4, *grouped[-2:]] if is_loop and grouped[5:] else grouped
        )
    return rows
