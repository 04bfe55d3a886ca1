"""SSRF protection for connections to user-supplied addresses (webhooks, git).

A name is resolved once per connection, every answer is checked, and the connection goes to a
checked address, so DNS rebinding has no effect. Unless an administrator allowed the network,
everything but public unicast addresses is refused (loopback, private, link-local with the clouds'
metadata services, shared, multicast, reserved), also IPv6 forms that carry such an IPv4 address
(mapped, compatible, 6to4, Teredo, NAT64).
"""

import asyncio
import ipaddress
import socket
from collections.abc import Awaitable, Callable, Sequence
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network

from sampan.errors import Denied, InvalidArgument, Unavailable

Address = IPv4Address | IPv6Address
Network = IPv4Network | IPv6Network
ResolveFunction = Callable[[str, int], Awaitable[Sequence[str]]]

RESOLVE_TIMEOUT_S = 10.0
# Azure's platform address is in a public range but is not an ordinary remote host.
_METADATA_ADDRESSES = frozenset({ipaddress.ip_address("168.63.129.16")})
# IETF protocol assignments (used by a cloud metadata service), 6to4 relays and site-local IPv6.
# Listed here because the standard library's tables differ between Python versions.
_EXTRA_BLOCKED_NETWORKS = tuple(
    map(ipaddress.ip_network, ("192.0.0.0/24", "192.88.99.0/24", "fec0::/10"))
)
_NAT64 = ipaddress.IPv6Network("64:ff9b::/96")
_LOCAL_NAT64 = ipaddress.IPv6Network("64:ff9b:1::/48")
# The result if no IPv4 address is embedded at that position.
_UNSPECIFIED_NETWORK = IPv4Network("0.0.0.0/8")
_IPV4_COMPATIBLE = ipaddress.IPv6Network("::/96")


def parse_network(text: str) -> Network:
    """Parse a CIDR or one address. Raises InvalidArgument."""
    try:
        return ipaddress.ip_network(text)
    except ValueError as error:
        raise InvalidArgument(f"{text!r} isn't a network like 10.1.0.0/16") from error


class AddressNotAllowed(Denied):
    def __init__(self, host: str) -> None:
        super().__init__(
            f"{host} isn't a public address",
            hint="a hub administrator can allow its network",
        )


class HostNotResolved(Unavailable):
    def __init__(self, host: str, reason: str) -> None:
        super().__init__(f"can't resolve {host}: {reason}")


async def resolve_with_system(host: str, port: int) -> Sequence[str]:
    """Resolve a host with the machine's resolver, which also takes 127.1 and 0x7f1."""
    loop = asyncio.get_running_loop()
    address_infos = await loop.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    return [str(address[0]) for *_, address in address_infos]


class AddressGuard:
    """Checks user-supplied hosts. `allowed` lists networks that an administrator permitted."""

    def __init__(
        self, allowed: Sequence[Network] = (), *, resolve: ResolveFunction = resolve_with_system
    ) -> None:
        self._allowed = tuple(allowed)
        self._resolve = resolve

    def is_permitted(self, address: Address) -> bool:
        """Return whether the address is public or in an allowed network.

        An IPv6 address that embeds IPv4 addresses is permitted only if those are.
        """
        if any(address in network for network in self._allowed):
            return True
        candidates = list_embedded_ipv4(address)
        if candidates:
            specified = [
                embedded for embedded in candidates if embedded not in _UNSPECIFIED_NETWORK
            ]
            return bool(specified) and all(map(self.is_permitted, specified))
        return is_public(address)

    async def resolve_permitted(self, host: str, port: int) -> str:
        """Resolve the host and return its first permitted address.

        Raises AddressNotAllowed if there is none, and HostNotResolved if resolving fails or times
        out.
        """
        try:
            async with asyncio.timeout(RESOLVE_TIMEOUT_S):
                addresses = await self._resolve(host.strip("[]"), port)
        except TimeoutError as error:
            raise HostNotResolved(host, "timed out") from error
        except (OSError, UnicodeError) as error:
            reason = getattr(error, "strerror", None) or str(error)
            raise HostNotResolved(host, reason) from error
        for text in addresses:
            # An address with a zone (fe80::1%eth0) is local, so it is never permitted.
            address = ipaddress.ip_address(text.partition("%")[0])
            if "%" not in text and self.is_permitted(address):
                return str(address)
        raise AddressNotAllowed(host)


def is_public(address: Address) -> bool:
    """Return whether the address is global unicast and not a metadata or other blocked address."""
    return (
        address.is_global
        and not address.is_multicast
        and not address.is_reserved
        and not address.is_unspecified
        and address not in _METADATA_ADDRESSES
        and not any(address in network for network in _EXTRA_BLOCKED_NETWORKS)
    )


def list_embedded_ipv4(address: Address) -> tuple[Address, ...]:
    """Return the IPv4 addresses at which packets to this IPv6 address may end up, or ().

    Covers mapped, compatible, 6to4, Teredo (the client) and NAT64 addresses. The local-use NAT64
    prefix gives four candidates. An IPv4 address gives ().
    """
    if isinstance(address, IPv4Address):
        return ()
    if address.ipv4_mapped is not None:
        return (address.ipv4_mapped,)
    if address.sixtofour is not None:
        return (address.sixtofour,)
    if address.teredo is not None:
        return (address.teredo[1],)
    if address in _LOCAL_NAT64:
        return _list_translations(int(address))
    if address in _NAT64 or (address in _IPV4_COMPATIBLE and int(address) > 1):
        return (IPv4Address(int(address) & 0xFFFFFFFF),)
    return ()


def _list_translations(bits: int) -> tuple[IPv4Address, ...]:
    """Return the embedded IPv4 address for each RFC 6052 prefix length (48, 56, 64, 96).

    All lengths are tried because the translator's prefix length is unknown.
    """
    without_u = (bits >> 64 << 56) | (bits & ((1 << 56) - 1))  # drop the reserved bits 64 to 71
    candidates = [(without_u >> 120 - length - 32) & 0xFFFFFFFF for length in (48, 56, 64)]
    return tuple(map(IPv4Address, (*candidates, bits & 0xFFFFFFFF)))
