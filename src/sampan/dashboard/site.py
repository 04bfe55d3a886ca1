"""Request handling: access control, then a view, then its template.

    GET /?key=KEY   sets the cookie and redirects to /PREFIX/, so the key leaves the address bar
    GET /PREFIX/, /PREFIX/service?name=, /PREFIX/safety: require the cookie

The key, the cookie and the path PREFIX are randomly generated at startup. Browsers send a
cookie to all ports of a host, including containers' sites, so this cookie is scoped to the prefix,
which those sites can't guess.
"""

import ipaddress
import logging
import secrets
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from datetime import datetime
from functools import partial
from urllib.parse import urlencode

from aiohttp import web
from aiohttp.typedefs import Handler

from sampan.client.api import Client
from sampan.dashboard import charts, rows
from sampan.dashboard.disk import DiskMeter
from sampan.dashboard.engine import EngineReader
from sampan.dashboard.overview import show_overview
from sampan.dashboard.safety import show_safety
from sampan.dashboard.service import show_service
from sampan.errors import Denied, InvalidArgument, NotFound, SampanError
from sampan.lib.theme.pages import SECURITY_HEADERS, make_environment, send_static
from sampan.wire.recorder import formatting
from sampan.wire.recorder.commands import join_command

log = logging.getLogger(__name__)

View = Callable[[EngineReader, Mapping[str, str]], Awaitable[Mapping[str, object]]]

_COOKIE_NAME = "sampan_dashboard"
_PACKAGE = "sampan.dashboard"
_STATUS_BY_ERROR = {InvalidArgument: 400, Denied: 403, NotFound: 404}
_CSP_HEADER = "Content-Security-Policy"
_HEADERS = {
    **SECURITY_HEADERS,
    _CSP_HEADER: f"{SECURITY_HEADERS[_CSP_HEADER]}; connect-src 'self'",
    "Referrer-Policy": "no-referrer",
    "Cache-Control": "no-store",
}


class DashboardSite:
    """The dashboard application. `engine_options` are added to each suggested command."""

    def __init__(self, client: Client, host: str, engine_options: Sequence[str]) -> None:
        self.key = secrets.token_urlsafe(24)
        self._session_token = secrets.token_urlsafe(24)
        self.engine = EngineReader(client)
        self.disk = DiskMeter(client)
        self._prefix = f"/{secrets.token_hex(6)}/"
        self._allowed_hosts = {"localhost", host.lower()}
        self._templates = make_environment(_PACKAGE)
        self._templates.globals |= {"charts": charts, "services": rows, "formatting": formatting}
        self._templates.globals["program"] = join_command(["sampan", *engine_options])
        self._templates.tests["failure"] = lambda part: isinstance(part, SampanError)
        self._templates.filters |= {
            "size": formatting.format_bytes,
            "shell": join_command,
            "clock": lambda time_s, time_format: time.strftime(time_format, time.localtime(time_s)),
            "seconds": lambda text: datetime.fromisoformat(text).timestamp(),
        }
        for name in self._templates.list_templates():  # precompile for the first request
            self._templates.get_template(name)

    def make_app(self) -> web.Application:
        """Return the app with the static files and the three pages, behind the access check."""
        app = web.Application(middlewares=[self._authorize])
        app.router.add_get("/static/{name}", partial(send_static, _PACKAGE))
        for path, view in (("service", show_service), ("safety", show_safety)):
            app.router.add_get(self._prefix + path, partial(self._serve_page, f"{path}.html", view))
        overview = partial(show_overview, self.disk)
        app.router.add_get(self._prefix, partial(self._serve_page, "overview.html", overview))
        return app

    @web.middleware
    async def _authorize(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Check Host and Origin, exchange the key for a cookie, and require that cookie.

        Static files need no cookie. Refusals have status 403.
        """
        origin = f"http://{request.host}"
        if not self._is_allowed_host(request) or request.headers.get("Origin", origin) != origin:
            return web.Response(
                status=403, text="The request's Host or Origin header isn't allowed.\n"
            )
        if request.path == "/" and _matches_secret(request.query.get("key", ""), self.key):
            response = web.Response(status=303, headers={**_HEADERS, "Location": self._prefix})
            response.set_cookie(
                _COOKIE_NAME, self._session_token, path=self._prefix, httponly=True, samesite="Lax"
            )
            return response
        is_authorized = _matches_secret(request.cookies.get(_COOKIE_NAME, ""), self._session_token)
        if is_authorized or request.path.startswith("/static/"):
            return await handler(request)
        error = Denied("this page needs a key", hint="open the URL that the command printed")
        return self._render("error.html", {}, {"error": error, "is_locked": True}, 403)

    def _is_allowed_host(self, request: web.Request) -> bool:
        """Return whether Host is our name or an IP address, which prevents DNS rebinding."""
        try:
            host = request.url.host or ""
            return host in self._allowed_hosts or bool(ipaddress.ip_address(host))
        except ValueError:
            return False

    async def _serve_page(self, template: str, view: View, request: web.Request) -> web.Response:
        """Render the view's page, or the error page if the view fails.

        Empty query parameters are dropped. A SampanError yields 400, 403, 404 or else 503; any
        other exception is logged and yields 500.
        """
        query = {name: text for name, text in request.query.items() if text}
        try:
            return self._render(template, query, await view(self.engine, query), 200)
        except SampanError as error:
            failure = error
            status = _STATUS_BY_ERROR.get(type(error), 503)
        except Exception:
            log.exception("%s failed", template)
            failure = SampanError("this page failed; see the command's output for the cause")
            status = 500
        return self._render("error.html", query, {"error": failure}, status)

    def _render(
        self, template: str, query: Mapping[str, str], values: Mapping[str, object], status: int
    ) -> web.Response:
        """Return the template as HTML, with the security and no-store headers.

        The template also gets `query`, `now`, `code`, and `link`, which returns a changed query
        string.
        """

        def link(**changes: object) -> str:
            return "?" + urlencode([pair for pair in {**query, **changes}.items() if pair[1]])

        context = {"query": query, "link": link, "now": time.time(), "code": status, **values}
        text = self._templates.get_template(template).render(context)
        return web.Response(status=status, text=text, content_type="text/html", headers=_HEADERS)


def _matches_secret(candidate: str, secret: str) -> bool:
    """Compare in constant time; non-ASCII input never matches."""
    return candidate.isascii() and secrets.compare_digest(candidate, secret)
