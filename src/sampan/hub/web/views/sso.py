"""OpenID Connect pages: sign-in, account linking and sign-out.

The sign-in state is kept in an encrypted cookie for ten minutes.
"""

import hmac

import msgspec
from aiohttp import web
from sqlalchemy import Connection

from sampan.errors import Conflict, DataLoss, SampanError
from sampan.hub.accounts import sessions, users
from sampan.hub.accounts.login_tables import OIDC
from sampan.hub.accounts.users import Account
from sampan.hub.audit.entries import audit_action
from sampan.hub.automation.encryption import SecretCipher
from sampan.hub.sso import identities
from sampan.hub.sso.identities import AccountNameTaken, AdmissionRules, InvalidAccountName
from sampan.hub.sso.oidc import LoginResult, OidcProvider, OidcState, SsoLoginFailed
from sampan.hub.sso.oidc_refresh import store_refresh_token
from sampan.hub.web.views.login import render_login_error
from sampan.hub.web.web_request import SiteRoute, ViewResult, WebRequest, sanitize_redirect_path

MAX_NAME_LENGTH = 100
STATE_COOKIE = "sampan_company"
STATE_TTL_S = 600
CALLBACK_PATH = "/login/company/back"


class OidcViews:
    def __init__(self, provider: OidcProvider, rules: AdmissionRules, cipher: SecretCipher) -> None:
        self._provider = provider
        self._rules = rules
        self._cipher = cipher

    def make_routes(self) -> tuple[SiteRoute, ...]:
        return (
            ("GET", "/login/company", self.begin_login),
            ("POST", "/login/company", self.begin_login_with_name),
            ("GET", CALLBACK_PATH, self.handle_callback),
            ("POST", "/settings/company", self.change_link),
            ("GET", "/logout/company", self.offer_logout),
            ("POST", "/logout/company", self.handle_backchannel_logout),
        )

    async def begin_login(self, request: WebRequest) -> ViewResult:
        """Redirect to the OpenID provider's sign-in page, to return to the local path `?next=`.

        Sets the state cookie. If the provider is unavailable, renders the sign-in form with the
        error.
        """
        return await self._redirect_to_provider(
            request, next_path=sanitize_redirect_path(request.query("next", "/"))
        )

    async def begin_login_with_name(self, request: WebRequest) -> ViewResult:
        """Begin a sign-in for somebody who has chosen the name of their new account."""
        next_path = sanitize_redirect_path(request.form["next"])
        name = request.form["account"][:MAX_NAME_LENGTH]
        return await self._redirect_to_provider(request, next_path=next_path, name=name)

    async def _redirect_to_provider(
        self, request: WebRequest, *, next_path: str, account_id: int = 0, name: str = ""
    ) -> ViewResult:
        """Send the browser to the OIDC provider, keeping the sign-in's state in a cookie.

        If the provider is unavailable, renders the sign-in form with the error.
        """
        redirect_uri = request.base_url + CALLBACK_PATH
        try:
            url, state = await self._provider.begin_login(
                redirect_uri, after=next_path, account_id=account_id, name=name
            )
        except SampanError as error:
            return render_login_error(request, "login.html", error, next=next_path)
        encrypted = self._cipher.encrypt(msgspec.json.encode(state).decode())
        request.keep(STATE_COOKIE, encrypted, STATE_TTL_S)
        return request.redirect_external(url)

    def _read_state(self, request: WebRequest) -> OidcState:
        """Decrypt the state cookie. Raises SsoLoginFailed if it is missing or `state` differs."""
        try:
            decrypted = self._cipher.decrypt(request.request.cookies.get(STATE_COOKIE, ""))
            state = msgspec.json.decode(decrypted, type=OidcState)
        except (DataLoss, msgspec.MsgspecError) as error:
            raise SsoLoginFailed(
                "the sign-in timed out, or was started in another browser"
            ) from error
        if not hmac.compare_digest(state.state.encode(), request.query("state").encode()):
            raise SsoLoginFailed("the response belongs to another sign-in")
        return state

    async def handle_callback(self, request: WebRequest) -> ViewResult:
        """Handle the return from the OIDC provider: sign the person in, or link the account.

        Always deletes the state cookie. A taken or invalid account name renders a form that asks
        for another. Other errors render the sign-in form, or are raised if the user is signed in.
        """
        redirect_uri = request.base_url + CALLBACK_PATH
        next_path = "/"
        request.keep(STATE_COOKIE, "", 0)
        try:
            state = self._read_state(request)
            next_path = state.after
            if provider_error := request.query("error_description") or request.query("error"):
                raise SsoLoginFailed(provider_error)
            self._provider.check_issuer(request.query("iss"))
            login = await self._provider.finish_login(request.query("code"), state, redirect_uri)
            if state.account_id:
                return await self._link(request, state, login)
            account = await request.write(self._admit, login, state.name)
        except (AccountNameTaken, InvalidAccountName) as error:
            return render_login_error(request, "login.html", error, next=next_path, asks_name="yes")
        except SampanError as error:
            if request.caller.account is not None:
                raise  # already signed in, so show the error page instead of the login form
            return render_login_error(request, "login.html", error, next=next_path)
        await request.open_session(account, login.session)
        return request.redirect(next_path)

    def _admit(self, connection: Connection, login: LoginResult, name: str) -> Account:
        """Find or create the signed-in person's account, and store their refresh token."""
        account = identities.admit(connection, self._rules, login.person, chosen_name=name)
        self._store_refresh_token(connection, account, login)
        return account

    def _store_refresh_token(
        self, connection: Connection, account: Account, login: LoginResult
    ) -> None:
        """Store the sign-in's refresh token, if any, encrypted for the account."""
        if login.refresh_token:
            encrypted = self._cipher.encrypt(login.refresh_token)
            store_refresh_token(connection, self._rules, account, encrypted)

    async def _link(self, request: WebRequest, state: OidcState, login: LoginResult) -> ViewResult:
        """Link the signed-in account to the provider's identity, and redirect to its settings.

        Also stores the refresh token and updates the teams. Raises SsoLoginFailed if another
        account began the sign-in.
        """
        account = request.require_account()
        if account.id != state.account_id:
            raise SsoLoginFailed("a different user has signed in since then")

        def link(connection: Connection) -> None:
            identities.link_account(connection, self._rules, login.person.subject, account)
            self._store_refresh_token(connection, account, login)
            identities.sync_teams(connection, account, login.person.groups, self._rules.teams)

        await request.write(link)
        return request.redirect("/settings/codes", note="linked-company")

    async def change_link(self, request: WebRequest) -> ViewResult:
        """Unlink the account from the provider, or send the browser there to link it.

        Unlinking writes an audit entry, and raises Conflict if the account has no other way to sign
        in.
        """
        account = request.require_account()
        if request.form["action"] != "unlink":
            return await self._redirect_to_provider(
                request, next_path="/settings/codes", account_id=account.id
            )

        def unlink(connection: Connection) -> None:
            if account.password_hash is None and not account.by_ldap:
                raise Conflict("single sign-on is the only way to sign in to this account")
            identities.unlink_account(connection, OIDC, account)
            audit_action(connection, "user.unlinked", account.name)

        await request.write(unlink)
        return request.redirect("/settings/codes", note="saved")

    async def offer_logout(self, request: WebRequest) -> ViewResult:
        """Offer to sign out at the provider too; redirect home if no logout URL is available."""
        try:
            url = await self._provider.get_logout_url(request.base_url + "/")
        except SampanError:
            url = ""
        if not url:
            return request.redirect("/", note="signed-out")
        return request.render("signed_out.html", url=url)

    async def handle_backchannel_logout(self, request: WebRequest) -> ViewResult:
        """Revoke the sessions that the provider's back-channel logout token names.

        With a subject, these are all of that account's sessions; otherwise only those of the
        provider's session. Responds with 200, or with 400 and `{"error"}` if the token cannot be
        verified.
        """
        form = await request.request.post()
        try:
            claims = await self._provider.verify_logout_token(str(form.get("logout_token", "")))
        except SampanError as error:
            return request.finalize(web.json_response({"error": error.message}, status=400))

        def revoke(connection: Connection) -> None:
            if not claims.subject:
                sessions.close_sso_session(connection, claims.session)
            elif account := identities.find_linked(connection, self._rules, claims.subject):
                users.revoke_sessions(connection, account.id)

        await request.write(revoke)
        return request.finalize(web.Response())
