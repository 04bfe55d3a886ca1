"""WireGuard devices: created through rtnetlink, configured through generic netlink.

A device's socket stays in the namespace that created the device, so the device itself can be in a
namespace without other egress. Constants are from <linux/wireguard.h> and <linux/genetlink.h>.
"""

import errno
import socket
import struct
from collections.abc import Iterable
from ipaddress import IPv4Address

from msgspec import Struct

from sampan.linux import namespaces
from sampan.linux.net.generic_netlink import GENERIC_HEADER, NETLINK_GENERIC, resolve_family
from sampan.linux.net.netlink import Netlink
from sampan.linux.net.rtmessages import (
    ACK,
    NetlinkError,
    Request,
    attr,
    create_simple_link,
    nest,
    u32,
)

OVERHEAD_BYTES = 80  # over IPv6; 60 over IPv4

_SET_DEVICE = 1
_IFNAME = 2
_PRIVATE_KEY = 3
_FLAGS = 5
_LISTEN_PORT = 6
_PEERS = 8
_REPLACE_PEERS = 1
_PEER_KEY = 1
_PEER_FLAGS = 3
_PEER_ENDPOINT = 4
_PEER_ALLOWED = 9
_REMOVE = 1
_REPLACE_ALLOWED = 2
_ALLOWED_FAMILY = 1
_ALLOWED_ADDRESS = 2
_ALLOWED_LENGTH = 3


class WireGuardPeer(Struct, frozen=True):
    """A peer that is reached at `address` and `port`, and has that address in the tunnel."""

    key: bytes
    address: str
    port: int


def is_supported() -> bool:
    """Return whether a WireGuard device can be created, by trying in a temporary namespace.

    The check loads the module. Errors other than EOPNOTSUPP and EPERM are raised.
    """
    with namespaces.enter_new_netns(), Netlink() as netlink:
        try:
            netlink.execute(create("probe"))
        except NetlinkError as error:
            if error.errno in {errno.EOPNOTSUPP, errno.EPERM}:
                return False
            raise
    return True


def create(name: str, *, netns: int | None = None, mtu: int = 0) -> Request:
    """Return the request for a keyless device in `netns`; its socket stays in this namespace."""
    return create_simple_link("wireguard", name, netns=netns, mtu=mtu)


def configure(
    name: str,
    *,
    key: bytes,
    port: int,
    peers: Iterable[WireGuardPeer],
    removed_keys: Iterable[bytes] = (),
    replace_peers: bool = False,
) -> None:
    """Set a device's key and port, add or update `peers`, and remove those with `removed_keys`.

    With `replace_peers`, all existing peers are removed first. Not atomic. Raises NetlinkError.
    """
    packed_peers = [_pack_peer(peer) for peer in peers]
    packed_peers += [
        nest(0, attr(_PEER_KEY, peer_key) + u32(_PEER_FLAGS, _REMOVE)) for peer_key in removed_keys
    ]
    with Netlink(NETLINK_GENERIC) as netlink:
        family = resolve_family(netlink, "wireguard")
        body = GENERIC_HEADER.pack(_SET_DEVICE, 1, 0) + attr(_IFNAME, name.encode() + b"\0")
        settings = attr(_PRIVATE_KEY, key) + attr(_LISTEN_PORT, struct.pack("=H", port))
        settings += u32(_FLAGS, _REPLACE_PEERS) if replace_peers else b""
        netlink.execute(Request(family, ACK, body + settings))
        for peer in packed_peers:  # one message fits only a few dozen peers
            netlink.execute(Request(family, ACK, body + nest(_PEERS, peer)))


def _pack_peer(peer: WireGuardPeer) -> bytes:
    """Pack a peer with its endpoint, replacing its allowed IPs with its own address as a /32."""
    address = IPv4Address(peer.address).packed
    allowed = (
        attr(_ALLOWED_FAMILY, struct.pack("=H", socket.AF_INET))
        + attr(_ALLOWED_ADDRESS, address)
        + attr(_ALLOWED_LENGTH, b"\x20")
    )
    endpoint = struct.pack("=H", socket.AF_INET) + struct.pack(">H", peer.port) + address
    return nest(
        0,
        attr(_PEER_KEY, peer.key)
        + u32(_PEER_FLAGS, _REPLACE_ALLOWED)
        + attr(_PEER_ENDPOINT, endpoint + bytes(8))
        + nest(_PEER_ALLOWED, nest(0, allowed)),
    )
