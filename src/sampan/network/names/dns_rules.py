"""The rules in a sandbox that lead 127.0.0.11:53 to its name server's ports.

They are in a table of our own, which a container that flushes iptables leaves alone. One that may
change rules gets the same ones as dockerd makes besides, where iptables-save shows them: the start
scripts of Kubernetes nodes in containers (kind, k3d) take those and rewrite them, so that pods can
ask, too.

By plain netlink: a container may have tables that our libnftables can't read. Functions of the
networking thread, in the sandbox's namespace.
"""

import logging
import socket
import struct

from sampan.lib.log import fields
from sampan.linux import nfchains
from sampan.linux import nfmessages as nf
from sampan.linux.nfchains import Chain
from sampan.linux.xtnat import Translation, add_translations
from sampan.network.names.files import EMBEDDED_DNS

log = logging.getLogger(__name__)

Ports = tuple[int, int]  # UDP, TCP

_PORT = 53
_CHAIN = Chain("ip", "sampan_dns", "output")
_BEFORE_DNAT, _AFTER_SNAT = -100, 100  # priorities of NAT
_PROTOCOLS = (socket.IPPROTO_UDP, socket.IPPROTO_TCP)
_SERVER = socket.inet_aton(EMBEDDED_DNS)
_TO_SERVER = nf.load_payload(1, 16, 4), nf.equals(_SERVER)  # destination in the IPv4 header
_TO_PORT = nf.load_payload(2, 2, 2), nf.equals(struct.pack(">H", _PORT))  # of UDP and of TCP
_L4PROTO = 16  # NFT_META_L4PROTO
_ADDRESS_REGISTER, _PORT_REGISTER = 1, 2
# type (DNAT), family, registers of address and port
_TRANSLATE = nf.expression(
    "nat",
    nf.be32(1, 1),
    nf.be32(2, socket.AF_INET),
    nf.be32(3, _ADDRESS_REGISTER),
    nf.be32(5, _PORT_REGISTER),
)

_SHOWN = "nat"  # iptables' table
_SHOWN_CHAINS = (
    ("OUTPUT", nfchains.OUTPUT, _BEFORE_DNAT, "DOCKER_OUTPUT"),
    ("POSTROUTING", nfchains.POSTROUTING, _AFTER_SNAT, "DOCKER_POSTROUTING"),
)


def find_ports() -> Ports | None:
    """Return the UDP and TCP port that the sandbox's rules lead to; None without rules."""
    found = [
        nfchains.read_value(data)
        for rule in nfchains.list_rules(_CHAIN)
        for name, data in rule.parts
        if name == "immediate" and int.from_bytes(data[1]) == _PORT_REGISTER
    ]
    if len(found) != len(_PROTOCOLS):
        return None
    udp, tcp = (int.from_bytes(value[:2]) for value in found)
    return udp, tcp


def lead_to(ports: Ports) -> None:
    """Write the rules that lead 127.0.0.11:53 to these ports, replacing earlier ones. Raises
    OSError.
    """
    nf.commit(
        [
            nfchains.add_table(_CHAIN.family, _CHAIN.table),
            nfchains.add_base_chain(_CHAIN, nfchains.OUTPUT, kind="nat", priority=_BEFORE_DNAT),
            # instead of replacing the table: for what is really deleted the kernel lets us wait
            nfchains.flush_chain(_CHAIN),
            *(_make_redirect(*pair) for pair in zip(_PROTOCOLS, ports, strict=True)),
        ]
    )


def _make_redirect(proto: int, port: int) -> nf.Message:
    return nfchains.add_rule(
        _CHAIN,
        *_TO_SERVER,
        nf.load_meta(_L4PROTO),
        nf.equals(bytes([proto])),
        *_TO_PORT,
        nf.load_value(_ADDRESS_REGISTER, _SERVER),
        nf.load_value(_PORT_REGISTER, struct.pack(">H", port)),
        _TRANSLATE,
    )


def show(ports: Ports) -> None:
    """Add dockerd's iptables rules for the same ports, for iptables-save to show. A failure is only
    logged.
    """
    (_, _, _, there), (_, _, _, back) = _SHOWN_CHAINS
    rules = [
        rule
        for proto, port in zip(("udp", "tcp"), ports, strict=True)
        for rule in (
            Translation(there, "DNAT", proto, EMBEDDED_DNS, _PORT, EMBEDDED_DNS, port),
            Translation(back, "SNAT", proto, EMBEDDED_DNS, port, "", _PORT),
        )
    ]
    changes = [nfchains.add_table("ip", _SHOWN)]
    for name, hook, priority, target in _SHOWN_CHAINS:
        chain = Chain("ip", _SHOWN, name)
        changes += [
            nfchains.add_base_chain(chain, hook, kind="nat", priority=priority),
            nfchains.add_chain(chain.beside(target)),
            nfchains.jump(chain, target, *_TO_SERVER),
        ]
    try:
        nf.commit(changes)
        add_translations(_SHOWN, rules)
    except OSError as error:
        log.info(fields("dns.rules_not_shown", reason=error))
