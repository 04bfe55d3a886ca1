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
from sampan.cli.type_hints import Callable
from sampan.client.buildkit.calls import CONTROL_PREFIX, call_grpc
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

RecordFilter = Callable[[HistoryRecord], bool]


_FILTER = re.compile(r"(\w+)(!=|<=|>=|=|<|>)(.*)", re.DOTALL)
_COMPARISONS = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}


def list_records(
    context: Context, reference: str = "", *, completed_only: bool = False
) -> list[HistoryRecord]:
    """Return the records that `reference` names, newest first. Raises Exit for a wrong offset."""
    reference = reference.rpartition("/")[2]
    offset = _parse_offset(reference) if reference.startswith("^") else None
    request = HistoryRequest(Ref="" if offset is not None else reference, EarlyExit=True)
    events = call_grpc(context.client, f"{CONTROL_PREFIX}ListenBuildHistory", request, HistoryEvent)
    min_type = HistoryEventType.COMPLETE if completed_only else HistoryEventType.STARTED
    records = [
        event.record
        for event in events
        if event.record is not None and min_type <= event.type < HistoryEventType.DELETED
    ]
    records.sort(key=lambda record: to_nanoseconds(record.CreatedAt), reverse=True)
    if offset is not None:
        records = records[offset : offset + 1]
        if not records:
            raise Exit(1, f"ERROR: no completed build found with offset {offset}")
    return records


def get_record(context: Context, reference: str = "") -> HistoryRecord:
    """Return the record of a reference, or the newest one. Raises Exit."""
    records = list_records(context, reference)
    if not records:
        message = f'no record found for ref "{reference}"' if reference else "no records found"
        raise Exit(1, f"ERROR: {message}")
    return records[0]


def _parse_offset(reference: str) -> int:
    """Parse a build reference of the form `^N` and return N. Raises Exit if N is invalid."""
    if not reference[1:].isdecimal():
        raise Exit(1, f'ERROR: invalid offset "{reference}"')
    return int(reference[1:])


def to_nanoseconds(timestamp: Timestamp | None) -> int:
    """Return the timestamp as Unix nanoseconds; None gives 0."""
    return 0 if timestamp is None else timestamp.seconds * NANOS + timestamp.nanos


def measure_duration_ns(record: HistoryRecord) -> int:
    """Return the build's duration, or the elapsed time if it is still running."""
    return (to_nanoseconds(record.CompletedAt) or now_ns()) - to_nanoseconds(record.CreatedAt)


def format_duration(duration_ns: int) -> str:
    """Format a duration as `12.3s`, or from one minute on as `2m  5s`."""
    seconds = duration_ns / NANOS
    return f"{seconds:.1f}s" if seconds < 60 else f"{int(seconds) // 60}m {int(seconds) % 60:2}s"


def get_status(record: HistoryRecord) -> str:
    """Return running, completed, error or canceled."""
    if record.CompletedAt is None:
        return "running"
    if record.error is None:
        return "completed"
    return "canceled" if record.error.code == Code.CANCELLED else "error"


def get_repository(record: HistoryRecord) -> str:
    """Return the git repository that a build came from, or "" if unknown.

    That is the `vcs:source` attribute, else a context that contains `.git`.
    """
    source = record.FrontendAttrs.get("context", "")
    return record.FrontendAttrs.get("vcs:source") or (source if ".git" in source else "")


def parse_filter(text: str) -> RecordFilter:
    """Parse a `--filter` into a predicate on records. Raises Exit."""
    match = _FILTER.fullmatch(text)
    if match is None:
        raise Exit(1, f'ERROR: invalid filter "{text}"')
    key, op, value = match.groups()
    getters: dict[str, Callable[[HistoryRecord], str]] = {
        "ref": lambda record: record.Ref,
        "repository": get_repository,
        "status": get_status,
    }
    if key in getters:
        if op not in {"=", "!="}:
            raise Exit(1, f'ERROR: invalid separator for "{text}", expected = or !=')
        return _make_text_filter(getters[key], value, exact=key == "status", equal=op == "=")
    if key not in {"startedAt", "completedAt", "duration"}:
        raise Exit(1, f'ERROR: unsupported filter "{text}"')
    if op not in _COMPARISONS:
        raise Exit(1, f'ERROR: invalid separator for "{text}", expected <=, <, >= or >')
    return _make_time_filter(key, value, _COMPARISONS[op])


def _make_text_filter(
    get_text: Callable[[HistoryRecord], str], value: str, *, exact: bool, equal: bool
) -> RecordFilter:
    """Build a record filter on a string field.

    With `equal`, the field must contain `value`, or equal it if `exact`. Otherwise the whole field
    must differ from `value`.
    """
    if not equal:
        return lambda record: get_text(record) != value
    return lambda record: get_text(record) == value if exact else value in get_text(record)


def _make_time_filter(key: str, value: str, compare: Callable[[int, int], bool]) -> RecordFilter:
    """Build a record filter that compares the duration, start or end with `value`.

    For the start and end, a duration means that long ago. A running build matches only on
    `startedAt`. Raises Exit for an invalid value.
    """
    try:
        duration_ns: int | None = parse_duration_ns(value)
    except ValueError:
        duration_ns = None
    if key == "duration":
        if duration_ns is None:
            raise Exit(1, f"ERROR: invalid duration {value}")
        threshold_ns = duration_ns
        return lambda record: (
            record.CompletedAt is not None and compare(measure_duration_ns(record), threshold_ns)
        )
    try:
        limit_ns = parse_ns(value) if duration_ns is None else now_ns() - duration_ns
    except ValueError as error:
        raise Exit(1, f"ERROR: invalid time {value}") from error
    if key == "startedAt":
        return lambda record: compare(to_nanoseconds(record.CreatedAt), limit_ns)
    return lambda record: (
        record.CompletedAt is not None and compare(to_nanoseconds(record.CompletedAt), limit_ns)
    )
