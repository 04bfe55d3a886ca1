"""The services that the HTTP API and the web pages use, in one frozen record."""

from collections.abc import Awaitable, Callable, Sequence
from urllib.parse import urlsplit

from aiohttp import web
from msgspec import Struct, field

from sampan.hub.accounts.logins import Authenticator
from sampan.hub.accounts.passwords import Passwords
from sampan.hub.accounts.quota_settings import DefaultQuotas
from sampan.hub.accounts.signing import Signer
from sampan.hub.accounts.signup import SignUpPolicy
from sampan.hub.accounts.two_factor import TwoFactorLogin
from sampan.hub.automation.service import Automation
from sampan.hub.contents.search import VulnerabilityFinder
from sampan.hub.db.engine import HubDatabase
from sampan.hub.mail.messages import Mailer
from sampan.hub.repositories.stats import StorageUsageCache
from sampan.hub.storage.driver import StorageDriver
from sampan.hub.v2.disk_reserve import DiskSpaceMonitor
from sampan.lib.concurrency.workers import Workers


class HubServices(Struct, frozen=True, kw_only=True):
    """The services available to request handlers.

    `collect_garbage` runs one collection and returns a summary line. `remove_uploads` deletes the
    upload files of a deleted repository. `public_url` is "" if each request's own address is used.
    `root_path` is the hub's root directory.
    """

    database: HubDatabase
    workers: Workers
    authenticator: Authenticator
    passwords: Passwords
    signer: Signer
    storage: StorageDriver
    automation: Automation
    collect_garbage: Callable[[], Awaitable[str]]
    remove_uploads: Callable[[Sequence[str]], Awaitable[None]]
    sign_ups: SignUpPolicy
    disk_space: DiskSpaceMonitor
    two_factor: TwoFactorLogin
    mailer: Mailer
    # None if no vulnerability database is configured.
    vulnerability_finder: VulnerabilityFinder | None = None
    sso_title: str = ""  # provider label on sign-in buttons; "" without OIDC
    public_url: str = ""
    root_path: str = "/"
    storage_usage: StorageUsageCache = field(default_factory=StorageUsageCache)
    quotas: DefaultQuotas = field(default_factory=DefaultQuotas)

    def get_base_url(self, request: web.BaseRequest) -> str:
        return self.public_url or f"{request.scheme}://{request.host}"

    def get_registry_host(self, request: web.BaseRequest) -> str:
        """Return the registry host for image references in `docker pull`."""
        return self.get_base_url(request).partition("://")[2].partition("/")[0]

    @property
    def path(self) -> str:
        """The web UI's path prefix, such as `/hub`, or ""."""
        return urlsplit(self.public_url).path
