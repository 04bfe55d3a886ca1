"""Asking the company's page about people who don't come: OpenID Connect's refresh tokens.

    sign-in     the provider gives a refresh token, if it is asked for one (scope offline_access);
                it is kept, sealed, beside the link
    12 h later  it is used, and the provider
        takes it      the company knows them: as if they had signed in, with today's groups
        refuses it    they left, or only a session there is over: nobody can tell. The token is
                      forgotten, and `again-days` count from when it was last good
        is away       nothing changes; it is asked again in an hour

Providers may give another token for each use. One that is lost because the hub is killed before it
is written down costs a sign-in, no more.
"""

import logging
import time
from typing import Any

from msgspec import Struct
from sqlalchemy import Connection, Row, select, update

from sampan.errors import DataLoss, Unavailable
from sampan.hub.accounts import users
from sampan.hub.accounts.login_tables import outside_logins
from sampan.hub.accounts.users import Account
from sampan.hub.automation.sealing import SecretSealer
from sampan.hub.company import people
from sampan.hub.company.oidc import NotSignedIn, OidcProvider
from sampan.hub.company.people import AdmissionRules, Person
from sampan.hub.db.engine import HubDatabase
from sampan.lib.log import fields

log = logging.getLogger(__name__)

FRESH_NS = 12 * 3600 * 10**9


def keep_refresh_token(
    connection: Connection,
    rules: AdmissionRules,
    account: Account,
    sealed: str | None,
    *,
    old: str = "",
) -> None:
    """Store the token with the account's link; if `old` is given, only in its place."""
    link = outside_logins.c
    mine = (link.provider == rules.provider) & (link.account_id == account.id)
    if old:
        mine &= link.refresh_token == old
    connection.execute(update(outside_logins).where(mine).values(refresh_token=sealed))


class Renewer(Struct, frozen=True):
    """Uses refresh tokens to learn who is still with the company. Belongs to the event loop."""

    provider: OidcProvider
    rules: AdmissionRules
    sealer: SecretSealer
    database: HubDatabase

    async def ask_again(self) -> None:
        """Ask about everybody who wasn't seen for 12 hours and left a refresh token."""
        for link in await self.database.read(self._list_due):
            try:
                old = self.sealer.open(link.refresh_token)
                token, person = await self.provider.renew(old, link.subject)
            except Unavailable as error:
                log.warning(fields("people not checked", reason=error.message))
                return
            except (NotSignedIn, DataLoss) as error:
                log.info(fields("refresh token over", subject=link.subject, reason=error.message))
                await self._note(link, None, None)
            else:
                await self._note(link, token, person)

    def _list_due(self, connection: Connection) -> list[Row[Any]]:
        """Return the provider's logins that have a refresh token and weren't seen lately."""
        link = outside_logins.c
        mine = (link.provider == self.rules.provider) & (link.issuer == self.rules.issuer)
        late = link.refresh_token.is_not(None) & (link.seen_ns < time.time_ns() - FRESH_NS)
        return list(connection.execute(select(outside_logins).where(mine, late)))

    async def _note(self, link: Row[Any], token: str | None, person: Person | None) -> None:
        """Store the new token (None: refused), and update the account from the provider's
        answer.
        """
        sealed = self.sealer.seal(token) if token else None

        def work(connection: Connection) -> None:
            account = users.find_by_id(connection, link.account_id)
            if account is None:
                return
            keep_refresh_token(connection, self.rules, account, sealed, old=link.refresh_token)
            if sealed:
                people.note_seen(connection, self.rules.provider, account)
            if person:
                people.join_teams(connection, account, person.groups, self.rules.teams)

        await self.database.write(work)
