"""The wiring of domains, whose modules are loaded when a container or a service has one."""

from contextlib import AbstractAsyncContextManager, nullcontext
from functools import partial
from typing import TYPE_CHECKING, Protocol

from sampan.daemon.configuration.config import DaemonConfig
from sampan.daemon.core import Core
from sampan.daemon.internet.misplaced_labels import read_misplaced_label
from sampan.engine.domains.routes import list_routes
from sampan.engine.domains.settings import parse_settings
from sampan.engine.domains.targets import DomainTargets
from sampan.engine.events import EngineEvent
from sampan.engine.findings import ProblemFinding, ProblemWatch
from sampan.errors import InvalidArgument, NotFound
from sampan.linux.privileges import read_privileges
from sampan.network.service import NodeNetworking
from sampan.server.routes import EngineRoute, json_route
from sampan.wire.extensions.domain_names import parse_domains
from sampan.wire.extensions.domain_views import DomainView
from sampan.wire.extensions.labels import DOMAIN, DOMAIN_LOGIN, read_labels
from sampan.wire.extensions.swarm_sites import EntryPlan, EntryReport

if TYPE_CHECKING:
    from sampan.engine.domains.entry import EntryNode
    from sampan.engine.domains.service import Domains

_CONFIG_ACTIONS = frozenset({"create", "start", "destroy"})
_REPLICA_ACTIONS = ("die", "stop", "pause", "unpause", "health_status", *_CONFIG_ACTIONS)


def make_domain_targets(core: Core) -> DomainTargets:
    return DomainTargets(
        **core.shared, find_misplaced_login=partial(read_misplaced_label, label=DOMAIN_LOGIN)
    )


class ServiceDomains(Protocol):
    """The domains of the swarm's services. Set when the swarm is loaded."""

    async def describe(self) -> list[DomainView]: ...

    async def release(self, location: str) -> bool: ...


class DomainWiring:
    def __init__(self, core: Core, network: NodeNetworking) -> None:
        """Subscribe to events, add a problem watch, and load the service if domains are in use."""
        self._core = core
        self._directory = core.instance.data_root / "domains"
        self._domains: Domains | None = None
        self._network = network
        self._entry_file = core.instance.data_root / "swarm/domains.json"
        self._entry: EntryNode | None = None
        self.services: ServiceDomains | None = None
        self.reconfigure(core.config)
        core.events.observers.append(self._handle_event)
        core.events.watches.append(ProblemWatch("domains' files", self._find_unused_files))
        if any(map(list_routes, core.containers.list_all())) or self._has_served():
            self._load()
        if self._entry_file.exists():
            self._load_entry()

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
        location = name + path.lower()
        try:
            await self._load().release(location)
        except NotFound:
            if not (self.services and await self.services.release(location)):
                raise
        else:
            if self.services:
                await self.services.release(location)

    async def describe(self) -> list[DomainView]:
        """Return the state of the containers' domains, and then of the services' domains."""
        rows = await self._domains.describe() if self._domains else []
        return rows + await self.services.describe() if self.services else rows

    def switching_to(self, plan: EntryPlan | None) -> AbstractAsyncContextManager[None]:
        """Apply the swarm's plan around the block that updates the mesh; None serves nothing."""
        if plan is None and self._entry is None:
            return nullcontext()
        return self._load_entry().switching_to(plan or EntryPlan())

    @property
    def entry_plan(self) -> EntryPlan:
        return self._entry.plan if self._entry else EntryPlan()

    async def report_entry(self) -> EntryReport:
        return await self._entry.report() if self._entry else EntryReport()

    def _load_entry(self) -> "EntryNode":
        if self._entry is None:
            from sampan.engine.domains.entry import EntryNode

            self._entry = EntryNode(
                self._load(), self._entry_file, lambda: self._network.route_failure
            )
            self._core.background.spawn(self._entry.run(), what="entry node")
        return self._entry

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
                **shared,
                proxy=proxy,
                dispatch=dispatch,
                settings=self._settings,
                has_live_restore=self._core.config.live_restore,
            )
            self._core.live.stop_observers.append(dispatch.withdraw)
            self._core.live.auth_loaders.append(self._domains.prepare_successor)
            self._core.background.spawn(dispatch.run(), what="ways of domains")
            self._core.background.spawn(self._domains.run(), what="domains")
        return self._domains
