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
from sampan.hub.audit.entries import note
from sampan.hub.automation.sealing import SecretSealer
from sampan.hub.company import people
from sampan.hub.company.oidc import LoginResult, NotSignedIn, OidcProvider, OidcState
from sampan.hub.company.oidc_refresh import keep_refresh_token
from sampan.hub.company.people import AdmissionRules, NoNameHere, TakenByAnother
from sampan.hub.web.views.login import refuse
from sampan.hub.web.visit import Reply, SiteRoute, WebRequest, keep_local_path

NAME_MOST = 100
COOKIE = "sampan_company"
LIFE_S = 600
BACK = "/login/company/back"


class CompanyPages:
    def __init__(self, provider: OidcProvider, rules: AdmissionRules, sealer: SecretSealer) -> None:
        self._provider = provider
        self._rules = rules
        self._sealer = sealer

    def routes(self) -> tuple[SiteRoute, ...]:
        return (
            ("GET", "/login/company", self.begin),
            ("POST", "/login/company", self.begin_named),
            ("GET", BACK, self.finish),
            ("POST", "/settings/company", self.change_link),
            ("GET", "/logout/company", self.leave),
            ("POST", "/logout/company", self.end_sessions),
        )

    async def begin(self, visit: WebRequest) -> Reply:
        """Send the browser to the company's OpenID Connect sign-in page."""
        return await self._send_there(visit, after=keep_local_path(visit.query("next", "/")))

    async def begin_named(self, visit: WebRequest) -> Reply:
        """Begin a sign-in for somebody who has chosen the name of their new account."""
        after = keep_local_path(visit.form["next"])
        name = visit.form["account"][:NAME_MOST]
        return await self._send_there(visit, after=after, name=name)

    async def _send_there(
        self, visit: WebRequest, *, after: str, account_id: int = 0, name: str = ""
    ) -> Reply:
        """Send the browser to the OIDC provider, keeping the sign-in's state in a cookie."""
        back = visit.base_url + BACK
        try:
            url, journey = await self._provider.begin(
                back, after=after, account_id=account_id, name=name
            )
        except SampanError as error:
            return refuse(visit, "login.html", error, next=after)
        sealed = self._sealer.seal(msgspec.json.encode(journey).decode())
        visit.keep(COOKIE, sealed, LIFE_S)
        return visit.leave(url)

    def _read_journey(self, visit: WebRequest) -> OidcState:
        """Decrypt the state cookie. Raises NotSignedIn if it is missing or `state` differs."""
        try:
            opened = self._sealer.open(visit.request.cookies.get(COOKIE, ""))
            journey = msgspec.json.decode(opened, type=OidcState)
        except (DataLoss, msgspec.MsgspecError) as error:
            raise NotSignedIn("the sign-in timed out, or was started in another browser") from error
        if not hmac.compare_digest(journey.state.encode(), visit.query("state").encode()):
            raise NotSignedIn("the response belongs to another sign-in")
        return journey

    async def finish(self, visit: WebRequest) -> Reply:
        """Handle the return from the OIDC provider: sign the person in, or link the account."""
        back = visit.base_url + BACK
        after = "/"
        visit.keep(COOKIE, "", 0)
        try:
            journey = self._read_journey(visit)
            after = journey.after
            if refusal := visit.query("error_description") or visit.query("error"):
                raise NotSignedIn(refusal)
            self._provider.check_sender(visit.query("iss"))
            arrival = await self._provider.finish(visit.query("code"), journey, back)
            if journey.account_id:
                return await self._link(visit, journey, arrival)
            account = await visit.write(self._admit, arrival, journey.name)
        except (TakenByAnother, NoNameHere) as error:
            return refuse(visit, "login.html", error, next=after, asks_name="yes")
        except SampanError as error:
            if visit.caller.account is not None:
                raise  # already signed in, so show the error page instead of the login form
            return refuse(visit, "login.html", error, next=after)
        await visit.open_session(account, arrival.session)
        return visit.redirect(after)

    def _admit(self, connection: Connection, arrival: LoginResult, name: str) -> Account:
        """Find or create the signed-in person's account, and store their refresh token."""
        account = people.admit(connection, self._rules, arrival.person, chosen_name=name)
        self._keep(connection, account, arrival)
        return account

    def _keep(self, connection: Connection, account: Account, arrival: LoginResult) -> None:
        """Store the sign-in's refresh token, if any, encrypted for the account."""
        if arrival.refresh_token:
            sealed = self._sealer.seal(arrival.refresh_token)
            keep_refresh_token(connection, self._rules, account, sealed)

    async def _link(self, visit: WebRequest, journey: OidcState, arrival: LoginResult) -> Reply:
        """Link the signed-in account to the company's identity, and update its teams."""
        account = visit.account()
        if account.id != journey.account_id:
            raise NotSignedIn("a different user has signed in since then")

        def work(connection: Connection) -> None:
            people.link_account(connection, self._rules, arrival.person.subject, account)
            self._keep(connection, account, arrival)
            people.join_teams(connection, account, arrival.person.groups, self._rules.teams)

        await visit.write(work)
        return visit.redirect("/settings/codes", note="linked-company")

    async def change_link(self, visit: WebRequest) -> Reply:
        """Unlink the account from the provider, or send the browser there to link it."""
        account = visit.account()
        if visit.form["action"] != "unlink":
            return await self._send_there(visit, after="/settings/codes", account_id=account.id)

        def work(connection: Connection) -> None:
            if account.password_hash is None and not account.by_ldap:
                raise Conflict("single sign-on is the only way to sign in to this account")
            people.unlink_account(connection, OIDC, account)
            note(connection, "user.unlinked", account.name)

        await visit.write(work)
        return visit.redirect("/settings/codes", note="saved")

    async def leave(self, visit: WebRequest) -> Reply:
        """Offer to sign out at the provider too, after signing out here."""
        try:
            url = await self._provider.leave(visit.base_url + "/")
        except SampanError:
            url = ""
        if not url:
            return visit.redirect("/", note="signed-out")
        return visit.render("signed_out.html", url=url)

    async def end_sessions(self, visit: WebRequest) -> Reply:
        """Revoke the sessions that the provider's back-channel logout token names."""
        given = await visit.request.post()
        try:
            left = await self._provider.read_farewell(str(given.get("logout_token", "")))
        except SampanError as error:
            return visit.done(web.json_response({"error": error.message}, status=400))

        def work(connection: Connection) -> None:
            if not left.subject:
                sessions.close_company_session(connection, left.session)
            elif account := people.find_linked(connection, self._rules, left.subject):
                users.end_sessions(connection, account.id)

        await visit.write(work)
        return visit.done(web.Response())
