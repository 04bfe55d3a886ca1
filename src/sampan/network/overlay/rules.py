"""Render the ingress sandbox's rules that balance mesh ports over their backends. Pure.

    table ip sampan_mesh
      ports       proto dport : dnat to the next backend's port
      leave       masquerades as this node's ingress address, so that tasks on other nodes reply
                  through this node. Ports that preserve client addresses are exempt (see
                  return_routes), except for local clients, whose addresses are valid only here.
      transit     drops what no rule of `ports` has translated. Otherwise a container could use the
                  sandbox as a router, and reach tasks from this node's address
      unserved    resets new TCP connections to a port that has no backend
      fit         clamps the TCP MSS to the ingress network's MTU for those ports, because their
                  containers' default route uses another interface

A change is one transaction: new connections go to the new backends, and established ones keep
theirs. Each node starts its round-robin at a different offset (`start`), as in `vip_rules`.
"""

import zlib
from collections.abc import Iterable, Mapping, Sequence

from msgspec import Struct

from sampan.network.overlay.model import MeshPort, MeshRoute

MESH_TABLE = "sampan_mesh"
_ROUTE_PORTS = range(1024, 65536)

_MESH_TEMPLATE = """
add table ip {table}
add chain ip {table} ports {{ type nat hook prerouting priority -100; policy accept; }}
add chain ip {table} leave {{ type nat hook postrouting priority 100; policy accept; }}
add chain ip {table} unserved {{ type filter hook input priority 0; policy accept; }}
add chain ip {table} transit {{ type filter hook forward priority 0; policy accept; }}
flush chain ip {table} transit
add rule ip {table} transit oifname "{interface}" ct state new ct status & dnat == 0 drop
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


def assign_route_ports(
    routes: Iterable[MeshRoute], ports: Iterable[MeshPort]
) -> dict[int, MeshRoute]:
    """Give each route a port in the ingress sandbox that no published port has.

    The port derives from the route's address, so a restarted daemon chooses the same one.
    """
    published = {port.published for port in ports if port.proto == "tcp"}
    assigned: dict[int, MeshRoute] = {}
    for route in routes:
        first = zlib.crc32(route.host_ip.encode())
        for offset in range(len(_ROUTE_PORTS)):
            number = _ROUTE_PORTS[(first + offset) % len(_ROUTE_PORTS)]
            if number not in published and number not in assigned:
                assigned[number] = route
                break
    return assigned


def render_route_rules(
    interface: str, gateway: str, routes: Mapping[int, MeshRoute], start: int
) -> str:
    """Return the rules of the routes, by sandbox port, to append to `render_mesh_table`.

    Only the host, at `gateway`, can use them: a container would bypass the site's login.
    """
    lines = []
    for number, route in routes.items():
        if backends := [f"{address} . {port}" for address, port in route.backends]:
            lines.append(
                f'add rule ip {MESH_TABLE} ports iifname != "{interface}" ip saddr {gateway}'
                f" tcp dport {number} dnat ip addr . port to {_render_map(backends, start)}\n"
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
    return backends[0] if len(backends) == 1 else _render_map(backends, start)


def _render_map(backends: Sequence[str], start: int) -> str:
    first = start % len(backends)
    rotated = (*backends[first:], *backends[:first])
    entries = ", ".join(f"{index} : {address}" for index, address in enumerate(rotated))
    return f"numgen inc mod {len(rotated)} map {{ {entries} }}"
