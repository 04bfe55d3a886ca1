"""A browser request: its user, its form and its response.

    sampan_session   the session of somebody signed in    HttpOnly, SameSite=Lax, Secure on https
    sampan_visit     a random id for everybody else: forms before signing in need a secret, too
    sampan_theme     light or dark, when the visitor chose

A view has one of the two forms of exchange.py. It returns a redirect or a Page, which is rendered
after the transaction.

Every form carries a CSRF token derived from the session or visit cookie. A POST without a valid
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
from sampan.hub.accounts.sessions import derive_form_token, is_form_token
from sampan.hub.accounts.throttle import TooManyAttempts
from sampan.hub.accounts.users import NOBODY, Account, Principal
from sampan.hub.audit.senders import identify
from sampan.hub.automation.handover import Answer, WouldStop
from sampan.hub.exchange import HubRequest, Paging, describe_error
from sampan.hub.path_prefix import put_below
from sampan.hub.services import HubServices
from sampan.hub.web.pages import Pages, make_repository_path
from sampan.lib.look.pages import SECURITY_HEADERS

SESSION = "sampan_session"
VISIT = "sampan_visit"
THEME = "sampan_theme"
THEMES = ("light", "dark")
TOKEN_FIELD = "form_token"  # noqa: S105 - the name of a field
YEAR_S = 365 * 24 * 3600
_FORMS_FOR_ALL = frozenset(
    {"/login", "/login/code", "/login/company", "/signup", "/theme", "/forgot"}
)
_LINKS_FOR_ALL = ("/password/", "/confirm/", "/invitation/")  # links in emails
_DIGITS = re.compile(r"[0-9]{1,6}")


class SignInNeeded(Unauthenticated):
    """Raised to redirect the visitor to the login page."""

    def __init__(self) -> None:
        super().__init__("please sign in")


class FormFields(dict[str, str]):
    """The fields of a form; a missing one is empty."""

    def __missing__(self, name: str) -> str:
        return ""


class Page(Struct, frozen=True):
    visit: "WebRequest"
    template: str
    values: dict[str, Any]


Reply = Page | web.StreamResponse
View = Callable[..., Reply | Awaitable[Reply]]
SiteRoute = tuple[str, str, View]


class WebRequest(HubRequest):
    """A browser request from `open_visit`. `finalize` adds cookies and headers to the response."""

    def __init__(
        self, request: web.Request, services: HubServices, pages: Pages, *, account: Account | None
    ) -> None:
        super().__init__(request, services, Principal(account) if account else NOBODY)
        self.form = FormFields()
        self.question = ""  # the title of the page that asks about webhooks and builds
        self._refusal: tuple[SampanError, str, int] | None = None  # with its field and status
        self._pages = pages
        self._session_id = request.cookies.get(SESSION, "") if account else ""
        self._visit_id = request.cookies.get(VISIT, "")
        self._cookies: dict[str, tuple[str, int]] = {}
        if not self._session_id and len(self._visit_id) < 20:
            self._visit_id = secrets.token_urlsafe(24)
            self._cookies[VISIT] = (self._visit_id, YEAR_S)

    @property
    def theme(self) -> str:
        chosen = self.request.cookies.get(THEME, "")
        return chosen if chosen in THEMES else ""

    @property
    def form_token(self) -> str:
        """The CSRF token that this browser's forms must carry."""
        return derive_form_token(self._session_id or self._visit_id)

    def query(self, name: str, default: str = "") -> str:
        """Return the query parameter `name`, or `default`, without surrounding whitespace."""
        return self.request.query.get(name, default).strip()

    def part(self, size: int) -> Paging:
        """Return the page of a list that the query asks for."""
        given = self.query("page", "1")
        return Paging(max(1, int(given)) if _DIGITS.fullmatch(given) else 1, size)

    def again(self, connection: Connection) -> "WebRequest":
        """Return a new request object with the session revalidated, for long-running responses."""
        account = sessions.find_account(connection, self._session_id) if self._session_id else None
        return WebRequest(self.request, self.services, self._pages, account=account)

    def go_on(self, account: Account, session_id: str) -> "WebRequest":
        """Return a request object that uses the new session and sets its cookie."""
        next_request = WebRequest(self.request, self.services, self._pages, account=account)
        next_request._session_id = session_id
        next_request.sign_in(session_id)
        return next_request

    def account(self) -> Account:
        """Return the signed-in account. Raises SignInNeeded."""
        if self.caller.account is None:
            raise SignInNeeded
        return self.caller.account

    async def read_form(self) -> None:
        """Read the fields into `form`, stripping whitespace except in passwords.

        Raises Denied for an invalid CSRF token, and SignInNeeded if the form requires a session.
        """
        path = self.request.path
        if path not in _FORMS_FOR_ALL and not path.startswith(_LINKS_FOR_ALL):
            self.account()  # perhaps the session ended while the page was open
        for name, value in (await self.request.post()).items():
            if isinstance(value, str):
                self.form[name] = value if "password" in name else value.strip()
        if not is_form_token(self._session_id or self._visit_id, self.form[TOKEN_FIELD]):
            raise Denied("this form is out of date", hint="go back, reload the page, try again")

    def read_answer(self, question: str) -> Answer:
        """Return the form's choice for the webhooks and builds that a change would stop.

        Without one, WouldStop leads to a page with this question.
        """
        self.question, given = question, self.form["automation"]
        return Answer(given) if given in set(Answer) else Answer.ASK

    async def show(self, view: View, **values: Any) -> Reply:
        """Run a read-only view from within another view."""
        reply: Reply = await self.run(partial(view, **values), writes=False)
        return reply

    def refuse(self, error: SampanError, *, field: str = "", status: int = 400) -> None:
        """Make the rendered page show the error at `field`, refill the form, and use `status`.

        Templates receive the message as "wrong", the field as "field_name" and the input as
        "given".
        """
        self._refusal = error, field or getattr(error, "field", "name"), status

    def render(self, template: str, **values: Any) -> Page:
        """Return a Page that `render_response` renders later, outside the transaction."""
        return Page(self, template, values)

    def finish(self, page: Page) -> web.Response:
        """Render the page into a response."""
        error, field, status = self._refusal or (None, "", 200)
        values = {
            "visit": self,
            "user": self.caller.account,
            "host": self.services.registry_host(self.request),
            "sign_up_open": self.services.sign_ups.is_open,
            "has_mail": self.services.post.is_on,
            "company": self.services.company,
            "wrong": describe_error(error) if error else "",
            "field_name": field,
            "given": self.form if error else FormFields(),
        }
        html = self._pages.render(page.template, values | page.values, note=self.query("note"))
        html = put_below(self.services.path, html)
        response = web.Response(status=status, text=html, content_type="text/html")
        if isinstance(error, TooManyAttempts):
            response.headers["Retry-After"] = str(error.wait_s)
        return self.done(response)

    def redirect(self, path: str, *, note: str = "") -> web.Response:
        """Redirect to a page of the hub, which shows the message `note` (a key of pages.NOTES)."""
        if note:
            path += f"{'&' if '?' in path else '?'}{urlencode({'note': note})}"
        where = self.services.path + path
        return self.done(web.Response(status=303, headers={"Location": where}))

    def redirect_to(
        self, repository: HubRepository, tail: str, note: str = "saved"
    ) -> web.Response:
        """Redirect to a page of the repository."""
        return self.redirect(make_repository_path(repository, tail), note=note)

    async def open_session(self, account: Account, company_session: str = "") -> None:
        """Record a login, create a session and set its cookie on the response."""
        open_session = self.services.logins.open_session
        self.sign_in(await self.services.workers.run(open_session, account, company_session))

    def sign_in(self, session_id: str) -> None:
        """Set the session cookie on the response."""
        self._cookies[SESSION] = (session_id, sessions.LIFE_S)

    def keep(self, name: str, value: str, life_s: int) -> None:
        """Set a cookie on the response; a lifetime of 0 deletes it."""
        self._cookies[name] = (value, life_s)

    def leave(self, url: str) -> web.Response:
        """Redirect the browser to another site.

        After a form submission, uses a Refresh header, because the page's policy forbids redirects.
        """
        if self.request.method == "GET":
            return self.done(web.Response(status=303, headers={"Location": url}))
        return self.done(web.Response(headers={"Refresh": f"0; url={url}"}))

    @property
    def session_id(self) -> str:
        return self._session_id

    def done(self, response: web.Response) -> web.Response:
        """Add the cookies and security headers to a response, and return it."""
        secure = self.base_url.startswith("https://")
        for name, (value, life_s) in self._cookies.items():
            response.set_cookie(
                name,
                value,
                max_age=life_s,
                path=self.services.path or "/",
                secure=secure,
                httponly=True,
                samesite="Lax",
            )
        response.headers.update(SECURITY_HEADERS)
        response.headers["Cache-Control"] = "no-store"
        return response


def refilling(
    page: View, *errors: type[SampanError], field: str = "", status: int = 400
) -> Callable[[View], View]:
    """Decorate a form view so that `errors` re-render `page` with the error and the input."""

    def wrap(view: View) -> View:
        async def run(visit: WebRequest) -> Reply:
            try:
                reply: Reply = await visit.run(view, writes=True)
            except WouldStop:
                raise
            except errors as error:
                visit.refuse(error, field=field, status=status)
                return await visit.show(page)
            return reply

        return run

    return wrap


async def open_visit(request: web.Request, services: HubServices, pages: Pages) -> WebRequest:
    """Wrap a request with its session's account, and record that account as the audit actor."""
    session_id = request.cookies.get(SESSION, "")
    account = None
    if session_id:
        account = await services.database.read(sessions.find_account, session_id)
    identify(account.name if account else "")
    return WebRequest(request, services, pages, account=account)


def keep_local_path(given: str) -> str:
    """Return `given` if it is a local path, or else "/", to prevent open redirects."""
    harmless = given.startswith("/") and not given.startswith(("//", "/\\"))
    return given if harmless and given.isprintable() else "/"
