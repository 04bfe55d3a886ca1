"""The overview page: problems, services and host load."""

import asyncio
import time
from collections.abc import Iterable, Mapping
from itertools import chain

from sampan.dashboard.disk import DiskMeter
from sampan.dashboard.engine import EngineReader, attempt
from sampan.dashboard.rows import make_row
from sampan.errors import SampanError
from sampan.wire.recorder.records import EngineStatus, LoadPoint, LoadReport
from sampan.wire.recorder.subjects import SubjectView, is_service
from sampan.wire.swarm_views import NodeView, ServiceView
from sampan.wire.system import Info

_PAGE_ROWS = 60
_FEW_SUBJECTS = 100  # with more, charts use the engine's hourly aggregates
_YOUNG_S = 2 * 3600  # a shorter history is charted over 1 hour, not 24
_ORDERS = {"processor": "Cpu", "memory": "Memory"}


async def show_overview(
    disk: DiskMeter, engine: EngineReader, query: Mapping[str, str]
) -> dict[str, object]:
    """Return the overview's template values, and start a disk measurement if one is due."""
    subjects, host = await asyncio.gather(
        engine.read("/sampan/subjects", list[SubjectView]), engine.read("/info", Info)
    )
    is_young = all(subject.First > time.time() - _YOUNG_S for subject in subjects if subject.First)
    span, keep_s = ("1h", 60) if is_young else ("24h", 300)
    points = 48 if sum(bool(subject.Containers) for subject in subjects) <= _FEW_SUBJECTS else 12
    status, newest, history, swarm = await asyncio.gather(
        engine.read("/sampan/status", EngineStatus),
        attempt(engine.read("/sampan/load", LoadReport, since="2m", points=1)),
        attempt(engine.read("/sampan/load", LoadReport, keep_s=keep_s, since=span, points=points)),
        attempt(_read_swarm(engine) if host.Swarm.ControlAvailable else asyncio.sleep(0)),
    )
    latest = {name: points[-1] for name, points in _index(newest).items()}
    problems = {problem.Subject: problem for problem in status.Problems}
    rows = [make_row(view, latest.get(view.Name), problems) for view in subjects if view.Containers]
    disk.begin_if_due()
    troubled = {row.subject for row in rows if row.has_problem}
    words = query.get("q", "").casefold()
    texts = (" ".join(chain([row.subject], row.domains, *row.images)) for row in rows)
    chosen = [row for row, text in zip(rows, texts, strict=True) if words in text.casefold()]
    first = {row.project for row in chosen if row.subject in troubled}
    chosen.sort(key=lambda row: (row.subject not in troubled, row.name))
    chosen.sort(key=lambda row: (row.project not in first, not row.project, row.project))
    if order := _ORDERS.get(query.get("sort", "")):
        chosen.sort(key=lambda row: -getattr(row.latest, order, -1))
    pages = [chosen[at : at + _PAGE_ROWS] for at in range(0, len(chosen), _PAGE_ROWS)]
    gone = [view for view in subjects if is_service(view.Name) and not view.Containers]
    return {
        "status": status,
        "host": host,
        "disk": disk,
        "swarm": swarm,
        "subjects": subjects,
        "pages": pages,
        "is_grouped": not order,
        "history": history,
        "series": _index(history),
        "gone": [subject for subject in gone if words in subject.Name.casefold()],
        "sums": _sum_up(chain(*_index(history).values())),
        "latest": _sum_up(row.latest for row in rows if row.latest),
    }


def _index(report: LoadReport | SampanError) -> dict[str, list[LoadPoint]]:
    """Return the report's points by subject; empty for an error."""
    return {x.Subject: x.Points for x in report.Series} if isinstance(report, LoadReport) else {}


async def _read_swarm(engine: EngineReader) -> tuple[list[NodeView], list[ServiceView]]:
    nodes = await engine.read("/nodes", list[NodeView])
    return nodes, await engine.read("/services", list[ServiceView], status=1)


def _sum_up(points: Iterable[LoadPoint]) -> list[LoadPoint]:
    """Sum CPU and memory for each time, oldest first."""
    sums: dict[int, tuple[float, int]] = {}
    for point in points:
        cpu, memory = sums.get(point.Time, (0, 0))
        sums[point.Time] = cpu + point.Cpu, memory + point.Memory
    return [LoadPoint(at, cpu, 0, used, 0, 0, 0, 0) for at, (cpu, used) in sorted(sums.items())]
