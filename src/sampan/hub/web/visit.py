"""One request of a browser: who it is, its form, and how to answer it.

    sampan_session   the session of somebody signed in    HttpOnly, SameSite=Lax, Secure on https
    sampan_visit     a random id for everybody else: forms before signing in need a secret, too
    sampan_theme     light or dark, when the visitor chose

Every form carries a token that derives from the first two; a POST without the right one is
refused before its handler runs. Answers forbid frames, scripts in the page itself, and content
from elsewhere.
"""

import re
import secrets
from typing import Any
from urllib.parse import urlencode

from aiohttp import web
from sqlalchemy import Connection

from sampan.errors import Denied, Unauthenticated
from sampan.hub.accounts import sessions
from sampan.hub.accounts.sessions import derive_form_token, is_form_token
from sampan.hub.accounts.users import NOBODY, Account, Principal
from sampan.hub.audit.senders import identify
from sampan.hub.exchange import HubRequest, Paging
from sampan.hub.path_prefix import put_below
from sampan.hub.services import HubServices
from sampan.hub.web.pages import Pages

SESSION, VISIT, THEME = "sampan_session", "sampan_visit", "sampan_theme"
THEMES = ("light", "dark")
TOKEN_FIELD = "form_token"  # noqa: S105 - the name of a field
YEAR_S = 365 * 24 * 3600
_FORMS_FOR_ALL = frozenset(
    {"/login", "/login/code", "/login/company", "/signup", "/theme", "/forgot"}
)
_LINKS_FOR_ALL = ("/password/", "/confirm/", "/invitation/")  # in letters
_DIGITS = re.compile(r"[0-9]{1,6}")

SECURITY_HEADERS = {
    "Content-Security-Policy": (
        "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self' data:; "
        "form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
    ),
    "X-Content-Type-Options": "nosniff",
    "X-Frame-Options": "DENY",
    "Referrer-Policy": "same-origin",
    "Cross-Origin-Opener-Policy": "same-origin",
}


class SignInNeeded(Unauthenticated):
    """Raised to redirect the visitor to the login page."""

    def __init__(self) -> None:
        super().__init__("please sign in")


class StaleForm(Denied):
    def __init__(self) -> None:
        super().__init__("this form is out of date", hint="go back, reload the page, try again")


class Visit(HubRequest):
    """One request of a browser, made by `open_visit`; `done` adds cookies and headers to its
    answer.
    """

    def __init__(
        self, request: web.Request, services: HubServices, pages: Pages, *, account: Account | None
    ) -> None:
        super().__init__(request, services, Principal(account) if account else NOBODY)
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
        """Return the token that this browser's forms must carry against request forgery."""
        return derive_form_token(self._session_id or self._visit_id)

    def query(self, name: str, default: str = "") -> str:
        """Return the URL's query parameter `name`, or `default`, without surrounding blanks."""
        return self.request.query.get(name, default).strip()

    def part(self, size: int) -> Paging:
        """Return the page of a list that the query asks for."""
        given = self.query("page", "1")
        return Paging(max(1, int(given)) if _DIGITS.fullmatch(given) else 1, size)

    def again(self, connection: Connection) -> "Visit":
        """Return this visit with its session checked anew, for answers that take long."""
        account = sessions.find_account(connection, self._session_id) if self._session_id else None
        return Visit(self.request, self.services, self._pages, account=account)

    def go_on(self, account: Account, session_id: str) -> "Visit":
        """Return this visit in a new session, for a page that is shown at once."""
        found = Visit(self.request, self.services, self._pages, account=account)
        found._session_id = session_id
        found.sign_in(session_id)
        return found

    def account(self) -> Account:
        """Raises SignInNeeded."""
        if self.caller.account is None:
            raise SignInNeeded
        return self.caller.account

    def administrator(self) -> Account:
        """Raises SignInNeeded, Denied."""
        account = self.account()
        if not account.is_admin:
            raise Denied("this page is for administrators")
        return account

    async def form(self) -> dict[str, str]:
        """Check the form's token and return its fields, stripped of blanks except for passwords.

        Raises StaleForm, SignInNeeded.
        """
        path = self.request.path
        is_for_all = path in _FORMS_FOR_ALL or path.startswith(_LINKS_FOR_ALL)
        if self.caller.account is None and not is_for_all:
            raise SignInNeeded  # perhaps the session ended while the page was open
        given = await self.request.post()
        fields = {
            name: value if "password" in name else value.strip()
            for name, value in given.items()
            if isinstance(value, str)
        }
        if not is_form_token(self._session_id or self._visit_id, fields.get(TOKEN_FIELD, "")):
            raise StaleForm
        return fields

    def render(self, template: str, *, status: int = 200, **values: Any) -> web.Response:
        html = self._pages.render(
            template,
            {
                "visit": self,
                "user": self.caller.account,
                "host": self.services.registry_host(self.request),
                "sign_up_open": self.services.sign_ups.is_open,
                "has_mail": self.services.post.is_on,
                "company": self.services.company,
                **values,
            },
            note=self.query("note"),
        )
        html = put_below(self.services.path, html)
        return self.done(web.Response(status=status, text=html, content_type="text/html"))

    def redirect(self, path: str, *, note: str = "") -> web.Response:
        """Redirect to a page of the hub, which shows the message `note` (a key of pages.NOTES)."""
        if note:
            path += f"{'&' if '?' in path else '?'}{urlencode({'note': note})}"
        where = self.services.path + path
        return self.done(web.Response(status=303, headers={"Location": where}))

    async def open_session(self, account: Account, company_session: str = "") -> None:
        """Sign the account in, from this request's answer on."""
        open_session = self.services.logins.open_session
        self.sign_in(await self.services.workers.run(open_session, account, company_session))

    def sign_in(self, session_id: str) -> None:
        """Set the session's cookie with the answer."""
        self._cookies[SESSION] = (session_id, sessions.LIFE_S)

    def keep(self, name: str, value: str, life_s: int) -> None:
        """Set a cookie with the answer; a life of 0 removes it."""
        self._cookies[name] = (value, life_s)

    def leave(self, url: str) -> web.Response:
        """Send the browser to another site; after a form by a refresh, since the page's policy
        forbids redirects.
        """
        if self.request.method == "GET":
            return self.done(web.Response(status=303, headers={"Location": url}))
        return self.done(web.Response(headers={"Refresh": f"0; url={url}"}))

    def sign_out(self) -> None:
        self._cookies[SESSION] = ("", 0)

    def choose_theme(self, theme: str) -> None:
        self._cookies[THEME] = (theme, YEAR_S) if theme in THEMES else ("", 0)

    @property
    def session_id(self) -> str:
        return self._session_id

    def done(self, response: web.Response) -> web.Response:
        """Add the cookies and security headers to a response, and return it."""
        secure = self.services.base_url(self.request).startswith("https://")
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


async def open_visit(request: web.Request, services: HubServices, pages: Pages) -> Visit:
    """Wrap a browser's request, with the account that its session cookie stands for."""
    session_id = request.cookies.get(SESSION, "")
    account = None
    if session_id:
        account = await services.database.read(
            lambda connection: sessions.find_account(connection, session_id)
        )
    identify(account.name if account else "")
    return Visit(request, services, pages, account=account)


def keep_local_path(given: str) -> str:
    """Return `given` if it is a path of this site, else "/": redirects must not leave it."""
    harmless = given.startswith("/") and not given.startswith(("//", "/\\"))
    return given if harmless and given.isprintable() else "/"
