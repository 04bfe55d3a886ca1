"""Join the HTTP API and the web pages with the services that they use.

extras.py makes them while the registry already answers.
"""

from collections.abc import Awaitable, Callable

from aiohttp import web

from sampan.hub.access_setup import Guard
from sampan.hub.accounts.signup import SignUps
from sampan.hub.accounts.two_factor import Codes, SecondStep
from sampan.hub.api.build_endpoints import BuildEndpoints
from sampan.hub.api.calls import answer, authenticate
from sampan.hub.api.openapi import describe
from sampan.hub.api.routes import HubApi
from sampan.hub.api.webhook_endpoints import WebhookEndpoints
from sampan.hub.automation.service import Automation
from sampan.hub.config import HubConfig
from sampan.hub.contents.search import FaultFinder
from sampan.hub.resources import Ground
from sampan.hub.services import HubServices
from sampan.hub.web.routes import Site
from sampan.hub.web.views.build_settings import BuildSettingsPages
from sampan.hub.web.views.builds import BuildPages
from sampan.hub.web.views.webhooks import WebhookPages

API_VERSION = "2.0"


class Faces:
    """The HTTP API and the web pages of one hub."""

    def __init__(
        self,
        config: HubConfig,
        ground: Ground,
        guard: Guard,
        automation: Automation,
        *,
        collect_garbage: Callable[[], Awaitable[str]],
        faults: FaultFinder | None,
    ) -> None:
        log_ins, database = guard.log_ins, ground.database
        self.services = HubServices(
            database=database,
            workers=guard.workers,
            logins=guard.logins,
            passwords=guard.passwords,
            signer=guard.signer,
            storage=ground.storage,
            collect_garbage=collect_garbage,
            drop_uploads=ground.uploads.drop,
            room=ground.room,
            public_url=config.public_url.rstrip("/"),
            root_path=str(config.root),
            sign_ups=SignUps(config.sign_up, per_hour=config.sign_ups_per_hour),
            plan=config.plan,
            second_step=SecondStep(
                database=database,
                codes=Codes(log_ins.sealer),
                signer=guard.signer,
                throttle=guard.throttle,
            ),
            post=log_ins.post,
            company=log_ins.company,
            faults=faults,
        )
        endpoints = (
            *WebhookEndpoints(automation).endpoints(),
            *BuildEndpoints(automation).endpoints(),
        )
        pages = (WebhookPages, BuildSettingsPages, BuildPages)
        views = [route for make in pages for route in make(automation).routes()]
        self._api = HubApi(self.services, endpoints)
        self._site = Site(self.services, (*views, *log_ins.make_views()))

    async def may_look(self, request: web.Request) -> bool:
        """Return whether the caller may read /metrics: an administrator, with any token."""
        caller = await authenticate(request, self.services)
        return caller.account is not None and caller.account.is_admin

    def add_to(self, router: web.UrlDispatcher) -> None:
        """Add the routes of the HTTP API, its OpenAPI description and the web pages."""
        router.add_routes([web.get("/api/openapi.json", self._describe)])
        router.add_routes(self._api.routes())
        router.add_routes(self._site.routes())

    def add_last(self, router: web.UrlDispatcher) -> None:
        """Add the page for unknown paths; call it after all other routes are added."""
        router.add_get("/{path:(?!v[12](?:/|$)).*}", self._site.not_found)

    async def _describe(self, request: web.Request) -> web.Response:
        """Answer with the API's OpenAPI description."""
        server = self.services.base_url(request)
        return answer(describe(self._api.endpoints, version=API_VERSION, server=server))
