"""The sockets of a sandbox's DNS server, and the rules that redirect 127.0.0.11:53 to them.

The rules are in our own table, which an iptables flush doesn't affect. A container that may change
rules also gets dockerd's rules, visible to iptables-save: the entrypoints of containerized
Kubernetes nodes (kind, k3d) rewrite those so that pods can use the server.

Uses raw netlink, because a container may have tables that our libnftables can't read. Runs on the
networking thread, in the sandbox's namespace.

The server's sockets have high ports, so that a container can bind port 53 itself. A container may
have rewritten the rules, so after a restart of the daemon the sockets reuse their previous ports.
"""

import errno
import logging
import socket
import struct
from contextlib import ExitStack
from pathlib import Path

from sampan.lib.log import fields
from sampan.linux import namespaces
from sampan.linux.net import nfchains
from sampan.linux.net import nfmessages as nf
from sampan.linux.net.nfchains import Chain
from sampan.linux.net.xtnat import NatRule, add_nat_rules
from sampan.network.dns.files import EMBEDDED_DNS

log = logging.getLogger(__name__)

DnsPorts = tuple[int, int]  # UDP, TCP

_PORT = 53
_CHAIN = Chain("ip", "sampan_dns", "output")
_DNAT_PRIORITY = -100
_SNAT_PRIORITY = 100
_PROTOCOLS = (socket.IPPROTO_UDP, socket.IPPROTO_TCP)
_SERVER = socket.inet_aton(EMBEDDED_DNS)
_MATCH_SERVER = nf.load_payload(1, 16, 4), nf.compare_register(_SERVER)  # in the IPv4 header
_MATCH_PORT = nf.load_payload(2, 2, 2), nf.compare_register(struct.pack(">H", _PORT))  # UDP and TCP
_L4PROTO = 16  # NFT_META_L4PROTO
_ADDRESS_REGISTER = 1
_PORT_REGISTER = 2
# type (DNAT), family, registers of address and port
_DNAT_EXPRESSION = nf.make_expression(
    "nat",
    nf.be32(1, 1),
    nf.be32(2, socket.AF_INET),
    nf.be32(3, _ADDRESS_REGISTER),
    nf.be32(5, _PORT_REGISTER),
)

_IPTABLES_TABLE = "nat"  # iptables' table
_IPTABLES_CHAINS = (
    ("OUTPUT", nfchains.OUTPUT, _DNAT_PRIORITY, "DOCKER_OUTPUT"),
    ("POSTROUTING", nfchains.POSTROUTING, _SNAT_PRIORITY, "DOCKER_POSTROUTING"),
)


def find_ports() -> DnsPorts | None:
    """Return the UDP and TCP ports that the sandbox's rules redirect to; None without rules."""
    ports = [
        nfchains.read_value(data)
        for rule in nfchains.list_rules(_CHAIN)
        for name, data in rule.expressions
        if name == "immediate" and int.from_bytes(data[1]) == _PORT_REGISTER
    ]
    if len(ports) != len(_PROTOCOLS):
        return None
    udp, tcp = (int.from_bytes(value[:2]) for value in ports)
    return udp, tcp


def redirect_to(ports: DnsPorts) -> None:
    """Replace the rules that redirect 127.0.0.11:53 to these ports. Raises OSError."""
    nf.commit(
        [
            nfchains.add_table(_CHAIN.family, _CHAIN.table),
            nfchains.add_base_chain(_CHAIN, nfchains.OUTPUT, kind="nat", priority=_DNAT_PRIORITY),
            # flush instead of replacing the table: the kernel blocks on an actual deletion
            nfchains.flush_chain(_CHAIN),
            *(_make_redirect(*pair) for pair in zip(_PROTOCOLS, ports, strict=True)),
        ]
    )


def _make_redirect(proto: int, port: int) -> nf.NftMessage:
    """Build the nftables rule that redirects 127.0.0.11:53 to `port` for the IP protocol."""
    return nfchains.add_rule(
        _CHAIN,
        *_MATCH_SERVER,
        nf.load_meta(_L4PROTO),
        nf.compare_register(bytes([proto])),
        *_MATCH_PORT,
        nf.load_value(_ADDRESS_REGISTER, _SERVER),
        nf.load_value(_PORT_REGISTER, struct.pack(">H", port)),
        _DNAT_EXPRESSION,
    )


def add_iptables_rules(ports: DnsPorts) -> None:
    """Add dockerd's rules for the same ports, for iptables-save to show; log a failure."""
    (_, _, _, dnat_chain), (_, _, _, snat_chain) = _IPTABLES_CHAINS
    rules = [
        rule
        for proto, port in zip(("udp", "tcp"), ports, strict=True)
        for rule in (
            NatRule(dnat_chain, "DNAT", proto, EMBEDDED_DNS, _PORT, EMBEDDED_DNS, port),
            NatRule(snat_chain, "SNAT", proto, EMBEDDED_DNS, port, "", _PORT),
        )
    ]
    changes = [nfchains.add_table("ip", _IPTABLES_TABLE)]
    for name, hook, priority, target in _IPTABLES_CHAINS:
        chain = Chain("ip", _IPTABLES_TABLE, name)
        changes += [
            nfchains.add_base_chain(chain, hook, kind="nat", priority=priority),
            nfchains.add_chain(chain.sibling(target)),
            nfchains.jump(chain, target, *_MATCH_SERVER),
        ]
    try:
        nf.commit(changes)
        add_nat_rules(_IPTABLES_TABLE, rules)
    except OSError as error:
        log.info(fields("dns.rules_not_shown", reason=error))


def open_name_server(
    path: Path, *, visible: bool = False, restored: bool = False
) -> tuple[socket.socket, socket.socket]:
    """Open UDP and TCP sockets in the sandbox, and redirect 127.0.0.11:53 to them.

    With `visible`, also add rules that iptables-save shows. With `restored`, reuse the previous
    daemon's ports and rules where possible.
    """
    with namespaces.enter_netns_at(path), ExitStack() as undo:
        previous = find_ports() if restored else None
        udp = undo.enter_context(_bind(socket.SOCK_DGRAM, previous[0] if previous else 0))
        tcp = undo.enter_context(_bind(socket.SOCK_STREAM, previous[1] if previous else 0))
        ports = udp.getsockname()[1], tcp.getsockname()[1]
        if ports != previous:
            redirect_to(ports)
        if visible and previous is None:
            add_iptables_rules(ports)
        undo.pop_all()
    return udp, tcp


def _bind(kind: socket.SocketKind, port: int) -> socket.socket:
    """Return a non-blocking socket at 127.0.0.11, bound to `port` if that is free, else to any.

    A monitor may hold the previous daemon's UDP socket; the socket that was bound last gets the
    packets.
    """
    sock = socket.socket(socket.AF_INET, kind | socket.SOCK_NONBLOCK)
    try:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, bool(port))
        sock.bind((EMBEDDED_DNS, port))
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, True)
    except OSError as error:
        sock.close()
        if not port or error.errno != errno.EADDRINUSE:
            raise
        return _bind(kind, 0)
    return sock
