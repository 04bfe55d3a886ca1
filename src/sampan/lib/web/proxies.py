"""Choose a request's proxy from HTTP_PROXY, HTTPS_PROXY and NO_PROXY, as Go's programs do.

Docker's users write these for Go (golang.org/x/net/http/httpproxy), whose rules are wider than
curl's or Python's. A proxy's scheme is optional (`proxy:3128`). NO_PROXY entries are
case-insensitive:

    *                 nothing is proxied
    10.0.0.0/8        literal addresses in the network
    10.1.2.3          that address
    corp.example      that name and all below it
    .corp.example     names below it only, as *.corp.example
    reg.corp:5000     any of these (but a network) with a port counts for that port only

Loopback is never proxied.
"""

import ipaddress
from collections.abc import Mapping
from dataclasses import dataclass
from urllib.parse import urlsplit

_DEFAULT_PORTS = {"http": "80", "https": "443"}


@dataclass(frozen=True, slots=True)
class Proxies:
    """The values of the three proxy variables."""

    http: str = ""
    https: str = ""
    no_proxy: str = ""

    def find(self, url: str) -> str | None:
        """Return the URL of the proxy for a request to `url`, or None for a direct connection."""
        parts = urlsplit(url)
        proxy = self.https if parts.scheme == "https" else self.http
        host, port = split_port(parts.netloc.rpartition("@")[2])
        if not proxy or _is_exempt(
            self.no_proxy, host.lower(), port or _DEFAULT_PORTS[parts.scheme]
        ):
            return None
        return proxy if "://" in proxy else f"http://{proxy}"


def read_proxies(environment: Mapping[str, str]) -> Proxies:
    """Read the proxy variables; upper-case names win, as in Go."""

    def read(name: str) -> str:
        return environment.get(name, "") or environment.get(name.lower(), "")

    return Proxies(read("HTTP_PROXY"), read("HTTPS_PROXY"), read("NO_PROXY"))


def split_port(authority: str) -> tuple[str, str]:
    """Split `host:port`; either part may be empty, and an IPv6 address loses its brackets.

    An IPv6 address without brackets has no port.
    """
    if authority.startswith("["):
        host, _, rest = authority[1:].partition("]")
        return host, rest.removeprefix(":")
    if authority.count(":") > 1:
        return authority, ""
    host, _, port = authority.partition(":")
    return host, port


def _is_exempt(no_proxy: str, host: str, port: str) -> bool:
    """Return whether the host bypasses the proxy: it is loopback, or `no_proxy` covers it."""
    address = _parse_address(host)
    if host == "localhost" or (address is not None and address.is_loopback):
        return True
    entries = (entry.strip().lower() for entry in no_proxy.split(","))
    return any(_matches_entry(entry, host, port, address) for entry in entries if entry)


def _matches_entry(
    entry: str, host: str, port: str, address: ipaddress.IPv4Address | ipaddress.IPv6Address | None
) -> bool:
    """Return whether one entry of NO_PROXY applies to the host and port."""
    if entry == "*":
        return True
    if "/" in entry:
        return address is not None and _is_in_network(entry, address)
    name, only_port = split_port(entry)
    if not name or only_port not in {"", port}:
        return False
    if literal := _parse_address(name):
        return literal == address
    name = name.removeprefix("*")
    return host.endswith(name) if name.startswith(".") else f".{host}".endswith(f".{name}")


def _parse_address(text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        return ipaddress.ip_address(text)
    except ValueError:
        return None


def _is_in_network(network: str, address: ipaddress.IPv4Address | ipaddress.IPv6Address) -> bool:
    """Return whether the CIDR `network` contains the address; False if it is malformed."""
    try:
        return address in ipaddress.ip_network(network, strict=False)
    except ValueError:
        return False
