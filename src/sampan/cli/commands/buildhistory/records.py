"""Look up build records by reference or offset, and filter them.

    ""          all records, the newest first
    REF         one record, also as <builder>/<node>/REF
    ^1          the second newest record

Filters are buildx's: `ref`, `repository` and `status` by `=` and `!=`; `startedAt`, `completedAt`
and `duration` by `<`, `<=`, `>`, `>=`, with a timestamp or a duration.
"""

import operator
import re

from sampan.cli.command import Exit
from sampan.cli.context import Context
from sampan.cli.hints import Callable
from sampan.client.buildkit.calls import CONTROL, ask
from sampan.lib.go.goduration import parse_duration_ns
from sampan.lib.go.gotime import now_ns, parse_ns
from sampan.lib.units import NANOS
from sampan.wire.buildkit.common import Code, Timestamp
from sampan.wire.buildkit.history import (
    HistoryEvent,
    HistoryEventType,
    HistoryRecord,
    HistoryRequest,
)

Test = Callable[[HistoryRecord], bool]


_FILTER = re.compile(r"(\w+)(!=|<=|>=|=|<|>)(.*)", re.DOTALL)
_ORDERS = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}


def list_records(
    context: Context, reference: str = "", *, ended: bool = False
) -> list[HistoryRecord]:
    """Return the records that `reference` names, newest first. Raises Exit for a wrong offset."""
    reference = reference.rpartition("/")[2]
    offset = _read_offset(reference) if reference.startswith("^") else None
    request = HistoryRequest(Ref="" if offset is not None else reference, EarlyExit=True)
    events = ask(context.client, f"{CONTROL}ListenBuildHistory", request, HistoryEvent)
    least = HistoryEventType.COMPLETE if ended else HistoryEventType.STARTED
    records = [
        event.record
        for event in events
        if event.record is not None and least <= event.type < HistoryEventType.DELETED
    ]
    records.sort(key=lambda record: to_nanoseconds(record.CreatedAt), reverse=True)
    if offset is not None:
        records = records[offset : offset + 1]
        if not records:
            raise Exit(1, f"ERROR: no completed build found with offset {offset}")
    return records


def find_record(context: Context, reference: str = "") -> HistoryRecord:
    """Return the record of a reference, or the newest one. Raises Exit."""
    records = list_records(context, reference)
    if not records:
        wanted = f'no record found for ref "{reference}"' if reference else "no records found"
        raise Exit(1, f"ERROR: {wanted}")
    return records[0]


def _read_offset(reference: str) -> int:
    """Parse a build reference of the form `^N` and return N. Raises Exit if N is invalid."""
    if not reference[1:].isdecimal():
        raise Exit(1, f'ERROR: invalid offset "{reference}"')
    return int(reference[1:])


def to_nanoseconds(stamp: Timestamp | None) -> int:
    return 0 if stamp is None else stamp.seconds * NANOS + stamp.nanos


def measure_duration_ns(record: HistoryRecord) -> int:
    """Return the build's duration, or the elapsed time if it is still running."""
    return (to_nanoseconds(record.CompletedAt) or now_ns()) - to_nanoseconds(record.CreatedAt)


def format_duration(length_ns: int) -> str:
    seconds = length_ns / NANOS
    return f"{seconds:.1f}s" if seconds < 60 else f"{int(seconds) // 60}m {int(seconds) % 60:2}s"


def get_status(record: HistoryRecord) -> str:
    """Return running, completed, error or canceled."""
    if record.CompletedAt is None:
        return "running"
    if record.error is None:
        return "completed"
    return "canceled" if record.error.code == Code.CANCELLED else "error"


def get_repository(record: HistoryRecord) -> str:
    """Return the git repository that a build came from, or "" if unknown."""
    source = record.FrontendAttrs.get("context", "")
    return record.FrontendAttrs.get("vcs:source") or (source if ".git" in source else "")


def read_filter(text: str) -> Test:
    """Parse a `--filter` into a predicate on records. Raises Exit."""
    match = _FILTER.fullmatch(text)
    if match is None:
        raise Exit(1, f'ERROR: invalid filter "{text}"')
    key, sign, value = match.groups()
    texts: dict[str, Callable[[HistoryRecord], str]] = {
        "ref": lambda record: record.Ref,
        "repository": get_repository,
        "status": get_status,
    }
    if key in texts:
        if sign not in {"=", "!="}:
            raise Exit(1, f'ERROR: invalid separator for "{text}", expected = or !=')
        return _compare_text(texts[key], value, whole=key == "status", equal=sign == "=")
    if key not in {"startedAt", "completedAt", "duration"}:
        raise Exit(1, f'ERROR: unsupported filter "{text}"')
    if sign not in _ORDERS:
        raise Exit(1, f'ERROR: invalid separator for "{text}", expected <=, <, >= or >')
    return _compare_time(key, value, _ORDERS[sign])


def _compare_text(
    read: Callable[[HistoryRecord], str], value: str, *, whole: bool, equal: bool
) -> Test:
    """Build a record filter on a string field: equal, containing, or unequal."""
    if not equal:
        return lambda record: read(record) != value
    return lambda record: read(record) == value if whole else value in read(record)


def _compare_time(key: str, value: str, compare: Callable[[int, int], bool]) -> Test:
    """Build a record filter that compares the duration, start or end with `value`."""
    try:
        length_ns: int | None = parse_duration_ns(value)
    except ValueError:
        length_ns = None
    if key == "duration":
        if length_ns is None:
            raise Exit(1, f"ERROR: invalid duration {value}")
        wanted_ns = length_ns
        return lambda record: (
            record.CompletedAt is not None and compare(measure_duration_ns(record), wanted_ns)
        )
    try:
        limit_ns = parse_ns(value) if length_ns is None else now_ns() - length_ns
    except ValueError as error:
        raise Exit(1, f"ERROR: invalid time {value}") from error
    if key == "startedAt":
        return lambda record: compare(to_nanoseconds(record.CreatedAt), limit_ns)
    return lambda record: (
        record.CompletedAt is not None and compare(to_nanoseconds(record.CompletedAt), limit_ns)
    )
