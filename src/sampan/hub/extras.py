"""Components other than the registry: web UI, HTTP API, webhooks, builds and scans.

They exist only on a hub with accounts and make up half of its modules. wiring.py imports this
module in a worker thread once the registry is serving, so pushes and pulls do not wait for it.
"""

from collections.abc import Awaitable, Callable
from functools import partial

from aiohttp import web

from sampan.hub.access_setup import Guard
from sampan.hub.accounts.signup import SignUps
from sampan.hub.accounts.two_factor import Codes, SecondStep
from sampan.hub.api.calls import answer, authenticate
from sampan.hub.api.openapi import describe
from sampan.hub.api.routes import ENDPOINTS, HubApi
from sampan.hub.automation.builds.work import BuildTokens
from sampan.hub.automation.service import Automation
from sampan.hub.automation_setup import make_copies
from sampan.hub.config import HubConfig
from sampan.hub.contents.scanner import Watch
from sampan.hub.repositories.stats import RECOUNT_EVERY_S
from sampan.hub.services import HubServices
from sampan.hub.v2.calls import RegistryParts
from sampan.hub.web.routes import Site
from sampan.lib.concurrency.tasks import TaskGroup, repeat

API_VERSION = "2.0"


class HubExtras:
    """The parts of a hub besides the registry. Call its methods on the event loop."""

    def __init__(
        self,
        config: HubConfig,
        parts: RegistryParts,
        guard: Guard,
        collect: Callable[[], Awaitable[str]],
    ) -> None:
        """Build the components. Blocks. Raises InvalidArgument for invalid settings."""
        log_ins = guard.log_ins
        database = parts.database
        self._log_ins = log_ins
        self._watch = Watch(
            database, parts.storage, known_faults=config.known_faults, root=config.root
        )
        self._copies = make_copies(config, database, guard.signer)
        codes = Codes(log_ins.sealer)
        self.services = HubServices(
            database=database,
            workers=guard.workers,
            logins=guard.logins,
            passwords=guard.passwords,
            signer=guard.signer,
            storage=parts.storage,
            automation=Automation(config, database, parts.workers, BuildTokens(guard.signer)),
            collect_garbage=collect,
            drop_uploads=parts.uploads.drop,
            room=parts.room,
            public_url=config.public_url.rstrip("/"),
            root_path=str(config.root),
            sign_ups=SignUps(config.sign_up, per_hour=config.sign_ups_per_hour),
            plan=config.plan,
            second_step=SecondStep(
                database=database, codes=codes, signer=guard.signer, throttle=guard.throttle
            ),
            post=log_ins.post,
            company=log_ins.company,
            faults=self._watch.faults,
        )
        self._site = Site(self.services, log_ins.make_views())

    async def may_look(self, request: web.Request) -> bool:
        """Return whether the caller may read /metrics: an administrator, with any token."""
        caller = await authenticate(request, self.services)
        return caller.account is not None and caller.account.is_admin

    def add_to(self, router: web.UrlDispatcher) -> None:
        """Add the routes, after all others: the last is the page for unknown paths."""
        router.add_routes(self.services.automation.routes())
        router.add_get("/api/openapi.json", self._describe)
        router.add_routes([*HubApi(self.services).routes(), *self._site.routes()])
        router.add_get("/{path:(?!v[12](?:/|$)).*}", self._site.not_found)

    async def _describe(self, request: web.Request) -> web.Response:
        server = self.services.base_url(request)
        return answer(describe(ENDPOINTS, version=API_VERSION, server=server))

    def start(self, tasks: TaskGroup) -> None:
        """Start the background tasks that run on every hub instance."""
        tasks.create_task(self._watch.read_reports())
        self._log_ins.start(tasks)
        recount = partial(self.services.database.read, self.services.census.recount)
        tasks.create_task(repeat(recount, every_s=RECOUNT_EVERY_S, complaint="storage not counted"))

    def start_jobs(self, tasks: TaskGroup) -> None:
        """Start the background jobs that run on only one of the hubs sharing a database."""
        tasks.create_task(self._watch.scan())
        tasks.create_task(self._copies.run())
        self._log_ins.start_jobs(tasks)
        self.services.automation.start(tasks)
