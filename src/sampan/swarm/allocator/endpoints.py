"""Computes the endpoints of services and the network attachments of tasks.

A service of mode vip has a virtual address in each of its overlay networks, and one in ingress if
it publishes ports there or has a domain; with DNS round robin it has none. A task has an address in
each of the same networks. Networks of the node itself (host, bridge, none, macvlan) are attached
without one.
"""

from msgspec.structs import replace

from sampan.errors import SampanError
from sampan.swarm.allocator import subnets
from sampan.swarm.allocator.addresses import AddressPools
from sampan.swarm.domains.claims import needs_ingress
from sampan.swarm.model import Network, Service, ServiceEndpoint, Task, TaskAttachment, VirtualIP
from sampan.swarm.orchestrator.policies import (
    get_endpoint_mode,
    is_ingress,
    list_networks,
    list_ports,
)
from sampan.swarm.orchestrator.tasks import is_same_port
from sampan.wire.services import NetworkAttachmentConfig, PortConfig

PREDEFINED_NETWORKS = frozenset({"host", "bridge", "none", "default"})


class NetworkLookup:
    """All networks, including allocations that aren't stored yet."""

    def __init__(self) -> None:
        self._by_id: dict[str, Network] = {}
        self._by_name: dict[str, Network] = {}
        self._ingress_id: str = ""

    def put(self, network: Network) -> None:
        self._by_id[network.id] = self._by_name[network.name] = network
        if network.ingress:
            self._ingress_id = network.id

    def remove(self, network: Network) -> None:
        self._by_id.pop(network.id, None)
        if self._by_name.get(network.name, network).id == network.id:
            self._by_name.pop(network.name, None)

    def all(self) -> list[Network]:
        return list(self._by_id.values())

    def find(self, target: str) -> Network | None:
        """Return the network with this id or name, or None."""
        return self._by_id.get(target) or self._by_name.get(target)

    def find_ingress(self) -> Network | None:
        return self._by_id.get(self._ingress_id)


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
    existing = {vip.network_id: vip for vip in (service.endpoint or ServiceEndpoint()).virtual_ips}
    overlays = _list_overlays(service, networks) if mode == "vip" else []
    vips = [
        _allocate_vip(service, network, existing.get(network.id), addresses) for network in overlays
    ]
    return ServiceEndpoint(mode=mode, ports=ports, virtual_ips=tuple(vips))


def _allocate_vip(
    service: Service, network: Network, existing: VirtualIP | None, addresses: AddressPools
) -> VirtualIP:
    """Return the `existing` virtual IP or reserve a new one, adding IPv6 if needed."""
    vip = existing or VirtualIP(network_id=network.id, addr=addresses.allocate(service.id, network))
    if subnets.has_ipv6(network) == bool(vip.addr6):
        return vip
    return replace(vip, addr6=addresses.allocate(service.id, network, 6))


def is_endpoint_current(service: Service, networks: NetworkLookup) -> bool:
    """Return whether the endpoint has the mode, ports and virtual IPs that the spec asks for.

    Returns False without an endpoint, or if one of the service's networks is unallocated.
    """
    endpoint = service.endpoint
    spec = service.spec
    if endpoint is None or endpoint.mode != get_endpoint_mode(spec):
        return False
    requested = list_ports(spec)
    if len(requested) != len(endpoint.ports) or not all(map(_satisfies, requested, endpoint.ports)):
        return False
    try:
        desired = [
            (overlay.id, subnets.has_ipv6(overlay)) for overlay in _list_overlays(service, networks)
        ]
    except NetworkNotAllocated:
        return False
    actual = [(vip.network_id, bool(vip.addr6)) for vip in endpoint.virtual_ips]
    return actual == (desired if endpoint.mode == "vip" else [])


def _satisfies(requested: PortConfig, allocated: PortConfig) -> bool:
    """Return whether the allocated port matches the requested one, including its name.

    An ingress request without a published number accepts any.
    """
    is_dynamic = is_ingress(requested) and not requested.PublishedPort and allocated.PublishedPort
    has_number = is_dynamic or requested.PublishedPort == allocated.PublishedPort
    return (
        bool(has_number) and requested.Name == allocated.Name and is_same_port(requested, allocated)
    )


def allocate_attachments(
    task: Task, service: Service | None, networks: NetworkLookup, addresses: AddressPools
) -> tuple[TaskAttachment, ...]:
    """Return the task's attachments, reserving their addresses.

    A task without networks uses the service's. Ingress comes first if the service publishes ports
    there or has a domain. Raises NetworkNotAllocated or AddressesExhausted.
    """
    requested = task.spec.Networks or (list_networks(service.spec) if service else [])
    targets = [(attachment, _resolve(attachment.Target, networks)) for attachment in requested]
    if service is not None and needs_ingress(service.spec):
        targets.insert(0, (NetworkAttachmentConfig(), _get_ingress(networks)))
    return tuple(_attach(task, attachment, network, addresses) for attachment, network in targets)


def _attach(
    task: Task, config: NetworkAttachmentConfig, network: Network | None, addresses: AddressPools
) -> TaskAttachment:
    """Build the task's attachment to the network, keeping or allocating overlay addresses.

    Other networks get no addresses; without `network`, the id is the config's target. Raises
    AddressesExhausted.
    """
    allocated: tuple[str, ...] = ()
    if network is not None and _is_overlay(network):
        existing = (
            attachment.addresses
            for attachment in task.networks
            if attachment.network_id == network.id
        )
        allocated = next(existing, ()) or _allocate_task_addresses(task, network, addresses)
    return TaskAttachment(
        network_id=network.id if network else config.Target,
        addresses=allocated,
        aliases=tuple(config.Aliases or ()),
        driver_opts=config.DriverOpts or {},
    )


def _allocate_task_addresses(
    task: Task, network: Network, addresses: AddressPools
) -> tuple[str, ...]:
    """Allocate an IPv4 address for the task, and an IPv6 one if the network has IPv6."""
    ipv4 = addresses.allocate(task.id, network)
    return (ipv4, addresses.allocate(task.id, network, 6)) if subnets.has_ipv6(network) else (ipv4,)


def _list_overlays(service: Service, networks: NetworkLookup) -> list[Network]:
    """Return the networks in which the service has addresses, ingress first."""
    overlays = [_get_ingress(networks)] if needs_ingress(service.spec) else []
    resolved = (_resolve(network.Target, networks) for network in list_networks(service.spec))
    return overlays + [network for network in resolved if network and _is_overlay(network)]


def _resolve(target: str, networks: NetworkLookup) -> Network | None:
    """Return the network, or None for a predefined one. Raises NetworkNotAllocated."""
    network = networks.find(target)
    if subnets.needs_allocation(network) if network else target not in PREDEFINED_NETWORKS:
        raise NetworkNotAllocated(target)
    return network


def _get_ingress(networks: NetworkLookup) -> Network:
    """Return the ingress network. Raises NetworkNotAllocated if it is missing or unallocated."""
    network = networks.find_ingress()
    if network is None or not subnets.is_allocated(network):
        raise NetworkNotAllocated(subnets.INGRESS_NAME)
    return network


def _is_overlay(network: Network) -> bool:
    return network.driver in {"", subnets.OVERLAY}
