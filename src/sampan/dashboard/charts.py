"""Turn load samples and facts into SVG chart paths. Pure.

Paths use a 1000 by 100 box, which the page scales; positions are percentages of the width.
"""

import math
import time
from collections.abc import Callable, Iterator, Sequence
from operator import attrgetter
from statistics import fmean

from msgspec import Struct

from sampan.wire.recorder.formatting import format_bytes, format_milliseconds, format_percent
from sampan.wire.recorder.records import (
    LoadPoint,
    LoadReport,
    RecordedFact,
    RequestPoint,
    SubjectTimeline,
)

Curve = tuple[str, str]  # the paths of a line and of the area below it

# The CSS class of each kind of fact (recorder/facts.py), the most important first: failure, deploy,
# exit, healthy.
MARKER_CLASSES = {
    "fault": "exited oom start-failed memory unhealthy update-failed swarm failed crash-loop",
    "deploy": "created updated changed",
    "end": "stopped finished removed trial",
    "well": "healthy over succeeded",
}
_MARKER_CLASS_BY_KIND = {
    kind: sign for sign, kinds in MARKER_CLASSES.items() for kind in kinds.split()
}
_MARK_WIDTH = 2.0  # percent; closer facts share a mark
_TICKS = ((7200, 600, "%H:%M"), (2 * 86400, 3 * 3600, "%H:%M"), (math.inf, 4 * 86400, "%-d %b"))


class LoadChart(Struct, frozen=True):
    """`figures` and `curves` are named by their class in the style sheet; `scale` runs downward."""

    title: str
    figures: dict[str, str]
    scale: list[str]
    curves: dict[str, Curve]


def get_sign(fact: RecordedFact) -> str:
    """Return the marker class of the fact's kind, or "plain"."""
    return _MARKER_CLASS_BY_KIND.get(fact.Kind, "plain")


def choose_tone(timeline: SubjectTimeline) -> str:
    """Return a banner's class: "fault" only for an open problem or related findings.

    A resolved problem is "well" if it recovered or succeeded, else "end". Otherwise the headline's
    marker class applies, with "busy" for a past failure and "end" for plain facts.
    """
    if timeline.IsOpen or timeline.Related:
        return "fault"
    if timeline.Over:
        return "well" if timeline.Over.Ending in {"recovered", "succeeded"} else "end"
    marker_class = get_sign(timeline.Headline) if timeline.Headline else "end"
    return {"fault": "busy", "plain": "end"}.get(marker_class, marker_class)


def list_slots(report: LoadReport) -> range:
    """Return the start time of each step, from `Since` to `Until` inclusive."""
    return range(report.Since, report.Until + 1, report.Step)


def locate_time(report: LoadReport, time_s: float) -> float:
    """Return a time's horizontal position, as a percentage of the chart's width."""
    return round(100 * (time_s - report.Since) / (len(list_slots(report)) * report.Step), 2)


def draw(
    report: LoadReport, points: Sequence[LoadPoint | RequestPoint], name: str, top: float
) -> Curve:
    """Return the SVG line and area paths of the points' field `name`, on a scale up to `top`.

    The paths have a gap where points are more than a step, and two minutes, apart.
    """
    width = 1000 / len(list_slots(report))
    read = attrgetter(name)
    gap_s = max(report.Step, 120)  # the recorder's minutes drift, and sometimes skip a slot
    runs: list[list[tuple[float, float]]] = []
    last_s = -math.inf
    for point in points:
        if point.Time - last_s > gap_s:
            runs.append([])
        last_s = point.Time
        runs[-1].append(((last_s - report.Since) / report.Step * width, 100 * read(point) / top))
    line = area = ""
    for run in runs:
        middles = "".join(f" {x + width / 2:.0f},{100 - y:.1f}" for x, y in run)
        path = f"M{run[0][0]:.0f},{100 - run[0][1]:.1f}{middles}H{run[-1][0] + width:.0f}"
        line = line + path
        area = f"{area}{path}V100H{run[0][0]:.0f}Z"
    return line, area


def draw_small(report: LoadReport, points: Sequence[LoadPoint], name: str) -> Curve:
    """Draw a sparkline of "Cpu" or "Memory", with headroom so that small loads look small."""
    highest = max(map(attrgetter(name), points), default=0)
    return draw(
        report, points, name, max(highest * 1.1, 10) if name == "Cpu" else highest * 1.6 or 1
    )


def list_values(report: LoadReport, points: Sequence[LoadPoint], name: str) -> list[str]:
    """Return the text of "Cpu" or "Memory" at each step; "" where nothing ran."""
    format_value = format_percent if name == "Cpu" else format_bytes
    texts = {point.Time: format_value(getattr(point, name)) for point in points}
    return [texts.get(slot, "") for slot in list_slots(report)]


def sum_requests(report: LoadReport) -> list[RequestPoint]:
    """Return the requests of all domains of the report's one subject; [] if there were none."""
    groups: dict[int, list[RequestPoint]] = {}
    for domain in report.Series[0].Requests:
        for point in domain.Points:
            groups.setdefault(point.Time, []).append(point)
    return [_sum_points(time_s, group) for time_s, group in sorted(groups.items())]


def _sum_points(time_s: int, points: Sequence[RequestPoint]) -> RequestPoint:
    """Return one point with the summed counts and errors, and the weighted mean duration."""
    count = sum(point.Count for point in points)
    mean_ms = sum(point.Count * point.MeanMs for point in points) / count
    return RequestPoint(time_s, count, sum(point.Errors for point in points), mean_ms)


def draw_requests(report: LoadReport, points: Sequence[RequestPoint]) -> list[LoadChart]:
    """Return the charts of request and error rates, and of response time; [] without points."""
    if not points:
        return []
    total = _sum_points(0, points)
    minutes = report.Step / 60
    top = _round_up(max(2, *(point.Count / minutes for point in points)), is_decimal=True)
    by_time = {point.Time: point for point in points}
    slots = [slot for slot in list_slots(report) if slot >= points[0].Time]
    filled = [by_time.get(slot) or RequestPoint(slot, 0, 0, 0) for slot in slots]
    failed = [point for point in points if point.Errors]
    requests = LoadChart(
        "Requests",
        {"total": f"{total.Count:,}", "failed": format_percent(100 * total.Errors / total.Count)},
        [f"{top:,.0f}/min", f"{top / 2:,.0f}/min", "0"],
        {
            "total": draw(report, filled, "Count", top * minutes),
            "failed": draw(report, failed, "Errors", top * minutes),
        },
    )
    top_ms = _round_up(max(20, *(point.MeanMs for point in points)), is_decimal=True)
    times = LoadChart(
        "Latency",
        {"mean": format_milliseconds(total.MeanMs)},
        [format_milliseconds(top_ms), format_milliseconds(top_ms / 2), "0"],
        {"mean": draw(report, points, "MeanMs", top_ms)},
    )
    return [requests, times]


def draw_load(report: LoadReport, points: Sequence[LoadPoint]) -> list[LoadChart]:
    """Return the CPU, memory and network charts; [] without points."""
    if not points:
        return []

    def make_chart(
        title: str, format_value: Callable[[float], str], min_top: float, **series: str
    ) -> LoadChart:
        highest = max(
            min_top, *(getattr(point, name) for point in points for name in series.values())
        )
        top = _round_up(highest, is_decimal=format_value is format_percent)
        figures = {}
        curves = {}
        for key, name in series.items():
            if usable_points := [point for point in points if key != "limit" or point.MemoryLimit]:
                values = [getattr(point, name) for point in usable_points]
                figure = {"peak": max(values), "limit": values[-1]}.get(key, fmean(values))
                figures[key] = format_value(figure)
                curves[key] = draw(report, usable_points, name, top)
        return LoadChart(title, figures, [format_value(top), format_value(top / 2), "0"], curves)

    memory = {"mean": "Memory", "peak": "MemoryPeak", "limit": "MemoryLimit"}
    return [
        make_chart("CPU", format_percent, 10, mean="Cpu", peak="CpuPeak"),
        make_chart("Memory", format_bytes, 1 << 20, **memory),
        make_chart(
            "Network", lambda x: f"{format_bytes(x)}/s", 8192, received="Received", sent="Sent"
        ),
    ]


def _round_up(value: float, *, is_decimal: bool) -> float:
    """Round up to 1, 2, 4, 6 or 8 times a power of 10, or else to 1 or 1.5 times a power of 2."""
    base, factors = (10, (1, 2, 4, 6, 8, 10)) if is_decimal else (2, (1, 1.5, 2))
    unit: float = base ** math.floor(math.log(value, base))
    return next((unit * factor for factor in factors if unit * factor >= value), value)


def list_ticks(report: LoadReport) -> Iterator[tuple[float, str]]:
    """Yield the positions and labels of the time axis ticks, in local time.

    Ticks are 10 minutes, 3 hours or 4 days apart, by span. Those within 2% of an edge are omitted.
    """
    step_s, time_format = next(row[1:] for row in _TICKS if report.Until - report.Since < row[0])
    first_s = report.Since - (report.Since + time.localtime(report.Until).tm_gmtoff) % step_s
    for time_s in range(first_s, report.Until, step_s):
        if 2 < (position := locate_time(report, time_s)) < 98:
            noon_s = 43200 * (step_s > 86400)  # noon keeps the date right across a DST change
            yield position, time.strftime(time_format, time.localtime(time_s + noon_s))


def group_marks(report: LoadReport, facts: list[RecordedFact]) -> dict[float, list[RecordedFact]]:
    """Group deploys, exits and health changes by position, the most important first.

    Facts within 2% of the width share a mark. Facts outside the report are dropped.
    """
    marks: dict[float, list[RecordedFact]] = {}
    visible = [
        fact
        for fact in facts
        if fact.Kind in _MARKER_CLASS_BY_KIND and 0 <= locate_time(report, fact.Time) <= 100
    ]
    for fact in sorted(
        visible, key=lambda fact: (list(MARKER_CLASSES).index(get_sign(fact)), -fact.Time)
    ):
        position = locate_time(report, fact.Time)
        nearest = next(
            (existing for existing in marks if abs(existing - position) < _MARK_WIDTH), position
        )
        marks.setdefault(nearest, []).append(fact)
    return marks
