"""Find a request's real client behind reverse proxies: `--trusted-proxy`.

    browser 198.51.100.7 --> proxy A --> proxy B 10.0.0.2 --> hub
                             X-Forwarded-For: 198.51.100.7, A          Proto: https
                             X-Forwarded-Host: hub.example

Every proxy appends its client's address, so the list is read from the right: trusted proxies are
skipped, and the first other address is the client's. Headers from a peer that isn't a trusted proxy
are ignored. The first such peer that sends X-Forwarded-Proto is named in the log, since it may be a
proxy that is missing from the setting.
"""

import ipaddress
import logging
import re
from collections.abc import Awaitable, Callable, Sequence
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network

from aiohttp import web
from msgspec import Struct

from sampan.hub.audit.actors import begin_request
from sampan.lib.log import fields

log = logging.getLogger(__name__)

Address = IPv4Address | IPv6Address
Network = IPv4Network | IPv6Network
Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]

FORWARDED_FOR = "X-Forwarded-For"
FORWARDED_PROTO = "X-Forwarded-Proto"
FORWARDED_HOST = "X-Forwarded-Host"
_SCHEME_PATTERN = re.compile(r"https?")
_HOST_PATTERN = re.compile(r"([a-z0-9_.-]{1,255}|\[[0-9a-f:.]+\])(:\d{1,5})?")


class ForwardedClient(Struct, frozen=True):
    """The client's address, and the scheme and host that it used; "" if no proxy reported them."""

    address: str
    scheme: str = ""
    host: str = ""


def parse_address(text: str) -> Address | None:
    """Parse an IP address, also with a port (`[::1]:80`) or a zone; None if it isn't one.

    An IPv4-mapped address is returned as IPv4.
    """
    text = text.strip()
    if text.startswith("["):
        text = text[1:].partition("]")[0]
    elif text.count(":") == 1:
        text = text.partition(":")[0]
    try:
        address = ipaddress.ip_address(text.partition("%")[0])
    except ValueError:
        return None
    return getattr(address, "ipv4_mapped", None) or address


def find_client(
    peer: str,
    forwarded: Sequence[str],
    schemes: Sequence[str],
    trusted: Sequence[Network],
    hosts: Sequence[str] = (),
) -> ForwardedClient:
    """Find the client from the entries of the X-Forwarded headers, the nearest proxy's last.

    An untrusted peer is itself the client, without scheme or host. The search stops at a malformed
    entry; then, or if all entries are trusted, the last trusted address is the client.
    """
    address = parse_address(peer)
    if address is None or not _is_in(address, trusted):
        return ForwardedClient(peer)
    hops = 0
    for entry in reversed(forwarded):
        client_address = parse_address(entry)
        if client_address is None:  # distrust everything to the left of a malformed entry
            break
        address = client_address
        hops = hops + 1
        if not _is_in(client_address, trusted):
            break
    return ForwardedClient(
        str(address),
        _pick_entry(schemes, hops, _SCHEME_PATTERN),
        _pick_entry(hosts, hops, _HOST_PATTERN),
    )


def _pick_entry(entries: Sequence[str], hops: int, pattern: re.Pattern[str]) -> str:
    """Return the entry `hops` from the end, or else the last, in lower case; "" if malformed."""
    if not entries:
        return ""
    picked = (entries[-hops] if 1 <= hops <= len(entries) else entries[-1]).lower()
    return picked if pattern.fullmatch(picked) else ""


def _is_in(address: Address, networks: Sequence[Network]) -> bool:
    return any(address in network for network in networks)


def _list_entries(request: web.Request, name: str) -> list[str]:
    """Return the comma-separated entries of all headers of this name, in order."""
    joined = ",".join(request.headers.getall(name, []))
    return [entry.strip() for entry in joined.split(",") if entry.strip()]


@web.middleware
async def record_client_address(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Record the client's address for the audit log; a middleware after the one for proxies."""
    begin_request(request.remote or "")
    return await handler(request)


def make_middleware(trusted: Sequence[Network]) -> "Callable[..., Awaitable[web.StreamResponse]]":
    """Make a middleware that sets `request.remote`, `.scheme` and `.host` to the client's.

    It logs one warning, the first time that it ignores an X-Forwarded-Proto header.
    """
    has_warned = False

    @web.middleware
    async def apply_forwarded_headers(request: web.Request, handler: Handler) -> web.StreamResponse:
        nonlocal has_warned
        peer = request.remote or ""
        names = (FORWARDED_FOR, FORWARDED_PROTO, FORWARDED_HOST)
        addresses, schemes, hosts = (_list_entries(request, name) for name in names)
        client = find_client(peer, addresses, schemes, trusted, hosts)
        if schemes and not (has_warned or client.scheme):
            has_warned = True
            hint = "if that is your proxy, start the hub with --trusted-proxy"
            log.warning(fields("X-Forwarded-Proto ignored", address=peer, hint=hint))
        scheme = client.scheme or request.scheme
        host = client.host or request.host
        if (client.address, scheme, host) == (peer, request.scheme, request.host):
            return await handler(request)
        return await handler(request.clone(remote=client.address, scheme=scheme, host=host))

    return apply_forwarded_headers
