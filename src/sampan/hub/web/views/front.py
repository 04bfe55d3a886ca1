"""The landing page and dashboard, search, static files, the theme switch."""

import mimetypes
from typing import Any

from aiohttp import web
from sqlalchemy import Connection

from sampan.hub.accounts import organisations, users
from sampan.hub.accounts.permissions import OrgRole
from sampan.hub.exchange import Paging
from sampan.hub.repositories import catalog
from sampan.hub.web.pages import read_static_file
from sampan.hub.web.visit import Visit, keep_local_path

KEEP_S = 7 * 24 * 3600
_PER_PAGE = 20


def _read_sort(visit: Visit) -> str:
    return visit.query("sort") if visit.query("sort") in catalog.ORDERINGS else catalog.BEST


def _describe_list(
    connection: Connection, found: catalog.RepositoryPage, asked: Paging
) -> dict[str, Any]:
    """Return the template values for one page of a list of repositories."""
    return {
        "repositories": found.repositories,
        "pushes": catalog.find_last_pushes(connection, found.repositories),
        "part": Paging(asked.page, asked.size, found.count),
    }


async def show_home(visit: Visit) -> web.StreamResponse:
    if visit.caller.account is not None:
        return await _show_dashboard(visit)
    asked = Paging(1, 6)

    def work(connection: Connection) -> dict[str, Any]:
        found = catalog.search(connection, visit.caller, "", ordering="stars", limit=asked.size)
        return _describe_list(connection, found, asked)

    return visit.render("landing.html", **await visit.read(work))


async def _show_dashboard(visit: Visit) -> web.StreamResponse:
    account, asked = visit.account(), visit.part(_PER_PAGE)
    words, order = visit.query("filter"), _read_sort(visit)

    def work(connection: Connection) -> dict[str, Any]:
        found = catalog.list_for_account(
            connection,
            visit.caller,
            words=words,
            ordering=order,
            limit=asked.size,
            offset=asked.offset,
        )
        return {
            **_describe_list(connection, found, asked),
            "starred": catalog.list_starred(connection, visit.caller, limit=8).repositories,
            "organisations": organisations.list_for_account(connection, account.id),
        }

    return visit.render("dashboard.html", words=words, sort=order, **await visit.read(work))


async def show_search(visit: Visit) -> web.StreamResponse:
    asked, words, order = visit.part(_PER_PAGE), visit.query("q"), _read_sort(visit)

    def work(connection: Connection) -> dict[str, Any]:
        found = catalog.search(
            connection, visit.caller, words, ordering=order, limit=asked.size, offset=asked.offset
        )
        return _describe_list(connection, found, asked)

    return visit.render("explore.html", words=words, sort=order, **await visit.read(work))


async def show_namespace(visit: Visit) -> web.StreamResponse:
    """Show the public page of an account or organisation."""
    name, asked = visit.text("name"), visit.part(_PER_PAGE)
    words, order = visit.query("filter").lower(), _read_sort(visit)

    def work(connection: Connection) -> dict[str, Any]:
        organisation = organisations.find(connection, name)
        owner = organisation or users.get(connection, name)
        role = None
        if organisation and visit.caller.id:
            role = organisations.find_role(connection, organisation.id, visit.caller.id)
        found = catalog.list_in_namespace(
            connection,
            visit.caller,
            name,
            name=words,
            ordering=order,
            limit=asked.size,
            offset=asked.offset,
        )
        return {
            **_describe_list(connection, found, asked),
            "owner": owner,
            "organisation": organisation,
            "role": role,
            "owns": role is OrgRole.OWNER,
        }

    values = await visit.read(work)
    return visit.render("namespace.html", tab="repositories", words=words, sort=order, **values)


async def switch_theme(visit: Visit) -> web.StreamResponse:
    form = await visit.form()
    visit.choose_theme(form.get("theme", ""))
    return visit.redirect(keep_local_path(form.get("next", "/")))


async def send_static(request: web.Request) -> web.StreamResponse:
    name = request.match_info["name"]
    body = read_static_file(name)
    if body is None:
        raise web.HTTPNotFound
    kind = mimetypes.guess_type(name)[0] or "application/octet-stream"
    return web.Response(
        body=body,
        content_type=kind,
        headers={
            "Cache-Control": f"public, max-age={KEEP_S}",
            "X-Content-Type-Options": "nosniff",
        },
    )


async def send_favicon(visit: Visit) -> web.StreamResponse:
    return visit.redirect("/static/sampan.svg")


ROUTES = (
    ("GET", "/", show_home),
    ("GET", "/explore", show_search),
    ("GET", "/u/{name}", show_namespace),
    ("POST", "/theme", switch_theme),
    ("GET", "/favicon.ico", send_favicon),
)
