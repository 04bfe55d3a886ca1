"""Indexes tasks, nodes and services by overlay network, following the store's commits.

`apply_commit` returns the networks that a commit may have changed. Most writes, such as task
messages and node labels, affect no network state.
"""

from collections.abc import Iterable, Iterator

from sampan.swarm.domains.entry_nodes import is_entry_requested, supports_domains
from sampan.swarm.model import Network, Node, Object, Service, Task
from sampan.swarm.orchestrator.tasks import is_on_node, is_serving
from sampan.swarm.states import NodeState
from sampan.swarm.store.interface import StoreAction, StoreCommit, StoreEvent
from sampan.swarm.store.tables import Tables


class NetworkIndex:
    """The members of each network. Call `apply_commit` for every commit after its creation."""

    def __init__(self, tables: Tables) -> None:
        self._tables = tables
        self.tasks: dict[str, dict[str, Task]] = {}  # network id -> tasks by id
        self.nodes: dict[str, dict[str, Node]] = {}  # network id -> nodes with an address
        self.services: dict[str, dict[str, Service]] = {}  # network id -> services with a VIP
        for item in tables.iter_objects():
            self._add(item)

    def apply_commit(self, commit: StoreCommit) -> set[str]:
        """Update the index, and return the ids of the networks that the commit concerns."""
        touched: set[str] = set()
        for event in commit.events:
            if not is_relevant(event):
                self._add(event.item)
                continue
            if event.old is not None:
                touched.update(self._remove(event.old))
            if event.action != StoreAction.REMOVED:
                touched.update(self._add(event.item))
            if isinstance(event.item, Node):
                touched.update(self._list_networks_on(event.item.id))
        return touched

    def _add(self, item: Object) -> Iterable[str]:
        """Add the object to the index, and return the ids of the networks that it affects.

        A task that is not on a node is skipped, and affects none.
        """
        if isinstance(item, Task):
            network_ids = (
                [network_id.network_id for network_id in item.networks] if is_on_node(item) else []
            )
            for network_id in network_ids:
                self.tasks.setdefault(network_id, {})[item.id] = item
            return network_ids
        if isinstance(item, Node):
            for network_id in map_node_addresses(item):
                self.nodes.setdefault(network_id, {})[item.id] = item
        elif isinstance(item, Service):
            for network_id in _list_vip_networks(item):
                self.services.setdefault(network_id, {})[item.id] = item
        return _list_networks(item)

    def _remove(self, item: Object) -> Iterable[str]:
        """Remove the object from the index, and return the ids of its networks."""
        network_ids = list(_list_networks(item))
        for network_id in network_ids:
            for index in (self.tasks, self.nodes, self.services):
                index.get(network_id, {}).pop(item.id, None)
        return network_ids

    def _list_networks_on(self, node_id: str) -> Iterator[str]:
        """Yield the network ids of all the node's tasks, including ended ones, with repeats."""
        for task in self._tables.list_node_tasks(node_id):
            yield from _list_networks(task)


def is_relevant(event: StoreEvent) -> bool:
    """Return whether the event may change a network's state.

    Creations and removals always may; an update only if a part that states depend on changed.
    """
    old = event.old
    if event.action != StoreAction.UPDATED or old is None:
        return True
    return _extract_relevant(old) != _extract_relevant(event.item)


def map_node_addresses(node: Node) -> dict[str, str]:
    """Return the node's own address in each of its networks, by network id."""
    return {
        attachment.network_id: attachment.addresses[0]
        for attachment in node.attachments
        if attachment.addresses
    }


def _extract_relevant(item: Object) -> object:
    """Return the parts of an object that network states depend on."""
    if isinstance(item, Task):
        if not is_on_node(item):
            return None
        port = item.status.domain_port
        return is_serving(item), item.node_id, item.networks, item.service_name, port
    if isinstance(item, Node):
        down = item.status.state == NodeState.DOWN
        is_entry = is_entry_requested(item) and supports_domains(item)
        key = item.description.encryption_key
        return down, item.data_path_addr, item.attachments, key, is_entry
    if isinstance(item, Service):
        return item.spec, item.endpoint
    return item if isinstance(item, Network) else None


def _list_networks(item: Object) -> Iterable[str]:
    """Return the network ids of a task's or node's addresses, a service's VIPs, or a network."""
    if isinstance(item, Task):
        return [attachment.network_id for attachment in item.networks]
    if isinstance(item, Node):
        return map_node_addresses(item)
    if isinstance(item, Service):
        return _list_vip_networks(item)
    return [item.id] if isinstance(item, Network) else []


def _list_vip_networks(service: Service) -> list[str]:
    """Return the ids of the networks in which the service has a virtual address."""
    return [vip.network_id for vip in service.endpoint.virtual_ips] if service.endpoint else []
