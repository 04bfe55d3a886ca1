"""The nftables table that enforces an allowlist in a sandbox. Pure.

    table inet sampan_egress
      output          policy drop; accepts replies, loopback and the resolver's own queries
      peers           accepts the other containers of user-defined networks
      hosts4, ports4  addresses, and address-port pairs, that listed names have resolved to; also 6
      host            with `public`: denies the host's own public subnets
      allowed, denied log each destination once a minute, then accept or reject

libnftables writes the table into the new, empty namespace. Later changes are netlink messages (see
`nfmessages` for why). The sets of addresses have no size, which the kernel would preallocate.
"""

import socket
import struct
from collections.abc import Iterable, Iterator
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network

from sampan.linux.net import nfchains, nfsets
from sampan.linux.net import nfmessages as nf
from sampan.linux.net.nfchains import Chain
from sampan.linux.net.nfmessages import NftMessage
from sampan.linux.net.rtmessages import attr, nest, pack_text
from sampan.network.model import GATEWAY_NETWORK, LocalNetwork
from sampan.wire.extensions.egress import ALLOWED, BLOCKED, UNLISTED, Allowlist, Subnet

Address = IPv4Address | IPv6Address

TABLE = "sampan_egress"
OUTPUT = Chain("inet", TABLE, "output")
PEERS = OUTPUT.sibling("peers")
HOST = OUTPUT.sibling("host")
LOG_GROUP = 1
LOG_INTERVAL_S = 60
RESOLVER_MARK = 0x53DE  # setting a mark needs NET_ADMIN or NET_RAW

# Private, shared, link-local, multicast and reserved ranges, and Azure's metadata service.
_NOT_PUBLIC_V4 = (
    *("0.0.0.0/8", "10.0.0.0/8", "100.64.0.0/10", "127.0.0.0/8", "168.63.129.16/32"),
    *("169.254.0.0/16", "172.16.0.0/12", "192.0.0.0/24", "192.168.0.0/16", "198.18.0.0/15"),
    "224.0.0.0/3",
)
_PUBLIC_V6 = ("2000::/3", "64:ff9b::/96")  # global unicast, and NAT64
_NOT_PUBLIC_SUBNETS_V4 = tuple(map(ip_network, _NOT_PUBLIC_V4))
_PUBLIC_SUBNETS_V6 = tuple(map(ip_network, _PUBLIC_V6))
_FAMILY_NAMES = {4: "ip", 6: "ip6"}
_HAS_PORTS = "meta l4proto @ported"
_INET = nfsets.IPV4._replace(family=nf.FAMILIES["inet"])
_NFPROTO = 15  # NFT_META_NFPROTO
_ACCEPT = 1
_GOTO = -4
# NFT_CMP_*
_NOT_EQUAL = 1
_AT_MOST = 3
_AT_LEAST = 5


def is_public(address: Address) -> bool:
    if address.version == 6:
        return any(address in subnet for subnet in _PUBLIC_SUBNETS_V6)
    return not any(address in subnet for subnet in _NOT_PUBLIC_SUBNETS_V4)


def render_table(allowlist: Allowlist) -> str:
    """Return the commands that create the table."""
    lines = ["set ported { type inet_proto; elements = { 6, 17 }; }"]
    for version in _FAMILY_NAMES:
        pair = f"type ipv{version}_addr . inet_service;"
        recent = f"{pair} flags dynamic, timeout; size 512; timeout {LOG_INTERVAL_S}s;"
        lines += [
            f"set hosts{version} {{ type ipv{version}_addr; }}",
            f"set ports{version} {{ {pair} }}",
            f"set allowed{version} {{ {recent} }}",
            f"set denied{version} {{ {recent} }}",
        ]
    denied = [*_list_log_rules("denied", BLOCKED), "meta l4proto 6 reject with tcp reset", "reject"]
    if allowlist.is_audit:
        denied = [*_list_log_rules("denied", UNLISTED), "accept"]
    chains = {
        "peers": [],
        "host": [],
        "allowed": [*_list_log_rules("allowed", ALLOWED), "accept"],
        "denied": denied,
        "output": list(_list_output_rules(allowlist)),
    }
    for name, rules in chains.items():
        lines += [f"chain {name} {{", *rules, "}"]
    return "\n".join([f"table inet {TABLE} {{", *lines, "}"])


def _list_output_rules(allowlist: Allowlist) -> Iterator[str]:
    yield "type filter hook output priority 0; policy drop;"
    # Without raw sockets, only a SYN can open a TCP connection, whatever conntrack remembers.
    yield "tcp flags & (syn | ack) != syn accept"
    yield "ct state established,related accept"
    yield 'oifname "lo" accept'
    # The kernel's own multicast reports (IGMP, MLD) and neighbor discovery.
    yield "meta l4proto 2 accept"
    yield "icmpv6 type 130-143 accept"
    yield f"meta mark {RESOLVER_MARK} th dport 53 accept"
    yield "jump peers"
    for version, family in _FAMILY_NAMES.items():
        yield f"{family} daddr @hosts{version} goto allowed"
        yield f"{_HAS_PORTS} {family} daddr . th dport @ports{version} goto allowed"
    for entry in allowlist.entries:
        if entry.subnet is not None:
            port = f"{_HAS_PORTS} th dport {entry.port}" if entry.port else ""
            yield f"{_FAMILY_NAMES[entry.subnet.version]} daddr {entry.subnet} {port} goto allowed"
    if allowlist.is_public:
        yield "jump host"
        yield f"ip daddr != {{ {', '.join(_NOT_PUBLIC_V4)} }} goto allowed"
        yield f"ip6 daddr {{ {', '.join(_PUBLIC_V6)} }} goto allowed"
    yield "goto denied"


def _list_log_rules(recent: str, status: str) -> Iterator[str]:
    """Yield the rules that log a packet. They have no verdict, because a full set ends a rule."""
    log = f'log prefix "{status}" group {LOG_GROUP}'
    for version, family in _FAMILY_NAMES.items():
        key = f"{family} daddr . th dport"
        yield f"{_HAS_PORTS} {key} != @{recent}{version} add @{recent}{version} {{ {key} }} {log}"
    yield f"meta l4proto != @ported limit rate 2/second {log}"


def read_destination(packet: bytes) -> tuple[Address, int]:
    """Return a logged packet's destination, with port 0 unless it is TCP or UDP."""
    if packet[0] >> 4 == 4:
        address = packet[16:20]
        protocol = packet[9]
        transport = packet[(packet[0] & 0x0F) * 4 :]
    else:
        address = packet[24:40]
        protocol = packet[6]
        transport = packet[40:]
    has_port = protocol in {socket.IPPROTO_TCP, socket.IPPROTO_UDP}
    return ip_address(address), int.from_bytes(transport[2:4]) if has_port else 0


def allow_address(address: Address, port: int) -> NftMessage:
    """Return the message that opens one port of an address, or with port 0 all its traffic."""
    if not port:
        return nfsets.add_element(_INET, TABLE, f"hosts{address.version}", address.packed)
    key = address.packed + struct.pack(">Hxx", port)
    return nfsets.add_element(_INET, TABLE, f"ports{address.version}", key)


def flush_addresses() -> list[NftMessage]:
    """Return the messages that close everything that `allow_address` has opened."""
    return [
        NftMessage(nf.DELETE_ELEMENTS, _INET.family, pack_text(1, TABLE) + pack_text(2, name))
        for name in ("hosts4", "hosts6", "ports4", "ports6")
    ]


def list_peer_rules(networks: Iterable[LocalNetwork]) -> Iterator[NftMessage]:
    """Yield a rule for each subnet that has only containers, apart from its gateway.

    A macvlan network, or a bridge that the administrator has created, may be the LAN itself.
    """
    for network in networks:
        is_shared = network.ingress or network.name == GATEWAY_NETWORK
        if not network.user_defined or is_shared or network.has_parent or network.adopted:
            continue
        for pool in network.enabled_pools:
            subnet = ip_network(pool.subnet)
            reserved = map(ip_address, filter(None, [pool.gateway, *pool.aux.values()]))
            excluded = [subnet.network_address, subnet.broadcast_address, *reserved]
            exclusions = [_compare(_NOT_EQUAL, address) for address in excluded]
            verdict = nf.make_verdict(_ACCEPT)
            yield nfchains.add_rule(PEERS, *_match_subnet(subnet), *exclusions, verdict)


def list_host_rules(subnets: Iterable[Subnet]) -> Iterator[NftMessage]:
    """Yield the rules that keep the host's subnets out of `public`."""
    for subnet in subnets:
        if is_public(subnet.network_address):
            yield nfchains.add_rule(HOST, *_match_subnet(subnet), nf.make_verdict(_GOTO, "denied"))


def _match_subnet(subnet: Subnet) -> list[bytes]:
    """Return the expressions that match a destination, which they leave in register 1."""
    return [
        nf.load_meta(_NFPROTO),
        nf.compare_register(bytes([nf.FAMILIES[_FAMILY_NAMES[subnet.version]]])),
        nf.load_payload(1, 16, 4) if subnet.version == 4 else nf.load_payload(1, 24, 16),
        _compare(_AT_LEAST, subnet.network_address),
        _compare(_AT_MOST, subnet.broadcast_address),
    ]


def _compare(operator: int, address: Address) -> bytes:
    value = nest(3, attr(1, address.packed))
    return nf.make_expression("cmp", nf.be32(1, 1), nf.be32(2, operator), value)
