"""A browser request: its user, its form and its response.

    sampan_session   the session of somebody signed in    HttpOnly, SameSite=Lax, Secure on https
    sampan_visit     a random id for everybody else: forms before signing in need a secret, too
    sampan_theme     light or dark, when the visitor chose

A view has one of the two forms of exchange.py. It returns a redirect or a Page, which is rendered
after the transaction.

Every form carries a CSRF token derived from the session or visitor cookie. A POST without a valid
token is rejected before its view runs. Response headers forbid framing, inline scripts and external
content.
"""

import re
import secrets
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any
from urllib.parse import urlencode

from aiohttp import web
from msgspec import Struct
from sqlalchemy import Connection

from sampan.errors import Denied, SampanError, Unauthenticated
from sampan.hub.accounts import sessions
from sampan.hub.accounts.repository_access import HubRepository
from sampan.hub.accounts.sessions import derive_csrf_token, is_valid_csrf_token
from sampan.hub.accounts.throttle import TooManyAttempts
from sampan.hub.accounts.users import ANONYMOUS, Account, Principal
from sampan.hub.audit.actors import identify_actor
from sampan.hub.automation.ownership_transfer import AutomationWouldStop, TakeoverChoice
from sampan.hub.exchange import HubRequest, Paging, describe_error
from sampan.hub.path_prefix import prefix_links
from sampan.hub.services import HubServices
from sampan.hub.web.pages import PageRenderer, make_repository_path
from sampan.lib.theme.pages import SECURITY_HEADERS

SESSION_COOKIE = "sampan_session"
VISITOR_COOKIE = "sampan_visit"
THEME_COOKIE = "sampan_theme"
THEMES = ("light", "dark")
CSRF_FIELD = "form_token"
YEAR_S = 365 * 24 * 3600
_ANONYMOUS_FORMS = frozenset(
    {"/login", "/login/code", "/login/company", "/signup", "/theme", "/forgot"}
)
_ANONYMOUS_LINK_PREFIXES = ("/password/", "/confirm/", "/invitation/")  # links in emails
_PAGE_NUMBER_PATTERN = re.compile(r"[0-9]{1,6}")


class SignInRequired(Unauthenticated):
    """Raised to redirect the visitor to the login page."""

    def __init__(self) -> None:
        super().__init__("please sign in")


class FormFields(dict[str, str]):
    """The fields of a form; a missing one is empty."""

    def __missing__(self, name: str) -> str:
        return ""


class Page(Struct, frozen=True):
    """A template and its values, to be rendered after the transaction."""

    web_request: "WebRequest"
    template: str
    values: dict[str, Any]


ViewResult = Page | web.StreamResponse
View = Callable[..., ViewResult | Awaitable[ViewResult]]
SiteRoute = tuple[str, str, View]


class WebRequest(HubRequest):
    """A browser request from `create_web_request`.

    `finalize` adds cookies and headers to the response.
    """

    def __init__(
        self,
        request: web.Request,
        services: HubServices,
        renderer: PageRenderer,
        *,
        account: Account | None,
    ) -> None:
        """Wrap the request; an anonymous browser without a valid visitor cookie gets a new one."""
        super().__init__(request, services, Principal(account) if account else ANONYMOUS)
        self.form = FormFields()
        self.question = ""  # the title of the page that asks about webhooks and builds
        self._error: tuple[SampanError, str, int] | None = None  # with its field and status
        self._renderer = renderer
        self._session_id = request.cookies.get(SESSION_COOKIE, "") if account else ""
        self._visitor_id = request.cookies.get(VISITOR_COOKIE, "")
        self._cookies: dict[str, tuple[str, int]] = {}
        if not self._session_id and len(self._visitor_id) < 20:
            self._visitor_id = secrets.token_urlsafe(24)
            self._cookies[VISITOR_COOKIE] = (self._visitor_id, YEAR_S)

    @property
    def theme(self) -> str:
        """The theme in the cookie: "light", "dark", or "" if it is missing or invalid."""
        theme = self.request.cookies.get(THEME_COOKIE, "")
        return theme if theme in THEMES else ""

    @property
    def form_token(self) -> str:
        """The CSRF token that this browser's forms must carry."""
        return derive_csrf_token(self._session_id or self._visitor_id)

    def query(self, name: str, default: str = "") -> str:
        """Return the query parameter `name`, or `default`, without surrounding whitespace."""
        return self.request.query.get(name, default).strip()

    def parse_paging(self, size: int) -> Paging:
        """Return the page of a list that `?page=` asks for; the first if it is invalid."""
        text = self.query("page", "1")
        return Paging(max(1, int(text)) if _PAGE_NUMBER_PATTERN.fullmatch(text) else 1, size)

    def revalidate(self, connection: Connection) -> "WebRequest":
        """Return a new request object with the session revalidated, for long-running responses."""
        account = sessions.find_account(connection, self._session_id) if self._session_id else None
        return WebRequest(self.request, self.services, self._renderer, account=account)

    def with_session(self, account: Account, session_id: str) -> "WebRequest":
        """Return a request object that uses the new session and sets its cookie."""
        next_request = WebRequest(self.request, self.services, self._renderer, account=account)
        next_request._session_id = session_id
        next_request.set_session_cookie(session_id)
        return next_request

    def require_account(self) -> Account:
        """Return the signed-in account. Raises SignInRequired."""
        if self.caller.account is None:
            raise SignInRequired
        return self.caller.account

    async def read_form(self) -> None:
        """Read the fields into `form`, stripping whitespace except in passwords.

        Raises Denied for an invalid CSRF token, and SignInRequired if the form requires a session.
        """
        path = self.request.path
        if path not in _ANONYMOUS_FORMS and not path.startswith(_ANONYMOUS_LINK_PREFIXES):
            self.require_account()  # perhaps the session ended while the page was open
        for name, value in (await self.request.post()).items():
            if isinstance(value, str):
                self.form[name] = value if "password" in name else value.strip()
        if not is_valid_csrf_token(self._session_id or self._visitor_id, self.form[CSRF_FIELD]):
            raise Denied("this form is out of date", hint="go back, reload the page, try again")

    def read_takeover_choice(self, question: str) -> TakeoverChoice:
        """Return the form's choice for the webhooks and builds that a change would stop.

        Without one, AutomationWouldStop leads to a page with this question.
        """
        self.question = question
        choice = self.form["automation"]
        return TakeoverChoice(choice) if choice in set(TakeoverChoice) else TakeoverChoice.ASK

    async def run_view(self, view: View, **values: Any) -> ViewResult:
        """Run a read-only view from within another view."""
        reply: ViewResult = await self.run_handler(partial(view, **values), writes=False)
        return reply

    def set_error(self, error: SampanError, *, field: str = "", status: int = 400) -> None:
        """Make the rendered page show the error at `field`, refill the form, and use `status`.

        Templates receive the message as "wrong", the field as "field_name" and the input as
        "given".
        """
        self._error = error, field or getattr(error, "field", "name"), status

    def render(self, template: str, **values: Any) -> Page:
        """Return a Page that `render_response` renders later, outside the transaction."""
        return Page(self, template, values)

    def render_response(self, page: Page) -> web.Response:
        """Render the page into a finalized response, with the common values and the `?note=`.

        Links get the hub's path prefix. An error from `set_error` sets the status and refills the
        form; TooManyAttempts adds Retry-After.
        """
        error, field, status = self._error or (None, "", 200)
        values = {
            "visit": self,
            "user": self.caller.account,
            "host": self.services.get_registry_host(self.request),
            "sign_up_open": self.services.sign_ups.is_open,
            "has_mail": self.services.mailer.is_enabled,
            "company": self.services.sso_title,
            "wrong": describe_error(error) if error else "",
            "field_name": field,
            "given": self.form if error else FormFields(),
        }
        html = self._renderer.render(page.template, values | page.values, note=self.query("note"))
        html = prefix_links(self.services.path, html)
        response = web.Response(status=status, text=html, content_type="text/html")
        if isinstance(error, TooManyAttempts):
            response.headers["Retry-After"] = str(error.wait_s)
        return self.finalize(response)

    def redirect(self, path: str, *, note: str = "") -> web.Response:
        """Redirect with 303 to a page of the hub, below its path prefix.

        The page shows the message `note`, a key of pages.FLASH_MESSAGES.
        """
        if note:
            path += f"{'&' if '?' in path else '?'}{urlencode({'note': note})}"
        location = self.services.path + path
        return self.finalize(web.Response(status=303, headers={"Location": location}))

    def redirect_to_repository(
        self, repository: HubRepository, suffix: str, note: str = "saved"
    ) -> web.Response:
        """Redirect to the repository's page plus `suffix`, which shows the message `note`."""
        return self.redirect(make_repository_path(repository, suffix), note=note)

    async def open_session(self, account: Account, sso_session: str = "") -> None:
        """Record a login, create a session and set its cookie on the response."""
        open_session = self.services.authenticator.open_session
        self.set_session_cookie(await self.services.workers.run(open_session, account, sso_session))

    def set_session_cookie(self, session_id: str) -> None:
        """Set the session cookie on the response."""
        self._cookies[SESSION_COOKIE] = (session_id, sessions.SESSION_TTL_S)

    def keep(self, name: str, value: str, max_age_s: int) -> None:
        """Set a cookie on the response; a lifetime of 0 deletes it."""
        self._cookies[name] = (value, max_age_s)

    def redirect_external(self, url: str) -> web.Response:
        """Redirect the browser to another site.

        After a form submission, uses a Refresh header, because the page's policy forbids redirects.
        """
        if self.request.method == "GET":
            return self.finalize(web.Response(status=303, headers={"Location": url}))
        return self.finalize(web.Response(headers={"Refresh": f"0; url={url}"}))

    @property
    def session_id(self) -> str:
        return self._session_id

    def finalize(self, response: web.Response) -> web.Response:
        """Add the cookies, security headers and `Cache-Control: no-store`; return the response.

        Cookies are HttpOnly, SameSite=Lax, limited to the hub's path, and Secure on https.
        """
        secure = self.base_url.startswith("https://")
        for name, (value, max_age_s) in self._cookies.items():
            response.set_cookie(
                name,
                value,
                max_age=max_age_s,
                path=self.services.path or "/",
                secure=secure,
                httponly=True,
                samesite="Lax",
            )
        response.headers.update(SECURITY_HEADERS)
        response.headers["Cache-Control"] = "no-store"
        return response


def rerender_on_error(
    page: View, *errors: type[SampanError], field: str = "", status: int = 400
) -> Callable[[View], View]:
    """Decorate a form view so that `errors` re-render `page` with the error and the input.

    AutomationWouldStop always propagates. The result is async and runs a sync view in its own write
    transaction.
    """

    def wrap(view: View) -> View:
        async def run(request: WebRequest) -> ViewResult:
            try:
                reply: ViewResult = await request.run_handler(view, writes=True)
            except AutomationWouldStop:
                raise
            except errors as error:
                request.set_error(error, field=field, status=status)
                return await request.run_view(page)
            return reply

        return run

    return wrap


async def create_web_request(
    request: web.Request, services: HubServices, renderer: PageRenderer
) -> WebRequest:
    """Wrap a request with its session's account, and record that account as the audit actor."""
    session_id = request.cookies.get(SESSION_COOKIE, "")
    account = None
    if session_id:
        account = await services.database.read(sessions.find_account, session_id)
    identify_actor(account.name if account else "")
    return WebRequest(request, services, renderer, account=account)


def sanitize_redirect_path(path: str) -> str:
    """Return `path` if it is a printable local path, or else "/", to prevent open redirects."""
    is_local = path.startswith("/") and not path.startswith(("//", "/\\"))
    return path if is_local and path.isprintable() else "/"
