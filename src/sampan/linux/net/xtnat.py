"""Build NAT rules in the format of iptables-nft: nftables rules with iptables targets.

nft(8) can list such rules but not write them, and programs in containers look for them with
iptables-save. Chains and jumps are ordinary nftables; only rules with an iptables target need this.

Message layout: <linux/netfilter/nf_tables.h>, nf_tables_compat.h, <linux/netfilter/nf_nat.h>,
<linux/netfilter/xt_tcpudp.h>. The kernel module is nft_compat; without it rules are refused.
"""

import socket
import struct
from collections.abc import Sequence

from msgspec import Struct

from sampan.linux.net import nfmessages as nf
from sampan.linux.net.rtmessages import attr, nest, pack_text

_L4PROTO = 16  # NFT_META_L4PROTO
_NETWORK_HEADER = 1
# NF_NAT_RANGE_*
_MAP_ADDRESS = 1
_MAP_PORT = 2
_ANY_PORT = 0, 0xFFFF
_ALIGNMENT_BYTES = 8  # XT_ALIGN


class NatRule(Struct, frozen=True):
    """A DNAT or SNAT rule for one address and port; an empty `new_address` keeps the address."""

    chain: str
    target: str  # "DNAT" or "SNAT"
    proto: str  # "tcp" or "udp"
    address: str
    port: int
    new_address: str
    new_port: int


def add_nat_rules(table: str, rules: Sequence[NatRule]) -> None:
    """Atomically append rules to chains of an IPv4 table in the thread's network namespace.

    Raises OSError on failure; ENOENT or EOPNOTSUPP if the nft_compat module is missing.
    """
    nf.commit([_make_rule(table, rule) for rule in rules])


def _make_rule(table: str, rule: NatRule) -> nf.NftMessage:
    """Return the message that appends a counted NAT rule.

    DNAT matches the destination address and port; SNAT matches the source.
    """
    proto = {"tcp": socket.IPPROTO_TCP, "udp": socket.IPPROTO_UDP}[rule.proto]
    packed = socket.inet_aton(rule.address)
    is_dnat = rule.target == "DNAT"
    return nf.make_rule(
        nf.FAMILIES["ip"],
        table,
        rule.chain,
        nf.load_meta(_L4PROTO),
        nf.compare_register(bytes([proto])),
        nf.load_payload(_NETWORK_HEADER, 16 if is_dnat else 12, len(packed)),
        nf.compare_register(packed),
        _pack_extension("match", rule.proto, 0, _pack_ports(rule, is_dnat=is_dnat)),
        nf.make_expression("counter"),
        _pack_extension("target", rule.target, 2 if is_dnat else 0, _pack_range(rule)),
        # NFTA_RULE_COMPAT, for the extensions.
        extra_attrs=nest(5, nf.be32(1, proto), nf.be32(2, 0)),
    )


def _pack_ports(rule: NatRule, *, is_dnat: bool) -> bytes:
    """Pack the port ranges with which struct xt_tcp and xt_udp begin: source, then destination."""
    port_range = (rule.port, rule.port)
    ranges = (*_ANY_PORT, *port_range) if is_dnat else (*port_range, *_ANY_PORT)
    return struct.pack("=4H", *ranges).ljust(12, b"\0")


def _pack_range(rule: NatRule) -> bytes:
    """Pack the new address and port into the struct that DNAT or SNAT takes."""
    flags = _MAP_PORT | (_MAP_ADDRESS if rule.new_address else 0)
    address = socket.inet_aton(rule.new_address or "0.0.0.0")
    ports = struct.pack(">HH", rule.new_port, rule.new_port)
    if rule.target == "DNAT":
        return struct.pack("=I16s16s", flags, address, address) + ports + bytes(4)
    return struct.pack("=II4s4s", 1, flags, address, address) + ports


def _pack_extension(kind: str, name: str, revision: int, settings: bytes) -> bytes:
    """Pack an iptables extension, a "match" or "target" by `kind`, as an nftables expression."""
    padded = settings + bytes(-len(settings) % _ALIGNMENT_BYTES)
    return nf.make_expression(kind, pack_text(1, name), nf.be32(2, revision), attr(3, padded))
