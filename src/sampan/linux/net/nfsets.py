"""nf_tables sets and maps keyed by address, and round-robin selection of addresses.

Builds raw netlink messages for `nfmessages.commit`, and rule expressions, for tables that share a
namespace with a container's own (see `nfmessages` for why).
"""

import struct
from collections.abc import Sequence
from typing import NamedTuple

from sampan.linux.net import nfmessages as nf
from sampan.linux.net.nfmessages import NftMessage
from sampan.linux.net.rtmessages import CREATE, attr, nest, pack_text


class AddressType(NamedTuple):
    """The key type of one IP version: its tables' family, nft(8)'s number, and its size."""

    family: int
    type: int
    size_bytes: int


IPV4 = AddressType(nf.FAMILIES["ip"], 7, 4)
IPV6 = AddressType(nf.FAMILIES["ip6"], 8, 16)

_INTEGER = 4  # as nft(8) numbers its types
_VERDICT = 0xFFFFFF00  # NFT_DATA_VERDICT
# NFT_SET_*
_ANONYMOUS = 1
_CONSTANT = 2
_MAP = 8
# user data that nft(8) needs to list the table
_HOST_ORDER = 1
_NETWORK_ORDER = 2
_VERDICT_REGISTER = 0
_GOTO = -4  # NFT_GOTO
_WORD_BYTES = 4  # of numbers and verdicts
_MAX_ELEMENTS_PER_MESSAGE = 500  # an attribute holds at most 64 KiB


def add_address_set(kind: AddressType, table: str, name: str, set_id: int) -> NftMessage:
    """Return the message that adds an address set; `set_id` identifies it in the transaction."""
    userdata = _pack_byte_orders(_NETWORK_ORDER)
    return _make_set(kind, _pack_names(table, name), set_id, (kind.type, kind.size_bytes), userdata)


def add_verdict_map(kind: AddressType, table: str, name: str, set_id: int) -> NftMessage:
    """Return the message that adds a verdict map; `set_id` identifies it in the transaction."""
    key = (kind.type, kind.size_bytes)
    data = (_VERDICT, _WORD_BYTES)
    userdata = _pack_byte_orders(_NETWORK_ORDER, 0)
    return _make_set(kind, _pack_names(table, name), set_id, key, userdata, flags=_MAP, data=data)


def add_element(
    kind: AddressType, table: str, name: str, address: bytes, goto: str = ""
) -> NftMessage:
    """Return the message that adds an address to a set, or to a map with the chain `goto`."""
    verdict = nest(2, nf.be32(1, _GOTO & 0xFFFFFFFF), pack_text(2, goto)) if goto else b""
    body = _pack_elements(table, name, [(address, verdict)])
    return NftMessage(nf.NEW_ELEMENTS, kind.family, body, CREATE)


def delete_element(kind: AddressType, table: str, name: str, address: bytes) -> NftMessage:
    return NftMessage(
        nf.DELETE_ELEMENTS, kind.family, _pack_elements(table, name, [(address, b"")])
    )


def make_lookup(name: str, *, verdict: bool = False) -> bytes:
    """Return the expression that looks up register 1 in a set, or in a map of verdicts."""
    extra_attrs = [nf.be32(3, _VERDICT_REGISTER)] if verdict else []
    return nf.make_expression("lookup", pack_text(1, name), nf.be32(2, 1), *extra_attrs)


def make_round_robin(
    kind: AddressType, table: str, addresses: Sequence[bytes], set_id: int
) -> tuple[list[NftMessage], bytes]:
    """Return the messages for an anonymous map, and the expressions that select from it.

    The expressions load the addresses into register 1, round-robin.
    """
    name = "__map%d"  # the kernel numbers them; the rule finds its map by `set_id`
    key = (_INTEGER, _WORD_BYTES)
    data = (kind.type, kind.size_bytes)
    userdata = _pack_byte_orders(_HOST_ORDER, _NETWORK_ORDER)
    flags = _ANONYMOUS | _CONSTANT | _MAP
    names = _pack_names(table, name)
    messages = [_make_set(kind, names, set_id, key, userdata, flags=flags, data=data)]
    pairs = [
        (struct.pack("=I", index), attr(1, address)) for index, address in enumerate(addresses)
    ]
    for first in range(0, len(pairs), _MAX_ELEMENTS_PER_MESSAGE):
        body = _pack_elements(
            table, name, pairs[first : first + _MAX_ELEMENTS_PER_MESSAGE]
        ) + nf.be32(4, set_id)
        messages.append(NftMessage(nf.NEW_ELEMENTS, kind.family, body, CREATE))
    index = nf.make_expression("numgen", nf.be32(1, 1), nf.be32(2, len(addresses)), nf.be32(3, 0))
    lookup_attrs = pack_text(1, name), nf.be32(2, 1), nf.be32(3, 1), nf.be32(4, set_id)
    return messages, index + nf.make_expression("lookup", *lookup_attrs)


def _make_set(
    kind: AddressType,
    names: bytes,
    set_id: int,
    key: tuple[int, int],
    userdata: bytes,
    *,
    flags: int = 0,
    data: tuple[int, int] | None = None,
) -> NftMessage:
    """Return the message that adds a set or map; `key` and `data` are pairs of type and size."""
    body = names + nf.be32(3, flags)
    body += nf.be32(4, key[0]) + nf.be32(5, key[1])
    if data:
        body += nf.be32(6, data[0]) + nf.be32(7, data[1])
    return NftMessage(
        nf.NEW_SET, kind.family, body + nf.be32(10, set_id) + attr(13, userdata), CREATE
    )


def _pack_byte_orders(*orders: int) -> bytes:
    """Return the user data that tell nft(8) the byte orders of keys and values."""
    return b"".join(
        struct.pack("=BBI", kind, _WORD_BYTES, order) for kind, order in enumerate(orders)
    )


def _pack_elements(table: str, name: str, pairs: Sequence[tuple[bytes, bytes]]) -> bytes:
    """Pack (key, value) pairs as elements of the nftables set `name`; values may be empty."""
    parts = [
        nest(1, nest(1, attr(1, key)), *([nest(2, data)] if data else [])) for key, data in pairs
    ]
    return _pack_names(table, name) + nest(3, *parts)


def _pack_names(table: str, name: str) -> bytes:
    """Pack the names of an nftables table and set as netlink attributes."""
    return pack_text(1, table) + pack_text(2, name)
