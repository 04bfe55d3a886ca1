"""Build, commit, query and parse nf_tables netlink messages.

Used where libnftables is unsafe: it reads the sets of every table before most commands, and may
crash on a table written by a newer version (1.0 does on those of 1.1).

Message layout: <linux/netfilter/nf_tables.h> and nfnetlink.h.
"""

import errno
import os
import socket
import struct
from collections.abc import Sequence
from functools import lru_cache
from typing import NamedTuple

from sampan.linux.net.netlink import Netlink
from sampan.linux.net.rtmessages import (
    ACK,
    CREATE,
    DUMP,
    ERROR,
    NetlinkError,
    Request,
    attr,
    attributes,
    nest,
    pack_text,
    split_messages,
)

NETFILTER = 12  # NETLINK_NETFILTER
SUBSYSTEM = 10  # NFNL_SUBSYS_NFTABLES
# NFT_MSG_*
NEW_TABLE = 0
GET_TABLE = 1
DELETE_TABLE = 2
NEW_CHAIN = 3
GET_CHAIN = 4
DELETE_CHAIN = 5
NEW_RULE = 6
GET_RULE = 7
DELETE_RULE = 8
NEW_SET = 9
NEW_ELEMENTS = 12
DELETE_ELEMENTS = 14
NEW_OBJECT = 18
APPEND = 0x800  # NLM_F_APPEND
FAMILIES = {"inet": 1, "ip": 2, "arp": 3, "netdev": 5, "bridge": 7, "ip6": 10}  # NFPROTO_*
NFGENMSG_BYTES = 4  # struct nfgenmsg

_BATCH_BEGIN = 0x10
_BATCH_END = 0x11
_BATCH_BODY = struct.pack(">BBH", 0, 0, SUBSYSTEM)
_SOL_NETLINK = 270
_ADD_MEMBERSHIP = 1
_GROUP_NFTABLES = 7  # NFNLGRP_NFTABLES
_EVENT_BUFFER_BYTES = 64 << 20  # a limit, not an allocation: fits some 100,000 elements
_FORCE_OPTIONS = {socket.SO_SNDBUF: 32, socket.SO_RCVBUF: 33}  # SO_SNDBUFFORCE, SO_RCVBUFFORCE
_BUFFER_BYTES = 1 << 20
_RECEIVE_TIMEOUT_S = 30  # the kernel may still be cleaning up an earlier transaction


class NftMessage(NamedTuple):
    """One change; `family` is a number of FAMILIES."""

    kind: int
    family: int
    body: bytes
    flags: int = 0


def commit(changes: Sequence[NftMessage], channel: socket.socket | None = None) -> None:
    """Apply the changes as one transaction. Raises NetlinkError.

    Does nothing without changes. Uses `channel` if given, or else the thread's network namespace.
    After a failure, `channel` can't be reused.
    """
    if not changes:
        return
    parts = [Request(_BATCH_BEGIN, 0, _BATCH_BODY).pack(0)]
    for number, change in enumerate(changes, start=1):
        parts.append(_make_request(change, ACK if number == len(changes) else 0).pack(number))
    parts.append(Request(_BATCH_END, 0, _BATCH_BODY).pack(0))
    batch = b"".join(parts)
    if channel is not None:
        _set_buffer_size(channel, socket.SO_SNDBUF, max(len(batch) * 2, _BUFFER_BYTES))
        _send_batch(channel, batch, len(changes))
        return
    with open_channel(max(len(batch) * 2, _BUFFER_BYTES)) as temporary:
        _send_batch(temporary, batch, len(changes))


def _send_batch(channel: socket.socket, batch: bytes, last_sequence: int) -> None:
    """Send a batch and wait until the change numbered `last_sequence` is acknowledged.

    Raises NetlinkError at the first rejected change.
    """
    channel.send(batch)
    while True:
        for kind, _, sequence, body in split_messages(channel.recv(_BUFFER_BYTES)):
            if kind != ERROR:
                continue
            code = -struct.unpack_from("=i", body)[0]
            if code:
                raise NetlinkError(code, os.strerror(code))
            if sequence == last_sequence:
                return


def dump(kind: int, family: int = 0, body: bytes = b"") -> list[tuple[int, bytes]]:
    """Return the family and packed attributes of each object of a kind; [] on ENOENT."""
    request = _make_request(NftMessage(kind, family, body), DUMP)
    try:
        with Netlink(NETFILTER) as netlink:
            return [(data[0], data[NFGENMSG_BYTES:]) for data in netlink.query(request)]
    except NetlinkError as error:
        if error.errno == errno.ENOENT:
            return []
        raise


def _set_buffer_size(channel: socket.socket, buffer: int, size_bytes: int) -> None:
    """Set a buffer's size; in a user namespace only up to net.core.wmem_max or rmem_max."""
    try:
        channel.setsockopt(socket.SOL_SOCKET, _FORCE_OPTIONS[buffer], size_bytes)
    except PermissionError:
        channel.setsockopt(socket.SOL_SOCKET, buffer, size_bytes)


def open_channel(buffer_bytes: int) -> socket.socket:
    """Open a netfilter netlink socket with buffers of this size and a receive timeout."""
    sock = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC, NETFILTER)
    _set_buffer_size(sock, socket.SO_SNDBUF, buffer_bytes)
    _set_buffer_size(sock, socket.SO_RCVBUF, buffer_bytes)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack("ll", _RECEIVE_TIMEOUT_S, 0))
    sock.bind((0, 0))
    return sock


def subscribe() -> socket.socket:
    """Return a non-blocking socket that is notified of changes in the thread's network namespace.

    A transaction's notifications arrive all at once, so a small buffer would always lose some.
    """
    sock = open_channel(_EVENT_BUFFER_BYTES)
    sock.setsockopt(_SOL_NETLINK, _ADD_MEMBERSHIP, _GROUP_NFTABLES)
    sock.setblocking(False)
    return sock


def _make_request(message: NftMessage, flags: int) -> Request:
    """Wrap a message in a netlink request, adding `flags` to the message's own."""
    body = struct.pack(">BBH", message.family, 0, 0) + message.body
    return Request(SUBSYSTEM << 8 | message.kind, message.flags | flags, body)


# --- attributes, and the parts of rules -----------------------------------------------------------


def be32(kind: int, value: int) -> bytes:
    """Pack an attribute with a 32-bit number in network byte order."""
    return attr(kind, struct.pack(">I", value))


def read_text(attribute_map: dict[int, bytes], kind: int) -> str:
    """Return the netlink attribute `kind` as text, or "" if it is missing."""
    return attribute_map.get(kind, b"").rstrip(b"\0").decode(errors="replace")


def make_expression(name: str, *data: bytes) -> bytes:
    """Pack one expression of an nftables rule from its name and attributes."""
    return nest(1, pack_text(1, name), nest(2, *data))


_cached = lru_cache(256)  # the rules of all containers share the same expressions


@_cached
def compare_register(value: bytes) -> bytes:
    """Return the expression that ends a rule unless register 1 holds `value`."""
    return make_expression("cmp", be32(1, 1), be32(2, 0), nest(3, attr(1, value)))


@_cached
def load_meta(key: int) -> bytes:
    """Return the expression that loads a packet's meta value (NFT_META_*) into register 1."""
    return make_expression("meta", be32(2, key), be32(1, 1))


@_cached
def load_payload(header: int, offset: int, length: int) -> bytes:
    """Return the expression that loads bytes of a packet's header into register 1."""
    location = be32(2, header), be32(3, offset), be32(4, length)
    return make_expression("payload", be32(1, 1), *location)


@_cached
def load_value(register: int, value: bytes) -> bytes:
    """Return the expression that loads a constant into a register."""
    return make_expression("immediate", be32(1, register), nest(2, attr(1, value)))


def make_verdict(verdict: int, chain: str = "") -> bytes:
    """Return the expression for a verdict (NF_* or NFT_*); `chain` is the target of a jump."""
    attrs = [be32(1, verdict & 0xFFFFFFFF), *([pack_text(2, chain)] if chain else [])]
    return make_expression("immediate", be32(1, 0), nest(2, nest(2, *attrs)))


def read_expressions(data: bytes) -> list[tuple[str, dict[int, bytes]]]:
    """Return name and attributes of each expression of a rule."""
    expressions = []
    for _, part in attributes(data):
        entry = dict(attributes(part))
        expressions.append((read_text(entry, 1), dict(attributes(entry.get(2, b"")))))
    return expressions


def make_rule(
    family: int,
    table: str,
    chain: str,
    *expressions: bytes,
    before: int = 0,
    extra_attrs: bytes = b"",
) -> NftMessage:
    """Return the message that appends a rule, or inserts it before the handle `before`."""
    position = attr(6, struct.pack(">Q", before)) if before else b""
    body = (
        pack_text(1, table) + pack_text(2, chain) + nest(4, *expressions) + position + extra_attrs
    )
    return NftMessage(NEW_RULE, family, body, CREATE | (0 if before else APPEND))
