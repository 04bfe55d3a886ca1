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
from sampan.hub.automation.ownership_transfer import AutomationWouldStop
from sampan.hub.exchange import get_error_status
from sampan.hub.path_prefix import strip_prefix
from sampan.hub.services import HubServices
from sampan.hub.web.pages import PageRenderer
from sampan.hub.web.views import (
    account,
    admin,
    audit,
    build_settings,
    builds,
    contents,
    email_links,
    front,
    invitations,
    login,
    organisations,
    replication,
    repository,
    repository_settings,
    rules,
    sharing,
    teams,
    tokens,
    two_factor,
    webhooks,
)
from sampan.hub.web.web_request import (
    Page,
    SignInRequired,
    SiteRoute,
    View,
    ViewResult,
    WebRequest,
    create_web_request,
)
from sampan.lib.theme.pages import send_static

log = logging.getLogger(__name__)


VIEWS: tuple[SiteRoute, ...] = (
    *webhooks.ROUTES,
    *build_settings.ROUTES,
    *builds.ROUTES,
    *front.ROUTES,
    *login.ROUTES,
    *account.ROUTES,
    *email_links.ROUTES,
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
    *replication.ROUTES,
)
REPLAY_WINDOW_S = 1.0
_CSRF_EXEMPT_PATH = "/logout/company"  # posted by the OpenID provider, which signs it


class _Submission(Struct):
    path: str
    body: bytes
    response: asyncio.Future[web.Response | None] = field(
        default_factory=lambda: asyncio.get_running_loop().create_future()
    )


class FormDeduplicator:
    """Replays the first response if a form is submitted twice within a second (a double click).

    The browser would otherwise show only the second response, which may report a name conflict or
    omit a one-time secret. A rejected form, or a form submitted after a different form, runs again.
    """

    def __init__(self) -> None:
        self._last: dict[str, _Submission] = {}

    async def submit(
        self,
        browser_id: str,
        request: web.Request,
        view: Callable[[], Awaitable[web.StreamResponse]],
    ) -> web.StreamResponse:
        """Run `view`, or replay its response if this browser has just sent the same form.

        A duplicate waits for the first submission. Errors and streamed responses are not replayed.
        """
        submission = _Submission(request.path, await request.read())
        previous = self._last.get(browser_id)
        if previous is not None and (previous.path, previous.body) == (
            submission.path,
            submission.body,
        ):
            replayed = await asyncio.shield(previous.response)
            if replayed is not None:
                return _copy_response(replayed)
        self._last[browser_id] = submission
        cached = None
        try:
            response = await view()
            if isinstance(response, web.Response) and response.status < 400:
                cached = _copy_response(response)
            return response
        finally:
            submission.response.set_result(cached)
            asyncio.get_running_loop().call_later(
                REPLAY_WINDOW_S, self._forget, browser_id, submission
            )

    def _forget(self, browser_id: str, submission: _Submission) -> None:
        """Drop the browser's remembered submission, unless a newer one replaced it."""
        if self._last.get(browser_id) is submission:
            del self._last[browser_id]


def _copy_response(response: web.Response) -> web.Response:
    """Copy a response, since each can be sent only once."""
    copy = web.Response(status=response.status, headers=response.headers, body=response.body)
    copy.cookies.update(response.cookies)
    return copy


class WebSite:
    """Serves all pages; `sso_routes` are the routes of single sign-on."""

    def __init__(self, services: HubServices, sso_routes: tuple[SiteRoute, ...] = ()) -> None:
        self._services = services
        self._renderer = PageRenderer()
        self._deduplicator = FormDeduplicator()
        self._views = (*sso_routes, *VIEWS)

    def make_routes(self) -> list[web.RouteDef]:
        """Return the routes of static files, single sign-on and all views."""
        routes = [web.get("/static/{name}", partial(send_static, "sampan.hub.web"))]
        for method, path, view in self._views:
            # GET also adds HEAD.
            routes.append(web.route(method, path, partial(self._dispatch, view)))
        return routes

    async def not_found(self, request: web.Request) -> web.StreamResponse:
        """Render the 404 page."""
        return await self._dispatch(_reject_unknown, request)

    async def _dispatch(self, view: View, request: web.Request) -> web.StreamResponse:
        """Run the view for the request; turn errors into error pages or a login redirect.

        A POST is checked for its CSRF token, deduplicated and run as a write. A disconnect gives
        400, and an unexpected exception is logged and gives the 500 page.
        """
        web_request = await create_web_request(request, self._services, self._renderer)
        try:
            if request.method == "POST":
                return await self._deduplicator.submit(
                    web_request.form_token, request, partial(_submit, web_request, view)
                )
            return _to_response(await web_request.run_view(view))
        except SignInRequired:
            note = "" if request.method == "GET" else "sign-in"
            return web_request.redirect(
                f"/login?next={quote(_find_return_path(request, self._services.path), safe='')}",
                note=note,
            )
        except SampanError as error:
            return _render_error(web_request, error)
        except web.HTTPException:
            raise
        except ConnectionError:
            return web.Response(status=400)  # the browser has disconnected
        except Exception:
            log.exception("request failed what=%s %s", request.method, request.path)
            return _render_error(
                web_request, Internal("internal error; see the hub's log for details")
            )


async def _submit(web_request: WebRequest, view: View) -> web.StreamResponse:
    """Read the form, check its CSRF token, and run the view as a write.

    The provider's back-channel logout skips the form and the check. AutomationWouldStop renders the
    confirmation page.
    """
    if web_request.request.path != _CSRF_EXEMPT_PATH:
        await web_request.read_form()
    try:
        return _to_response(await web_request.run_handler(view, writes=True))
    except AutomationWouldStop as error:
        return _to_response(web_request.render("handover.html", error=error))


def _to_response(reply: ViewResult) -> web.StreamResponse:
    """Render a Page to a response; return any other result unchanged."""
    return reply.web_request.render_response(reply) if isinstance(reply, Page) else reply


def _render_error(web_request: WebRequest, error: SampanError) -> web.StreamResponse:
    """Render the error page with the error's HTTP status and title."""
    status, title = get_error_status(error)
    web_request.set_error(error, status=status)
    return _to_response(web_request.render("error.html", title=title, error=error))


async def _reject_unknown(_request: WebRequest) -> web.StreamResponse:
    """Raise NotFound for a path that has no page."""
    raise NotFound("there is no such page")


def _find_return_path(request: web.Request, prefix: str) -> str:
    """Return the page to come back to after signing in: the request's own for GET.

    For a form it is the Referer's path and query without `prefix`, or "/" if that is missing or
    invalid.
    """
    if request.method == "GET":
        return request.rel_url.raw_path_qs
    try:
        referer = URL(request.headers.get("Referer", "/"))
        return ((strip_prefix(prefix, referer) if prefix else None) or referer).raw_path_qs
    except ValueError:
        return "/"
