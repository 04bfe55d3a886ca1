"""The wiring of domains, whose modules are loaded when a container has one."""

from typing import TYPE_CHECKING

from sampan.daemon.configuration.config import DaemonConfig
from sampan.daemon.core import Core
from sampan.engine.domains.settings import parse_settings
from sampan.engine.domains.targets import list_domains
from sampan.engine.events import EngineEvent
from sampan.engine.findings import ProblemFinding, ProblemWatch
from sampan.lib.labels import DOMAIN, read_labels
from sampan.server.routes import EngineRoute, answer

if TYPE_CHECKING:
    from sampan.engine.domains.service import Domains, DomainView

_CHANGES = frozenset({"create", "start", "destroy"})
_OF_REPLICAS = ("die", "stop", "pause", "unpause", "health_status", *_CHANGES)


class DomainWiring:
    def __init__(self, core: Core) -> None:
        self._core = core
        self._folder = core.instance.data_root / "domains"
        self._domains: Domains | None = None
        self.reconfigure(core.config)
        core.events.observers.append(self._observe)
        core.events.watches.append(ProblemWatch("domains' files", self._find_strays))
        if any(map(list_domains, core.containers.list_all())) or self._has_served():
            self._load()

    def _has_served(self) -> bool:
        """Return whether a killed daemon may have left a Caddy behind."""
        return (self._folder / "served.json").exists()

    def reconfigure(self, config: DaemonConfig) -> None:
        self._settings = parse_settings(
            config.domains, str(config.config_file.with_name("domains"))
        )
        if self._domains:
            self._domains.reconfigure(self._settings)

    @property
    def folder(self) -> str:
        """The folder with the administrator's files."""
        return self._settings.folder

    def make_routes(self) -> list[EngineRoute]:
        return [answer("GET /sampan/domains", lambda _: self.describe())]

    async def describe(self) -> "list[DomainView]":
        return await self._domains.describe() if self._domains else []

    async def _find_strays(self) -> list[ProblemFinding]:
        return await self._domains.find_strays() if self._domains else []

    def _observe(self, event: EngineEvent) -> None:
        if event.action.startswith(_OF_REPLICAS) and DOMAIN in read_labels(event.attributes):
            domains = self._load()
            domains.dispatch.wake()
            if event.action in _CHANGES:
                domains.wake()

    def _load(self) -> "Domains":
        if self._domains is None:
            from sampan.engine.domains.dispatch import Dispatch
            from sampan.engine.domains.proxy import DomainProxy
            from sampan.engine.domains.service import Domains

            proxy = DomainProxy(self._folder)
            shared = self._core.shared
            dispatch = Dispatch(**shared, folder=proxy.caddy.folder)
            self._domains = Domains(
                **shared, proxy=proxy, dispatch=dispatch, settings=self._settings
            )
            self._core.background.spawn(dispatch.keep(), what="ways of domains")
            self._core.background.spawn(self._domains.keep(), what="domains")
        return self._domains
