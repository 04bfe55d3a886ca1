"""Find the published ports that bypass the host's active firewall.

Queries the kernel rather than a daemon, so `sampan setup` and `sampan status` agree. Individual
firewall rules aren't evaluated, because none of them applies to these ports.
"""

import socket
from collections.abc import Iterator
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path

from sampan.linux.net import nfchains
from sampan.linux.net import nfmessages as nf
from sampan.linux.net.nfchains import Chain
from sampan.linux.net.rtmessages import attributes, pack_text
from sampan.network.ports.admission import ADMISSION_SETS, ADMIT_CHAIN
from sampan.network.ports.foreign_chains import Chains, is_default_drop
from sampan.network.ports.forward_order import OUR_PREFIX, USER_CHAIN

EXPOSURE_HINT = (
    'publish on 127.0.0.1, or put "publish-mode": "firewall" into daemon.json and restart'
)

_INPUT = 1  # NF_INET_LOCAL_IN
_GET_ELEMENTS = 13  # NFT_MSG_GETSETELEM
_PROTOCOLS = {socket.IPPROTO_TCP: "tcp", socket.IPPROTO_UDP: "udp", socket.IPPROTO_SCTP: "sctp"}
_UFW_SETTINGS = Path("/etc/ufw/ufw.conf")
_MAX_LISTED_PORTS = 10


def describe_exposure(table: str = "") -> str:
    """Return a sentence on the ports that are open in spite of a firewall, or "" if there are none.

    Lists at most `_MAX_LISTED_PORTS` and counts the rest; mentions DOCKER-USER if it has rules.
    Engines in firewall mode are skipped. `table` selects one engine; by default all engines are
    checked. Blocks, and needs root.
    """
    chains = nfchains.list_chains()
    bypassing = [
        chain
        for chain in chains
        if chain.name == "publish" and chain.sibling(ADMIT_CHAIN) not in chains
        if (chain.table == table if table else chain.table.startswith(OUR_PREFIX))
    ]
    ports = sorted({port for chain in bypassing for port in _list_public_ports(chain)})
    if not ports or not (firewall := _detect_firewall(chains)):
        return ""
    names = ", ".join(f"{number}/{proto}" for number, proto in ports[:_MAX_LISTED_PORTS])
    more = f" and {len(ports) - _MAX_LISTED_PORTS} more" if len(ports) > _MAX_LISTED_PORTS else ""
    has_rules = len(nfchains.list_rules(Chain("ip", "filter", USER_CHAIN))) > 0
    unless = f", unless your rules in {USER_CHAIN} close them" if has_rules else ""
    return f"Published ports are open in spite of {firewall}{unless}: {names}{more}"


def _detect_firewall(chains: Chains) -> str:
    """Return the name of the firewall that filters the host's own ports; "" if none does.

    The result is "ufw", "firewalld", or a phrase that names a default-drop input chain.
    """
    if Chain("ip", "filter", "ufw-user-input") in chains:
        return "ufw"
    if any(chain.table == "firewalld" for chain in chains):
        return "firewalld"
    with suppress(OSError):  # nftables doesn't show the rules of iptables-legacy
        if b"ENABLED=yes" in _UFW_SETTINGS.read_bytes().splitlines():
            return "ufw"
    for chain, hook in chains.items():
        if hook and hook.number == _INPUT and is_default_drop(nfchains.list_rules(chain), hook):
            return f"the firewall's chain {chain.name}"
    return ""


def _list_public_ports(chain: Chain) -> Iterator[tuple[int, str]]:
    """Yield number and protocol of the ports in the chain's table that aren't on loopback."""
    for name in ADMISSION_SETS:
        selector = pack_text(1, chain.table) + pack_text(2, name)
        for _, data in nf.dump(_GET_ELEMENTS, nf.FAMILIES[chain.family], selector):
            for _, element in attributes(dict(attributes(data)).get(3, b"")):
                key = dict(attributes(dict(attributes(element))[1]))[1]
                # each padded to four bytes
                address = key[:-8]
                proto = key[-8]
                port = key[-4:-2]
                if not (address and ip_address(address).is_loopback):
                    yield int.from_bytes(port), _PROTOCOLS[proto]
