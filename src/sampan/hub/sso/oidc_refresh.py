"""Revalidation of inactive users with OpenID Connect refresh tokens.

At sign-in, the provider issues a refresh token if the scope offline_access is requested. The token
is stored encrypted with the linked login and redeemed after 12 hours:

- If the provider accepts it, this counts as a sign-in with the user's current groups.

- If the provider rejects it, either the user was removed or only the session ended. The token is
discarded, and `again-days` counts from its last successful use.

- If the provider is unreachable, nothing changes and the hub retries in an hour.

Providers may rotate the token on each use. If the hub is killed before it stores the new token, the
user only has to sign in again.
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
from sampan.hub.automation.encryption import SecretCipher
from sampan.hub.db.engine import HubDatabase
from sampan.hub.sso import identities
from sampan.hub.sso.identities import AdmissionRules, Person
from sampan.hub.sso.oidc import OidcProvider, SsoLoginFailed
from sampan.lib.log import fields

log = logging.getLogger(__name__)

REVALIDATE_AFTER_NS = 12 * 3600 * 10**9


def store_refresh_token(
    connection: Connection,
    rules: AdmissionRules,
    account: Account,
    encrypted: str | None,
    *,
    old: str = "",
) -> None:
    """Store the encrypted refresh token. If `old` is given, replace only that value."""
    link = outside_logins.c
    condition = (link.provider == rules.provider) & (link.account_id == account.id)
    if old:
        condition &= link.refresh_token == old
    connection.execute(update(outside_logins).where(condition).values(refresh_token=encrypted))


class OidcRevalidator(Struct, frozen=True):
    """Uses refresh tokens to check that users still exist at the provider. Not thread-safe."""

    provider: OidcProvider
    rules: AdmissionRules
    cipher: SecretCipher
    database: HubDatabase

    async def revalidate(self) -> None:
        """Revalidate users with a refresh token who were not seen for 12 hours.

        Discards rejected tokens. Stops with a warning if the provider is unavailable.
        """
        for link in await self.database.read(self._list_due):
            try:
                old = self.cipher.decrypt(link.refresh_token)
                token, person = await self.provider.refresh(old, link.subject)
            except Unavailable as error:
                log.warning(fields("people not checked", reason=error.message))
                return
            except (SsoLoginFailed, DataLoss) as error:
                log.info(fields("refresh token over", subject=link.subject, reason=error.message))
                await self._record_result(link, None, None)
            else:
                await self._record_result(link, token, person)

    def _list_due(self, connection: Connection) -> list[Row[Any]]:
        """Return the provider's logins that have a refresh token and weren't seen lately."""
        link = outside_logins.c
        condition = (link.provider == self.rules.provider) & (link.issuer == self.rules.issuer)
        is_due = link.refresh_token.is_not(None) & (
            link.seen_ns < time.time_ns() - REVALIDATE_AFTER_NS
        )
        return list(connection.execute(select(outside_logins).where(condition, is_due)))

    async def _record_result(
        self, link: Row[Any], token: str | None, person: Person | None
    ) -> None:
        """Store the new refresh token (None if rejected), unless a sign-in replaced the old one.

        An accepted token also marks the user as seen, and `person` updates the teams. Does nothing
        for a deleted account.
        """
        encrypted = self.cipher.encrypt(token) if token else None

        def store(connection: Connection) -> None:
            account = users.find_by_id(connection, link.account_id)
            if account is None:
                return
            store_refresh_token(connection, self.rules, account, encrypted, old=link.refresh_token)
            if encrypted:
                identities.record_seen(connection, self.rules.provider, account)
            if person:
                identities.sync_teams(connection, account, person.groups, self.rules.teams)

        await self.database.write(store)
