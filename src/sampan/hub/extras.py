"""Components other than the registry: web UI, HTTP API, webhooks, builds and scans.

They exist only on a hub with accounts and make up half of its modules. wiring.py imports this
module in a worker thread once the registry is serving, so pushes and pulls do not wait for it.
"""

from collections.abc import Awaitable, Callable
from functools import partial

from aiohttp import web

from sampan.hub.access_setup import AuthServices
from sampan.hub.accounts.signup import SignUpPolicy
from sampan.hub.accounts.two_factor import TwoFactorCodes, TwoFactorLogin
from sampan.hub.api.calls import authenticate, make_json_response
from sampan.hub.api.openapi import build_document
from sampan.hub.api.routes import ENDPOINTS, HubApi
from sampan.hub.automation.builds.executor import BuildTokens
from sampan.hub.automation.service import Automation
from sampan.hub.config import HubConfig
from sampan.hub.contents.scanner import ScanService
from sampan.hub.replication_setup import make_replication_runner
from sampan.hub.repositories.stats import RECOUNT_INTERVAL_S
from sampan.hub.services import HubServices
from sampan.hub.v2.calls import RegistryServices
from sampan.hub.web.routes import WebSite
from sampan.lib.concurrency.tasks import TaskGroup, run_periodically

API_VERSION = "2.0"


class HubExtras:
    """The parts of a hub besides the registry. Call its methods on the event loop."""

    def __init__(
        self,
        config: HubConfig,
        registry_services: RegistryServices,
        auth: AuthServices,
        collect_garbage: Callable[[], Awaitable[str]],
    ) -> None:
        """Build the components. Blocks. Raises InvalidArgument for invalid settings."""
        providers = auth.login_providers
        database = registry_services.database
        self._login_providers = providers
        self._scan_service = ScanService(
            database, registry_services.storage, reports_path=config.known_faults, root=config.root
        )
        self._replication = make_replication_runner(config, database, auth.signer)
        codes = TwoFactorCodes(providers.cipher)
        self.services = HubServices(
            database=database,
            workers=auth.workers,
            authenticator=auth.authenticator,
            passwords=auth.passwords,
            signer=auth.signer,
            storage=registry_services.storage,
            automation=Automation(
                config, database, registry_services.workers, BuildTokens(auth.signer)
            ),
            collect_garbage=collect_garbage,
            remove_uploads=registry_services.uploads.remove_data,
            disk_space=registry_services.disk_space,
            public_url=config.public_url.rstrip("/"),
            root_path=str(config.root),
            sign_ups=SignUpPolicy(config.sign_up, per_hour=config.sign_ups_per_hour),
            quotas=config.default_quotas,
            two_factor=TwoFactorLogin(
                database=database, codes=codes, signer=auth.signer, throttle=auth.throttle
            ),
            mailer=providers.mailer,
            sso_title=providers.sso_title,
            vulnerability_finder=self._scan_service.vulnerability_finder,
        )
        self._site = WebSite(self.services, providers.make_routes())

    async def can_read_metrics(self, request: web.Request) -> bool:
        """Return whether the caller may read /metrics: an administrator, with any token.

        Raises Unauthenticated or TooManyAttempts for bad credentials.
        """
        caller = await authenticate(request, self.services)
        return caller.account is not None and caller.account.is_admin

    def add_routes(self, router: web.UrlDispatcher) -> None:
        """Add the routes of build triggers, the OpenAPI document, the API and the web UI.

        Call this last: the final route is the 404 page for any path outside /v1 and /v2.
        """
        router.add_routes(self.services.automation.make_routes())
        router.add_get("/api/openapi.json", self._serve_openapi)
        router.add_routes([*HubApi(self.services).make_routes(), *self._site.make_routes()])
        router.add_get("/{path:(?!v[12](?:/|$)).*}", self._site.not_found)

    async def _serve_openapi(self, request: web.Request) -> web.Response:
        server = self.services.get_base_url(request)
        return make_json_response(build_document(ENDPOINTS, version=API_VERSION, server=server))

    def start(self, tasks: TaskGroup) -> None:
        """Start the tasks of every hub instance: report refresh, email and the storage count."""
        tasks.create_task(self._scan_service.run_report_refresh())
        self._login_providers.start(tasks)
        recount = partial(self.services.database.read, self.services.storage_usage.recount)
        tasks.create_task(
            run_periodically(
                recount, interval_s=RECOUNT_INTERVAL_S, error_message="storage not counted"
            )
        )

    def start_jobs(self, tasks: TaskGroup) -> None:
        """Start the background jobs that run on only one of the hubs sharing a database.

        These are scanning, replication, single sign-on checks, webhooks and builds.
        """
        tasks.create_task(self._scan_service.run_scanner())
        tasks.create_task(self._replication.run())
        self._login_providers.start_jobs(tasks)
        self.services.automation.start(tasks)
