"""The overview page: problems, services and host load."""

import asyncio
import time
from collections.abc import Iterable, Mapping
from itertools import chain

from sampan.dashboard.disk import DiskMeter
from sampan.dashboard.engine import EngineReader, attempt
from sampan.dashboard.rows import make_row
from sampan.errors import SampanError
from sampan.wire.extensions.domain_views import DomainView
from sampan.wire.recorder.records import EngineStatus, LoadPoint, LoadReport
from sampan.wire.recorder.subjects import SubjectView, is_service
from sampan.wire.swarm_views import NodeView, ServiceView
from sampan.wire.system import Info

_ROWS_PER_PAGE = 60
_MAX_DETAILED_SUBJECTS = 100  # with more, charts use the engine's hourly aggregates
_SHORT_HISTORY_S = 2 * 3600  # a shorter history is charted over 1 hour, not 24
_DOMAINS_CACHE_S = 15  # each request queries all entry nodes
_SORT_FIELDS = {"processor": "Cpu", "memory": "Memory"}


async def show_overview(
    disk: DiskMeter, engine: EngineReader, query: Mapping[str, str]
) -> dict[str, object]:
    """Return the overview's template values, and start a disk measurement if one is due.

    `q` filters the rows by subject, domain or image. `sort` orders them by CPU or memory; by
    default they are grouped by project, problems first. A failed load or swarm request is
    tolerated.
    """
    subjects, host = await asyncio.gather(
        engine.read("/sampan/subjects", list[SubjectView]), engine.read("/info", Info)
    )
    is_short_history = all(
        subject.First > time.time() - _SHORT_HISTORY_S for subject in subjects if subject.First
    )
    span, cache_s = ("1h", 60) if is_short_history else ("24h", 300)
    active_count = sum(bool(subject.Containers) for subject in subjects)
    points = 48 if active_count <= _MAX_DETAILED_SUBJECTS else 12
    status, recent_load, history, swarm, domains = await asyncio.gather(
        engine.read("/sampan/status", EngineStatus),
        attempt(engine.read("/sampan/load", LoadReport, since="2m", points=1)),
        attempt(engine.read("/sampan/load", LoadReport, keep_s=cache_s, since=span, points=points)),
        attempt(_read_swarm(engine) if host.Swarm.ControlAvailable else asyncio.sleep(0)),
        attempt(_read_swarm_domains(engine, host)),
    )
    latest = {name: points[-1] for name, points in _index_by_subject(recent_load).items()}
    problems = {problem.Subject: problem for problem in status.Problems}
    rows = [make_row(view, latest.get(view.Name), problems) for view in subjects if view.Containers]
    disk.start_if_due()
    problem_subjects = {row.subject for row in rows if row.has_problem}
    search = query.get("q", "").casefold()
    texts = (" ".join(chain([row.subject], row.domains, *row.images)) for row in rows)
    matches = [row for row, text in zip(rows, texts, strict=True) if search in text.casefold()]
    problem_projects = {row.project for row in matches if row.subject in problem_subjects}
    matches.sort(key=lambda row: (row.subject not in problem_subjects, row.name))
    matches.sort(
        key=lambda row: (row.project not in problem_projects, not row.project, row.project)
    )
    if order := _SORT_FIELDS.get(query.get("sort", "")):
        matches.sort(key=lambda row: -getattr(row.latest, order, -1))
    pages = [
        matches[start : start + _ROWS_PER_PAGE] for start in range(0, len(matches), _ROWS_PER_PAGE)
    ]
    removed = [view for view in subjects if is_service(view.Name) and not view.Containers]
    return {
        "status": status,
        "host": host,
        "disk": disk,
        "swarm": swarm,
        "swarm_domains": domains,
        "subjects": subjects,
        "pages": pages,
        "is_grouped": not order,
        "history": history,
        "series": _index_by_subject(history),
        "gone": [subject for subject in removed if search in subject.Name.casefold()],
        "sums": _sum_by_time(chain(*_index_by_subject(history).values())),
        "latest": _sum_by_time(row.latest for row in rows if row.latest),
    }


def _index_by_subject(report: LoadReport | SampanError) -> dict[str, list[LoadPoint]]:
    """Return the report's points by subject; empty for an error."""
    return (
        {series.Subject: series.Points for series in report.Series}
        if isinstance(report, LoadReport)
        else {}
    )


async def _read_swarm(engine: EngineReader) -> tuple[list[NodeView], list[ServiceView]]:
    nodes = await engine.read("/nodes", list[NodeView])
    return nodes, await engine.read("/services", list[ServiceView], status=1)


async def _read_swarm_domains(engine: EngineReader, host: Info) -> list[DomainView]:
    if not host.Swarm.ControlAvailable:
        return []
    rows = await engine.read("/sampan/domains", list[DomainView], keep_s=_DOMAINS_CACHE_S)
    return [row for row in rows if row.Service]


def _sum_by_time(points: Iterable[LoadPoint]) -> list[LoadPoint]:
    """Sum CPU and memory for each time, oldest first."""
    sums: dict[int, tuple[float, int]] = {}
    for point in points:
        cpu, memory = sums.get(point.Time, (0, 0))
        sums[point.Time] = cpu + point.Cpu, memory + point.Memory
    return [
        LoadPoint(time_s, cpu, 0, memory_bytes, 0, 0, 0, 0)
        for time_s, (cpu, memory_bytes) in sorted(sums.items())
    ]
