"""Compute the DNS names of one overlay network. Pure.

    web             the service's VIP, or the addresses of all its backends (DNS round robin)
    alias           the same
    tasks.web       the addresses of all its backends, whichever the mode
    web.1.<id>      one container

These names come from the swarm. Additional names of local containers, such as their own aliases,
are in the name table, which looks them up second.
"""

from collections.abc import Iterator, Mapping
from functools import lru_cache

from sampan.network.model import OVERLAY, SandboxEndpoint
from sampan.network.overlay.model import OverlayState

SwarmNames = tuple[Mapping[str, tuple[SandboxEndpoint, ...]], Mapping[str, SandboxEndpoint]]


def build_names(state: OverlayState) -> SwarmNames:
    """Return the network's placeholder endpoints by lower-case name, and by address."""
    names: dict[str, tuple[SandboxEndpoint, ...]] = {}
    addresses: dict[str, SandboxEndpoint] = {}
    for name, name_addresses in _list_names(state):
        entries = tuple(
            _make_placeholder(state.id, state.name, name, address)
            for address in name_addresses
            if address
        )
        if entries:
            names[name.lower()] = (*names.get(name.lower(), ()), *entries)
    for service in state.services:
        for address in filter(None, (service.vip, service.vip6)):
            addresses[address] = _make_placeholder(state.id, state.name, service.name, address)
    for task in state.tasks:
        for address in filter(None, (task.address, task.address6)):
            addresses[address] = _make_placeholder(state.id, state.name, task.names[0], address)
    return names, addresses


def _list_names(state: OverlayState) -> Iterator[tuple[str, tuple[str, ...]]]:
    """Yield each DNS name of the network's services and tasks with its addresses, some maybe "".

    A service's IPv6 VIP is omitted if all its backends are IPv4-only.
    """
    for service in state.services:
        backends = (*service.backends, *service.backends6)
        is_ipv4_only = service.backends and not service.backends6  # no task has IPv6
        addresses = (service.vip, "" if is_ipv4_only else service.vip6) if service.vip else backends
        for name in dict.fromkeys((service.name, *service.aliases)):
            yield name, addresses
            yield f"tasks.{name}", backends
    for task in state.tasks:
        for name in task.names:
            yield name, (task.address, task.address6)


@lru_cache(maxsize=1 << 14)  # few of a large network's names change at a time
def _make_placeholder(
    network_id: str, network_name: str, name: str, address: str
) -> SandboxEndpoint:
    """Build a placeholder endpoint that only maps a DNS name to a swarm address; cached."""
    is_ipv6 = ":" in address
    return SandboxEndpoint(
        id=address,
        network_id=network_id,
        network_name=network_name,
        ipv4="" if is_ipv6 else address,
        ipv6=address if is_ipv6 else "",
        dns_names=(name,),
        driver=OVERLAY,
    )
