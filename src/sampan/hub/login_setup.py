"""Setup of email, OpenID Connect and LDAP from logins.toml; imports only what is configured."""

import ipaddress
from functools import partial
from typing import TYPE_CHECKING

from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.accounts.login_tables import LDAP, OIDC
from sampan.hub.accounts.users import Account
from sampan.hub.automation.encryption import load_cipher
from sampan.hub.config import HubConfig
from sampan.hub.db.engine import HubDatabase
from sampan.hub.mail.messages import EmailComposer, Mailer
from sampan.hub.sso import identities
from sampan.hub.sso.identities import AdmissionRules
from sampan.hub.sso.ldap_login import LdapAuthenticator
from sampan.hub.sso.settings import OidcSettings
from sampan.hub.sso.suspension import WARNING_DAYS, mark_due_warnings, suspend_unconfirmed
from sampan.lib.concurrency.tasks import TaskGroup, run_periodically
from sampan.lib.concurrency.workers import Workers

if TYPE_CHECKING:
    from sampan.hub.sso.oidc_refresh import OidcRevalidator  # it loads aiohttp's client
    from sampan.hub.web.web_request import SiteRoute  # it loads the templates

HOUR_S = 3600.0
MAX_ISSUER_LENGTH = 255


class LoginProviders:
    """Email and single sign-on. Construction blocks; bad settings raise InvalidArgument."""

    def __init__(self, config: HubConfig, database: HubDatabase) -> None:
        settings = config.login_settings
        self._database = database
        self._settings = settings
        self.cipher = load_cipher(config.root)
        self._outbox = None
        if settings.mail:
            from sampan.hub.mail.outbox import Outbox

            _check_public_address(config)
            self._outbox = Outbox(settings.mail)
        self.mailer = Mailer(EmailComposer(config.url), self._outbox)
        self.sso_title = settings.oidc.title if settings.oidc else ""
        self.directory: LdapAuthenticator | None = None
        if ldap := settings.ldap:
            from sampan.hub.sso.directory import LdapDirectory

            rules = AdmissionRules(LDAP, ldap.link, ldap.make_accounts, settings.teams)
            self.directory = LdapAuthenticator(LdapDirectory(ldap), rules, database)

    def make_routes(self) -> "tuple[SiteRoute, ...]":
        """Return the OpenID Connect routes, and move older logins to the current issuer.

        Does nothing and returns () if OpenID Connect is not configured.
        """
        oidc = self._settings.oidc
        if not oidc:
            return ()
        from sampan.hub.web.views.sso import OidcViews

        revalidator = self._make_revalidator(oidc)
        self._database.write_now(
            identities.migrate_issuer, revalidator.rules, _normalize_issuer(oidc.former_issuer)
        )
        return OidcViews(revalidator.provider, revalidator.rules, self.cipher).make_routes()

    def _make_revalidator(self, oidc: OidcSettings) -> "OidcRevalidator":
        """Build the component that revalidates users with their OIDC refresh tokens."""
        from sampan.hub.sso.oidc import OidcProvider
        from sampan.hub.sso.oidc_refresh import OidcRevalidator

        issuer = _normalize_issuer(oidc.issuer)
        rules = AdmissionRules(OIDC, oidc.link, oidc.make_accounts, self._settings.teams, issuer)
        return OidcRevalidator(OidcProvider(oidc), rules, self.cipher, self._database)

    def start(self, tasks: TaskGroup) -> None:
        """Start sending email, if a mail server is configured."""
        if self._outbox is not None:
            tasks.create_task(self._outbox.run())

    def start_jobs(self, tasks: TaskGroup) -> None:
        """Start the periodic checks for users who were removed from the identity provider.

        OpenID Connect users are checked hourly. An LDAP directory that can be listed is
        synchronized every `check_minutes`; otherwise its inactive users are suspended hourly.
        """
        workers = Workers(1)
        error_message = "people not checked"
        if oidc := self._settings.oidc:
            check = partial(self.check_inactive_users, workers, oidc)
            tasks.create_task(
                run_periodically(check, interval_s=HOUR_S, error_message=error_message)
            )
        if (ldap := self._settings.ldap) and (authenticator := self.directory):
            if authenticator.directory.can_list:
                synchronize = partial(workers.run, authenticator.synchronize)
                every_s = ldap.check_minutes * 60.0
                tasks.create_task(
                    run_periodically(synchronize, interval_s=every_s, error_message=error_message)
                )
            else:
                suspend = partial(self._suspend_inactive, workers, LDAP, ldap.again_days)
                tasks.create_task(
                    run_periodically(suspend, interval_s=HOUR_S, error_message=error_message)
                )

    async def check_inactive_users(self, workers: Workers, oidc: OidcSettings) -> None:
        """Revalidate inactive users with the OpenID provider, and suspend those overdue.

        Also emails a warning to users who are close to suspension, if email is configured.
        """
        await self._make_revalidator(oidc).revalidate()
        await self._suspend_inactive(workers, OIDC, oidc.again_days)

    async def _suspend_inactive(self, workers: Workers, provider: str, days: int) -> None:
        """Suspend users not seen for `days`, and email a warning to those close to suspension.

        Does nothing if `days` is 0.
        """
        if not days:
            return

        def suspend_and_warn(connection: Connection) -> list[Account]:
            suspend_unconfirmed(connection, provider, days)
            return mark_due_warnings(connection, provider, days) if self.mailer.is_enabled else []

        for account in await workers.run(self._database.write_now, suspend_and_warn):
            if account.email:
                self.mailer.send(
                    self.mailer.composer.compose_suspension_warning(account, WARNING_DAYS)
                )


def _normalize_issuer(issuer: str) -> str:
    """Remove trailing slashes from an issuer's URL and truncate it, as linked logins store it."""
    return issuer.rstrip("/")[:MAX_ISSUER_LENGTH]


def _check_public_address(config: HubConfig) -> None:
    """Raise InvalidArgument if the hub listens on a wildcard address and has no public URL.

    Links in emails need a usable address.
    """
    host = config.address[0]
    try:
        reachable = not ipaddress.ip_address(host).is_unspecified
    except ValueError:
        reachable = True
    if not config.public_url and not reachable:
        raise InvalidArgument("[mail] needs --public-url: emails link to the hub")
