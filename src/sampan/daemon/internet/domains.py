"""The wiring of domains, whose modules are loaded when a container has one."""

from functools import partial
from typing import TYPE_CHECKING

from sampan.daemon.configuration.config import DaemonConfig
from sampan.daemon.core import Core
from sampan.daemon.internet.misplaced_labels import read_misplaced_label
from sampan.engine.domains.routes import list_routes
from sampan.engine.domains.settings import parse_settings
from sampan.engine.domains.targets import DomainTargets
from sampan.engine.events import EngineEvent
from sampan.engine.findings import ProblemFinding, ProblemWatch
from sampan.errors import InvalidArgument
from sampan.linux.privileges import read_privileges
from sampan.server.routes import EngineRoute, json_route
from sampan.wire.extensions.domain_names import parse_domains
from sampan.wire.extensions.labels import DOMAIN, DOMAIN_LOGIN, read_labels

if TYPE_CHECKING:
    from sampan.engine.domains.service import Domains
    from sampan.engine.domains.views import DomainView

_CONFIG_ACTIONS = frozenset({"create", "start", "destroy"})
_REPLICA_ACTIONS = ("die", "stop", "pause", "unpause", "health_status", *_CONFIG_ACTIONS)


def make_domain_targets(core: Core) -> DomainTargets:
    return DomainTargets(
        **core.shared, find_misplaced_login=partial(read_misplaced_label, label=DOMAIN_LOGIN)
    )


class DomainWiring:
    def __init__(self, core: Core) -> None:
        """Subscribe to events, add a problem watch, and load the service if domains are in use."""
        self._core = core
        self._directory = core.instance.data_root / "domains"
        self._domains: Domains | None = None
        self.reconfigure(core.config)
        core.events.observers.append(self._handle_event)
        core.events.watches.append(ProblemWatch("domains' files", self._find_unused_files))
        if any(map(list_routes, core.containers.list_all())) or self._has_served():
            self._load()

    def _has_served(self) -> bool:
        """Return whether a previous daemon may have left Caddy running or protected paths."""
        return (self._directory / "served.json").exists() or (
            self._directory / "guarded.json"
        ).exists()

    def reconfigure(self, config: DaemonConfig) -> None:
        """Parse the domain settings, and pass them to the domain service if it is loaded."""
        self._settings = parse_settings(
            config.domains, str(config.config_file.with_name("domains"))
        )
        if self._domains:
            self._domains.reconfigure(self._settings)

    @property
    def directory(self) -> str:
        """The directory with the administrator's domain configuration files."""
        return self._settings.folder

    def make_routes(self) -> list[EngineRoute]:
        """Return the routes that list the domains and lift the restriction on a path."""
        return [
            json_route("GET /sampan/domains", lambda _: self.describe()),
            json_route(
                "DELETE /sampan/domains/guarded", lambda call: self.release(call.text("path")), 204
            ),
        ]

    async def release(self, text: str) -> None:
        """Lift the restriction on `NAME/PATH` after its password-protected container is gone.

        Raises InvalidArgument for a malformed path.
        """
        try:
            ((name, path),) = parse_domains(text)
        except ValueError as error:
            raise InvalidArgument(f"invalid path {text}: use NAME/PATH") from error
        await self._load().release(name + path.lower())

    async def describe(self) -> "list[DomainView]":
        """Return the state of the domains; [] if the domain service isn't loaded."""
        return await self._domains.describe() if self._domains else []

    async def _find_unused_files(self) -> list[ProblemFinding]:
        """Return findings for unused domain files; [] if the domain service isn't loaded."""
        return await self._domains.list_unused_file_problems() if self._domains else []

    def _handle_event(self, event: EngineEvent) -> None:
        """Load the domain service and update the upstreams when a container with a domain changes.

        `create`, `start` and `destroy` also trigger an update of the proxy's configuration.
        """
        if event.action.startswith(_REPLICA_ACTIONS) and DOMAIN in read_labels(event.attributes):
            domains = self._load()
            domains.dispatch.wake()
            if event.action in _CONFIG_ACTIONS:
                domains.wake()

    def _load(self) -> "Domains":
        """Return the domain service. The first call registers its hooks and starts its tasks."""
        if self._domains is None:
            from sampan.engine.domains.conntrack import ConntrackTimeoutRule
            from sampan.engine.domains.dispatch import UpstreamDispatcher
            from sampan.engine.domains.proxy import DomainProxy
            from sampan.engine.domains.service import Domains

            writes_rules = self._core.config.iptables and not read_privileges().is_rootless
            table = f"{self._core.instance.table}-domains" if writes_rules else ""
            proxy = DomainProxy(self._directory, ConntrackTimeoutRule(table))
            shared = self._core.shared
            dispatch = UpstreamDispatcher(**shared, directory=proxy.caddy.directory)
            self._domains = Domains(
                **shared, proxy=proxy, dispatch=dispatch, settings=self._settings
            )
            self._core.live.stop_observers.append(dispatch.withdraw)
            self._core.live.auth_loaders.append(self._domains.prepare_successor)
            self._core.background.spawn(dispatch.run(), what="ways of domains")
            self._core.background.spawn(self._domains.run(), what="domains")
        return self._domains
