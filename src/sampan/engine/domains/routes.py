"""Read from a container's labels what it serves: domains, their paths, and redirects. Pure."""

import hashlib
from collections.abc import Sequence

from sampan.engine.containers.create.ports import list_exposed
from sampan.engine.containers.record import Container
from sampan.wire.containers import ContainerConfig, HostSettings
from sampan.wire.extensions.domain_routes import DomainRoute, read_redirects, read_routes
from sampan.wire.extensions.labels import (
    DOMAIN,
)


def list_routes(container: Container) -> list[DomainRoute]:
    """Return the container's routes in label order; none for one-offs and restore tests."""
    labels = container.control_labels
    if DOMAIN not in labels or not container.kind.has_domain:
        return []
    return read_routes(labels, list_tcp_ports(container.config, container.host))


def list_tcp_ports(config: ContainerConfig, host: HostSettings) -> list[int]:
    """Return the exposed and published TCP ports, from which a domain's default port is chosen."""
    return [port for port, protocol in list_exposed(config, host) if protocol == "tcp"]


def list_redirects(container: Container) -> dict[str, str]:
    """Map each redirecting domain to the container's first domain; empty for an invalid label."""
    return read_redirects(container.control_labels) if container.kind.has_domain else {}


def list_domain_names(container: Container) -> set[str]:
    """Return the domains that the container serves or redirects."""
    return {*(route.name for route in list_routes(container)), *list_redirects(container)}


def group_by_domain(containers: Sequence[Container]) -> dict[str, list[Container]]:
    """Return the containers of each domain, running or not."""
    by_domain: dict[str, list[Container]] = {}
    for container in containers:
        for name in list_domain_names(container):
            by_domain.setdefault(name, []).append(container)
    return by_domain


def derive_pool_key(project: str, location: str, *, is_protected: bool) -> str:
    """Return the key of a route's upstream pool (`upstreams.py`).

    The key depends on the project and on whether there is a login, so Caddy can't reach a container
    before it has loaded that container's access controls.
    """
    return hashlib.sha256(f"{project} {location} {is_protected}".encode()).hexdigest()[:20]
