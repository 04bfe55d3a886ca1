"""The audit log on pages: the hub's for administrators, a namespace's for its owners."""

from datetime import UTC, datetime
from functools import partial
from typing import Any

from aiohttp import web
from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.accounts import organisations, users
from sampan.hub.accounts.permissions import OrgRole
from sampan.hub.audit.entries import ACTIONS, AuditFilter, list_after, list_entries
from sampan.hub.exchange import Paging
from sampan.hub.tidying.rules import check_governs
from sampan.hub.web.visit import Visit

PER_PAGE = 50
_DAY_NS = 86400 * 10**9


def _read_day_ns(given: str) -> int:
    """Return the beginning of a day like 2026-01-31 in UTC, or 0 for "". Raises InvalidArgument."""
    if not given:
        return 0
    try:
        day = datetime.strptime(given, "%Y-%m-%d").replace(tzinfo=UTC)
    except ValueError as error:
        raise InvalidArgument(f"{given!r} is no day: write it like 2026-01-31") from error
    return min(max(int(day.timestamp()) * 10**9, 1), 1 << 62)  # within the database's numbers


def _read_filter(visit: Visit, namespace: str | None) -> AuditFilter:
    from_ns = _read_day_ns(visit.query("day"))
    return AuditFilter(
        namespace=namespace,
        action=visit.query("action"),
        name=visit.query("name"),
        actor=visit.query("actor"),
        from_ns=from_ns,
        to_ns=from_ns and from_ns + _DAY_NS,
    )


async def _render_entries(
    visit: Visit, template: str, wanted: AuditFilter, values: dict[str, Any]
) -> web.Response:
    asked = visit.part(PER_PAGE)
    found, count = await visit.read(
        lambda connection: list_entries(connection, wanted, limit=asked.size, offset=asked.offset)
    )
    return visit.render(
        template,
        entries=found,
        wanted=wanted,
        actions={name: label for name, (label, _) in ACTIONS.items()},
        part=Paging(asked.page, asked.size, count),
        **values,
    )


async def show_all(visit: Visit) -> web.StreamResponse:
    """Render the whole hub's audit log, for administrators."""
    visit.administrator()
    return await _render_entries(
        visit, "admin_audit.html", _read_filter(visit, None), {"tab": "audit log"}
    )


async def show_namespace(visit: Visit) -> web.StreamResponse:
    """Render the audit log of an account or organisation, for its owners."""
    name = visit.text("name")
    visit.account()

    def work(connection: Connection) -> dict[str, Any]:
        check_governs(connection, visit.caller, name)
        organisation = organisations.find(connection, name)
        return {
            "organisation": organisation,
            "owner": organisation or users.get(connection, name),
            "role": OrgRole.OWNER if organisation else None,
            "owns": True,
            "tab": "activity",
        }

    values = await visit.read(work)
    return await _render_entries(visit, "activity.html", _read_filter(visit, name), values)


async def download(visit: Visit) -> web.StreamResponse:
    """Send all entries that match the filter, oldest first, as JSON lines."""
    visit.administrator()
    wanted, last = _read_filter(visit, None), 0
    response = web.StreamResponse(
        headers={
            "Content-Type": "application/x-ndjson",
            "Content-Disposition": 'attachment; filename="audit.jsonl"',
            "Cache-Control": "no-store",
        }
    )
    await response.prepare(visit.request)
    while found := await visit.read(partial(list_after, wanted=wanted, after=last)):
        await response.write(b"".join(each.json() + b"\n" for each in found))
        last = found[-1].id
    await response.write_eof()
    return response


ROUTES = (
    ("GET", "/admin/audit", show_all),
    ("GET", "/admin/audit.jsonl", download),
    ("GET", "/u/{name}/activity", show_namespace),
)
