"""Receive the packets that nftables rules log to a group (NFLOG).

Message layout: <linux/netfilter/nfnetlink_log.h>.
"""

import errno
import socket
import struct
from collections.abc import Iterator

from sampan.linux.net import nfmessages as nf
from sampan.linux.net.rtmessages import (
    ACK,
    Request,
    attr,
    attributes,
    parse_failure,
    split_messages,
)

_PACKET = 4 << 8  # NFNL_SUBSYS_ULOG, NFULNL_MSG_PACKET
_CONFIG = _PACKET | 1
# NFULA_CFG_*
_BIND = attr(1, b"\x01")
_COPY_HEADERS = attr(2, struct.pack(">IBx", 64, 2))
_SEND_AT_ONCE = nf.be32(5, 1)
# NFULA_*
_PAYLOAD = 9
_PREFIX = 10
_BUFFER_BYTES = 1 << 20
_MESSAGE_BYTES = 1 << 13


def subscribe(group: int) -> socket.socket:
    """Return a non-blocking socket for a group in the thread's namespace. Raises OSError."""
    body = struct.pack(">BBH", 0, 0, group) + _BIND + _COPY_HEADERS + _SEND_AT_ONCE
    channel = nf.open_channel(_BUFFER_BYTES)
    try:
        channel.send(Request(_CONFIG, ACK, body).pack(1))
        for kind, _, _, reply in split_messages(channel.recv(_MESSAGE_BYTES)):
            if kind != _PACKET and (failure := parse_failure(reply)):
                raise failure  # noqa: TRY301 - closed below
    except BaseException:
        channel.close()
        raise
    channel.setblocking(False)
    return channel


def read_packets(channel: socket.socket) -> Iterator[tuple[str, bytes]]:
    """Yield the rule's prefix and the first 64 bytes of each waiting packet."""
    while True:
        try:
            data = channel.recv(_MESSAGE_BYTES)
        except BlockingIOError:
            return
        except OSError as error:
            if error.errno != errno.ENOBUFS:  # some packets were not logged
                raise
            continue
        for kind, _, _, body in split_messages(data):
            if kind == _PACKET:
                fields = dict(attributes(body[nf.NFGENMSG_BYTES :]))
                yield nf.read_text(fields, _PREFIX), fields[_PAYLOAD]
