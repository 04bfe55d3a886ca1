"""Computes the endpoints of services and the network attachments of tasks.

A service of mode vip has a virtual address in each of its overlay networks, and one in ingress if
it publishes ports there; with DNS round robin it has none. A task has an address in each of the
same networks. Networks of the node itself (host, bridge, none, macvlan) are attached without one.
"""

from msgspec.structs import replace

from sampan.errors import SampanError
from sampan.swarm.allocator import subnets
from sampan.swarm.allocator.addresses import AddressPools
from sampan.swarm.model import Network, Service, ServiceEndpoint, Task, TaskAttachment, VirtualIP
from sampan.swarm.orchestrator.policies import (
    get_endpoint_mode,
    has_ingress_ports,
    is_ingress,
    list_networks,
    list_ports,
)
from sampan.swarm.orchestrator.tasks import is_same_port
from sampan.wire.services import NetworkAttachmentConfig, PortConfig

PREDEFINED = frozenset({"host", "bridge", "none", "default"})


class NetworkLookup:
    """All networks, including allocations that aren't stored yet."""

    def __init__(self) -> None:
        self._by_id: dict[str, Network] = {}
        self._by_name: dict[str, Network] = {}
        self._ingress: str = ""

    def put(self, network: Network) -> None:
        self._by_id[network.id] = self._by_name[network.name] = network
        if network.ingress:
            self._ingress = network.id

    def drop(self, network: Network) -> None:
        self._by_id.pop(network.id, None)
        if self._by_name.get(network.name, network).id == network.id:
            self._by_name.pop(network.name, None)

    def all(self) -> list[Network]:
        return list(self._by_id.values())

    def find(self, target: str) -> Network | None:
        """Return the network with this id or name, or None."""
        return self._by_id.get(target) or self._by_name.get(target)

    def ingress(self) -> Network | None:
        return self._by_id.get(self._ingress)


class NetworkNotAllocated(SampanError):
    """A network does not exist or has no subnets yet."""

    def __init__(self, target: str) -> None:
        super().__init__(f"network {target} is not allocated")


def allocate_endpoint(
    service: Service,
    ports: tuple[PortConfig, ...],
    networks: NetworkLookup,
    addresses: AddressPools,
) -> ServiceEndpoint:
    """Return the service's endpoint, keeping its virtual IPs and reserving missing ones.

    Raises NetworkNotAllocated or AddressesExhausted.
    """
    mode = get_endpoint_mode(service.spec)
    had = {vip.network_id: vip for vip in (service.endpoint or ServiceEndpoint()).virtual_ips}
    overlays = _list_overlays(service, networks) if mode == "vip" else []
    vips = [_allocate_vip(service, network, had.get(network.id), addresses) for network in overlays]
    return ServiceEndpoint(mode=mode, ports=ports, virtual_ips=tuple(vips))


def _allocate_vip(
    service: Service, network: Network, had: VirtualIP | None, addresses: AddressPools
) -> VirtualIP:
    """Return the `existing` virtual IP or reserve a new one, adding IPv6 if needed."""
    known = had or VirtualIP(network_id=network.id, addr=addresses.give(service.id, network))
    if subnets.has_ipv6(network) == bool(known.addr6):
        return known
    return replace(known, addr6=addresses.give(service.id, network, 6))


def is_current(service: Service, networks: NetworkLookup) -> bool:
    """Return whether the service's endpoint is what its spec asks for."""
    endpoint = service.endpoint
    spec = service.spec
    if endpoint is None or endpoint.mode != get_endpoint_mode(spec):
        return False
    asked = list_ports(spec)
    if len(asked) != len(endpoint.ports) or not all(map(_is_given, asked, endpoint.ports)):
        return False
    try:
        wanted = [
            (overlay.id, subnets.has_ipv6(overlay)) for overlay in _list_overlays(service, networks)
        ]
    except NetworkNotAllocated:
        return False
    has = [(vip.network_id, bool(vip.addr6)) for vip in endpoint.virtual_ips]
    return has == (wanted if endpoint.mode == "vip" else [])


def _is_given(asked: PortConfig, given: PortConfig) -> bool:
    """Return whether the allocated port satisfies the requested one."""
    is_filled_in = is_ingress(asked) and not asked.PublishedPort and given.PublishedPort
    is_numbered = is_filled_in or asked.PublishedPort == given.PublishedPort
    return bool(is_numbered) and asked.Name == given.Name and is_same_port(asked, given)


def allocate_attachments(
    task: Task, service: Service | None, networks: NetworkLookup, addresses: AddressPools
) -> tuple[TaskAttachment, ...]:
    """Return the task's attachments, reserving their addresses.

    Raises NetworkNotAllocated or AddressesExhausted.
    """
    asked = task.spec.Networks or (list_networks(service.spec) if service else [])
    places = [(attachment, _resolve(attachment.Target, networks)) for attachment in asked]
    if service is not None and has_ingress_ports(service.spec):
        places.insert(0, (NetworkAttachmentConfig(), _get_ingress(networks)))
    return tuple(_attach(task, attachment, network, addresses) for attachment, network in places)


def _attach(
    task: Task, asked: NetworkAttachmentConfig, network: Network | None, addresses: AddressPools
) -> TaskAttachment:
    """Build the task's attachment to the network, keeping or allocating overlay addresses."""
    given: tuple[str, ...] = ()
    if network is not None and _is_overlay(network):
        had = (
            attachment.addresses
            for attachment in task.networks
            if attachment.network_id == network.id
        )
        given = next(had, ()) or _give_both(task, network, addresses)
    return TaskAttachment(
        network_id=network.id if network else asked.Target,
        addresses=given,
        aliases=tuple(asked.Aliases or ()),
        driver_opts=asked.DriverOpts or {},
    )


def _give_both(task: Task, network: Network, addresses: AddressPools) -> tuple[str, ...]:
    """Allocate an IPv4 address for the task, and an IPv6 one if the network has IPv6."""
    four = addresses.give(task.id, network)
    return (four, addresses.give(task.id, network, 6)) if subnets.has_ipv6(network) else (four,)


def _list_overlays(service: Service, networks: NetworkLookup) -> list[Network]:
    """Return the networks in which the service has addresses, ingress first."""
    overlays = [_get_ingress(networks)] if has_ingress_ports(service.spec) else []
    asked = (_resolve(network.Target, networks) for network in list_networks(service.spec))
    return overlays + [network for network in asked if network and _is_overlay(network)]


def _resolve(target: str, networks: NetworkLookup) -> Network | None:
    """Return the network, or None for a predefined one. Raises NetworkNotAllocated."""
    network = networks.find(target)
    if subnets.needs_allocation(network) if network else target not in PREDEFINED:
        raise NetworkNotAllocated(target)
    return network


def _get_ingress(networks: NetworkLookup) -> Network:
    """Return the ingress network. Raises NetworkNotAllocated if it is missing or unallocated."""
    network = networks.ingress()
    if network is None or not subnets.is_allocated(network):
        raise NetworkNotAllocated(subnets.INGRESS_NAME)
    return network


def _is_overlay(network: Network) -> bool:
    return network.driver in {"", subnets.OVERLAY}
