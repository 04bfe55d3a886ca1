"""Route replies through the ingress node, for ports that preserve client IP addresses.

The mesh does not masquerade such ports, so a container would reply through its own default route.
Its sandbox therefore tracks which node each connection came through. Nothing is written unless a
service uses the feature. Owned by the networking thread.

    table ip sampan_back     in the sandboxes of tasks that are in the ingress network
      come      a connection from a node's MAC gets that node's mark
      go        replies carry their connection's mark, which selects a routing table
                that routes through that node's ingress address

Masqueraded connections take the same route as they would without these rules.
"""

import errno
from collections.abc import Iterable, Mapping
from ipaddress import IPv4Address
from pathlib import Path

from sampan.errors import SampanError
from sampan.linux import namespaces
from sampan.linux.net.netlink import Netlink
from sampan.linux.net.nft import Nft
from sampan.linux.net.rtmessages import NetlinkError
from sampan.linux.net.rtroutes import add_mark_rule, replace_default_route
from sampan.linux.sysctl import ensure_sysctl
from sampan.network.bridge.device import derive_mac
from sampan.network.model import SandboxEndpoint
from sampan.network.overlay.model import INGRESS_SANDBOX, MeshPort, OverlayState

TABLE = "sampan_back"
_MARK = 0x5A000000
_MASK = 0xFF000000


def derive_mark(node: str) -> int:
    """Return the packet mark, and routing table's number, for a node's ingress address."""
    return _MARK | (int(IPv4Address(node)) & ~_MASK)


def render_return_rules(interface: str, nodes: Iterable[str]) -> str:
    """Return the commands that replace the table; `interface` is in the ingress network."""
    marks = ", ".join(f"{derive_mac(node)} : {derive_mark(node):#x}" for node in nodes)
    lines = [
        f"add table ip {TABLE}",
        f"delete table ip {TABLE}",
        f"add table ip {TABLE}",
        f"add chain ip {TABLE} come {{ type filter hook prerouting priority -150; }}",
        f"add chain ip {TABLE} go {{ type route hook output priority -150; }}",
    ]
    if marks:
        marked = f"ct mark & {_MASK:#x} == {_MARK:#x} meta mark set ct mark"
        inbound_rule = f'add rule ip {TABLE} come iifname "{interface}"'
        lines += [
            f"{inbound_rule} ct direction original ct mark set ether saddr map {{ {marks} }}",
            f"{inbound_rule} {marked}",
            f"add rule ip {TABLE} go ct direction reply {marked}",
        ]
    return "\n".join(lines) + "\n"


class ReturnRoutes:
    def __init__(self, root: Path) -> None:
        self._root = root  # the directory of the sandboxes
        self._network_id = ""
        self._nodes: tuple[str, ...] = ()
        self._written: dict[str, tuple[str, ...]] = {}  # by container

    def sync(
        self,
        state: OverlayState | None,
        ports: Iterable[MeshPort],
        endpoints: Mapping[str, SandboxEndpoint],
    ) -> list[str]:
        """Write the return routes of the ingress network's `endpoints`; return the failures.

        Unless a port keeps client addresses, nothing is written, and existing routes remain.
        """
        is_needed = state is not None and any(port.keeps_source for port in ports)
        peers = state.peers if state is not None and is_needed else ()
        self._network_id = state.id if state is not None and is_needed else ""
        self._nodes = tuple(sorted(peer.address for peer in peers if peer.node))
        self._written = {key: nodes for key, nodes in self._written.items() if key in endpoints}
        problems = []
        for container_id, endpoint in endpoints.items():
            try:
                self.write_sandbox(container_id, endpoint)
            except (OSError, SampanError) as error:  # must not block other containers or the mesh
                problems.append(f"return routes of container {container_id}: {error}")
        return problems

    def write_sandbox(self, container_id: str, endpoint: SandboxEndpoint) -> None:
        """Write the return routes into a sandbox, if the endpoint is in the ingress network.

        Does nothing if no port needs them, if they are current, or for the ingress sandbox itself.
        """
        is_current = self._written.get(container_id) == self._nodes
        if endpoint.network_id != self._network_id or is_current or container_id == INGRESS_SANDBOX:
            return
        path = self._root / container_id
        with namespaces.enter_netns_at(path), Nft() as nft, Netlink() as netlink:
            ensure_sysctl("net/ipv4/conf/all/src_valid_mark", "1")
            index = netlink.get_link(endpoint.interface).index
            for node in self._nodes:
                mark = derive_mark(node)
                netlink.execute(replace_default_route(IPv4Address(node), index, table=mark))
                try:
                    netlink.execute(add_mark_rule(mark, mark))
                except NetlinkError as error:
                    if error.errno != errno.EEXIST:
                        raise
            nft.run(render_return_rules(endpoint.interface, self._nodes))
        self._written[container_id] = self._nodes
