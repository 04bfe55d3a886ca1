"""Setup of email, OpenID Connect and LDAP from logins.toml; imports only what is configured."""

import ipaddress
from functools import partial
from typing import TYPE_CHECKING

from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.accounts.login_tables import LDAP, OIDC
from sampan.hub.accounts.users import Account
from sampan.hub.automation.sealing import load_sealer
from sampan.hub.company import people
from sampan.hub.company.ldap_login import LdapAuthenticator
from sampan.hub.company.people import AdmissionRules
from sampan.hub.company.settings import Oidc
from sampan.hub.company.suspension import WARNED_DAYS, suspend_unseen, warn_unseen
from sampan.hub.config import HubConfig
from sampan.hub.db.engine import HubDatabase
from sampan.hub.mail.messages import LetterWriter, Post
from sampan.lib.concurrency.tasks import TaskGroup, repeat
from sampan.lib.concurrency.workers import Workers

if TYPE_CHECKING:
    from sampan.hub.company.oidc_refresh import Renewer  # it loads aiohttp's client
    from sampan.hub.web.visit import SiteRoute  # it loads the templates

HOUR_S = 3600.0
ISSUER_MOST = 255


class LogIns:
    """Email and single sign-on. Construction blocks; bad settings raise InvalidArgument."""

    def __init__(self, config: HubConfig, database: HubDatabase) -> None:
        settings = config.login_settings
        self._database = database
        self._settings = settings
        self.sealer = load_sealer(config.root)
        self._outbox = None
        if settings.mail:
            from sampan.hub.mail.outbox import Outbox

            _check_address(config)
            self._outbox = Outbox(settings.mail)
        self.post = Post(LetterWriter(config.url), self._outbox)
        self.company = settings.oidc.title if settings.oidc else ""
        self.directory: LdapAuthenticator | None = None
        if ldap := settings.ldap:
            from sampan.hub.company.directory import LdapDirectory

            rules = AdmissionRules(LDAP, ldap.link, ldap.make_accounts, settings.teams)
            self.directory = LdapAuthenticator(LdapDirectory(ldap), rules, database)

    def make_views(self) -> "tuple[SiteRoute, ...]":
        """Return the OpenID Connect routes, and move older logins to the current issuer."""
        oidc = self._settings.oidc
        if not oidc:
            return ()
        from sampan.hub.web.views.company import CompanyPages

        renewer = self._make_renewer(oidc)
        self._database.write_now(people.adopt_links, renewer.rules, _spell(oidc.former_issuer))
        return CompanyPages(renewer.provider, renewer.rules, self.sealer).routes()

    def _make_renewer(self, oidc: Oidc) -> "Renewer":
        """Build the component that revalidates users with their OIDC refresh tokens."""
        from sampan.hub.company.oidc import OidcProvider
        from sampan.hub.company.oidc_refresh import Renewer

        issuer = _spell(oidc.issuer)
        rules = AdmissionRules(OIDC, oidc.link, oidc.make_accounts, self._settings.teams, issuer)
        return Renewer(OidcProvider(oidc), rules, self.sealer, self._database)

    def start(self, tasks: TaskGroup) -> None:
        """Start sending email."""
        if self._outbox is not None:
            tasks.create_task(self._outbox.run())

    def start_jobs(self, tasks: TaskGroup) -> None:
        """Start the periodic checks for users who were removed from the identity provider."""
        workers = Workers(1)
        complaint = "people not checked"
        if oidc := self._settings.oidc:
            check = partial(self.check_unseen, workers, oidc)
            tasks.create_task(repeat(check, every_s=HOUR_S, complaint=complaint))
        if (ldap := self._settings.ldap) and (door := self.directory):
            if door.directory.can_list:
                look = partial(workers.run, door.look_around)
                every_s = ldap.check_minutes * 60.0
                tasks.create_task(repeat(look, every_s=every_s, complaint=complaint))
            else:
                rest = partial(self._let_rest, workers, LDAP, ldap.again_days)
                tasks.create_task(repeat(rest, every_s=HOUR_S, complaint=complaint))

    async def check_unseen(self, workers: Workers, oidc: Oidc) -> None:
        """Revalidate inactive users with the OpenID provider, and suspend those overdue."""
        await self._make_renewer(oidc).ask_again()
        await self._let_rest(workers, OIDC, oidc.again_days)

    async def _let_rest(self, workers: Workers, provider: str, days: int) -> None:
        """Suspend users not seen for `days`, and email a warning to those close to suspension."""
        if not days:
            return

        def work(connection: Connection) -> list[Account]:
            suspend_unseen(connection, provider, days)
            return warn_unseen(connection, provider, days) if self.post.is_on else []

        for account in await workers.run(self._database.write_now, work):
            if account.email:
                self.post.send(self.post.writer.sign_in_again(account, WARNED_DAYS))


def _spell(issuer: str) -> str:
    """Normalise an issuer's URL as linked logins store it."""
    return issuer.rstrip("/")[:ISSUER_MOST]


def _check_address(config: HubConfig) -> None:
    """Raise InvalidArgument if the hub has no address that links in emails can use."""
    host = config.address[0]
    try:
        reachable = not ipaddress.ip_address(host).is_unspecified
    except ValueError:
        reachable = True
    if not config.public_url and not reachable:
        raise InvalidArgument("[mail] needs --public-url: emails link to the hub")
