"""The landing page and dashboard, search, the theme switch."""

from collections.abc import Callable
from functools import partial
from typing import Any

from aiohttp import web
from sqlalchemy import Connection

from sampan.hub.accounts import organisations, users
from sampan.hub.accounts.permissions import OrgRole
from sampan.hub.repositories import catalog
from sampan.hub.web.web_request import (
    THEME_COOKIE,
    THEMES,
    YEAR_S,
    ViewResult,
    WebRequest,
    sanitize_redirect_path,
)

_PAGE_SIZE = 20


async def send_favicon(request: WebRequest) -> web.StreamResponse:
    """Redirect to the static SVG icon."""
    return request.redirect("/static/sampan.svg")


def _load_page(
    request: WebRequest,
    connection: Connection,
    find: Callable[..., catalog.RepositoryPage],
    query: str,
) -> dict[str, Any]:
    """Return the template's values for the requested page and ordering of a repository list.

    They include each repository's last push. A missing or unknown `?sort=` means the best match.
    """
    paging = request.parse_paging(_PAGE_SIZE)
    order = request.query("sort")
    order = order if order in catalog.ORDERINGS else catalog.BEST_MATCH
    repositories, count = find(
        connection, request.caller, words=query, ordering=order, **paging.limit_offset
    )
    return {
        "repositories": repositories,
        "pushes": catalog.find_last_pushes(connection, repositories),
        "part": paging.with_count(count),
        "words": query,
        "sort": order,
    }


def show_home(request: WebRequest, connection: Connection) -> ViewResult:
    """Render the landing page with the six most starred repositories, or the user's dashboard.

    The dashboard lists their repositories, filtered by `?filter=`, their stars and their
    organisations.
    """
    if request.caller.account is None:
        repositories, _ = catalog.search(connection, request.caller, "", ordering="stars", limit=6)
        pushes = catalog.find_last_pushes(connection, repositories)
        return request.render("landing.html", repositories=repositories, pushes=pushes)
    return request.render(
        "dashboard.html",
        starred=catalog.list_starred(connection, request.caller, limit=8)[0],
        organisations=organisations.list_for_account(connection, request.caller.account.id),
        **_load_page(request, connection, catalog.list_for_account, request.query("filter")),
    )


def show_search(request: WebRequest, connection: Connection) -> ViewResult:
    """Render a page of the visible repositories that match `?q=`."""
    return request.render(
        "explore.html", **_load_page(request, connection, catalog.search, request.query("q"))
    )


def show_namespace(request: WebRequest, connection: Connection) -> ViewResult:
    """Render an account's or organisation's page with the repositories that the caller may see.

    Raises UserNotFound.
    """
    name = request.get_path_param("name")
    role = None
    organisation = organisations.find(connection, name)
    if organisation and request.caller.id:
        role = organisations.find_role(connection, organisation.id, request.caller.id)
    find = partial(catalog.list_in_namespace, namespace=name)
    return request.render(
        "namespace.html",
        tab="repositories",
        owner=organisation or users.get(connection, name),
        organisation=organisation,
        role=role,
        owns=role is OrgRole.OWNER,
        **_load_page(request, connection, find, request.query("filter").lower()),
    )


async def switch_theme(request: WebRequest) -> ViewResult:
    """Keep the form's theme in a cookie for a year, and redirect to the local path `next`.

    An unknown theme deletes the cookie.
    """
    is_valid = request.form["theme"] in THEMES
    request.keep(THEME_COOKIE, request.form["theme"] if is_valid else "", YEAR_S if is_valid else 0)
    return request.redirect(sanitize_redirect_path(request.form["next"]))


ROUTES = (
    ("GET", "/", show_home),
    ("GET", "/explore", show_search),
    ("GET", "/u/{name}", show_namespace),
    ("POST", "/theme", switch_theme),
    ("GET", "/favicon.ico", send_favicon),
)
