"""Creates, removes, lists and inspects swarm networks for /networks.

Subnets and VXLAN ids appear once the allocator has assigned them. An encrypted network is rejected
if no node supports encryption.
"""

from collections.abc import Iterable, Sequence
from ipaddress import ip_network

from msgspec.structs import replace

from sampan.errors import AlreadyExists, InvalidArgument, Unsupported
from sampan.lib.go import gotime
from sampan.network.model import OPTION_ENABLE_IPV6
from sampan.network.options import parse_bool_option
from sampan.swarm.allocator.addresses import count_addresses, list_address_warnings
from sampan.swarm.allocator.subnets import allocate_network
from sampan.swarm.control import network_details, views
from sampan.swarm.control.lookup import get_object, remove_object, write
from sampan.swarm.control.rpc_errors import FailedPrecondition, RpcAlreadyExists, RpcInvalidArgument
from sampan.swarm.control.spec_check import check_name
from sampan.swarm.domains.claims import needs_ingress
from sampan.swarm.model import Network, Node, Service, Task, generate_id
from sampan.swarm.networkmap import is_encrypted
from sampan.swarm.orchestrator.policies import list_networks
from sampan.swarm.orchestrator.tasks import is_desired
from sampan.swarm.releases.history import check_not_in_history
from sampan.swarm.states import is_terminal_state
from sampan.swarm.store.interface import Create, Store
from sampan.swarm.task_settings import has_domain
from sampan.wire.filters import Filters
from sampan.wire.networks import (
    IPAMStatus,
    IPAMView,
    NetworkContainer,
    NetworkCreate,
    NetworkStatus,
    NetworkView,
    SubnetStatus,
)

DRIVER = "overlay"
VNI_OPTION = "com.docker.network.driver.overlay.vxlanid_list"


class NetworkNameInUse(AlreadyExists):
    def __init__(self, name: str) -> None:
        super().__init__(f"network with name {name} already exists")


class SwarmNetworks:
    def __init__(self, store: Store) -> None:
        self._store = store
        self._warnings_revision = -1
        self._warnings: list[str] = []

    def get(self, reference: str) -> Network:
        """Return a network by id, name or id prefix. Raises NotFound, AmbiguousReference."""
        return get_object(self._store.tables, Network, reference)

    def all(self) -> Sequence[Network]:
        """Return all networks, sorted by id."""
        return sorted(self._store.tables.all(Network), key=lambda network: network.id)

    async def create(self, request: NetworkCreate) -> str:
        """Validate and store a new overlay network, and return its id.

        A dry-run allocation checks the subnets; the allocator assigns them later. Raises
        InvalidArgument, NetworkNameInUse, Unsupported, PoolsExhausted, or RpcAlreadyExists for a
        second ingress network.
        """
        name = request.Name.strip()
        if not name:
            raise InvalidArgument("network name can not be empty")
        driver = request.Driver or DRIVER
        if driver != DRIVER:
            raise Unsupported(f"driver {driver} can't be used for swarm networks")
        _check_supported(request)
        if self._store.tables.find_named(Network, name) is not None:
            raise NetworkNameInUse(name)
        check_name(name)
        if request.Ingress:
            self._check_ingress(request)
        _check_pools(request.IPAM)
        network = Network(
            id=generate_id(),
            name=name,
            driver=driver,
            labels=request.Labels or {},
            options=request.Options or {},
            ipam=request.IPAM,
            internal=request.Internal,
            attachable=request.Attachable,
            ingress=request.Ingress,
            ipv6=_wants_ipv6(request),
        )
        if is_encrypted(network) and not any(
            node.description.encryption_key for node in self._store.tables.all(Node)
        ):
            raise Unsupported(
                "encrypted overlay networks need WireGuard in the nodes' kernels, and none has it"
            )
        # Dry run: the allocator assigns subnets later, but the client should see failures now.
        tables = self._store.tables
        cluster = tables.cluster
        allocate_network(network, tables.all(Network), cluster, tables.all(Node))
        await write(self._store, Create(network))
        return network.id

    async def remove(self, network: Network) -> None:
        """Remove a network. Raises FailedPrecondition while services or containers are in it."""
        tables = self._store.tables
        for service in tables.all(Service):
            if network.ingress and needs_ingress(service.spec):
                raise FailedPrecondition(
                    f"ingress network cannot be removed because service {service.id} depends on it"
                )
            if any(attachment.Target == network.id for attachment in list_networks(service.spec)):
                raise FailedPrecondition(f"network {network.id} is in use by service {service.id}")
        for task in tables.all(Task):
            # If the service got its domain back, this task would be kept, but be unreachable.
            is_kept = is_desired(task) and tables.find(Service, task.service_id)
            if network.ingress and is_kept and has_domain(task) and _is_attached(task, network):
                raise FailedPrecondition(
                    f"ingress network cannot be removed until service {task.service_name} has "
                    "replaced the tasks that had a domain"
                )
            is_attachment = task.spec.NetworkAttachmentSpec is not None
            if (
                is_attachment
                and not is_terminal_state(task.status.state)
                and _is_attached(task, network)
            ):
                raise FailedPrecondition(f"network {network.id} is in use by task {task.id}")
        check_not_in_history(tables, network)
        await remove_object(self._store, network)

    def list_warnings(self) -> list[str]:
        """Return warnings about nearly full networks; cached until the store's revision changes."""
        if self._warnings_revision != (revision := self._store.tables.revision):
            self._warnings_revision = revision
            self._warnings = list(list_address_warnings(self._store.tables))
        return self._warnings

    def list_tasks_in(self, network: Network) -> Iterable[Task]:
        """Return the tasks that are attached to the network, including ended ones."""
        return (task for task in self._store.tables.all(Task) if _is_attached(task, network))

    def add_details(self, view: NetworkView, network: Network, *, verbose: bool) -> NetworkView:
        """Return the view with nodes and counts of addresses; if `verbose`, with tasks too."""
        tables = self._store.tables
        services = (
            network_details.view_services(tables, network, view.Containers) if verbose else {}
        )
        counts = {
            subnet: SubnetStatus(IPsInUse=used, DynamicIPsAvailable=free)
            for subnet, (used, free) in count_addresses(tables, network).items()
        }
        status = NetworkStatus(IPAM=IPAMStatus(Subnets=counts))
        peers = network_details.list_peers(tables, network)
        return replace(view, Peers=peers, Services=services, Status=status)

    def _check_ingress(self, request: NetworkCreate) -> None:
        """Raise RpcInvalidArgument if attachable, or RpcAlreadyExists if ingress already exists."""
        if request.Attachable:
            raise RpcInvalidArgument("An ingress network cannot be attachable")
        for network in self._store.tables.all(Network):
            if network.ingress:
                raise RpcAlreadyExists(f"ingress network ({network.id}) is already present")


def _check_supported(request: NetworkCreate) -> None:
    """Refuse the options that networks of a swarm don't implement.

    Raises InvalidArgument for disabled IPv4, and Unsupported for a chosen VXLAN id or `ConfigFrom`.
    """
    options = request.Options or {}
    if request.EnableIPv4 is False:
        raise InvalidArgument("IPv4 cannot be disabled in a Swarm scoped network")
    if VNI_OPTION in options:
        raise Unsupported(f"{VNI_OPTION}: the swarm assigns network IDs automatically")
    if request.ConfigFrom and request.ConfigFrom.Network:
        raise Unsupported("swarm networks can't be created from a configuration network")


def _wants_ipv6(request: NetworkCreate) -> bool:
    """Return whether IPv6 is requested, by the flag or by the option that stack files use.

    Without the flag, an option that isn't a boolean raises InvalidArgument.
    """
    value = (request.Options or {}).get(OPTION_ENABLE_IPV6, "")
    return bool(request.EnableIPv6) or bool(value and parse_bool_option(OPTION_ENABLE_IPV6, value))


def view_network(
    network: Network, containers: dict[str, NetworkContainer] | None = None
) -> NetworkView:
    """Return the network's API view; its options include the VXLAN id once that is allocated."""
    ipam = network.ipam
    return NetworkView(
        Name=network.name,
        Id=network.id,
        Created=gotime.format_ns(network.created_ns),
        Scope="swarm",
        Driver=network.driver,
        EnableIPv6=network.ipv6,
        IPAM=IPAMView(
            Driver=(ipam.Driver if ipam is not None else "") or "default",
            Options=ipam.Options if ipam is not None else None,
            Config=views.list_pools(network),
        ),
        Internal=network.internal,
        Attachable=network.attachable,
        Ingress=network.ingress,
        Containers=containers or {},
        Options=views.list_driver_options(network),
        Labels=dict(network.labels),
    )


def matches_filters(network: Network, filters: Filters, *, is_used: bool) -> bool:
    """Return whether the network passes the filters of GET /networks.

    Its `type` is custom and its `scope` is swarm. The ingress network is never dangling.
    """
    if "type" in filters and "custom" not in filters.get("type"):
        return False
    if "dangling" in filters and filters.get_boolean("dangling") == (is_used or network.ingress):
        return False
    return (
        filters.match_pattern("name", network.name)
        and filters.match_pattern("id", network.id)
        and filters.match_exact("driver", network.driver)
        and filters.match_exact("scope", "swarm")
        and filters.match_labels(network.labels)
    )


def _check_pools(ipam: IPAMView | None) -> None:
    """Raise RpcInvalidArgument for a malformed subnet or range, or a range outside its subnet."""
    for config in (ipam.Config or ()) if ipam is not None else ():
        if not config.Subnet:
            continue
        try:
            subnet = ip_network(config.Subnet, strict=False)
        except ValueError as error:
            raise RpcInvalidArgument(
                f"ipam configuration: invalid subnet {config.Subnet}"
            ) from error
        try:
            ip_range = ip_network(config.IPRange or subnet, strict=False)
        except ValueError as error:
            raise RpcInvalidArgument(
                f"ipam configuration: invalid range {config.IPRange}"
            ) from error
        if ip_range[0] not in subnet or ip_range[-1] not in subnet:
            raise RpcInvalidArgument(
                f"ipam configuration: subnet {subnet} does not contain range {ip_range}"
            )


def _is_attached(task: Task, network: Network) -> bool:
    return any(attachment.network_id == network.id for attachment in task.networks)
