"""Render the ingress sandbox's rules that balance mesh ports over their backends. Pure.

    table ip sampan_mesh
      ports       proto dport : dnat to the next backend's port
      leave       masquerades as this node's ingress address, so that tasks on other nodes reply
                  through this node. Ports that preserve client addresses are exempt (see
                  return_routes), except for local clients, whose addresses are valid only here.
      unserved    resets new TCP connections to a port that has no backend
      fit         clamps the TCP MSS to the ingress network's MTU for those ports, because their
                  containers' default route uses another interface

A change is one transaction: new connections go to the new backends, and established ones keep
theirs. Each node starts its round-robin at a different offset (`start`), as in `vip_rules`.
"""

from collections.abc import Iterable, Sequence

from msgspec import Struct

from sampan.network.overlay.model import MeshPort

MESH_TABLE = "sampan_mesh"

_MESH_TEMPLATE = """
add table ip {table}
add chain ip {table} ports {{ type nat hook prerouting priority -100; policy accept; }}
add chain ip {table} leave {{ type nat hook postrouting priority 100; policy accept; }}
add chain ip {table} unserved {{ type filter hook input priority 0; policy accept; }}
flush chain ip {table} ports
flush chain ip {table} leave
flush chain ip {table} unserved
{source_rules}add rule ip {table} leave oifname "{interface}" masquerade
add rule ip {table} unserved iifname != "lo" meta l4proto tcp ct state new reject with tcp reset
"""


_MSS_CLAMP_TEMPLATE = """
add chain ip {table} fit {{ type filter hook forward priority -150; policy accept; }}
flush chain ip {table} fit
"""


class IngressInfo(Struct, frozen=True):
    """The ingress sandbox's own subnets, and the MTU of the ingress network."""

    subnets: tuple[str, ...] = ()
    mtu: int = 1450


def render_mesh_table(
    interface: str, ports: Sequence[MeshPort], start: int = 0, ingress: IngressInfo | None = None
) -> str:
    """Return the commands for the mesh's table; `interface` is in the ingress network.

    A port without backends gets no rule, so its TCP connections are reset.
    """
    source_rules = _render_source_preserving_rules(interface, ports, ingress or IngressInfo())
    lines = [
        _MESH_TEMPLATE.format(table=MESH_TABLE, interface=interface, source_rules=source_rules)
    ]
    lines += (
        f"add rule ip {MESH_TABLE} ports {port.proto} dport {port.published}"
        f" dnat to {_render_round_robin(port.backends, start)} : {port.target}\n"
        for port in ports
        if port.backends
    )
    return "".join(lines)


def _render_source_preserving_rules(
    interface: str, ports: Iterable[MeshPort], ingress: IngressInfo
) -> str:
    """Render the nftables rules for the ports that keep their clients' source addresses.

    They exempt clients outside the ingress sandbox's subnets from masquerading, and clamp the TCP
    MSS. Returns "" without such ports.
    """
    preserving = [port for port in ports if port.keeps_source]
    lines = [_MSS_CLAMP_TEMPLATE.format(table=MESH_TABLE)] if preserving else []
    if any(port.proto == "tcp" for port in preserving):
        mss = ingress.mtu - 40  # less the headers of IP and TCP
        lines.append(
            f"add rule ip {MESH_TABLE} fit tcp flags & syn == syn"
            f" tcp option maxseg size set {mss}\n"
        )
    exclude_local = f" ip saddr != {{ {', '.join(ingress.subnets)} }}" if ingress.subnets else ""
    lines += (
        f'add rule ip {MESH_TABLE} leave oifname "{interface}"{exclude_local}'
        f" meta l4proto {port.proto}"
        f" ct original proto-dst {port.published} accept\n"
        for port in preserving
    )
    return "".join(lines)


def _render_round_robin(backends: Sequence[str], start: int) -> str:
    """Return a `numgen` expression that rotates from `start`, or a single backend's address."""
    if len(backends) == 1:
        return backends[0]
    first = start % len(backends)
    rotated = (*backends[first:], *backends[:first])
    entries = ", ".join(f"{index} : {address}" for index, address in enumerate(rotated))
    return f"numgen inc mod {len(rotated)} map {{ {entries} }}"
