"""The audit log on pages: the hub's for administrators, a namespace's for its owners."""

from datetime import UTC, datetime
from typing import Any

from aiohttp import web
from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.audit.entries import ACTIONS, AuditFilter, list_after, list_entries
from sampan.hub.web.frames import make_owner_renderer
from sampan.hub.web.web_request import ViewResult, WebRequest

PAGE_SIZE = 50
_DAY_NS = 86400 * 10**9


def _parse_day_ns(text: str) -> int:
    """Return the beginning of a day like 2026-01-31 in UTC, or 0 for "". Raises InvalidArgument."""
    if not text:
        return 0
    try:
        day = datetime.strptime(text, "%Y-%m-%d").replace(tzinfo=UTC)
    except ValueError as error:
        raise InvalidArgument(f"{text!r} is not a date: use the format 2026-01-31") from error
    return min(max(int(day.timestamp()) * 10**9, 1), 1 << 62)  # within the database's integers


def _read_filter(request: WebRequest, namespace: str | None) -> AuditFilter:
    """Build a filter from the query's `action`, `name`, `actor` and `day` (one whole UTC day)."""
    from_ns = _parse_day_ns(request.query("day"))
    return AuditFilter(
        namespace=namespace,
        action=request.query("action"),
        name=request.query("name"),
        actor=request.query("actor"),
        from_ns=from_ns,
        to_ns=from_ns and from_ns + _DAY_NS,
    )


def _load_page(
    request: WebRequest, connection: Connection, namespace: str | None
) -> dict[str, Any]:
    """Return the template's values for one page of the log."""
    paging = request.parse_paging(PAGE_SIZE)
    audit_filter = _read_filter(request, namespace)
    entries, count = list_entries(connection, audit_filter, **paging.limit_offset)
    actions = {name: label for name, (label, _) in ACTIONS.items()}
    return {
        "entries": entries,
        "wanted": audit_filter,
        "actions": actions,
        "part": paging.with_count(count),
    }


def show_all(request: WebRequest, connection: Connection) -> ViewResult:
    """Render a filtered page of the whole audit log. Administrators only."""
    request.require_administrator()
    return request.render(
        "admin_audit.html", tab="audit log", **_load_page(request, connection, None)
    )


def show_namespace(request: WebRequest, connection: Connection) -> ViewResult:
    """Render a filtered page of the namespace's audit log. Owners only."""
    name = request.require_namespace_owner(connection, "name")
    render = make_owner_renderer(request, connection, name, "activity")
    return render("activity.html", **_load_page(request, connection, name))


async def download(request: WebRequest) -> web.StreamResponse:
    """Stream all matching entries, oldest first, as the file audit.jsonl. Administrators only."""
    request.require_administrator()
    audit_filter = _read_filter(request, None)
    last_id = 0
    response = web.StreamResponse(
        headers={
            "Content-Type": "application/x-ndjson",
            "Content-Disposition": 'attachment; filename="audit.jsonl"',
            "Cache-Control": "no-store",
        }
    )
    await response.prepare(request.request)
    while entries := await request.read(list_after, audit_filter=audit_filter, after=last_id):
        await response.write(b"".join(entry.encode_json() + b"\n" for entry in entries))
        last_id = entries[-1].id
    await response.write_eof()
    return response


ROUTES = (
    ("GET", "/admin/audit", show_all),
    ("GET", "/admin/audit.jsonl", download),
    ("GET", "/u/{name}/activity", show_namespace),
)
