"""Derive the names that one sandbox can resolve from its endpoints."""

from collections.abc import Callable, Iterable, Sequence

from sampan.network.dns.table import HOST_NAMES, DnsView
from sampan.network.endpoints import find_gateway_endpoint
from sampan.network.model import BRIDGE, LocalNetwork, SandboxEndpoint


def make_dns_view(
    endpoints: Sequence[SandboxEndpoint],
    get_network: Callable[[str], LocalNetwork],
    find_host_address: Callable[[], str],
) -> DnsView:
    """Return the networks, links and host names that the sandbox's resolver sees."""
    networks = {endpoint.network_id: endpoint.network_name for endpoint in endpoints}
    links = {
        (endpoint.network_id, alias.lower()): name.lower()
        for endpoint in endpoints
        for name, alias in endpoint.links
    }
    has_egress = find_gateway_endpoint(endpoints) is not None
    hosts = _list_host_names(map(get_network, networks), find_host_address)
    return DnsView(networks, links, has_egress, hosts)


def _list_host_names(
    networks: Iterable[LocalNetwork], find_host_address: Callable[[], str]
) -> dict[str, tuple[str, ...]]:
    """Return the host's DNS names, each with its addresses on the container's first bridge.

    The result of `find_host_address`, if any, replaces the gateways unless the network is
    internal. Returns {} without a bridge network.
    """
    for network in networks:
        if network.driver == BRIDGE:
            gateways = tuple(pool.gateway for pool in network.enabled_pools if pool.gateway)
            host_address = "" if network.internal else find_host_address()
            return dict.fromkeys(HOST_NAMES, (host_address,) if host_address else gateways)
    return {}
