"""Builds of a repository: its source and rules, the list, one build with its log as it grows.

For whoever may change the repository's settings: logs may tell what the source's owner hides.
"""

from typing import Any

from aiohttp import web
from markupsafe import Markup, escape
from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.accounts.repository_access import HubRepository, MissingRight, RepositoryNotFound
from sampan.hub.automation.builds import queue, sources
from sampan.hub.automation.builds.manual import start_again, start_builds
from sampan.hub.automation.builds.queue import AutomatedBuild, BuildNotFound, BuildStatus
from sampan.hub.automation.builds.remotes import parse_remote
from sampan.hub.automation.rights import find_lost_right, name_source_holder
from sampan.hub.automation.service import Automation
from sampan.hub.exchange import Paging
from sampan.hub.web.pages import make_repository_path
from sampan.hub.web.routes import SiteRoute
from sampan.hub.web.views.live import Gone, stream_log
from sampan.hub.web.views.repository import make_frame
from sampan.hub.web.visit import SignInNeeded, Visit

BUILDS_PER_PAGE = 20
SECOND_NS = 10**9
_BASE = "/r/{namespace}/{repository}/builds"


def format_duration(build: AutomatedBuild) -> str:
    """Format a build's duration like `1 min 12 s`; empty while it hasn't ended."""
    if build.started_ns is None or build.finished_ns is None:
        return ""
    seconds = max(0, build.finished_ns - build.started_ns) // SECOND_NS
    minutes, rest = divmod(seconds, 60)
    return f"{minutes} min {rest} s" if minutes else f"{rest} s"


def _make_path(repository: HubRepository, tail: str = "") -> str:
    """Return the URL path of the repository's builds page, followed by `tail`."""
    return make_repository_path(repository, f"/builds{tail}")


def _get_build(connection: Connection, visit: Visit, repository_id: int) -> AutomatedBuild:
    text = visit.text("id")
    if not (text.isascii() and text.isdecimal() and len(text) < 18):
        raise BuildNotFound
    return queue.get(connection, int(text), repository_id)


class BuildPages:
    def __init__(self, automation: Automation) -> None:
        self._automation = automation

    def routes(self) -> tuple[SiteRoute, ...]:
        return (
            ("GET", _BASE, self.show_all),
            ("POST", _BASE + "/source", self.link),
            ("POST", _BASE + "/start", self.start),
            ("GET", _BASE + "/{id:[0-9]+}", self.show),
            ("GET", _BASE + "/{id:[0-9]+}/log", self.show_log),
            ("POST", _BASE + "/{id:[0-9]+}/cancel", self.cancel),
            ("POST", _BASE + "/{id:[0-9]+}/again", self.again),
        )

    async def show_all(
        self, visit: Visit, *, status: int = 200, wrong: str = "", url: str = "", ref: str = ""
    ) -> web.Response:
        """Render the repository's builds; `url` and `ref` refill a form refused as `wrong`."""
        asked = visit.part(BUILDS_PER_PAGE)

        def work(connection: Connection) -> dict[str, Any]:
            seen = visit.demand(connection)
            repository_id = seen.repository.id
            listed, count = queue.list_builds(
                connection, repository_id, limit=asked.size, offset=asked.offset
            )
            source = sources.find(connection, repository_id)
            return {
                **make_frame(connection, visit, seen, "builds"),
                "source": source,
                "lost": source and find_lost_right(connection, source.linked_by, repository_id),
                "rules": sources.list_rules(connection, repository_id),
                "listed": listed,
                "part": Paging(asked.page, asked.size, count),
            }

        values = await visit.read(work)
        return visit.render(
            "builds.html",
            status=status,
            wrong=wrong,
            url=url,
            ref=ref,
            took=format_duration,
            ready=self._automation.builds,
            **values,
        )

    async def link(self, visit: Visit) -> web.StreamResponse:
        """Connect the repository to the form's git URL as the source of its builds."""
        url = (await visit.form()).get("url", "")

        def work(connection: Connection) -> str:
            seen = visit.demand(connection)
            remote = parse_remote(url, self._automation.settings.git_folders)
            sources.link(
                connection,
                seen.repository.id,
                remote,
                who=name_source_holder(seen, visit.caller),
                sealer=self._automation.sealer,
            )
            return _make_path(seen.repository, "/settings")

        try:
            path = await visit.write(work)
        except InvalidArgument as error:
            return await self.show_all(visit, status=400, wrong=error.message, url=url)
        return visit.redirect(path, note="linked")

    async def start(self, visit: Visit) -> web.StreamResponse:
        """Queue builds for the form's branch or tag."""
        form, who = await visit.form(), visit.account().name
        kind, ref = form.get("kind", ""), form.get("ref", "")

        def work(connection: Connection) -> str:
            seen = visit.demand(connection)
            made = start_builds(connection, seen.repository.id, kind, ref, who=who)
            return _make_path(seen.repository, f"/{made[0]}" if len(made) == 1 else "")

        try:
            path = await visit.write(work)
        except InvalidArgument as error:
            return await self.show_all(visit, status=400, wrong=error.message, ref=ref)
        self._automation.wake()
        return visit.redirect(path, note="queued")

    async def show(self, visit: Visit) -> web.StreamResponse:
        """Render one build's page, and stream its log until the build ends."""

        def work(connection: Connection) -> dict[str, Any]:
            seen = visit.demand(connection)
            build = _get_build(connection, visit, seen.repository.id)
            return {**make_frame(connection, visit, seen, "builds"), "build": build}

        values = await visit.read(work)
        build = values["build"]
        assert isinstance(build, AutomatedBuild)
        text = "" if build.is_open else (await self._read(build.id)).decode("utf-8", "replace")
        page = visit.render("build.html", log=text, took=format_duration, **values)
        if not build.is_open:
            return page
        return await stream_log(
            visit.request,
            page,
            lambda offset, size: self._read(build.id, offset, size),
            lambda: self._describe_end(visit, build.id),
        )

    async def _read(self, build_id: int, offset: int = 0, size: int = 8 << 20) -> bytes:
        """Read up to `size` bytes of the build's log from `offset`."""
        automation = self._automation
        return await automation.workers.run(automation.logs.read, build_id, offset, size)

    async def _describe_end(self, visit: Visit, build_id: int) -> str:
        """Return the HTML note about a build's end, "" while it runs. Raises Gone if the right is
        lost.
        """

        def work(connection: Connection) -> AutomatedBuild:
            now = visit.again(connection)
            return queue.get(connection, build_id, now.demand(connection).repository.id)

        try:
            build = await visit.read(work)
        except (SignInNeeded, RepositoryNotFound, MissingRight, BuildNotFound) as error:
            raise Gone from error
        if build.is_open:
            return ""
        kind = "good" if build.state == BuildStatus.SUCCESS else "bad"
        said = f"Build {build.state}" + (
            f" after {format_duration(build)}" if format_duration(build) else ""
        )
        reload = Markup('<a href="">Reload the page</a>')
        return Markup('<div class="note {} ended" role="status">{}. {}</div>').format(
            kind, escape(said), reload
        )

    async def show_log(self, visit: Visit) -> web.StreamResponse:
        """Send the build's log as plain text."""

        def work(connection: Connection) -> int:
            return _get_build(connection, visit, visit.demand(connection).repository.id).id

        text = (await self._read(await visit.read(work))).decode("utf-8", "replace")
        return visit.done(web.Response(text=text, content_type="text/plain", charset="utf-8"))

    async def cancel(self, visit: Visit) -> web.StreamResponse:
        await visit.form()

        def work(connection: Connection) -> tuple[str, AutomatedBuild]:
            seen = visit.demand(connection)
            build = _get_build(connection, visit, seen.repository.id)
            queue.request_cancel(connection, build)
            return _make_path(seen.repository, f"/{build.id}"), build

        path, build = await visit.write(work)
        if build.state == BuildStatus.RUNNING:
            self._automation.cancel_running(build.id)
        return visit.redirect(path)

    async def again(self, visit: Visit) -> web.StreamResponse:
        """Queue a repetition of the build, and redirect to the new build."""
        await visit.form()
        who = visit.account().name

        def work(connection: Connection) -> str:
            seen = visit.demand(connection)
            build = _get_build(connection, visit, seen.repository.id)
            return _make_path(seen.repository, f"/{start_again(connection, build, who=who)}")

        path = await visit.write(work)
        self._automation.wake()
        return visit.redirect(path, note="queued")
