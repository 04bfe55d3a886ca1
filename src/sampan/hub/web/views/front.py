"""The landing page and dashboard, search, the theme switch."""

from collections.abc import Callable
from functools import partial
from typing import Any

from aiohttp import web
from sqlalchemy import Connection

from sampan.hub.accounts import organisations, users
from sampan.hub.accounts.permissions import OrgRole
from sampan.hub.repositories import catalog
from sampan.hub.web.visit import THEME, THEMES, YEAR_S, Reply, WebRequest, keep_local_path

_PER_PAGE = 20


async def send_favicon(visit: WebRequest) -> web.StreamResponse:
    return visit.redirect("/static/sampan.svg")


def _list(
    visit: WebRequest,
    connection: Connection,
    find: Callable[..., catalog.RepositoryPage],
    words: str,
) -> dict[str, Any]:
    """Return the template's values for the requested page and ordering of a repository list."""
    asked = visit.part(_PER_PAGE)
    order = visit.query("sort")
    order = order if order in catalog.ORDERINGS else catalog.BEST
    repositories, count = find(
        connection, visit.caller, words=words, ordering=order, **asked.window
    )
    return {
        "repositories": repositories,
        "pushes": catalog.find_last_pushes(connection, repositories),
        "part": asked.counted(count),
        "words": words,
        "sort": order,
    }


def show_home(visit: WebRequest, connection: Connection) -> Reply:
    if visit.caller.account is None:
        repositories, _ = catalog.search(connection, visit.caller, "", ordering="stars", limit=6)
        pushes = catalog.find_last_pushes(connection, repositories)
        return visit.render("landing.html", repositories=repositories, pushes=pushes)
    return visit.render(
        "dashboard.html",
        starred=catalog.list_starred(connection, visit.caller, limit=8)[0],
        organisations=organisations.list_for_account(connection, visit.caller.account.id),
        **_list(visit, connection, catalog.list_for_account, visit.query("filter")),
    )


def show_search(visit: WebRequest, connection: Connection) -> Reply:
    return visit.render(
        "explore.html", **_list(visit, connection, catalog.search, visit.query("q"))
    )


def show_namespace(visit: WebRequest, connection: Connection) -> Reply:
    """Show the public page of an account or organisation."""
    name = visit.text("name")
    role = None
    organisation = organisations.find(connection, name)
    if organisation and visit.caller.id:
        role = organisations.find_role(connection, organisation.id, visit.caller.id)
    find = partial(catalog.list_in_namespace, namespace=name)
    return visit.render(
        "namespace.html",
        tab="repositories",
        owner=organisation or users.get(connection, name),
        organisation=organisation,
        role=role,
        owns=role is OrgRole.OWNER,
        **_list(visit, connection, find, visit.query("filter").lower()),
    )


async def switch_theme(visit: WebRequest) -> Reply:
    is_known = visit.form["theme"] in THEMES
    visit.keep(THEME, visit.form["theme"] if is_known else "", YEAR_S if is_known else 0)
    return visit.redirect(keep_local_path(visit.form["next"]))


ROUTES = (
    ("GET", "/", show_home),
    ("GET", "/explore", show_search),
    ("GET", "/u/{name}", show_namespace),
    ("POST", "/theme", switch_theme),
    ("GET", "/favicon.ico", send_favicon),
)
