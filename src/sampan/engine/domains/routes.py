"""Read from a container's labels what it serves: domains, their paths, and redirects. Pure."""

import hashlib
from collections.abc import Mapping, Sequence
from contextlib import suppress

from msgspec import Struct

from sampan.engine.containers.create.ports import list_exposed
from sampan.engine.containers.record import Container
from sampan.wire.containers import ContainerConfig, HostSettings
from sampan.wire.extensions.domain_names import (
    PROTOCOLS,
    normalize_hostnames,
    normalize_login,
    parse_domains,
)
from sampan.wire.extensions.labels import (
    DOMAIN,
    DOMAIN_KEEPALIVE,
    DOMAIN_LOGIN,
    DOMAIN_PROTOCOL,
    DOMAIN_REDIRECT,
)


class DomainRoute(Struct, frozen=True):
    """A domain or domain path, routed to a container's port. `path` is "" for the whole domain.

    `login` has the accounts: None for a public route, and "" to deny everyone. With `keepalive`,
    Caddy may reuse its connections to the container.
    """

    name: str
    path: str
    port: int
    protocol: str = PROTOCOLS[0]
    login: str | None = None
    keepalive: bool = False

    @property
    def location(self) -> str:
        """The domain with the path, in lower case, because routes are case-insensitive."""
        return self.name + self.path.lower()


def list_routes(container: Container) -> list[DomainRoute]:
    """Return the container's routes in label order; none for one-offs and restore tests."""
    labels = container.control_labels
    if DOMAIN not in labels or not container.kind.has_domain:
        return []
    return read_routes(labels, list_tcp_ports(container.config, container.host))


def list_tcp_ports(config: ContainerConfig, host: HostSettings) -> list[int]:
    """Return the exposed and published TCP ports, from which a domain's default port is chosen."""
    return [port for port, protocol in list_exposed(config, host) if protocol == "tcp"]


def read_routes(labels: Mapping[str, str], tcp_ports: Sequence[int]) -> list[DomainRoute]:
    """Return the routes of a container with these labels, and these exposed or published ports.

    The default port is the only TCP port, or else 80. An unknown protocol becomes the default, and
    h2c has no keep-alive. An invalid domain label gives no routes.
    """
    if DOMAIN not in labels:
        return []
    default_port = tcp_ports[0] if len(tcp_ports) == 1 else 80
    protocol = labels.get(DOMAIN_PROTOCOL, "")
    if protocol not in PROTOCOLS:
        protocol = PROTOCOLS[0]
    login = _read_login(labels[DOMAIN_LOGIN]) if DOMAIN_LOGIN in labels else None
    keepalive = labels.get(DOMAIN_KEEPALIVE) == "true" and protocol != "h2c"
    with suppress(ValueError):  # older versions accepted any text
        return [
            DomainRoute(name, path, port or default_port, protocol, login, keepalive)
            for (name, path), port in parse_domains(labels[DOMAIN]).items()
        ]
    return []


def _read_login(text: str) -> str:
    """Return the normalized accounts, or "" for an invalid label, which denies everyone."""
    with suppress(ValueError):  # older versions accepted any text
        return normalize_login(text)
    return ""


def list_redirects(container: Container) -> dict[str, str]:
    """Map each redirecting domain to the container's first domain; empty for an invalid label."""
    text = container.control_labels.get(DOMAIN_REDIRECT)
    if text and (routes := list_routes(container)):
        with suppress(ValueError):  # older versions accepted any text
            return dict.fromkeys(filter(None, normalize_hostnames(text).split(",")), routes[0].name)
    return {}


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
