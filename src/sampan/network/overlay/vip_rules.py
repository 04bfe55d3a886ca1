"""Sandbox rules that balance a service's virtual address over its backends. Pure.

    table ip sampan_vip_<vni>      one per overlay network, in every sandbox that is in it; with
      served      VIP : the chain of its service                IPv6 another one of family ip6
      to_<VIP>    dnat to the next backend (numgen: strict round-robin)
      refused     VIPs without backends refuse at once instead of keeping clients waiting

A change is one transaction: new connections go to the new backends, and conntrack keeps established
ones on theirs. The cost depends on the size of the change, not the number of services, since a
network with hundreds of services changes constantly. Each sandbox starts its round-robin at a
different offset (`start`); otherwise every client's first connection would go to the same backend.

Messages for `nfmessages.commit`: a container may have tables that our libnftables can't read.
"""

import socket
from collections.abc import Iterable, Sequence

from msgspec import Struct

from sampan.linux.net import nfchains, nfsets
from sampan.linux.net import nfmessages as nf
from sampan.linux.net.nfchains import Chain
from sampan.linux.net.nfmessages import NftMessage
from sampan.linux.net.rtmessages import attr, nest
from sampan.network.overlay.model import OverlayService

_SERVED = "served"
_REFUSED = "refused"
_L4PROTO = 16  # NFT_META_L4PROTO
_NAT_PRIORITY = -100
_RESET = nf.make_expression("reject", nf.be32(1, 1))
_MATCH_NO_SYN = (  # tcp flags & syn == 0
    nf.load_payload(2, 13, 1),
    nf.make_expression(
        "bitwise",
        *(nf.be32(kind, 1) for kind in (1, 2, 3)),  # from and to register 1, one byte
        nest(4, attr(1, b"\x02")),
        nest(5, attr(1, b"\0")),
    ),
    nf.compare_register(b"\0"),
)


class _Family(Struct, frozen=True):
    """The constants of one IP version.

    `destination` is the address's offset and length in the IP header, `unreachable` the ICMP code
    for an unreachable host, and `first_set_id` the first set id in a transaction.
    """

    ip: str
    family: socket.AddressFamily
    kind: nfsets.AddressType
    destination: tuple[int, int]
    unreachable: bytes
    first_set_id: int

    def map_backends(self, services: Iterable[OverlayService]) -> dict[str, tuple[str, ...]]:
        """Return the backends by virtual address of this IP version."""
        if self.family == socket.AF_INET:
            return {service.vip: service.backends for service in services if service.vip}
        return {service.vip6: service.backends6 for service in services if service.vip6}

    def pack(self, address: str) -> bytes:
        return socket.inet_pton(self.family, address)

    @property
    def dnat_expression(self) -> bytes:
        """Return the nftables expression for destination NAT to the address in register 1."""
        return nf.make_expression("nat", nf.be32(1, 1), nf.be32(2, self.family), nf.be32(3, 1))


_IPV4 = _Family("ip", socket.AF_INET, nfsets.IPV4, (16, 4), b"\x01", 1)
_IPV6 = _Family("ip6", socket.AF_INET6, nfsets.IPV6, (24, 16), b"\x03", 1 << 20)


def make_full_table(
    vni: int,
    services: Sequence[OverlayService],
    start: int = 0,
    *,
    with_ipv6: bool = False,
    keep_established: bool = False,
) -> list[NftMessage]:
    """Return the messages that replace one network's tables.

    `keep_established` exempts TCP connections that are older than the sandbox's connection
    tracking, which would otherwise treat them as new.
    """
    commands = make_removal(vni, with_ipv6=with_ipv6)
    for family in _list_families(with_ipv6=with_ipv6):
        commands += _make_empty_table(family, vni, keep_established=keep_established)
    return commands + make_changes(vni, (), services, start, with_ipv6=with_ipv6)


def _make_empty_table(family: _Family, vni: int, *, keep_established: bool) -> list[NftMessage]:
    """Build the messages that create a network's table for virtual addresses, still empty."""
    table = _make_table_name(vni)
    kind = family.kind
    services_chain, unserved, output, prerouting = (
        Chain(family.ip, table, name) for name in ("services", "unserved", "output", "prerouting")
    )
    destination = nf.load_payload(1, *family.destination)
    refused = destination, nfsets.make_lookup(_REFUSED)
    tcp = nf.load_meta(_L4PROTO), nf.compare_register(bytes([socket.IPPROTO_TCP]))
    unreachable = nf.make_expression("reject", nf.be32(1, 0), attr(2, family.unreachable))
    accept_established = nfchains.add_rule(
        services_chain, *tcp, *_MATCH_NO_SYN, nf.make_verdict(nfchains.ACCEPT)
    )
    return [
        nfchains.add_table(family.ip, table),
        nfsets.add_verdict_map(kind, table, _SERVED, family.first_set_id),
        nfsets.add_address_set(kind, table, _REFUSED, family.first_set_id + 1),
        nfchains.add_chain(services_chain),
        nfchains.add_base_chain(unserved, nfchains.OUTPUT),
        nfchains.add_base_chain(output, nfchains.OUTPUT, kind="nat", priority=_NAT_PRIORITY),
        nfchains.add_base_chain(
            prerouting, nfchains.PREROUTING, kind="nat", priority=_NAT_PRIORITY
        ),
        *([accept_established] if keep_established else []),
        nfchains.add_rule(services_chain, destination, nfsets.make_lookup(_SERVED, verdict=True)),
        nfchains.jump(output, services_chain.name),
        nfchains.jump(prerouting, services_chain.name),
        nfchains.add_rule(unserved, *refused, *tcp, _RESET),
        nfchains.add_rule(unserved, *refused, unreachable),
    ]


def make_changes(
    vni: int,
    old: Sequence[OverlayService],
    new: Sequence[OverlayService],
    start: int = 0,
    *,
    with_ipv6: bool = False,
) -> list[NftMessage]:
    """Return the messages that turn the tables for the services `old` into those for `new`."""
    commands = []
    for family in _list_families(with_ipv6=with_ipv6):
        before = family.map_backends(old)
        after = family.map_backends(new)
        if before != after:
            commands += _list_family_changes(family, vni, before, after, start)
    return commands


def _list_family_changes(
    family: _Family,
    vni: int,
    before: dict[str, tuple[str, ...]],
    after: dict[str, tuple[str, ...]],
    start: int,
) -> list[NftMessage]:
    """Build the messages that change the virtual addresses' backends from `before` to `after`."""
    table = _make_table_name(vni)
    kind = family.kind
    pack = family.pack
    commands = []
    for vip, backends in before.items():
        if backends and not after.get(vip):
            commands.append(nfsets.delete_element(kind, table, _SERVED, pack(vip)))
            commands += [
                nfchains.flush_chain(_make_chain(family, vni, vip)),
                nfchains.delete_chain(_make_chain(family, vni, vip)),
            ]
        elif not backends and after.get(vip) != ():
            commands.append(nfsets.delete_element(kind, table, _REFUSED, pack(vip)))
    for set_id, (vip, backends) in enumerate(after.items(), start=family.first_set_id + 2):
        old_backends = before.get(vip)
        if backends == old_backends:
            continue
        if not backends:
            commands.append(nfsets.add_element(kind, table, _REFUSED, pack(vip)))
            continue
        chain = _make_chain(family, vni, vip)
        commands.append(nfchains.flush_chain(chain) if old_backends else nfchains.add_chain(chain))
        commands += _make_balancer(family, chain, backends, start, set_id)
        if not old_backends:
            commands.append(nfsets.add_element(kind, table, _SERVED, pack(vip), chain.name))
    return commands


def make_removal(vni: int, *, with_ipv6: bool = False) -> list[NftMessage]:
    """Return the messages that delete one network's tables, whether they exist or not."""
    return [
        change(family.ip, _make_table_name(vni))
        for family in _list_families(with_ipv6=with_ipv6)
        for change in (nfchains.add_table, nfchains.delete_table)
    ]


def _list_families(*, with_ipv6: bool) -> tuple[_Family, ...]:
    """Return the IPv4 family, and optionally the IPv6 one."""
    return (_IPV4, _IPV6) if with_ipv6 else (_IPV4,)


def _make_table_name(vni: int) -> str:
    """Return the name of the network's VIP table: `sampan_vip_` and the VNI in hexadecimal."""
    return f"sampan_vip_{vni:x}"


def _make_chain(family: _Family, vni: int, vip: str) -> Chain:
    """Return the VIP's chain `to_<VIP>`, with underscores for dots and colons."""
    return Chain(family.ip, _make_table_name(vni), f"to_{vip.replace('.', '_').replace(':', '_')}")


def _make_balancer(
    family: _Family, chain: Chain, backends: Sequence[str], start: int, set_id: int
) -> list[NftMessage]:
    """Return the messages for a service's balancing rule, whose map has the id `set_id`."""
    first = start % len(backends)
    addresses = [family.pack(backend) for backend in (*backends[first:], *backends[:first])]
    if len(addresses) == 1:
        return [nfchains.add_rule(chain, nf.load_value(1, addresses[0]), family.dnat_expression)]
    map_messages, choice = nfsets.make_round_robin(family.kind, chain.table, addresses, set_id)
    return [*map_messages, nfchains.add_rule(chain, choice, family.dnat_expression)]
