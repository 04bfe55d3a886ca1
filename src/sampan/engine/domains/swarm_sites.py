"""Turn the swarm's sites into this node's sites and upstream pools.

    client -> Caddy -> 127.x.y.z:984 -> the routing mesh -> a task on any node

A route's pool has that one address, or is empty so that requests wait. A service takes a domain
over from this node's running containers, such as its relay, once it has a ready task.
"""

from collections.abc import Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from sampan.engine.containers.record import Container
from sampan.engine.domains.custom_files import CustomDomainFiles
from sampan.engine.domains.protected_paths import ProtectedPath
from sampan.engine.domains.routes import derive_pool_key, list_routes
from sampan.engine.domains.sites import ContainersByDomain, DomainSite, SiteFiles, SiteRoute, Sites
from sampan.engine.domains.targets import derive_mesh_slot
from sampan.engine.domains.upstreams import MAX_WAIT_S, UpstreamPool
from sampan.errors import InvalidArgument
from sampan.wire.extensions.labels import DOMAIN_CONFIG, DOMAIN_LOGIN
from sampan.wire.extensions.swarm_sites import SwarmSite

_INIT_PID = 1  # the mesh needs no process, so its symlinks must always resolve


class SwarmDomains(Struct, frozen=True):
    """The swarm's sites. The `held` domains wait until other nodes forward their challenges."""

    sites: Mapping[str, SwarmSite] = {}
    held: frozenset[str] = frozenset()


def plan_swarm_sites(
    previous: Sites, swarm: SwarmDomains, by_domain: ContainersByDomain
) -> dict[str, DomainSite]:
    """Return the swarm's sites that this node serves now, without their files. Pure."""
    sites = {}
    for name, site in swarm.sites.items():
        is_taken_over = name in previous and previous[name].is_swarm
        has_container = any(container.state.pid for container in by_domain.get(name, ()))
        is_ready = bool(site.redirect) or any(route.targets for route in site.routes)
        if name not in swarm.held and (is_taken_over or is_ready or not has_container):
            sites[name] = _convert_site(site)
    return sites


def _convert_site(site: SwarmSite) -> DomainSite:
    routes = tuple(SiteRoute(route.path, route.protocol, route.login) for route in site.routes)
    # The space keeps the pools apart from those of a Compose project with the stack's name.
    return DomainSite(
        project=f"stack {site.stack}", routes=routes, redirect=site.redirect, is_swarm=True
    )


def has_current_restrictions(served: DomainSite, site: SwarmSite) -> bool:
    """Return whether Caddy's form of a site has all of its logins and directives, or is closed."""
    if served.files is None or served.is_closed:
        return True
    return (
        not site.error
        and served.routes == _convert_site(site).routes
        and served.files.snippet == site.snippet
    )


def plan_swarm_pools(sites: Mapping[str, SwarmSite]) -> dict[str, UpstreamPool]:
    """Return the pools by key. Pure.

    A public route is in its protected pool too, because Caddy may still have a dropped login.
    """
    pools = {}
    for name, site in sites.items():
        project = _convert_site(site).project
        for route in site.routes:
            location = name + route.path
            replicas = {derive_mesh_slot(location): _INIT_PID} if route.targets else {}
            pool = UpstreamPool(replicas, MAX_WAIT_S if route.is_expected else 0.0)
            pools[derive_pool_key(project, location, is_protected=True)] = pool
            if route.login is None:
                pools[derive_pool_key(project, location, is_protected=False)] = pool
    return pools


def read_swarm_certificate(site: SwarmSite, custom_files: CustomDomainFiles) -> SiteFiles:
    """Copy the site's certificate, if any, into Caddy's directory, and return it. Blocks."""
    if not site.certificate:
        return SiteFiles()
    return SiteFiles(
        certificate=custom_files.store_pem(site.certificate),
        certificate_path=f"secret {site.secret_names}",
    )


def read_swarm_files(name: str, site: SwarmSite, custom_files: CustomDomainFiles) -> SiteFiles:
    """Return a site's directives and certificate. Blocks.

    Raises InvalidArgument if they are unusable, or if this node has other directives for the
    domain, which the other nodes would not enforce.
    """
    if site.error:
        raise InvalidArgument(site.error)
    local = custom_files.read(name, (), None)
    if local.snippet.strip() not in {"", site.snippet.strip()}:
        raise InvalidArgument(
            f"{local.snippet_path} would apply only on this node: move it to a swarm config, "
            f"and name the config in the label {DOMAIN_CONFIG}"
        )
    files = read_swarm_certificate(site, custom_files) if site.certificate else local
    source = f"config {site.config_name}" if site.config_name else ""
    return replace(files, snippet=site.snippet, snippet_path=source)


def check_local_logins(
    name: str, site: SwarmSite, containers: Sequence[Container], protected: Sequence[ProtectedPath]
) -> None:
    """Raise InvalidArgument if the swarm's site would expose a path that has a login here."""
    for container in containers:
        for route in list_routes(container):
            has_login = route.name == name and route.login is not None
            if has_login and container.state.pid and _is_public(site, route.path.lower()):
                raise InvalidArgument(
                    f"container {container.name} has a login for {route.location}, but the swarm "
                    f"has none: give the service the label {DOMAIN_LOGIN}, "
                    "or remove the container"
                )
    for entry in protected:
        if entry.name == name and _is_public(site, entry.path):
            raise InvalidArgument(
                f"{name}{entry.path} has a login only on this node: give its service the label "
                f"{DOMAIN_LOGIN}, or run `sampan domains release {name}{entry.path}` on this node"
            )


def _is_public(site: SwarmSite, path: str) -> bool:
    """Return whether the longest route that matches the path has no login."""
    matching = [route for route in site.routes if f"{path}/".startswith(f"{route.path}/")]
    return bool(matching) and matching[-1].login is None
