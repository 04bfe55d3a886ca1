"""The web UI's route table and request dispatch."""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from functools import partial
from urllib.parse import quote

from aiohttp import web
from msgspec import Struct, field
from yarl import URL

from sampan.errors import (
    Internal,
    NotFound,
    SampanError,
)
from sampan.hub.automation.handover import WouldStop
from sampan.hub.exchange import find_status
from sampan.hub.path_prefix import strip
from sampan.hub.services import HubServices
from sampan.hub.web.pages import Pages
from sampan.hub.web.views import (
    account,
    admin,
    audit,
    build_settings,
    builds,
    contents,
    copies,
    front,
    invitations,
    letters,
    login,
    organisations,
    repository,
    repository_settings,
    rules,
    sharing,
    teams,
    tokens,
    two_factor,
    webhooks,
)
from sampan.hub.web.visit import Page, Reply, SignInNeeded, SiteRoute, View, WebRequest, open_visit
from sampan.lib.look.pages import send_static

log = logging.getLogger(__name__)


VIEWS: tuple[SiteRoute, ...] = (
    *webhooks.ROUTES,
    *build_settings.ROUTES,
    *builds.ROUTES,
    *front.ROUTES,
    *login.ROUTES,
    *account.ROUTES,
    *letters.ROUTES,
    *two_factor.ROUTES,
    *tokens.ROUTES,
    *repository_settings.ROUTES,
    *sharing.ROUTES,
    *contents.ROUTES,
    *repository.ROUTES,
    *rules.ROUTES,
    *organisations.ROUTES,
    *invitations.ROUTES,
    *teams.ROUTES,
    *admin.ROUTES,
    *audit.ROUTES,
    *copies.ROUTES,
)
KEEP_S = 1.0
_SIGNED_ELSEWHERE = "/logout/company"  # posted by the OpenID provider, which signs it


class _Sent(Struct):
    path: str
    body: bytes
    answer: asyncio.Future[web.Response | None] = field(
        default_factory=lambda: asyncio.get_running_loop().create_future()
    )


class Once:
    """Replays the first response if a form is submitted twice within a second (a double click).

    The browser would otherwise show only the second response, which may report a name conflict or
    omit a one-time secret. A rejected form, or a form submitted after a different form, runs again.
    """

    def __init__(self) -> None:
        self._last: dict[str, _Sent] = {}

    async def send(
        self, who: str, request: web.Request, view: Callable[[], Awaitable[web.StreamResponse]]
    ) -> web.StreamResponse:
        """Run `view`, or replay its response if this browser has just sent the same form."""
        mine = _Sent(request.path, await request.read())
        last = self._last.get(who)
        if last is not None and (last.path, last.body) == (mine.path, mine.body):
            given = await asyncio.shield(last.answer)
            if given is not None:
                return _copy(given)
        self._last[who] = mine
        kept = None
        try:
            response = await view()
            if isinstance(response, web.Response) and response.status < 400:
                kept = _copy(response)
            return response
        finally:
            mine.answer.set_result(kept)
            asyncio.get_running_loop().call_later(KEEP_S, self._forget, who, mine)

    def _forget(self, who: str, sent: _Sent) -> None:
        """Drop the browser's remembered submission, unless a newer one replaced it."""
        if self._last.get(who) is sent:
            del self._last[who]


def _copy(response: web.Response) -> web.Response:
    """Copy a response, since each can be sent only once."""
    copy = web.Response(status=response.status, headers=response.headers, body=response.body)
    copy.cookies.update(response.cookies)
    return copy


class Site:
    """Serves all pages; `more` are the routes of single sign-on."""

    def __init__(self, services: HubServices, more: tuple[SiteRoute, ...] = ()) -> None:
        self._services = services
        self._pages = Pages()
        self._once = Once()
        self._views = (*more, *VIEWS)

    def routes(self) -> list[web.RouteDef]:
        routes = [web.get("/static/{name}", partial(send_static, "sampan.hub.web"))]
        for method, path, view in self._views:
            routes.append(web.route(method, path, partial(self._run, view)))  # GET also adds HEAD
        return routes

    async def not_found(self, request: web.Request) -> web.StreamResponse:
        return await self._run(_refuse_unknown, request)

    async def _run(self, view: View, request: web.Request) -> web.StreamResponse:
        """Run the view for the request; turn errors into error pages or a login redirect."""
        visit = await open_visit(request, self._services, self._pages)
        try:
            if request.method == "POST":
                return await self._once.send(
                    visit.form_token, request, partial(_submit, visit, view)
                )
            return _finish(await visit.show(view))
        except SignInNeeded:
            note = "" if request.method == "GET" else "sign-in"
            return visit.redirect(
                f"/login?next={quote(_find_return_path(request, self._services.path), safe='')}",
                note=note,
            )
        except SampanError as error:
            return _render_error(visit, error)
        except web.HTTPException:
            raise
        except ConnectionError:
            return web.Response(status=400)  # the browser has disconnected
        except Exception:
            log.exception("request failed what=%s %s", request.method, request.path)
            return _render_error(visit, Internal("internal error; see the hub's log for details"))


async def _submit(visit: WebRequest, view: View) -> web.StreamResponse:
    """Check the CSRF token and run the view; ask for confirmation if automation would stop."""
    if visit.request.path != _SIGNED_ELSEWHERE:
        await visit.read_form()
    try:
        return _finish(await visit.run(view, writes=True))
    except WouldStop as error:
        return _finish(visit.render("handover.html", error=error))


def _finish(reply: Reply) -> web.StreamResponse:
    return reply.visit.finish(reply) if isinstance(reply, Page) else reply


def _render_error(visit: WebRequest, error: SampanError) -> web.StreamResponse:
    status, title = find_status(error)
    visit.refuse(error, status=status)
    return _finish(visit.render("error.html", title=title, error=error))


async def _refuse_unknown(_visit: WebRequest) -> web.StreamResponse:
    """Raise NotFound for a path that has no page."""
    raise NotFound("there is no such page")


def _find_return_path(request: web.Request, below: str) -> str:
    """Return the page to come back to after signing in: for a form, the page that it is on."""
    if request.method == "GET":
        return request.rel_url.raw_path_qs
    try:
        referer = URL(request.headers.get("Referer", "/"))
        return ((strip(below, referer) if below else None) or referer).raw_path_qs
    except ValueError:
        return "/"
