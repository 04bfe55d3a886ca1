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


async def show_home(visit: Visit) -> web.StreamResponse:
    if visit.caller.account is None:
        found = await visit.read(
            lambda connection: catalog.search(connection, visit.caller, "", limit=6)
        )
        return visit.render("landing.html", repositories=found.repositories)
    return await _show_dashboard(visit)


async def _show_dashboard(visit: Visit) -> web.StreamResponse:
    account, asked = visit.account(), visit.part(_PER_PAGE)
    words = visit.query("filter")

    def work(connection: Connection) -> dict[str, Any]:
        found = catalog.list_for_account(
            connection, visit.caller, words=words, limit=asked.size, offset=asked.offset
        )
        return {
            "repositories": found.repositories,
            "part": Paging(asked.page, asked.size, found.count),
            "starred": catalog.list_starred(connection, visit.caller, limit=8).repositories,
            "organisations": organisations.list_for_account(connection, account.id),
        }

    return visit.render("dashboard.html", words=words, **await visit.read(work))


async def show_search(visit: Visit) -> web.StreamResponse:
    asked, words = visit.part(_PER_PAGE), visit.query("q")
    order = visit.query("sort") if visit.query("sort") in catalog.ORDERINGS else "stars"
    found = await visit.read(
        lambda connection: catalog.search(
            connection, visit.caller, words, ordering=order, limit=asked.size, offset=asked.offset
        )
    )
    return visit.render(
        "explore.html",
        words=words,
        sort=order,
        repositories=found.repositories,
        part=Paging(asked.page, asked.size, found.count),
    )


async def show_namespace(visit: Visit) -> web.StreamResponse:
    """Show the public page of an account or organisation."""
    name, asked = visit.text("name"), visit.part(_PER_PAGE)

    def work(connection: Connection) -> dict[str, Any]:
        organisation = organisations.find(connection, name)
        owner = organisation or users.get(connection, name)
        role = None
        if organisation and visit.caller.id:
            role = organisations.find_role(connection, organisation.id, visit.caller.id)
        found = catalog.list_in_namespace(
            connection, visit.caller, name, limit=asked.size, offset=asked.offset
        )
        return {
            "owner": owner,
            "organisation": organisation,
            "role": role,
            "owns": role is OrgRole.OWNER,
            "repositories": found.repositories,
            "part": Paging(asked.page, asked.size, found.count),
        }

    return visit.render("namespace.html", tab="repositories", **await visit.read(work))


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
