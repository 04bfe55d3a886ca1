"""Decide which sites Caddy serves, and with which routes. Pure.

Caddy before 2.7 closes all WebSockets at a reload. So a site does not list its replicas
(`upstreams.py` does), and a domain is retained while any container has it, running or not.
"""

from collections.abc import Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from sampan.engine.containers.record import Container
from sampan.engine.domains.protected_paths import ProtectedPath
from sampan.engine.domains.routes import list_redirects, list_routes
from sampan.wire.extensions.domain_names import PROTOCOLS


class SiteFiles(Struct, frozen=True):
    """A site's snippet, and the path of its custom certificate and key, in Caddy's directory.

    `snippet_path` and `certificate_path` name the administrator's files that they come from.
    """

    snippet: str = ""
    certificate: str = ""
    snippet_path: str = ""
    certificate_path: str = ""


class SiteRoute(Struct, frozen=True):
    """A path of a site, in lower case; `login` and `keepalive` are as in `DomainRoute`."""

    path: str = ""
    protocol: str = PROTOCOLS[0]
    login: str | None = None
    keepalive: bool = False


class DomainSite(Struct, frozen=True):
    """A domain with its routes, the shortest first, or else the domain to which it redirects.

    `files` is None while the site is disabled because its files are unusable. A disabled
    swarm site that keeps its custom certificate has `is_closed` instead.
    """

    files: SiteFiles | None = SiteFiles()
    project: str = ""
    routes: tuple[SiteRoute, ...] = ()
    redirect: str = ""
    is_swarm: bool = False
    is_closed: bool = False

    @property
    def is_disabled(self) -> bool:
        return self.files is None or self.is_closed


Sites = Mapping[str, DomainSite]  # by name
ContainersByDomain = Mapping[str, Sequence[Container]]  # oldest first


def plan_sites(
    previous: Sites, by_domain: ContainersByDomain, protected: Sequence[ProtectedPath]
) -> dict[str, DomainSite]:
    """Return the sites to serve, without their files.

    A new domain needs a running container. The domains of containers that a Compose project is
    about to start are added with its first running container, so that they cause no further
    reloads.
    """
    starting: set[str] = set()
    for containers in by_domain.values():
        starting.update(container.project for container in containers if container.state.pid)
    starting.discard("")
    sites = {}
    for name, containers in sorted(by_domain.items()):
        if name in previous or any(_is_live(container, starting) for container in containers):
            sites[name] = plan_site(name, containers, previous.get(name), protected)
    return sites


def _is_live(container: Container, starting: set[str]) -> bool:
    """Return whether the container runs, or has never started and its project is in `starting`."""
    will_start = container.project in starting and not container.state.started_ns
    return bool(container.state.pid) or will_start


def plan_site(
    name: str,
    containers: Sequence[Container],
    previous: DomainSite | None,
    protected: Sequence[ProtectedPath],
) -> DomainSite:
    """Return a domain's routes or redirect, for its running project or else its last project.

    The labels of the highest `_rank` win, but any replica's login applies. Stored protected paths
    remain as routes with their login.
    """
    ranked = sorted(containers, key=_rank)
    project = ranked[-1].project
    if (
        previous
        and not ranked[-1].state.running
        and previous.project in map(_get_project, containers)
    ):
        project = previous.project
    members = [container for container in ranked if container.project == project]
    if redirect := list_redirects(members[-1]).get(name):
        return DomainSite(project=project, redirect=redirect)
    routes: dict[str, SiteRoute] = {}
    for entry in protected:
        if (entry.name, entry.project) == (name, project):
            routes[entry.path] = SiteRoute(entry.path, login=entry.login)
    for container in members:
        for route in list_routes(container):
            if route.name == name:
                planned = SiteRoute(
                    route.path.lower(), route.protocol, route.login, route.keepalive
                )
                if planned.login is None and planned.path in routes:  # any replica's login applies
                    planned = replace(planned, login=routes[planned.path].login)
                routes[planned.path] = planned
    return DomainSite(project=project, routes=tuple(routes[path] for path in sorted(routes)))


def _rank(container: Container) -> tuple[bool, bool]:
    """Return a sort key that puts running containers last, and visible ones after hidden ones.

    The labels of the last container take precedence.
    """
    return container.state.running, container.replacement is None


def _get_project(container: Container) -> str:
    return container.project
