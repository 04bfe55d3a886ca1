"""Read the routes and redirects from the domain labels of a container or a swarm service."""

import zlib
from collections.abc import Mapping, Sequence
from contextlib import suppress

from sampan.errors import InvalidArgument
from sampan.lib.records import LightRecord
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


class DomainRoute(LightRecord, frozen=True):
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


def choose_default_port(tcp_ports: Sequence[int]) -> int:
    """Return the port of a domain that specifies none: the only TCP port, or else 80."""
    return tcp_ports[0] if len(tcp_ports) == 1 else 80


def read_routes(labels: Mapping[str, str], tcp_ports: Sequence[int]) -> list[DomainRoute]:
    """Return the routes of a container with these labels, and these exposed or published ports.

    The default port is the only TCP port, or else 80. An unknown protocol becomes the default, and
    h2c has no keep-alive. An invalid domain label gives no routes.
    """
    if DOMAIN not in labels:
        return []
    default_port = choose_default_port(tcp_ports)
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


def read_redirects(labels: Mapping[str, str]) -> dict[str, str]:
    """Map each redirecting domain to the first served domain; empty for an invalid label."""
    text = labels.get(DOMAIN_REDIRECT)
    if text and (routes := read_routes(labels, ())):
        with suppress(ValueError):  # older versions accepted any text
            return dict.fromkeys(filter(None, normalize_hostnames(text).split(",")), routes[0].name)
    return {}


def check_label_combination(labels: Mapping[str, str]) -> None:
    """Raise InvalidArgument for labels of domains that can't work together.

    That is a login or redirect without a domain, or a domain that is both served and redirected.
    """
    if not labels.get(DOMAIN):
        for label in (DOMAIN_LOGIN, DOMAIN_REDIRECT):
            if labels.get(label):
                raise InvalidArgument(f"label {label} has no effect without the label {DOMAIN}")
    if both := read_redirects(labels).keys() & {route.name for route in read_routes(labels, ())}:
        raise InvalidArgument(f"{min(both)} is in both {DOMAIN} and {DOMAIN_REDIRECT}: keep one")


def derive_address(location: str) -> str:
    """Return the address of a domain with its path, in 127.128.0.0/9."""
    high, middle, low = zlib.crc32(location.encode()).to_bytes(4)[1:]
    return f"127.{high | 128}.{middle}.{low % 254 + 1}"
