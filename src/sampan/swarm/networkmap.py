"""Computes overlay network states (networkstate.py) from the tables.

States are computed on demand and cached until a commit affects the network.
"""

from collections.abc import Iterable, Iterator
from functools import partial

from msgspec.structs import replace

from sampan.network.overlay.model import (
    OPTION_ENCRYPTED,
    OverlayName,
    OverlayPeer,
    OverlayService,
    OverlayState,
)
from sampan.swarm.allocator.subnets import has_ipv6
from sampan.swarm.domains.entry_nodes import is_entry_requested, list_entry_nodes
from sampan.swarm.domains.sites import ServiceSites, SitePlanner
from sampan.swarm.model import Network, Node, Service, Task, TaskAttachment
from sampan.swarm.networkindex import NetworkIndex, is_relevant, map_node_addresses
from sampan.swarm.networkstate import IngressPort, NodeNetworks
from sampan.swarm.orchestrator.policies import is_ingress, list_networks
from sampan.swarm.orchestrator.tasks import is_on_node, is_serving
from sampan.swarm.service_labels import get_proxy_protocol, preserves_source_ip
from sampan.swarm.states import NodeState
from sampan.swarm.store.interface import StoreCommit
from sampan.swarm.store.tables import Tables
from sampan.swarm.task_settings import has_domain
from sampan.wire.extensions.swarm_sites import EntryPlan

OVERLAY = "overlay"
OPTION_MTU = "com.docker.network.driver.mtu"


class NetworkStates:
    """The states of all networks. Call `apply_commit` for every commit after its creation.

    Results are the same objects as long as nothing changed: compare them with `is`.
    """

    def __init__(self, tables: Tables) -> None:
        self._tables = tables
        self._index = NetworkIndex(tables)
        self._states: dict[str, OverlayState] = {}
        self._node_states: dict[tuple[str, str], OverlayState] = {}  # by node id and network id
        self._ingress: tuple[IngressPort, ...] | None = None
        self._sites: ServiceSites | None = None

    def apply_commit(self, commit: StoreCommit) -> frozenset[str]:
        """Invalidate the states that a commit may have changed, and return their network ids."""
        touched = self._index.apply_commit(commit)
        if any(isinstance(event.item, Service) and is_relevant(event) for event in commit.events):
            self._ingress = None
        if touched or any(not isinstance(event.item, Task | Node) for event in commit.events):
            self._sites = None
        self._invalidate(touched)
        return frozenset(touched)

    def list_for_node(self, node_id: str) -> tuple[OverlayState, ...]:
        """Return the states of the allocated overlays that a node uses, ordered by id.

        Those are its tasks' networks, and ingress; only ingress has a `node_address`.
        """
        node = self._tables.find(Node, node_id)
        addresses = {
            network_id: address
            for network_id, address in (map_node_addresses(node) if node else {}).items()
            if (network := self._tables.find(Network, network_id)) is not None and network.ingress
        }
        used = set(addresses) | {
            attachment.network_id
            for task in self._tables.list_node_tasks(node_id)
            if is_on_node(task)
            for attachment in task.networks
        }
        states = (
            self._get_node_state(node_id, network_id, addresses.get(network_id, ""))
            for network_id in used
        )
        return tuple(sorted(filter(None, states), key=lambda state: state.id))

    def list_ingress_ports(self) -> tuple[IngressPort, ...]:
        """Return the routing mesh's ports, ordered by protocol and number."""
        if self._ingress is None:
            self._ingress = tuple(
                sorted(self._list_ports(), key=lambda p: (p.protocol, p.published))
            )
        return self._ingress

    def get_node_networks(self, node_id: str, *, data_path_port: int) -> NodeNetworks:
        """Return the complete network state that is sent to a node."""
        node = self._tables.find(Node, node_id)
        networks = NodeNetworks(
            vtep=node.data_path_addr if node else "",
            data_path_port=data_path_port,
            networks=self.list_for_node(node_id),
            ingress=self.list_ingress_ports(),
        )
        return self._add_domains(networks, node) if node and is_entry_requested(node) else networks

    def _add_domains(self, networks: NodeNetworks, node: Node) -> NodeNetworks:
        """Add the sites and their routes, if there are any and the node is an entry node."""
        if self._sites is None:
            self._sites = plan_service_sites(self._tables)
        entry_nodes = list_entry_nodes(self._tables.all(Node)) if self._sites.sites else []
        if node not in entry_nodes:
            return networks
        peers = {other.data_path_addr for other in entry_nodes} - {node.data_path_addr, ""}
        plan = EntryPlan(sites=self._sites.sites, peers=tuple(sorted(peers)))
        return replace(networks, routes=self._sites.mesh_routes, domains=plan)

    def _invalidate(self, touched: set[str]) -> None:
        """Drop the cached states of the networks with these ids, and of the ingress ports."""
        for network_id in touched:
            self._states.pop(network_id, None)
        for key in [key for key in self._node_states if key[1] in touched]:
            del self._node_states[key]
        if touched:
            self._ingress = None

    def _get_node_state(self, node_id: str, network_id: str, address: str) -> OverlayState | None:
        """Return the network's state with the node's own `address` filled in, or None."""
        common = self._get_state(network_id)
        if common is None or not address:
            return common
        key = (node_id, network_id)
        state = self._node_states.get(key)
        if state is None or state.node_address != address:
            state = replace(common, node_address=address)
            self._node_states[key] = state
        return state

    def _get_state(self, network_id: str) -> OverlayState | None:
        """Return the cached or computed state, or None unless this is an allocated overlay."""
        state = self._states.get(network_id)
        if state is None:
            network = self._tables.find(Network, network_id)
            if network is None or network.driver != OVERLAY or not network.vni:
                return None
            state = self._states[network_id] = self._compute(network)
        return state

    def _compute(self, network: Network) -> OverlayState:
        """Build a network's state: peers, services, task names and, if encrypted, WireGuard keys.

        The ingress network has no services or task names.
        """
        network_tasks = sorted(
            self._index.tasks.get(network.id, {}).values(), key=lambda task: task.id
        )
        mtu = network.options.get(OPTION_MTU, "")
        peers = tuple(self._list_peers(network, network_tasks))
        return OverlayState(
            id=network.id,
            name=network.name,
            vni=network.vni,
            subnets=network.subnets,
            gateways=network.gateways,
            mtu=int(mtu) if mtu.isdecimal() else 0,
            internal=network.internal,
            attachable=network.attachable,
            ingress=network.ingress,
            options=network.options,
            labels=network.labels,
            peers=peers,
            services=() if network.ingress else tuple(self._list_services(network, network_tasks)),
            tasks=()
            if network.ingress
            else tuple(self._list_task_names(network.id, network_tasks)),
            keys=self._map_keys({peer.vtep for peer in peers}) if is_encrypted(network) else {},
            ipv6=has_ipv6(network),
        )

    def _map_keys(self, vteps: set[str]) -> dict[str, str]:
        """Return the WireGuard keys of the nodes with these VTEPs, by VTEP."""
        return {
            vtep: node.description.encryption_key
            for vtep, node in _map_by_vtep(self._tables.all(Node)).items()
            if vtep in vteps and node.description.encryption_key
        }

    def _list_peers(self, network: Network, network_tasks: list[Task]) -> Iterator[OverlayPeer]:
        """Yield the addresses of the network's tasks and, for ingress only, of its nodes."""
        for task in network_tasks:
            node = self._tables.find(Node, task.node_id)
            address = find_address(task.networks, network.id)
            if node and node.data_path_addr and address:
                address6 = find_address(task.networks, network.id, ipv6=True)
                yield OverlayPeer(
                    address=address,
                    vtep=node.data_path_addr,
                    address6=address6,
                    has_domain=network.ingress and has_domain(task),
                )
        nodes = self._index.nodes.get(network.id, {}).values() if network.ingress else ()
        for vtep, node in sorted(_map_by_vtep(nodes).items()):
            address = _strip_prefix(map_node_addresses(node)[network.id])
            if vtep and address:
                yield OverlayPeer(address=address, vtep=vtep, node=True)

    def _list_services(
        self, network: Network, network_tasks: list[Task]
    ) -> Iterator[OverlayService]:
        """Yield the services with a VIP or a task in the network, sorted by name.

        Aliases come from both the spec and the tasks. Backends are the serving tasks on nodes that
        aren't down.
        """
        backends: dict[str, list[Task]] = {}
        aliases: dict[str, set[str]] = {}
        names: dict[str, str] = {}
        for task in network_tasks:
            if task.service_id:
                names[task.service_id] = task.service_name
                task_aliases = _find_aliases(task.networks, network.id)
                aliases.setdefault(task.service_id, set()).update(task_aliases)
                if _is_backend(self._tables, task):
                    backends.setdefault(task.service_id, []).append(task)
        for service in self._index.services.get(network.id, {}).values():
            names[service.id] = service.spec.Name
            aliases.setdefault(service.id, set()).update(_list_aliases(service, network))
        for service_id, name in sorted(names.items(), key=lambda entry: (entry[1], entry[0])):
            vip, vip6 = find_vips(self._tables.find(Service, service_id), network.id)
            yield OverlayService(
                name=name,
                aliases=tuple(sorted(aliases.get(service_id, ()))),
                vip=vip,
                backends=_list_addresses(backends.get(service_id, ()), network.id),
                vip6=vip6,
                backends6=_list_addresses(backends.get(service_id, ()), network.id, ipv6=True),
            )

    def _list_task_names(self, network_id: str, network_tasks: list[Task]) -> Iterator[OverlayName]:
        """Yield the backends' addresses with a task's name, or a plain container's aliases."""
        for task in network_tasks:
            address = find_address(task.networks, network_id)
            if not address or not _is_backend(self._tables, task):
                continue
            names = (task.name,) if task.service_id else _find_aliases(task.networks, network_id)
            if names:
                address6 = find_address(task.networks, network_id, ipv6=True)
                yield OverlayName(names=names, address=address, address6=address6)

    def _list_ports(self) -> Iterator[IngressPort]:
        """Yield all services' published ports of the routing mesh, with their backends."""
        ingress = next((network for network in self._tables.all(Network) if network.ingress), None)
        if ingress is None:
            return
        for service in self._tables.all(Service):
            ports = service.endpoint.ports if service.endpoint else ()
            if not (
                published := [port for port in ports if is_ingress(port) and port.PublishedPort]
            ):
                continue
            tasks = sorted(self._tables.list_service_tasks(service.id), key=lambda task: task.id)
            backends = _list_addresses(
                filter(partial(_is_backend, self._tables), tasks), ingress.id
            )
            for port in published:
                yield IngressPort(
                    protocol=port.Protocol or "tcp",
                    published=port.PublishedPort,
                    target=port.TargetPort,
                    backends=backends,
                    keeps_source=preserves_source_ip(service.spec, port),
                    proxy_protocol=get_proxy_protocol(service.spec, port),
                )


def plan_service_sites(tables: Tables) -> ServiceSites:
    """Return the sites of all services, with their backends in the ingress network."""
    ingress_id = next((network.id for network in tables.all(Network) if network.ingress), "")

    def find_backend_address(task: Task) -> str:
        return find_address(task.networks, ingress_id) if _is_backend(tables, task) else ""

    return SitePlanner(tables, find_backend_address).plan()


def _is_backend(tables: Tables, task: Task) -> bool:
    """Return whether the task is serving, and its node isn't known to be down."""
    node = tables.find(Node, task.node_id)
    return is_serving(task) and (node is None or node.status.state != NodeState.DOWN)


def _map_by_vtep(nodes: Iterable[Node]) -> dict[str, Node]:
    """Map each VTEP address to its newest node, preferring nodes that are not down.

    A host that rejoined has several records. Peers must use its current address and key, or they
    would consider it unreachable and avoid its tasks.
    """
    ranked = sorted(nodes, key=lambda n: (n.status.state != NodeState.DOWN, n.created_ns, n.id))
    return {node.data_path_addr: node for node in ranked}


def _list_addresses(
    tasks: Iterable[Task], network_id: str, *, ipv6: bool = False
) -> tuple[str, ...]:
    """Return the tasks' addresses in the network without prefix lengths, skipping missing ones."""
    return tuple(filter(None, (find_address(t.networks, network_id, ipv6=ipv6) for t in tasks)))


def is_encrypted(network: Network) -> bool:
    """Return whether the network has the option `encrypted`, whatever its value."""
    return OPTION_ENCRYPTED in network.options


def _list_aliases(service: Service, network: Network) -> Iterator[str]:
    """Yield the aliases of the service's attachments that name the network by id or name."""
    for attachment in list_networks(service.spec):
        if attachment.Target in {network.id, network.name}:
            yield from attachment.Aliases or ()


def find_vips(service: Service | None, network_id: str) -> tuple[str, str]:
    """Return the service's IPv4 and IPv6 virtual address in the network; "" for none."""
    endpoint = service.endpoint if service else None
    if endpoint is None or endpoint.mode != "vip":
        return "", ""
    for vip in endpoint.virtual_ips:
        if vip.network_id == network_id:
            return _strip_prefix(vip.addr), _strip_prefix(vip.addr6)
    return "", ""


def _strip_prefix(address: str) -> str:
    """Return the address without its prefix length, like `/24`."""
    return address.partition("/")[0]


def find_address(
    attachments: Iterable[TaskAttachment], network_id: str, *, ipv6: bool = False
) -> str:
    """Return the address in the network without its prefix length, or ""."""
    for attachment in attachments:
        if attachment.network_id == network_id:
            return next(
                (
                    _strip_prefix(address)
                    for address in attachment.addresses
                    if (":" in address) == ipv6
                ),
                "",
            )
    return ""


def _find_aliases(attachments: tuple[TaskAttachment, ...], network_id: str) -> tuple[str, ...]:
    """Return the aliases of the first attachment to this network, or ()."""
    return next(
        (attachment.aliases for attachment in attachments if attachment.network_id == network_id),
        (),
    )
