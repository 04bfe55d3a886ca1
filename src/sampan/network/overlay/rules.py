"""Render the ingress sandbox's rules that balance mesh ports over their backends. Pure.

    table ip sampan_mesh
      ports       proto dport : dnat to the next backend's port
      leave       masquerades as this node's ingress address, so that tasks on other nodes reply
                  through this node. Ports that preserve client addresses are exempt (see
                  return_routes), except for local clients, whose addresses are valid only here.
      fit         clamps the TCP MSS to the ingress network's MTU for those ports, because their
                  containers' default route uses another interface

A change is one transaction: new connections go to the new backends, and established ones keep
theirs. Each node starts its round-robin at a different offset (`start`), as in `vip_rules`.
"""

from collections.abc import Iterable, Sequence

from msgspec import Struct

from sampan.network.overlay.model import MeshPort

MESH_TABLE = "sampan_mesh"

_MESH_FRAME = """
add table ip {table}
add chain ip {table} ports {{ type nat hook prerouting priority -100; policy accept; }}
add chain ip {table} leave {{ type nat hook postrouting priority 100; policy accept; }}
add chain ip {table} unserved {{ type filter hook input priority 0; policy accept; }}
flush chain ip {table} ports
flush chain ip {table} leave
flush chain ip {table} unserved
{kept}add rule ip {table} leave oifname "{interface}" masquerade
add rule ip {table} unserved iifname != "lo" meta l4proto tcp ct state new reject with tcp reset
"""


_FIT = """
add chain ip {table} fit {{ type filter hook forward priority -150; policy accept; }}
flush chain ip {table} fit
"""


class IngressFacts(Struct, frozen=True):
    """The ingress sandbox's own subnets, and the MTU of the ingress network."""

    subnets: tuple[str, ...] = ()
    mtu: int = 1450


def render_mesh_table(
    interface: str, ports: Sequence[MeshPort], start: int = 0, around: IngressFacts | None = None
) -> str:
    """Return the commands for the mesh's table; `interface` is in the ingress network."""
    kept = _render_kept_sources(interface, ports, around or IngressFacts())
    lines = [_MESH_FRAME.format(table=MESH_TABLE, interface=interface, kept=kept)]
    lines += (
        f"add rule ip {MESH_TABLE} ports {port.proto} dport {port.published}"
        f" dnat to {_render_round_robin(port.backends, start)} : {port.target}\n"
        for port in ports
        if port.backends
    )
    return "".join(lines)


def _render_kept_sources(interface: str, ports: Iterable[MeshPort], around: IngressFacts) -> str:
    """Render the nftables rules for the ports that keep their clients' source addresses."""
    kept = [port for port in ports if port.keeps_source]
    lines = [_FIT.format(table=MESH_TABLE)] if kept else []
    if any(port.proto == "tcp" for port in kept):
        size = around.mtu - 40  # less the headers of IP and TCP
        lines.append(
            f"add rule ip {MESH_TABLE} fit tcp flags & syn == syn"
            f" tcp option maxseg size set {size}\n"
        )
    own = f" ip saddr != {{ {', '.join(around.subnets)} }}" if around.subnets else ""
    lines += (
        f'add rule ip {MESH_TABLE} leave oifname "{interface}"{own} meta l4proto {port.proto}'
        f" ct original proto-dst {port.published} accept\n"
        for port in kept
    )
    return "".join(lines)


def _render_round_robin(backends: Sequence[str], start: int) -> str:
    """Return an expression that picks the backends in turn, beginning at `start`."""
    if len(backends) == 1:
        return backends[0]
    first = start % len(backends)
    turned = (*backends[first:], *backends[:first])
    entries = ", ".join(f"{number} : {address}" for number, address in enumerate(turned))
    return f"numgen inc mod {len(turned)} map {{ {entries} }}"
