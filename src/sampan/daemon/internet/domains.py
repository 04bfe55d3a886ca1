"""The wiring of domains, whose modules are loaded when a container has one."""

from typing import TYPE_CHECKING

from sampan.daemon.configuration.config import DaemonConfig
from sampan.daemon.core import Core
from sampan.engine.domains.settings import parse_settings
from sampan.engine.domains.targets import list_domains
from sampan.engine.events import EngineEvent
from sampan.lib.labels import DOMAIN, read_labels
from sampan.server.routes import EngineRoute, answer

if TYPE_CHECKING:
    from sampan.engine.domains.service import Domains, DomainView

_CHANGES = frozenset({"create", "start", "destroy"})


class DomainWiring:
    def __init__(self, core: Core) -> None:
        self._core = core
        self._folder = core.instance.data_root / "domains"
        self._domains: Domains | None = None
        self.reconfigure(core.config)
        core.events.observers.append(self._observe)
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

    def make_routes(self) -> list[EngineRoute]:
        return [answer("GET /sampan/domains", lambda _: self.describe())]

    async def describe(self) -> "list[DomainView]":
        return await self._domains.describe() if self._domains else []

    def _observe(self, event: EngineEvent) -> None:
        if event.action in _CHANGES and DOMAIN in read_labels(event.attributes):
            self._load().wake()

    def _load(self) -> "Domains":
        if self._domains is None:
            from sampan.engine.domains.proxy import DomainProxy
            from sampan.engine.domains.service import Domains

            proxy = DomainProxy(self._folder)
            self._domains = Domains(**self._core.shared, proxy=proxy, settings=self._settings)
            self._domains.wake()
            self._core.background.spawn(self._domains.keep(), what="domains")
        return self._domains
