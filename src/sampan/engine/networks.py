"""Networks as clients see them: create, inspect, list, remove, prune; with events.

The networks themselves belong to `network.service.NetworkService`. Containers are connected and
disconnected in `engine.containers.run.connect`.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from ipaddress import ip_network

import msgspec
from msgspec.structs import replace

from sampan.engine.containers.create.names import check_length
from sampan.engine.containers.record import Container
from sampan.engine.containers.registry import ContainerRegistry
from sampan.engine.containers.run.dependencies import is_reconnecting
from sampan.engine.events import EventLog
from sampan.engine.trash.rules import NETWORK
from sampan.engine.trash.store import Trash, plan_entry
from sampan.errors import AlreadyExists, Denied, InvalidArgument, NotFound
from sampan.lib.go import gotime
from sampan.lib.ids import shorten_id
from sampan.lib.structs import BaseComponent
from sampan.network.model import (
    BRIDGE,
    OPTION_ENABLE_IPV4,
    OPTION_ENABLE_IPV6,
    PREDEFINED,
    LocalNetwork,
    NetworkSpec,
    Pool,
    SandboxEndpoint,
)
from sampan.network.options import parse_bool_option
from sampan.network.service import NodeNetworking
from sampan.wire.filters import Filters, InvalidFilter
from sampan.wire.networks import (
    IPAMConfig,
    IPAMStatus,
    IPAMView,
    NetworkConfigReference,
    NetworkContainer,
    NetworkCreate,
    NetworkCreated,
    NetworksPruned,
    NetworkStatus,
    NetworkView,
    SubnetStatus,
)

LIST_FILTERS = ("dangling", "driver", "id", "label", "name", "scope", "type")
PRUNE_FILTERS = ("label", "label!", "until")
PRUNE_BATCH_SIZE = 32  # batch size; containers that start meanwhile wait for one batch


class LocalNetworks(BaseComponent, kw_only=True):
    """The use cases of `docker network`, without connect and disconnect."""

    service: NodeNetworking
    containers: ContainerRegistry
    events: EventLog
    list_job_networks: Callable[[], Awaitable[set[str]]] | None = None  # names or ids of networks
    trash: Trash | None = None
    is_in_swarm: Callable[[str], bool] = lambda _: False  # takes a network name

    async def create(self, request: NetworkCreate) -> NetworkCreated:
        """Create a network with the daemon's default options, and publish `create`.

        The name is stripped, and warnings are joined in the reply. Raises Conflict for a name in
        use (also in the swarm), Denied for a scope other than local, and InvalidArgument.
        """
        if not request.Name.strip():
            raise InvalidArgument("network name can not be empty")
        check_length("network name", request.Name)
        if self.is_in_swarm(name := request.Name.strip()):
            raise AlreadyExists(f"network with name {name} already exists")
        defaults = self.service.get_default_options(request.Driver or BRIDGE)
        network = await self.service.create(_make_spec(request, defaults))
        self._publish("create", network)
        warnings = await self.service.list_warnings(network)
        return NetworkCreated(Id=network.id, Warning="; ".join(warnings))

    async def inspect(
        self, reference: str, *, scope: str = "", verbose: bool = False
    ) -> NetworkView:
        """Describe a network with its containers and address usage; `verbose` is ignored.

        Raises NotFound, also if it has another `scope`.
        """
        network = await self.service.get(reference)
        if scope and scope != network.scope:
            raise NotFound(f"network {reference} not found")
        description = describe_network(network, await self._describe_containers_on(network))
        counts = await self.service.count_addresses(network.id)
        subnets = {
            subnet: SubnetStatus(IPsInUse=used, DynamicIPsAvailable=free)
            for subnet, (used, free) in counts.items()
        }
        status = NetworkStatus(IPAM=IPAMStatus(Subnets=subnets))
        return msgspec.structs.replace(description, Status=status)

    async def list(self, filters: Filters) -> Sequence[NetworkView]:
        """Describe the matching networks, without their containers. Raises InvalidFilter."""
        filters.check_keys(LIST_FILTERS)
        networks = await self.service.list()
        if "dangling" in filters:
            dangling = filters.get_boolean("dangling")
            networks = [
                network for network in networks if await self.is_dangling(network) == dangling
            ]
        return [describe_network(network, {}) for network in networks if _matches(network, filters)]

    async def is_dangling(self, network: LocalNetwork) -> bool:
        """Return whether a user-defined network has no running container."""
        return not network.predefined and not await self.service.list_endpoints(network.id)

    async def remove(self, reference: str) -> None:
        """Remove a network, keeping it in the trash if eligible.

        Publishes `destroy`, except for a config-only network. Raises NotFound, and Denied if the
        network is predefined, has endpoints, or is used by an update.
        """
        network = await self.service.get(reference)
        for counterpart in self.containers.list_hidden():
            if network.id in _list_network_ids(counterpart):
                raise Denied(
                    f"network {network.name} is in use by the update of {counterpart.display_name}"
                )
        async with self._moving_to_trash([network]):
            await self.service.remove(network.id)
        if not network.config_only:
            self._publish("destroy", network)

    def _moving_to_trash(
        self, networks: Sequence[LocalNetwork]
    ) -> AbstractAsyncContextManager[set[str]]:
        """Put the networks that the block removes into the trash: see `Trash.receiving`."""
        records = {
            entry: msgspec.json.encode(network)
            for network in networks
            if network.scope == "local" and not network.predefined
            if (entry := plan_entry(NETWORK, network.id, network, network.labels))
        }
        return self.trash.receiving(records) if self.trash else nullcontext(set())

    async def recreate(self, old: LocalNetwork, name: str) -> Sequence[str]:
        """Recreate a removed network as `name`, publish `create`, and return warnings.

        If its subnets are taken, a bridge network gets new ones; other drivers raise Denied.
        """
        spec = NetworkSpec(**{name: getattr(old, name) for name in NetworkSpec.__struct_fields__})
        if old.config_from:
            spec = NetworkSpec(
                name, old.driver, old.internal, old.attachable, config_from=old.config_from
            )
        warnings = []
        try:
            network = await self.service.create(replace(spec, name=name))
        except Denied as error:
            if old.driver != BRIDGE:
                raise
            network = await self.service.create(replace(spec, name=name, pools=()))
            warnings.append(f"network {name} has a new subnet: {error.message}")
        self._publish("create", network)
        return warnings

    async def list_prunable(self, filters: Filters) -> Sequence[LocalNetwork]:
        """Return the candidates for a prune, which may include predefined and in-use networks.

        Excludes config-only and swarm networks, and those that jobs, updates and restarting
        containers need. Raises InvalidFilter.
        """
        filters.check_keys(PRUNE_FILTERS)
        before_ns = parse_until_ns(filters)
        networks = await self.service.list()
        job_networks = await self.list_job_networks() if self.list_job_networks else set()
        # These containers may be restarting, and so have no endpoint.
        active = [container for container in self.containers.list() if container.state.running]
        active += self.containers.list_hidden()
        active += filter(is_reconnecting, self.containers.list())
        needed = {identifier for container in active for identifier in _list_network_ids(container)}
        return [
            network
            for network in networks
            if not network.config_only
            and network.id not in needed
            and job_networks.isdisjoint((network.name, network.id, shorten_id(network.id)))
            and network.scope == "local"
            and (before_ns is None or network.created_ns < before_ns)
            and filters.match_labels(network.labels)
            and filters.match_negated_labels(network.labels)
        ]

    async def prune(self, filters: Filters) -> NetworksPruned:
        """Remove the user-defined networks in which no container runs.

        Eligible networks go to the trash. Publishes `destroy` and `prune` events. Only the
        candidates of `list_prunable` are removed. Returns their names, or None for none.
        """
        prunable = await self.list_prunable(filters)
        removed = []
        for start in range(0, len(prunable), PRUNE_BATCH_SIZE):
            batch = prunable[start : start + PRUNE_BATCH_SIZE]
            async with self._moving_to_trash(batch) as trashed:
                deleted = await self.service.remove_unused([network.id for network in batch])
                trashed.intersection_update(network.id for network in deleted)
            for network in deleted:
                self._publish("destroy", network)
                removed.append(network.name)
        self.events.publish("network", "prune", "", {"reclaimed": "0"})
        return NetworksPruned(NetworksDeleted=removed or None)

    async def _describe_containers_on(self, network: LocalNetwork) -> dict[str, NetworkContainer]:
        """Describe the network's endpoints by container id, with the containers' names."""
        endpoints = await self.service.list_endpoints(network.id)
        return {
            container_id: _describe_container(
                # Internal sandboxes and gateway bridge endpoints have no container name.
                endpoint.container_name or self.containers.find_name(container_id),
                endpoint,
            )
            for container_id, endpoint in endpoints.items()
        }

    def _publish(self, action: str, network: LocalNetwork) -> None:
        """Publish a network event, with the network's name and its driver as `type`."""
        attributes = {"name": network.name, "type": network.driver}
        self.events.publish("network", action, network.id, attributes)


def _list_network_ids(container: Container) -> list[str]:
    return [network.network_id for network in container.networks.values()]


def describe_network(network: LocalNetwork, containers: dict[str, NetworkContainer]) -> NetworkView:
    """Describe a network for the API, IPv4 subnets first: scripts read the first one."""
    configs = [
        IPAMConfig(
            Subnet=pool.subnet,
            IPRange=pool.ip_range,
            Gateway=pool.gateway,
            AuxiliaryAddresses=dict(pool.aux) or None,
        )
        for pool in sorted(network.pools, key=lambda pool: ip_network(pool.subnet).version)
    ]
    return NetworkView(
        Name=network.name,
        Id=network.id,
        Created=gotime.format_ns(network.created_ns),
        Scope=network.scope,
        Driver=network.driver,
        EnableIPv4=network.enable_ipv4,
        EnableIPv6=network.enable_ipv6,
        IPAM=IPAMView(
            Driver=network.ipam_driver,
            Options=None if network.ipam_options is None else dict(network.ipam_options),
            Config=configs,
        ),
        Internal=network.internal,
        Attachable=network.attachable,
        Ingress=network.ingress,
        ConfigFrom=NetworkConfigReference(Network=network.config_from),
        ConfigOnly=network.config_only,
        Containers=containers,
        Options=dict(network.options),
        Labels=dict(network.labels),
    )


def _describe_container(name: str, endpoint: SandboxEndpoint) -> NetworkContainer:
    """Describe an endpoint for `network inspect`, with its addresses in CIDR form or ""."""
    return NetworkContainer(
        Name=name,
        EndpointID=endpoint.id,
        MacAddress=endpoint.mac,
        IPv4Address=f"{endpoint.ipv4}/{endpoint.prefix}" if endpoint.ipv4 else "",
        IPv6Address=f"{endpoint.ipv6}/{endpoint.prefix6}" if endpoint.ipv6 else "",
    )


def _make_spec(request: NetworkCreate, defaults: Mapping[str, str]) -> NetworkSpec:
    """Convert a create request to a network spec; `defaults` are driver options.

    They don't apply with `ConfigFrom`. By default the driver is bridge, with IPv4 and no IPv6.
    Raises Denied for a scope other than local.
    """
    if request.Scope not in {"", "local"}:  # in a swarm, the swarm handles scope "swarm"
        raise Denied(f'cannot create a network of scope "{request.Scope}" on a single node')
    ipam = request.IPAM or IPAMView()
    config_from = request.ConfigFrom.Network if request.ConfigFrom else ""
    options = {**({} if config_from else defaults), **(request.Options or {})}
    ipv4 = _resolve_flag(options, OPTION_ENABLE_IPV4, request.EnableIPv4)
    ipv6 = _resolve_flag(options, OPTION_ENABLE_IPV6, request.EnableIPv6)
    return NetworkSpec(
        name=request.Name.strip(),
        driver=request.Driver or BRIDGE,
        internal=request.Internal,
        attachable=request.Attachable,
        ingress=request.Ingress,
        enable_ipv4=ipv4 is not False,
        enable_ipv6=bool(ipv6),
        pools=tuple(
            Pool(
                subnet=config.Subnet,
                gateway=config.Gateway,
                ip_range=config.IPRange,
                aux=config.AuxiliaryAddresses or {},
            )
            for config in ipam.Config or []
        ),
        options=options,
        labels=request.Labels or {},
        ipam_driver=ipam.Driver or "default",
        ipam_options=ipam.Options,
        config_only=request.ConfigOnly,
        config_from=config_from,
    )


def _resolve_flag(options: dict[str, str], option: str, requested: bool | None) -> bool | None:
    """Return `requested` if it is set, removing `option` from `options`; else the option."""
    if requested is not None:
        options.pop(option, None)
        return requested
    return parse_bool_option(option, options[option]) if option in options else None


def _matches(network: LocalNetwork, filters: Filters) -> bool:
    """Return whether the network passes all list filters except `dangling`.

    `name` and `id` are patterns. Raises InvalidFilter for a `type` other than builtin or custom.
    """
    for value in set(filters.get("type")) - {"builtin", "custom"}:
        raise InvalidFilter("type", value)
    return (
        filters.match_exact("type", "builtin" if network.name in PREDEFINED else "custom")
        and filters.match_pattern("name", network.name)
        and filters.match_pattern("id", network.id)
        and filters.match_exact("driver", network.driver)
        and filters.match_exact("scope", network.scope)
        and filters.match_labels(network.labels)
    )


def parse_until_ns(filters: Filters) -> int | None:
    """Return the earliest time of the `until` filters, if any. Raises InvalidFilter."""
    until = filters.get("until")
    try:
        return min(map(gotime.parse_since_until_ns, until), default=None)
    except ValueError as error:
        raise InvalidFilter("until", until[0]) from error
