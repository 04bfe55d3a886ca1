"""The text of our nftables table, for IPv4 and for IPv6. Pure; `firewall` runs it.

    set bridges, internal, intra, subnets          our bridges and their subnets
    map ports     { proto . port : addr . port }          published on all addresses
    map addrports { addr . proto . port : addr . port }   published on one address
    map sources   { subnet : addr }        the SNAT address of a subnet
    set trusted   { interface . bridge }   interfaces that may address containers directly,
    set direct    { addr . proto . port }  at these published ports
    set links     { addr . addr . proto . port }   open between otherwise isolated containers
    guard        raw prerouting   containers neither reach nor pose as loopback (route_localnet!)
    prerouting, output            to local addresses: addrports, then ports
    input                         nothing from the set `sealed`, whose subnets may be others' too
    postrouting                   loopback clients, hairpin, egress: masquerade
    forward                       other machines' packets for loopback, from internal bridges,
                                  between others, unpublished ports: drop

In `firewall_mode`, the table also has the rules of `admission`.

A neighbour may route 127.0.0.0/8 to the host, and its packets are translated before the kernel
would refuse them. The host's own clients never pass `forward`, so these connections are dropped
there, also those that are open already. WSL's `loopback0` brings the clients of the same machine.

The kernel has no counterpart of route_localnet for IPv6: answers that are translated back to ::1
are dropped. So ::1 is left alone here, and so are link-local addresses, which no router forwards:
`userland_proxy` serves their clients.

Sets of one plain type use `typeof`: the metadata that nftables 1.1 stores for `type` crashes 1.0
when it lists tables, and an engine in a container may share the host's namespace.
"""

from ipaddress import ip_address

from msgspec import Struct

from sampan.network.ports import admission

_TABLE_TEMPLATE = """
add table {ip} {table}
delete table {ip} {table}
table {ip} {table} {{
  set bridges {{ typeof iifname; }}
  set internal {{ typeof iifname; }}
  set sealed {{ typeof iifname; }}
  set intra {{ type ifname . ifname; }}
  set subnets {{ typeof {ip} saddr; flags interval; }}
  map ports {{ type inet_proto . inet_service : {address} . inet_service; }}
  map addrports {{ type {address} . inet_proto . inet_service : {address} . inet_service; }}
  map sources {{ typeof {ip} saddr : {ip} saddr; flags interval; }}
  set trusted {{ type ifname . ifname; }}
  set direct {{ type {address} . inet_proto . inet_service; }}
  set links {{ type {address} . {address} . inet_proto . inet_service; }}
  chain guard {{
    type filter hook prerouting priority raw; policy accept;
    iifname @bridges {ip} daddr {loopback} drop
    iifname @bridges {ip} saddr {loopback} drop
  }}
  chain publish {{{untranslated}
    dnat {ip} to {ip} daddr . meta l4proto . th dport map @addrports
    dnat {ip} to meta l4proto . th dport map @ports
  }}
  chain prerouting {{
    type nat hook prerouting priority dstnat; policy accept;
    {exempt}
    fib daddr type local jump publish
  }}
  chain output {{
    type nat hook output priority -100; policy accept;
    fib daddr type local jump publish
  }}
  chain input {{
    type filter hook input priority filter; policy accept;
    iifname @sealed drop
  }}
  chain postrouting {{
    type nat hook postrouting priority srcnat; policy accept;
    oifname @bridges {ip} saddr {loopback} masquerade
    oifname @bridges ct status dnat {ip} saddr @subnets masquerade
    oifname != @bridges snat {ip} to {ip} saddr map @sources
    oifname != @bridges {ip} saddr @subnets masquerade
  }}
  chain forward {{
    type filter hook forward priority filter; policy accept;
    oifname @bridges iifname != "loopback0" ct original {ip} daddr {loopback} drop
    ct state established,related accept
    iifname . oifname @intra accept
    iifname @internal drop
    ct status dnat oifname @bridges accept
    iifname . oifname @trusted {ip} daddr . meta l4proto . th dport @direct accept
    {ip} saddr . {ip} daddr . meta l4proto . th dport @links accept
    iifname @bridges oifname @bridges drop
    oifname @bridges drop
  }}
}}
"""


class Family(Struct, frozen=True):
    """One address family in nft syntax; `any` is the address that means all of the host's."""

    ip: str
    address: str
    any: str
    loopback: str
    host: str  # the host's own address on lo
    version: int
    no_nat_rules: str = ""


_RELAYED_IPV6_RULES = "".join(
    f"\n    ip6 {match} return" for match in ("daddr ::1", "daddr fe80::/10", "saddr fe80::/10")
)
IPV4 = Family("ip", "ipv4_addr", "0.0.0.0", "127.0.0.0/8", "127.0.0.1", 4)
IPV6 = Family("ip6", "ipv6_addr", "::", "::1", "::1", 6, no_nat_rules=_RELAYED_IPV6_RULES)
ANY_ADDRESSES = frozenset({IPV4.any, IPV6.any})


def get_family(address: str) -> Family:
    return IPV6 if ip_address(address).version == 6 else IPV4


class BridgeRules(Struct, frozen=True):
    name: str
    subnet: str = ""
    subnet6: str = ""
    internal: bool = False  # no traffic from or to other networks
    host_isolated: bool = False  # no traffic to the host either (the set `sealed`)
    icc: bool = True  # containers of the bridge may talk to each other
    masquerade: bool = True
    source: str = ""  # the SNAT address for egress; "": the outgoing interface's
    source6: str = ""
    trusted: tuple[str, ...] = ()  # interfaces that may address containers' published ports


class PortRule(Struct, frozen=True):
    proto: str
    host_ip: str
    host_port: int
    target_ip: str
    target_port: int

    @property
    def key(self) -> tuple[str, str, int]:
        """Return the protocol, host address and host port."""
        return self.proto, self.host_ip, self.host_port

    @property
    def target(self) -> tuple[str, str, int]:
        """Return the container's address, the protocol and the container's port."""
        return self.target_ip, self.proto, self.target_port


class LinkRule(Struct, frozen=True):
    """A container that may open connections to a port of another one, even with `icc` off."""

    proto: str
    source_ip: str
    target_ip: str
    target_port: int


def render_table(family: Family, table: str, *, firewall_mode: bool = False) -> str:
    """Return the commands that replace the table by one with all chains and empty sets."""
    return (_TABLE_TEMPLATE + admission.RULES if firewall_mode else _TABLE_TEMPLATE).format(
        table=table,
        ip=family.ip,
        address=family.address,
        loopback=family.loopback,
        host=family.host,
        untranslated=family.no_nat_rules,
        exempt=admission.EXEMPT_RULE if firewall_mode else "",
    )


def render_removal(family: Family, table: str) -> str:
    """Return the commands that delete the table, whether it exists or not."""
    return f"add table {family.ip} {table}\ndelete table {family.ip} {table}\n"


def render_bridge_elements(
    family: Family, table: str, action: str, bridge: BridgeRules
) -> list[str]:
    """Return the commands that "add" or "delete" the bridge's elements in our sets and maps.

    An internal bridge gets no masquerading, source address or trusted interfaces.
    """
    name = f'"{bridge.name}"'
    is_ipv4 = family is IPV4
    subnet = bridge.subnet if is_ipv4 else bridge.subnet6
    source = bridge.source if is_ipv4 else bridge.source6
    elements = [("bridges", name)]
    if bridge.internal:
        elements.append(("internal", name))
    if bridge.host_isolated:
        elements.append(("sealed", name))
    if bridge.icc:
        elements.append(("intra", f"{name} . {name}"))
    if bridge.masquerade and subnet and not bridge.internal:
        elements.append(("subnets", subnet))
        if source:
            elements.append(("sources", f"{subnet} : {source}" if action == "add" else subnet))
    if not bridge.internal:
        elements += [("trusted", f'"{interface}" . {name}') for interface in bridge.trusted]
    return [
        _render_element(family, table, action, set_name, element) for set_name, element in elements
    ]


def render_link_element(table: str, action: str, link: LinkRule) -> str:
    element = f"{link.source_ip} . {link.target_ip} . {link.proto} . {link.target_port}"
    return _render_element(get_family(link.source_ip), table, action, "links", element)


def render_direct_element(table: str, action: str, target: tuple[str, str, int]) -> str:
    """Render the nft command that adds or deletes a port that trusted interfaces may reach."""
    address, proto, port = target
    return _render_element(
        get_family(address), table, action, "direct", f"{address} . {proto} . {port}"
    )


def render_port_element(
    table: str, action: str, rule: PortRule, *, firewall_mode: bool = False
) -> str:
    """Render the nft commands that "add" or "delete" a port in `ports` or `addrports`.

    A specific host address selects `addrports`. With `firewall_mode`, the matching admission set
    changes too.
    """
    family = get_family(rule.host_ip)
    key = f"{rule.proto} . {rule.host_port}"
    name = "ports"
    if rule.host_ip != family.any:
        name = "addrports"
        key = f"{rule.host_ip} . {key}"
    value = f" : {rule.target_ip} . {rule.target_port}" if action == "add" else ""
    admission_element = (
        _render_element(family, table, action, admission.ADMISSION_SETS[name], key)
        if firewall_mode
        else ""
    )
    return _render_element(family, table, action, name, key + value) + admission_element


def _render_element(family: Family, table: str, action: str, name: str, element: str) -> str:
    return f"{action} element {family.ip} {table} {name} {{ {element} }}\n"
