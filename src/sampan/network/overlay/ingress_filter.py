"""Keep tasks from reaching a domain's tasks through the ingress network, around its login.

All services with a domain or a published port share that network. Only nodes need to send on it.

    table netdev sampan_ingress   in a task with a domain: accepts only frames from nodes
    table netdev sampan_source    in every task: sends only with its own MAC and ARP address,
                                  because a container's default capabilities allow raw packets

Nothing is written while no task has a domain. The rules are in the sandboxes, so they outlast the
daemon and a reload of the host's firewall. Owned by the networking thread.
"""

import logging
from collections.abc import Mapping, Sequence
from ipaddress import IPv4Address
from pathlib import Path

from sampan.errors import SampanError
from sampan.lib.log import fields
from sampan.linux import namespaces
from sampan.linux.net.nft import Nft
from sampan.network.bridge.device import derive_mac
from sampan.network.model import SandboxEndpoint
from sampan.network.overlay.model import INGRESS_SANDBOX, MeshPort, OverlayState

log = logging.getLogger(__name__)

_TABLE = """add table netdev {name}
add chain netdev {name} frames {{
    type filter hook {hook} device "{interface}" priority 0; policy drop;
}}
flush chain netdev {name} frames
"""


def render_ingress_filter(
    interface: str, nodes: Sequence[str], source_ports: Sequence[MeshPort]
) -> str:
    """Return the rules that accept only the `nodes`, and their clients on `source_ports`. Pure."""
    macs = ", ".join(map(derive_mac, nodes))
    matches = [f"ip saddr {{ {', '.join(nodes)} }}", f"arp saddr ether {{ {macs} }}"]
    matches += [f"{port.proto} dport {port.target}" for port in source_ports]
    if source_ports:
        matches += [
            "ip protocol icmp",
            "ip frag-off & 0x1fff != 0",
        ]  # path MTU, and large datagrams
    accepted = [f"ether saddr {{ {macs} }} {match}" for match in matches] if nodes else []
    return _render_table("sampan_ingress", "ingress", interface, accepted)


def render_source_check(interface: str, address: str) -> str:
    """Return the rules that keep a task from posing as a node. Pure.

    They read the frame's own bytes, because a raw socket chooses the packet's metadata.
    """
    own_frame = f"@ll,48,48 0x{derive_mac(address).replace(':', '')}"
    accepted = [
        f"{own_frame} @ll,96,16 {{ 0x0800, 0x86dd }}",  # IPv4, IPv6
        f"{own_frame} @ll,96,16 0x0806 @ll,224,32 {int(IPv4Address(address)):#x}",  # ARP
    ]
    return _render_table("sampan_source", "egress", interface, accepted)


def _render_table(name: str, hook: str, interface: str, accepted: Sequence[str]) -> str:
    rules = [f"add rule netdev {name} frames {match} accept\n" for match in accepted]
    return _TABLE.format(name=name, hook=hook, interface=interface) + "".join(rules)


class IngressFilter:
    def __init__(self, root: Path) -> None:
        self._root = root  # the directory of the sandboxes
        self._network_id = ""
        self._nodes: list[str] = []
        self._protected: set[str] = set()
        self._source_ports: list[MeshPort] = []
        self._written: dict[str, str] = {}  # the filter by container; "" for only the source check

    def sync(
        self,
        state: OverlayState | None,
        ports: Sequence[MeshPort],
        endpoints: Mapping[str, SandboxEndpoint],
    ) -> list[str]:
        """Update the rules of the ingress network's `endpoints`; return the failures."""
        peers = state.peers if state else ()
        self._network_id = state.id if state else ""
        self._nodes = sorted(peer.address for peer in peers if peer.node)
        self._protected = {peer.address for peer in peers if peer.has_domain}
        self._source_ports = [port for port in ports if port.keeps_source]
        self._written = {key: text for key, text in self._written.items() if key in endpoints}
        problems = []
        for container_id, endpoint in endpoints.items():
            try:
                self._write(container_id, endpoint)
            except (OSError, SampanError) as error:  # must not block other containers or the mesh
                problems.append(f"ingress filter of container {container_id}: {error}")
        return problems

    def join(self, container_id: str, endpoint: SandboxEndpoint) -> None:
        """Write the rules for a new endpoint. An error keeps a task with a domain from starting."""
        if endpoint.network_id == self._network_id:
            self._written.pop(container_id, None)
            self._write(container_id, endpoint)

    def _write(self, container_id: str, endpoint: SandboxEndpoint) -> None:
        if not self._protected or container_id == INGRESS_SANDBOX:
            return
        rules = ""
        if endpoint.ipv4 in self._protected:
            rules = render_ingress_filter(endpoint.interface, self._nodes, self._source_ports)
        if self._written.get(container_id) == rules:
            return
        with namespaces.enter_netns_at(self._root / container_id), Nft() as nft:
            if rules:
                nft.run(rules)
            try:
                nft.run(render_source_check(endpoint.interface, endpoint.ipv4))
            except SampanError as error:  # the egress hook needs Linux 5.16
                log.warning(fields("overlay.no_source_check", id=container_id, why=error.message))
        self._written[container_id] = rules
