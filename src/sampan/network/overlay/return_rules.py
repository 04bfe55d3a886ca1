"""Rules by which a container's answers go back through the node that they were asked through. Pure.

    table ip sampan_back     in the sandboxes of tasks that are in the ingress network
      come      who comes from a node's MAC: the connection gets that node's mark
      go        answers carry the mark of their connection, which leads them to a routing table
                of its own: by that node's address in ingress

For connections that a node sends under its own address the way is the same as without.
"""

from collections.abc import Iterable
from ipaddress import IPv4Address

from sampan.network.bridge.device import mac_of

TABLE = "sampan_back"
_MARK, _MASK = 0x5A000000, 0xFF000000


def mark_of(node: str) -> int:
    """Return the packet mark for a node's ingress address; it also numbers the node's routing
    table.
    """
    return _MARK | (int(IPv4Address(node)) & ~_MASK)


def return_text(interface: str, nodes: Iterable[str]) -> str:
    """Make the table say exactly this; `interface` leads into ingress."""
    marks = ", ".join(f"{mac_of(node)} : {mark_of(node):#x}" for node in nodes)
    lines = [
        f"add table ip {TABLE}",
        f"delete table ip {TABLE}",
        f"add table ip {TABLE}",
        f"add chain ip {TABLE} come {{ type filter hook prerouting priority -150; }}",
        f"add chain ip {TABLE} go {{ type route hook output priority -150; }}",
    ]
    if marks:
        marked = f"ct mark & {_MASK:#x} == {_MARK:#x} meta mark set ct mark"
        come = f'add rule ip {TABLE} come iifname "{interface}"'
        lines += [
            f"{come} ct direction original ct mark set ether saddr map {{ {marks} }}",
            f"{come} {marked}",
            f"add rule ip {TABLE} go ct direction reply {marked}",
        ]
    return "\n".join(lines) + "\n"
