"""Builds of a repository: its source and rules, the list, one build with its log as it grows.

These pages require edit permission, because logs may reveal private details of the source.
"""

from functools import partial

from aiohttp import web
from markupsafe import Markup
from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.accounts.repository_access import MissingRight, RepositoryNotFound, Seen
from sampan.hub.automation.builds import queue, sources
from sampan.hub.automation.builds.manual import start_again, start_builds
from sampan.hub.automation.builds.queue import AutomatedBuild, BuildNotFound, BuildStatus
from sampan.hub.automation.rights import find_lost_right
from sampan.hub.web.frames import REPOSITORY, frame_repository
from sampan.hub.web.views.live import Gone, stream_log
from sampan.hub.web.visit import Page, Reply, SignInNeeded, WebRequest, refilling
from sampan.lib.units import NANOS

BUILDS_PER_PAGE = 20


def format_duration(build: AutomatedBuild) -> str:
    """Format a build's duration like `1 min 12 s`; empty until it has finished."""
    if build.started_ns is None or build.finished_ns is None:
        return ""
    seconds = max(0, build.finished_ns - build.started_ns) // NANOS
    minutes, rest = divmod(seconds, 60)
    return f"{minutes} min {rest} s" if minutes else f"{rest} s"


def show_all(visit: WebRequest, connection: Connection) -> Reply:
    asked = visit.part(BUILDS_PER_PAGE)
    seen = visit.demand(connection)
    repository_id = seen.repository.id
    listed, count = queue.list_builds(connection, repository_id, **asked.window)
    source = sources.find(connection, repository_id)
    return frame_repository(visit, connection, seen, "/builds")(
        "builds.html",
        source=source,
        lost=source and find_lost_right(connection, source.linked_by, repository_id),
        rules=sources.list_rules(connection, repository_id),
        listed=listed,
        part=asked.counted(count),
        took=format_duration,
        ready=visit.services.automation.builds,
    )


@refilling(show_all, InvalidArgument)
def link(visit: WebRequest, connection: Connection) -> Reply:
    seen = visit.demand(connection)
    visit.services.automation.link(connection, seen, visit.caller, visit.form["url"])
    return visit.redirect_to(seen.repository, "/builds/settings", "linked")


@refilling(show_all, InvalidArgument)
def start(visit: WebRequest, connection: Connection) -> Reply:
    """Queue builds for the form's branch or tag."""
    repository = visit.demand(connection).repository
    form = visit.form
    made = start_builds(connection, repository.id, form["kind"], form["ref"], who=visit.caller.name)
    visit.wake_automation()
    return visit.redirect_to(
        repository, f"/builds/{made[0]}" if len(made) == 1 else "/builds", "queued"
    )


def _get_build(visit: WebRequest, connection: Connection) -> tuple[Seen, AutomatedBuild]:
    seen = visit.demand(connection)
    return seen, queue.get(connection, int(visit.text("id")), seen.repository.id)


async def show(visit: WebRequest) -> Reply:
    """Render one build's page, and stream its log until the build ends."""

    def work(connection: Connection) -> tuple[partial[Page], AutomatedBuild]:
        seen, build = _get_build(visit, connection)
        return frame_repository(visit, connection, seen, "/builds"), build

    render, build = await visit.read(work)
    read = partial(visit.services.automation.read_log, build.id)
    text = "" if build.is_open else (await read()).decode("utf-8", "replace")
    page = render("build.html", build=build, log=text, took=format_duration)
    if not build.is_open:
        return page
    return await stream_log(visit.request, visit.finish(page), read, partial(_describe_end, visit))


async def _describe_end(visit: WebRequest) -> str:
    """Return the build's result as HTML, or "" while it runs. Raises LogAccessLost."""
    try:
        _, build = await visit.read(lambda c: _get_build(visit.again(c), c))
    except (SignInNeeded, RepositoryNotFound, MissingRight, BuildNotFound) as error:
        raise Gone from error
    if build.is_open:
        return ""
    kind = "good" if build.state == BuildStatus.SUCCESS else "bad"
    took = format_duration(build)
    note = Markup(
        '<div class="note {} ended" role="status">{}. <a href="">Reload the page</a></div>'
    )
    return note.format(kind, f"Build {build.state}" + (f" after {took}" if took else ""))


async def show_log(visit: WebRequest) -> Reply:
    _, build = await visit.read(partial(_get_build, visit))
    text = (await visit.services.automation.read_log(build.id)).decode("utf-8", "replace")
    return visit.done(web.Response(text=text, content_type="text/plain", charset="utf-8"))


def cancel(visit: WebRequest, connection: Connection) -> Reply:
    seen, build = _get_build(visit, connection)
    visit.cancel_build(connection, build)
    return visit.redirect_to(seen.repository, f"/builds/{build.id}", note="")


def repeat(visit: WebRequest, connection: Connection) -> Reply:
    """Queue the build again at the ref's current commit, and redirect to the new build."""
    seen, build = _get_build(visit, connection)
    made = start_again(connection, build, who=visit.caller.name)
    visit.wake_automation()
    return visit.redirect_to(seen.repository, f"/builds/{made}", "queued")


_BASE = REPOSITORY + "/builds"
_ONE = _BASE + "/{id:[0-9]{1,17}}"
ROUTES = (
    ("GET", _BASE, show_all),
    ("POST", _BASE + "/source", link),
    ("POST", _BASE + "/start", start),
    ("GET", _ONE, show),
    ("GET", _ONE + "/log", show_log),
    ("POST", _ONE + "/cancel", cancel),
    ("POST", _ONE + "/again", repeat),
)
