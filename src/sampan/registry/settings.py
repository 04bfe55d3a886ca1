"""The settings of registries: mirrors, insecure registries, certificates.

A registry is named by the domain part of an image reference (`reg.example:5000`). `docker.io` is
served by registry-1.docker.io, or by the host in `default`. Any registry may have mirrors: they are
tried first, in order, only for pulls and without the user's credentials. A registry is *insecure*
if it is on loopback or named in the settings (host, host:port, or a CIDR that contains its
address): then its certificate isn't verified, and plain HTTP is tried if TLS fails.

Certificates are read from Docker's layout:

    <certs_dir>/<host[:port]>/*.crt        extra certificate authorities
    <certs_dir>/<host[:port]>/*.cert+.key  client certificates
"""

import ipaddress
import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from urllib.parse import urlsplit

from msgspec import Struct, field

from sampan.errors import InvalidArgument
from sampan.lib.web.proxies import Proxies, split_port

HUB_DOMAIN = "docker.io"
HUB_REGISTRY = "registry-1.docker.io"
HUB_INDEX = "https://index.docker.io/v1/"
LOOPBACK_NETWORKS = ("127.0.0.0/8", "::1/128")

_HOST_PATTERN = re.compile(r"(\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9.-]+)(:[0-9]{1,5})?")


class RegistrySettings(Struct, frozen=True):
    """The registry configuration.

    `insecure` and `mirrors` (of docker.io) match dockerd's flags. `mirrors_of` lists mirrors by
    registry. `default` is the host[:port] that serves docker.io's images.
    """

    insecure: tuple[str, ...] = ()
    mirrors: tuple[str, ...] = ()
    mirrors_of: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    default: str = ""
    certs_dir: Path = Path("/etc/docker/certs.d")
    max_downloads: int = 3  # concurrent layers per pull, dockerd's default
    max_uploads: int = 5
    max_attempts: int = 5  # per request or blob, dockerd's default for downloads
    proxies: Proxies = field(default_factory=Proxies)


class RegistryEndpoint(Struct, frozen=True):
    """One base URL to try: `https://host[:port]`, without a trailing slash."""

    base: str
    host: str
    insecure: bool = False
    mirror: bool = False


def check_registry_settings(settings: RegistrySettings) -> None:
    """Raise InvalidArgument for an invalid mirror or registry name.

    An insecure registry is only checked for an HTTP(S) scheme, which it must not have.
    """
    for mirror in (
        *settings.mirrors,
        *(mirror for mirrors in settings.mirrors_of.values() for mirror in mirrors),
    ):
        check_mirror(mirror)
    for name in settings.mirrors_of:
        check_host(name)
    if settings.default:
        check_host(settings.default)
    for name in settings.insecure:
        if name.startswith(("http://", "https://")):
            raise InvalidArgument(f"insecure registry {name} should not contain a scheme")


def check_mirror(mirror: str) -> None:
    """Raise InvalidArgument unless this is an HTTP(S) URL without query, fragment or user."""
    parts = urlsplit(mirror)
    if parts.scheme not in {"http", "https"} or not parts.netloc:
        raise InvalidArgument(f'invalid mirror: unsupported scheme "{parts.scheme}" in "{mirror}"')
    if parts.query or parts.fragment:
        raise InvalidArgument(f'invalid mirror: query or fragment at end of the URI "{mirror}"')
    if parts.username is not None:
        raise InvalidArgument("invalid mirror: username/password not allowed in URI")


def check_host(name: str) -> None:
    """Raise InvalidArgument unless the name is HOST or HOST:PORT."""
    if not _HOST_PATTERN.fullmatch(name):
        raise InvalidArgument(f'invalid registry "{name}": it must be HOST or HOST:PORT')


def is_insecure(settings: RegistrySettings, host: str) -> bool:
    """Return whether a host, with or without a port, may be used without verified TLS.

    True for `localhost`, a listed host, and a literal address on loopback or in a listed CIDR. Host
    names are not resolved.
    """
    name, _ = split_port(host)
    if name == "localhost" or host in settings.insecure or name in settings.insecure:
        return True
    return is_in_networks(name, (*LOOPBACK_NETWORKS, *settings.insecure))


def is_in_networks(address: str, networks: Iterable[str]) -> bool:
    """Return whether a literal address lies in one of the networks; host names never match."""
    try:
        literal = ipaddress.ip_address(address)
    except ValueError:
        return False
    return any(_network_contains(network, literal) for network in networks)


def get_registry_host(settings: RegistrySettings, domain: str) -> str:
    """Return the host that serves the images of `domain`."""
    return (settings.default or HUB_REGISTRY) if domain == HUB_DOMAIN else domain


def list_mirrors(settings: RegistrySettings, domain: str) -> tuple[str, ...]:
    """Return the mirrors of a registry; for Docker Hub, `settings.mirrors` come first."""
    mirrors = settings.mirrors_of.get(domain, ())
    return (*settings.mirrors, *mirrors) if domain == HUB_DOMAIN else mirrors


def list_endpoints(
    settings: RegistrySettings, domain: str, *, pull: bool
) -> list[RegistryEndpoint]:
    """Return the URLs to try for a registry, in order; mirrors only for a `pull`.

    The order is: mirrors, HTTPS, and HTTP if the registry is insecure.
    """
    endpoints = []
    for mirror in list_mirrors(settings, domain) if pull else ():
        host = urlsplit(mirror).netloc
        insecure = is_insecure(settings, host)
        endpoints.append(RegistryEndpoint(mirror.rstrip("/"), host, insecure, mirror=True))
    host = get_registry_host(settings, domain)
    insecure = is_insecure(settings, host)
    endpoints.append(RegistryEndpoint(f"https://{host}", host, insecure))
    if insecure:
        endpoints.append(RegistryEndpoint(f"http://{host}", host, insecure))
    return endpoints


def _network_contains(network: str, address: ipaddress.IPv4Address | ipaddress.IPv6Address) -> bool:
    """Return whether the CIDR `network` contains the address; False if it is no network."""
    try:
        return address in ipaddress.ip_network(network, strict=False)
    except ValueError:
        return False
