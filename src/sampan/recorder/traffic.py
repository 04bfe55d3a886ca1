"""Read the recorded requests of domains: as points for charts, and as sums for `why`. Blocks."""

import time
from collections.abc import Iterable, Sequence

from sampan.engine.containers.record import Container
from sampan.engine.domains.targets import list_domains
from sampan.recorder import facts
from sampan.recorder.store import RETENTION_BY_STEP_S, RecorderStore
from sampan.wire.recorder.formatting import format_local_time
from sampan.wire.recorder.records import RecordedFact, RequestPoint, RequestSeries, RequestTotals

_HOUR_S = 3600
_SELECT_POINTS = """SELECT ?1 + (slot * ?2 - ?1) / ?3 * ?3 AS time, sum(count), sum(errors),
    1.0 * sum(milliseconds) / sum(count) FROM requests
    WHERE step = ?2 AND slot BETWEEN ?1 / ?2 AND ?4 / ?2 AND domain = ?5 GROUP BY time"""
_SELECT_TOTALS = """\
SELECT sum(count), sum(errors), 1.0 * sum(milliseconds) / sum(count) FROM requests
    WHERE step = 60 AND slot >= ? AND slot < ? AND domain = ?"""


def list_subject_domains(subject: str, members: Iterable[Container]) -> list[str]:
    """Return the domains of a site's subject, or of a subject's containers."""
    kind, _, site = subject.partition(" ")
    if kind == "site" and site:
        return [site.partition("/")[0]]
    return sorted({domain for member in members for domain in list_domains(member)})


def read_series(store: RecorderStore, domain: str, slots: range, slot_s: int) -> RequestSeries:
    """Return a domain's points at the times of `slots`, from the `slot_s` resolution."""
    rows = store.query(_SELECT_POINTS, slots.start, slot_s, slots.step, slots.stop - 1, domain)
    return RequestSeries(domain, [RequestPoint(*row) for row in rows])


def sum_requests(
    store: RecorderStore, domains: Sequence[str], history: Sequence[RecordedFact], end_s: float
) -> list[RequestTotals]:
    """Return each domain's request totals for the hour before `end_s`.

    If `history` has an update within the last 11 hours, returns two totals instead: the hour before
    the last update, and the time since.
    """
    spans = {"in the last hour": (end_s - _HOUR_S, end_s + 60)}
    if time.time() - end_s > 60:
        spans = {"in the hour before": (end_s - _HOUR_S, end_s + 60)}
    oldest_s = time.time() - RETENTION_BY_STEP_S[60] + _HOUR_S
    updates = [fact.Time for fact in history if fact.Kind == facts.UPDATED and fact.Time > oldest_s]
    for update_s in updates[-1:]:
        spans = {
            f"in the hour before the update {format_local_time(update_s)}": (
                update_s - _HOUR_S,
                update_s,
            ),
            "since then": (update_s, end_s + 60),
        }
    sums = []
    for domain in domains:
        for span, (first_s, last_s) in spans.items():
            [(count, errors, mean_ms)] = store.query(
                _SELECT_TOTALS, first_s // 60, last_s // 60, domain
            )
            sums.append(RequestTotals(domain, span, count or 0, errors or 0, mean_ms or 0.0))
    return sums
