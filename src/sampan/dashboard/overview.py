"""The overview: is all well?"""

import asyncio
import time
from collections.abc import Callable, Mapping
from itertools import chain

from sampan.dashboard.disk import DiskMeter
from sampan.dashboard.engine import EngineReader, attempt
from sampan.dashboard.records import HostFacts
from sampan.dashboard.rows import ServiceRow, make_row, split_image
from sampan.errors import SampanError
from sampan.wire.recorder.records import EngineStatus, LoadPoint, LoadReport
from sampan.wire.swarm_views import NodeView, ServiceView

_PAGE_ROWS = 60
_FEW_SUBJECTS = 100  # more get coarser charts, which the engine sums up in a sixth of the time
_YOUNG_S = 2 * 3600  # a shorter history is drawn over an hour
_ORDERS: dict[str, Callable[[LoadPoint], float]] = {
    "processor": lambda point: -point.Cpu,
    "memory": lambda point: -point.Memory,
}


async def show_overview(
    disk: DiskMeter, engine: EngineReader, query: Mapping[str, str]
) -> dict[str, object]:
    subjects, status, host, newest = await asyncio.gather(
        engine.read_subjects(),
        engine.read("/sampan/status", EngineStatus),
        engine.read("/info", HostFacts),
        attempt(engine.read("/sampan/load", LoadReport, since="2m", points=1)),
    )
    latest = {} if isinstance(newest, SampanError) else _read_latest(newest)
    rows = [make_row(one, latest.get(one.Name)) for one in subjects if one.Containers]
    is_young = all(one.First > time.time() - _YOUNG_S for one in subjects if one.First)
    span, points = "1h" if is_young else "24h", 48 if len(rows) <= _FEW_SUBJECTS else 24
    keep_s = 60 if is_young else 300
    history, swarm = await asyncio.gather(
        attempt(engine.read("/sampan/load", LoadReport, keep_s=keep_s, since=span, points=points)),
        attempt(_read_swarm(engine, host)),
    )
    disk.begin_if_due()
    troubled = {one.Subject for one in status.Problems}
    chosen = _choose_rows(rows, query, troubled)
    last_page = max(1, -(-len(chosen) // _PAGE_ROWS))
    asked = query.get("page", "")[:6]
    page = min(max(1, int(asked)), last_page) if asked.isdecimal() else 1
    series = (
        {} if isinstance(history, SampanError) else {x.Subject: x.Points for x in history.Series}
    )
    words = query.get("q", "").casefold()
    gone = [one for one in subjects if not one.Containers and " " not in one.Name]
    return {
        "status": status,
        "host": host,
        "disk": disk,
        "swarm": swarm,
        "split_image": split_image,
        "known": {one.Name for one in subjects},
        "troubled": troubled,
        "count": len(rows),
        "rows": chosen[(page - 1) * _PAGE_ROWS :][:_PAGE_ROWS],
        "is_grouped": query.get("sort") not in _ORDERS,
        "pages": (page, last_page),
        "gone": [one for one in gone if words in one.Name.casefold()],
        "history": history,
        "span": "hour" if is_young else "24 hours",
        "series": series,
        "sums": _sum_up(list(chain(*series.values()))),
        "latest": _sum_up([row.latest for row in rows if row.latest])[-1:],
    }


def _read_latest(report: LoadReport) -> dict[str, LoadPoint]:
    return {one.Subject: one.Points[-1] for one in report.Series if one.Points}


async def _read_swarm(
    engine: EngineReader, host: HostFacts
) -> tuple[list[NodeView], list[ServiceView]] | None:
    if not host.Swarm.ControlAvailable:
        return None
    return await asyncio.gather(
        engine.read("/nodes", list[NodeView]), engine.read("/services", list[ServiceView], status=1)
    )


def _choose_rows(
    rows: list[ServiceRow], query: Mapping[str, str], troubled: set[str]
) -> list[ServiceRow]:
    """Return the rows that match the filter: by load, or by project with the troubled first."""
    words = query.get("q", "").casefold()
    rows = [
        row
        for row in rows
        if words in " ".join([row.subject, *row.domains, *chain(*row.images)]).casefold()
    ]
    if order := _ORDERS.get(query.get("sort", "")):
        return sorted(rows, key=lambda row: order(row.latest) if row.latest else 1)
    first = {row.project for row in rows if row.subject in troubled}
    return sorted(
        rows,
        key=lambda row: (
            (row.project not in first, not row.project, row.project),
            (row.subject not in troubled, row.name),
        ),
    )


def _sum_up(points: list[LoadPoint]) -> list[LoadPoint]:
    """Add up processor and memory for each time, oldest first."""
    sums: dict[int, tuple[float, int]] = {}
    for one in points:
        cpu, memory = sums.get(one.Time, (0, 0))
        sums[one.Time] = cpu + one.Cpu, memory + one.Memory
    return [LoadPoint(at, cpu, 0, used, 0, 0, 0, 0) for at, (cpu, used) in sorted(sums.items())]
