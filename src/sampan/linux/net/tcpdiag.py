"""Inspect and abort the TCP connections of this network namespace.

A connection whose peer disappeared silently persists while the kernel retransmits, for about 15
minutes. `TcpConnection.retransmissions` identifies such connections. `abort` closes one
immediately: its owner's next call fails with ECONNABORTED.

Messages: <linux/inet_diag.h>, <linux/sock_diag.h>; sock_diag(7).
"""

import errno
import socket
import struct
from ipaddress import IPv4Address, IPv6Address, ip_address

from msgspec import Struct

from sampan.linux.net.netlink import Netlink
from sampan.linux.net.rtmessages import ACK, DUMP, NetlinkError, Request, attributes

_NETLINK_SOCK_DIAG = 4
_BY_FAMILY = 20
_DESTROY = 21
_ESTABLISHED = 1
_LISTEN = 10
# SYN_RECV, FIN_WAIT1, CLOSE_WAIT, LAST_ACK.
_TRANSITIONAL_STATES = sum(1 << state for state in (3, 4, 8, 9))
_RETRANSMISSION = 1  # idiag_timer of the retransmission timer
_ANY_STATE = 0xFFFFFFFF
_REQUEST = struct.Struct("=BBBxI")  # family, protocol, extensions, states; a socket's id follows
_ID_BYTES = 48
_PORTS = struct.Struct(">HH")
_HEADER = struct.Struct("=BBBB")  # family, state, timer, retransmissions; a socket's id follows
_MESSAGE_BYTES = 72  # struct inet_diag_msg
_INFO = 2  # INET_DIAG_INFO, also the bit that asks for it
_OWNER = struct.Struct("=64xII")  # uid and inode in struct inet_diag_msg
_V6_ONLY = 11  # INET_DIAG_SKV6ONLY
# struct tcp_info: ms since the last send and receive; bytes acknowledged, received and unsent.
_TRAFFIC = struct.Struct("=44xI4xI64xQQ8xI")


class TcpConnection(Struct, frozen=True):
    """A TCP connection. `retransmissions` counts those of its oldest unacknowledged data.

    `send_idle_s` is the time since this end last sent data; 0 if it has unsent data or has received
    data since. `idle_s` is the time since data was last sent or received.
    """

    local_port: int
    remote: IPv4Address | IPv6Address
    remote_port: int
    retransmissions: int
    family: int
    id: bytes
    send_idle_s: float = 0.0
    sent_bytes: int = 0
    received_bytes: int = 0
    idle_s: float = 0.0
    is_response_due: bool = False  # the other end was the last to send
    is_order_unknown: bool = False  # both ends last sent in the same tick of the kernel's clock

    def has_exchanged_data_since(self, earlier: "TcpConnection") -> bool:
        """Return whether data was both sent and received since the `earlier` snapshot."""
        return self.sent_bytes > earlier.sent_bytes and self.received_bytes > earlier.received_bytes


class TcpListener(Struct, frozen=True):
    """A listening socket. `is_v6_only` is false for an IPv6 socket that takes IPv4 too."""

    address: IPv4Address | IPv6Address
    port: int
    is_v6_only: bool
    uid: int
    inode: int


def list_established(
    *, local_port: int = 0, remote_port: int = 0, include_transitional: bool = False
) -> list[TcpConnection]:
    """Return the established connections with these ports (0: any). Raises NetlinkError.

    `include_transitional` adds connections in a handshake, and half-closed ones that may still
    send.
    """
    states = 1 << _ESTABLISHED | _TRANSITIONAL_STATES * include_transitional
    return list(map(_parse_connection, _dump(states, local_port, remote_port)))


def list_listeners(port: int = 0) -> list[TcpListener]:
    """Return the sockets that listen on a port (0: any). Raises NetlinkError."""
    return list(map(_parse_listener, _dump(1 << _LISTEN, port, 0)))


def _dump(states: int, local_port: int, remote_port: int) -> list[bytes]:
    """Return the sock_diag messages, with `tcp_info`, of the matching IPv4 and IPv6 TCP sockets.

    `states` is a bit mask; a port of 0 matches any.
    """
    id_ = _PORTS.pack(local_port, remote_port).ljust(_ID_BYTES, b"\0")
    bodies: list[bytes] = []
    with Netlink(_NETLINK_SOCK_DIAG) as netlink:
        for family in (socket.AF_INET, socket.AF_INET6):
            request = _REQUEST.pack(family, socket.IPPROTO_TCP, _INFO, states) + id_
            bodies += netlink.query(Request(_BY_FAMILY, DUMP, request))
    return bodies


def abort(connection: TcpConnection) -> None:
    """Reset a connection if it still exists. Raises NetlinkError (EOPNOTSUPP: old kernel)."""
    request = _REQUEST.pack(connection.family, socket.IPPROTO_TCP, 0, _ANY_STATE)
    with Netlink(_NETLINK_SOCK_DIAG) as netlink:
        try:
            netlink.execute(Request(_DESTROY, ACK, request + connection.id))
        except NetlinkError as error:
            if error.errno != errno.ENOENT:
                raise


def _parse_connection(body: bytes) -> TcpConnection:
    """Parse a sock_diag message; an IPv4-mapped remote address becomes an IPv4 address."""
    family, _, timer, retransmissions = _HEADER.unpack_from(body)
    id_ = body[_HEADER.size : _HEADER.size + _ID_BYTES]
    local_port, remote_port = _PORTS.unpack_from(id_)
    remote = ip_address(id_[20 : 24 if family == socket.AF_INET else 36])
    info = dict(attributes(body, _MESSAGE_BYTES)).get(_INFO, b"").ljust(_TRAFFIC.size, b"\0")
    sent_ms, received_ms, sent_bytes, received_bytes, unsent_bytes = _TRAFFIC.unpack_from(info)
    # Both times count from the handshake, in the kernel's ticks: a quick first request equals it.
    is_response_due = received_ms < sent_ms or (received_bytes > 0 and sent_bytes == 0)
    return TcpConnection(
        local_port=local_port,
        remote=getattr(remote, "ipv4_mapped", None) or remote,
        remote_port=remote_port,
        retransmissions=retransmissions if timer == _RETRANSMISSION else 0,
        family=family,
        id=id_,
        send_idle_s=0.0 if unsent_bytes or is_response_due else sent_ms / 1000,
        sent_bytes=sent_bytes,
        received_bytes=received_bytes,
        idle_s=min(sent_ms, received_ms) / 1000,
        is_response_due=is_response_due and not unsent_bytes,
        is_order_unknown=received_ms == sent_ms,
    )


def _parse_listener(body: bytes) -> TcpListener:
    id_ = body[_HEADER.size : _HEADER.size + _ID_BYTES]
    uid, inode = _OWNER.unpack_from(body)
    v6_only = dict(attributes(body, _MESSAGE_BYTES)).get(_V6_ONLY, b"")
    return TcpListener(
        address=ip_address(id_[4 : 8 if body[0] == socket.AF_INET else 20]),
        port=_PORTS.unpack_from(id_)[0],
        is_v6_only=any(v6_only),
        uid=uid,
        inode=inode,
    )
