"""Builds of a repository: its source and rules, the list, one build with its log as it grows.

These pages require edit permission, because logs may reveal private details of the source.
"""

from functools import partial

from aiohttp import web
from markupsafe import Markup
from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.accounts.repository_access import (
    MissingRight,
    RepositoryNotFound,
    VisibleRepository,
)
from sampan.hub.automation.builds import queue, sources
from sampan.hub.automation.builds.manual import start_again, start_builds
from sampan.hub.automation.builds.queue import AutomatedBuild, BuildNotFound, BuildStatus
from sampan.hub.automation.rights import explain_lost_access
from sampan.hub.web.frames import REPOSITORY_PAGE, make_repository_renderer
from sampan.hub.web.views.live import LogAccessLost, stream_log
from sampan.hub.web.web_request import (
    Page,
    SignInRequired,
    ViewResult,
    WebRequest,
    rerender_on_error,
)
from sampan.lib.units import NANOS

BUILDS_PER_PAGE = 20


def format_duration(build: AutomatedBuild) -> str:
    """Format a build's duration like `1 min 12 s`; empty until it has finished."""
    if build.started_ns is None or build.finished_ns is None:
        return ""
    seconds = max(0, build.finished_ns - build.started_ns) // NANOS
    minutes, rest = divmod(seconds, 60)
    return f"{minutes} min {rest} s" if minutes else f"{rest} s"


def show_all(request: WebRequest, connection: Connection) -> ViewResult:
    """Render a page of builds with the source, its rules, and whether its holder lost access."""
    paging = request.parse_paging(BUILDS_PER_PAGE)
    visible = request.require_right(connection)
    repository_id = visible.repository.id
    builds, count = queue.list_builds(connection, repository_id, **paging.limit_offset)
    source = sources.find(connection, repository_id)
    return make_repository_renderer(request, connection, visible, "/builds")(
        "builds.html",
        source=source,
        lost=source and explain_lost_access(connection, source.linked_by, repository_id),
        rules=sources.list_rules(connection, repository_id),
        listed=builds,
        part=paging.with_count(count),
        took=format_duration,
        ready=request.services.automation.has_builder,
    )


@rerender_on_error(show_all, InvalidArgument)
def link(request: WebRequest, connection: Connection) -> ViewResult:
    """Link the form's git URL as the source, and redirect to the build settings."""
    visible = request.require_right(connection)
    request.services.automation.link(connection, visible, request.caller, request.form["url"])
    return request.redirect_to_repository(visible.repository, "/builds/settings", "linked")


@rerender_on_error(show_all, InvalidArgument)
def start(request: WebRequest, connection: Connection) -> ViewResult:
    """Queue builds for the form's branch or tag; redirect to the build, or the list if several."""
    repository = request.require_right(connection).repository
    form = request.form
    build_ids = start_builds(
        connection, repository.id, form["kind"], form["ref"], requested_by=request.caller.name
    )
    request.wake_automation()
    return request.redirect_to_repository(
        repository, f"/builds/{build_ids[0]}" if len(build_ids) == 1 else "/builds", "queued"
    )


def _get_build(
    request: WebRequest, connection: Connection
) -> tuple[VisibleRepository, AutomatedBuild]:
    """Check the edit right; return the path's repository and build. Raises BuildNotFound."""
    visible = request.require_right(connection)
    return visible, queue.get(connection, int(request.get_path_param("id")), visible.repository.id)


async def show(request: WebRequest) -> ViewResult:
    """Render one build's page; for a pending or running build, stream its log until it ends."""

    def load(connection: Connection) -> tuple[partial[Page], AutomatedBuild]:
        visible, build = _get_build(request, connection)
        return make_repository_renderer(request, connection, visible, "/builds"), build

    render, build = await request.read(load)
    read = partial(request.services.automation.read_log, build.id)
    text = "" if build.is_active else (await read()).decode("utf-8", "replace")
    page = render("build.html", build=build, log=text, took=format_duration)
    if not build.is_active:
        return page
    return await stream_log(
        request.request, request.render_response(page), read, partial(_render_result, request)
    )


async def _render_result(request: WebRequest) -> str:
    """Return the build's result as HTML, or "" while it runs.

    Rechecks the session and the edit right, and raises LogAccessLost if either, or the build, is
    gone.
    """
    try:
        _, build = await request.read(
            lambda connection: _get_build(request.revalidate(connection), connection)
        )
    except (SignInRequired, RepositoryNotFound, MissingRight, BuildNotFound) as error:
        raise LogAccessLost from error
    if build.is_active:
        return ""
    kind = "good" if build.state == BuildStatus.SUCCESS else "bad"
    duration = format_duration(build)
    note = Markup(
        '<div class="note {} ended" role="status">{}. <a href="">Reload the page</a></div>'
    )
    return note.format(kind, f"Build {build.state}" + (f" after {duration}" if duration else ""))


async def show_log(request: WebRequest) -> ViewResult:
    """Return the build's log so far as plain text."""
    _, build = await request.read(partial(_get_build, request))
    text = (await request.services.automation.read_log(build.id)).decode("utf-8", "replace")
    return request.finalize(web.Response(text=text, content_type="text/plain", charset="utf-8"))


def cancel(request: WebRequest, connection: Connection) -> ViewResult:
    """Cancel the build and redirect to its page. Raises Conflict if it has finished."""
    visible, build = _get_build(request, connection)
    request.cancel_build(connection, build)
    return request.redirect_to_repository(visible.repository, f"/builds/{build.id}", note="")


def rebuild(request: WebRequest, connection: Connection) -> ViewResult:
    """Queue the build again at the ref's current commit, and redirect to the new build."""
    visible, build = _get_build(request, connection)
    build_id = start_again(connection, build, requested_by=request.caller.name)
    request.wake_automation()
    return request.redirect_to_repository(visible.repository, f"/builds/{build_id}", "queued")


_BASE = REPOSITORY_PAGE + "/builds"
_BUILD_PATH = _BASE + "/{id:[0-9]{1,17}}"
ROUTES = (
    ("GET", _BASE, show_all),
    ("POST", _BASE + "/source", link),
    ("POST", _BASE + "/start", start),
    ("GET", _BUILD_PATH, show),
    ("GET", _BUILD_PATH + "/log", show_log),
    ("POST", _BUILD_PATH + "/cancel", cancel),
    ("POST", _BUILD_PATH + "/again", rebuild),
)
