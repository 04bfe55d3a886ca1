"""The audit log on pages: the hub's for administrators, a namespace's for its owners."""

from datetime import UTC, datetime
from typing import Any

from aiohttp import web
from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.audit.entries import ACTIONS, AuditFilter, list_after, list_entries
from sampan.hub.web.frames import frame_owner
from sampan.hub.web.visit import Reply, WebRequest

PER_PAGE = 50
_DAY_NS = 86400 * 10**9


def _read_day_ns(given: str) -> int:
    """Return the beginning of a day like 2026-01-31 in UTC, or 0 for "". Raises InvalidArgument."""
    if not given:
        return 0
    try:
        day = datetime.strptime(given, "%Y-%m-%d").replace(tzinfo=UTC)
    except ValueError as error:
        raise InvalidArgument(f"{given!r} is not a date: use the format 2026-01-31") from error
    return min(max(int(day.timestamp()) * 10**9, 1), 1 << 62)  # within the database's integers


def _read_filter(visit: WebRequest, namespace: str | None) -> AuditFilter:
    from_ns = _read_day_ns(visit.query("day"))
    return AuditFilter(
        namespace=namespace,
        action=visit.query("action"),
        name=visit.query("name"),
        actor=visit.query("actor"),
        from_ns=from_ns,
        to_ns=from_ns and from_ns + _DAY_NS,
    )


def _list(visit: WebRequest, connection: Connection, namespace: str | None) -> dict[str, Any]:
    """Return the template's values for one page of the log."""
    asked = visit.part(PER_PAGE)
    wanted = _read_filter(visit, namespace)
    entries, count = list_entries(connection, wanted, **asked.window)
    actions = {name: label for name, (label, _) in ACTIONS.items()}
    return {"entries": entries, "wanted": wanted, "actions": actions, "part": asked.counted(count)}


def show_all(visit: WebRequest, connection: Connection) -> Reply:
    visit.administrator()
    return visit.render("admin_audit.html", tab="audit log", **_list(visit, connection, None))


def show_namespace(visit: WebRequest, connection: Connection) -> Reply:
    name = visit.govern(connection, "name")
    render = frame_owner(visit, connection, name, "activity")
    return render("activity.html", **_list(visit, connection, name))


async def download(visit: WebRequest) -> web.StreamResponse:
    """Send all entries that match the filter, oldest first, as JSON lines."""
    visit.administrator()
    wanted = _read_filter(visit, None)
    last = 0
    response = web.StreamResponse(
        headers={
            "Content-Type": "application/x-ndjson",
            "Content-Disposition": 'attachment; filename="audit.jsonl"',
            "Cache-Control": "no-store",
        }
    )
    await response.prepare(visit.request)
    while entries := await visit.read(list_after, wanted=wanted, after=last):
        await response.write(b"".join(entry.json() + b"\n" for entry in entries))
        last = entries[-1].id
    await response.write_eof()
    return response


ROUTES = (
    ("GET", "/admin/audit", show_all),
    ("GET", "/admin/audit.jsonl", download),
    ("GET", "/u/{name}/activity", show_namespace),
)
