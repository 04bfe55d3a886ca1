"""Build and parse rtnetlink address and route messages. Pure.

Constants are from <linux/rtnetlink.h> and <linux/if_addr.h>.
"""

import socket
import struct
from functools import lru_cache
from ipaddress import (
    IPv4Address,
    IPv4Interface,
    IPv4Network,
    IPv6Address,
    IPv6Interface,
    IPv6Network,
    ip_address,
    ip_network,
)

from msgspec import Struct

from sampan.linux.net.rtmessages import (
    ACK,
    CREATE,
    DUMP,
    EXCL,
    REPLACE,
    Request,
    attr,
    attributes,
    u32,
)

Address = IPv4Address | IPv6Address
Interface = IPv4Interface | IPv6Interface
Net = IPv4Network | IPv6Network

_NEWADDR = 20
_DELADDR = 21
_GETADDR = 22
_NEWROUTE = 24
_DELROUTE = 25
_GETROUTE = 26
_IFA_ADDRESS = 1
_IFA_LOCAL = 2
_IFA_BROADCAST = 4
_IFA_F_NODAD = 0x02
_RTA_DST = 1
_RTA_OIF = 4
_RTA_GATEWAY = 5
_RTA_TABLE = 15
_NEWRULE = 32
_TO_TABLE = 1
_FRA_PRIORITY = 6
_FRA_FWMARK = 10
_FRA_TABLE = 15
_FRA_FWMASK = 16
# Lower than the main table's rule (32766), so it is evaluated first.
_RULE_PRIORITY = 32000
_RT_TABLE_MAIN = 254
_RTPROT_BOOT = 3
_SCOPE_UNIVERSE = 0
_SCOPE_LINK = 253
_RTN_UNICAST = 1
_RTN_IN_USE = frozenset({1, 6, 7, 8})  # unicast, blackhole, unreachable, prohibit
_RT_TABLE_LOCAL = 255

# Dumps repeat the same hundreds of addresses and routes, so parse results are cached
_CACHE_SIZE = 4096

_IFADDR = struct.Struct("=BBBBI")
_RTMSG = struct.Struct("=BBBBBBBBI")


class KernelRoute(Struct, frozen=True):
    destination: Net
    gateway: Address | None
    index: int  # the interface's index


def _choose_family(version: int) -> int:
    return socket.AF_INET if version == 4 else socket.AF_INET6


def add_address(index: int, address: Interface) -> Request:
    """Return the request that adds or replaces an interface's address.

    An IPv6 address skips duplicate address detection. An IPv4 subnet larger than /31 gets a
    broadcast address.
    """
    local = address.ip.packed
    flags = _IFA_F_NODAD if address.version == 6 else 0
    body = _IFADDR.pack(
        _choose_family(address.version), address.network.prefixlen, flags, _SCOPE_UNIVERSE, index
    )
    body += attr(_IFA_LOCAL, local) + attr(_IFA_ADDRESS, local)
    if isinstance(address, IPv4Interface) and address.network.prefixlen < 31:
        body += attr(_IFA_BROADCAST, address.network.broadcast_address.packed)
    return Request(_NEWADDR, ACK | CREATE | REPLACE, body)


def delete_address(index: int, address: Interface) -> Request:
    body = _IFADDR.pack(_choose_family(address.version), address.network.prefixlen, 0, 0, index)
    return Request(_DELADDR, ACK, body + attr(_IFA_LOCAL, address.ip.packed))


def _pack_route(
    destination: Net | None, gateway: Address | None, index: int, version: int
) -> bytes:
    """Pack a unicast route of the main table; no `destination` means the default route.

    An IPv4 route without a gateway has link scope. An `index` of 0 omits the interface.
    """
    scope = _SCOPE_UNIVERSE if gateway or version == 6 else _SCOPE_LINK
    length = destination.prefixlen if destination else 0
    kind = _RT_TABLE_MAIN, _RTPROT_BOOT, scope, _RTN_UNICAST
    body = _RTMSG.pack(_choose_family(version), length, 0, 0, *kind, 0)
    if destination and length:
        body += attr(_RTA_DST, destination.network_address.packed)
    if gateway:
        body += attr(_RTA_GATEWAY, gateway.packed)
    return body + (u32(_RTA_OIF, index) if index else b"")


def replace_default_route(gateway: Address, index: int, table: int = 0) -> Request:
    """Return the request that sets the default route of `table` (0: main).

    An unspecified gateway means on-link.
    """
    next_hop = None if gateway.is_unspecified else gateway
    body = _pack_route(None, next_hop, index, gateway.version)
    if table:
        body += u32(_RTA_TABLE, table)
    return Request(_NEWROUTE, ACK | CREATE | REPLACE, body)


def add_mark_rule(mark: int, table: int) -> Request:
    """Return the request that routes IPv4 packets with `mark` by `table` (EEXIST if repeated)."""
    body = _RTMSG.pack(socket.AF_INET, 0, 0, 0, 0, 0, 0, _TO_TABLE, 0)
    body += u32(_FRA_PRIORITY, _RULE_PRIORITY) + u32(_FRA_TABLE, table)
    body += u32(_FRA_FWMARK, mark) + u32(_FRA_FWMASK, 0xFFFFFFFF)
    return Request(_NEWRULE, ACK | CREATE | EXCL, body)


def delete_default_route(version: int) -> Request:
    """Return the request that deletes the main table's default route, whatever its scope."""
    body = bytearray(_pack_route(None, None, 0, version))
    body[6] = 255  # RT_SCOPE_NOWHERE: matches any scope
    return Request(_DELROUTE, ACK, bytes(body))


def add_route(destination: Net, index: int, gateway: Address | None = None) -> Request:
    """Return the request that adds or replaces a main-table route; on-link without `gateway`."""
    body = _pack_route(destination, gateway, index, destination.version)
    return Request(_NEWROUTE, ACK | CREATE | REPLACE, body)


def get_addresses(index: int = 0, *, version: int = 0) -> Request:
    """Return the request that dumps addresses; `index` needs a socket with strict checking."""
    family = _choose_family(version) if version else socket.AF_UNSPEC
    return Request(_GETADDR, DUMP, _IFADDR.pack(family, 0, 0, 0, index))


def get_routes(version: int) -> Request:
    return Request(_GETROUTE, DUMP, _RTMSG.pack(_choose_family(version), *[0] * 8))


@lru_cache(_CACHE_SIZE)
def parse_address(body: bytes) -> tuple[int, Interface] | None:
    """Return the interface's index and the address in a message; None if it has no address."""
    family, prefix, _, _, index = _IFADDR.unpack_from(body)
    values = dict(attributes(body, _IFADDR.size))
    packed = values.get(_IFA_LOCAL) or values.get(_IFA_ADDRESS)
    if packed is None:
        return None
    text = f"{ip_address(packed)}/{prefix}"
    return index, IPv4Interface(text) if family == socket.AF_INET else IPv6Interface(text)


@lru_cache(_CACHE_SIZE)
def parse_route(body: bytes, *, any_in_use: bool = False) -> KernelRoute | None:
    """Return the route in a message; None unless it is a unicast route of the main table.

    With `any_in_use`, any route that marks addresses as used counts, including other tables (policy
    routing, VPNs) and blackhole, unreachable and prohibit routes.
    """
    family, length, _, _, table, _, _, kind, _ = _RTMSG.unpack_from(body)
    if any_in_use and (table == _RT_TABLE_LOCAL or kind not in _RTN_IN_USE):
        return None
    if not any_in_use and (table != _RT_TABLE_MAIN or kind != _RTN_UNICAST):
        return None
    values = dict(attributes(body, _RTMSG.size))
    base = values.get(_RTA_DST, b"\0" * (4 if family == socket.AF_INET else 16))
    gateway = values.get(_RTA_GATEWAY)
    return KernelRoute(
        ip_network((base, length), strict=False),
        ip_address(gateway) if gateway else None,
        struct.unpack("=I", values[_RTA_OIF])[0] if _RTA_OIF in values else 0,
    )
