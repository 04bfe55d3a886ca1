"""Derive the sites and mesh routes of the entry nodes from the services and their tasks. Pure.

A site lists no task addresses, so replacing tasks changes only the mesh routes, and never reloads
Caddy.
"""

from collections.abc import Callable, Iterator, Sequence

from msgspec import Struct
from msgspec.structs import replace

from sampan.errors import InvalidArgument
from sampan.network.overlay.model import MeshRoute
from sampan.swarm.domains.claims import DomainClaim, explain_conflict, list_all_claims
from sampan.swarm.domains.files import read_certificate, read_directives
from sampan.swarm.domains.restrictions import is_orphaned, plan_restrictions
from sampan.swarm.model import DomainRestriction, Service, Task
from sampan.swarm.orchestrator.policies import get_replicas
from sampan.swarm.store.tables import Tables
from sampan.wire.extensions.domain_routes import DomainRoute, choose_default_port, derive_address
from sampan.wire.extensions.service_domains import list_service_routes, needs_new_tasks
from sampan.wire.extensions.swarm_sites import MESH_PORT, SwarmRoute, SwarmSite


class ServiceSites(Struct, frozen=True):
    sites: dict[str, SwarmSite]
    mesh_routes: tuple[MeshRoute, ...]


class _Backend(Struct, frozen=True):
    service: str
    address: str
    port: int
    login: str | None


class SitePlanner(Struct, frozen=True):
    """`find_address` returns a task's ingress address, or "" if it must get no requests."""

    tables: Tables
    find_address: Callable[[Task], str]

    def plan(self) -> ServiceSites:
        all_claims = list_all_claims(self.tables.all(Service))
        by_domain: dict[str, list[DomainClaim]] = {}
        for claim in all_claims:
            by_domain.setdefault(claim.name, []).append(claim)
        restrictions: dict[tuple[str, str], dict[str, DomainRestriction]] = {}
        for item in plan_restrictions(self.tables, all_claims):
            restrictions.setdefault((item.stack, item.name), {})[item.path] = item
        sites = {}
        mesh_routes = []
        for name, claims in sorted(by_domain.items()):
            by_path = restrictions.get((claims[0].stack, name), {})
            site = self._plan_site(claims, by_path.pop("", None))
            paths = {route.path.lower() for claim in claims for route in claim.routes}
            routes = []
            for path in () if site.redirect else sorted({*paths, *by_path}):
                route, backends = self._plan_route(path, claims, by_path.get(path))
                routes.append(route)
                endpoints = tuple((backend.address, backend.port) for backend in backends)
                mesh_routes.append(MeshRoute(derive_address(name + path), MESH_PORT, endpoints))
            sites[name] = replace(site, routes=tuple(routes))
        return ServiceSites(sites, tuple(mesh_routes))

    def _plan_site(
        self, claims: Sequence[DomainClaim], restriction: DomainRestriction | None
    ) -> SwarmSite:
        """Return a site without its routes. `restriction` names its config."""
        owner = claims[0]
        certified = next((claim for claim in claims if claim.certificate), owner)
        # A rollback, or concurrent requests to two managers, can get a conflict past the checks.
        conflicts = (explain_conflict(claim, owner) for claim in claims[1:])
        site = SwarmSite(
            stack=owner.stack,
            service=owner.spec.Name,
            redirect=owner.redirect,
            config_name=restriction.config if restriction else "",
            secret_names=certified.certificate,
            error=next(filter(None, conflicts), ""),
        )
        try:
            site = replace(site, certificate=read_certificate(self.tables, certified))
            return replace(site, snippet=read_directives(self.tables, site.stack, site.config_name))
        except InvalidArgument as error:
            reason = error.message
            if restriction and is_orphaned(self.tables, restriction):
                reason += (
                    f" (to drop the config of the removed service {restriction.service}: "
                    f"sampan domains release {owner.name})"
                )
            return replace(site, error=reason)

    def _plan_route(
        self, path: str, claims: Sequence[DomainClaim], restriction: DomainRestriction | None
    ) -> tuple[SwarmRoute, list[_Backend]]:
        """Return a path's route and backends. The login of any service or backend applies."""
        members = [
            (claim.spec, route)
            for claim in claims
            for route in claim.routes
            if route.path.lower() == path
        ]
        protocol = members[-1][1].protocol if members else SwarmRoute().protocol
        backends: list[_Backend] = []
        for spec, route in members:
            backends += self._list_backends(spec.Name, route, protocol)
        logins = [route.login for _, route in reversed(members)]
        logins += [backend.login for backend in backends]
        logins.append(restriction.login if restriction else None)
        planned = SwarmRoute(
            path=path,
            protocol=protocol,
            login=next((login for login in logins if login is not None), None),
            targets=tuple(sorted({(backend.service, backend.port) for backend in backends})),
            is_expected=any(
                spec.Mode.Replicated is None or get_replicas(spec) for spec, _ in members
            ),
            is_orphaned=restriction is not None and is_orphaned(self.tables, restriction),
        )
        return planned, backends

    def _list_backends(
        self, service_name: str, route: DomainRoute, protocol: str
    ) -> Iterator[_Backend]:
        """Yield the service's tasks that can serve the route, each with its own port."""
        service = self.tables.find_named(Service, service_name)
        assert service is not None
        for task in sorted(self.tables.list_service_tasks(service.id), key=lambda task: task.id):
            address = self.find_address(task)
            own = _find_own_route(task, route, service) if address else None
            if own and own.protocol == protocol:
                port = own.port or task.status.domain_port or choose_default_port(())
                yield _Backend(service_name, address, port, own.login)


def _find_own_route(task: Task, route: DomainRoute, service: Service) -> DomainRoute | None:
    """Return the route as the task serves it: a task that awaits its replacement has old labels."""
    if not needs_new_tasks(task.service_labels, service.spec.Labels or {}):
        own_routes = list_service_routes(service.spec.Labels)
    else:
        own_routes = list_service_routes(task.service_labels)
    candidates = [own for own in own_routes if own.location == route.location]
    candidates += [own for own in own_routes if own.port == route.port]
    # The domain may have been renamed earlier in the task's life.
    if len({own.port for own in own_routes}) == 1 == len(list_service_routes(service.spec.Labels)):
        candidates += own_routes
    return candidates[0] if candidates else None
