"""Allocates resources that must be unique in the cluster, in this order.

1. Network: subnets, gateways and VXLAN id.

2. Service: published ports, and a virtual IP in each of its networks, including ingress.

3. Node: an address in ingress and in each overlay network that its tasks use.

4. Task: an address in each network and a copy of the endpoint; `new` becomes `pending`.

A task waits until its networks and service are allocated. Allocations are rebuilt from the tables
when a leader starts, and then follow commits. Unused resources, such as an ended task's addresses,
are released. A failure is logged, shown as the task's error, and retried when resources are freed.
"""

import logging
from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from sampan.errors import SampanError
from sampan.lib import log
from sampan.lib.concurrency.clock import Clock
from sampan.lib.units import NANOS
from sampan.swarm.allocator import subnets
from sampan.swarm.allocator.addresses import AddressesExhausted, AddressPools, list_addresses
from sampan.swarm.allocator.endpoints import (
    NetworkLookup,
    NetworkNotAllocated,
    allocate_attachments,
    allocate_endpoint,
    is_endpoint_current,
)
from sampan.swarm.allocator.ports import MeshPortAllocator
from sampan.swarm.model import Network, Node, Object, Service, Task, TaskAttachment
from sampan.swarm.orchestrator.tasks import advance_task, is_desired, is_on_node
from sampan.swarm.reconciler import ChangeGroup, Reconciler
from sampan.swarm.states import TaskState
from sampan.swarm.store.interface import Store, StoreAction, StoreEvent, Update

PENDING_MESSAGE = "pending task scheduling"
RETRY_DELAY_NS = 5 * NANOS
KINDS: dict[str, type[Object]] = {kind.KIND: kind for kind in (Network, Service, Node, Task)}
RANKS = {name: rank for rank, name in enumerate(KINDS)}

Key = tuple[str, str]  # kind and id

logger = logging.getLogger(__name__)


class Allocator(Reconciler[Key]):
    def __init__(self, store: Store, clock: Clock) -> None:
        super().__init__(store, clock)
        self._addresses = AddressPools()
        self._ports = MeshPortAllocator()
        self._networks = NetworkLookup()
        self._planned: dict[str, int] = {}  # owner -> the version that its plan was made from
        self._logged_errors: set[str] = set()
        # Why services have no endpoint, by their ids.
        self._service_errors: dict[str, SampanError] = {}
        # Network id -> keys waiting for an address.
        self._waiting_for_address: dict[str, dict[Key, None]] = {}

    def get_rank(self, key: Key) -> int:
        """Return the order in which the key's kind of object is allocated."""
        return RANKS[key[0]]

    def list_initial_keys(self) -> Iterable[Key]:
        """Rebuild the allocations from the store, and return the keys of all objects to check."""
        self._addresses = AddressPools()
        self._ports = MeshPortAllocator()
        self._networks = NetworkLookup()
        self._planned = {}
        self._waiting_for_address = {}
        for network in self.tables.all(Network):
            self._put_network(network)
        for item in (*self.tables.all(Service), *self.tables.all(Node), *self.tables.all(Task)):
            self._sync_pools(item)
        return _make_keys(self.tables.all(Network)) + self._list_all_keys()

    def list_affected_keys(self, event: StoreEvent) -> Iterable[Key]:
        """Update the allocations for a store event, and return the keys to plan again.

        A network affects itself and all services, nodes and new tasks; a service itself and its new
        tasks; a node itself; a task itself if it is new, or else its node if it was assigned or
        ended. For removals, see `_handle_removal`.
        """
        item = event.item
        if event.action == StoreAction.REMOVED:
            return list(self._handle_removal(item))
        if isinstance(item, Network):
            if item.version > self._planned.get(item.id, -1):
                self._put_network(item)
            return [(item.KIND, item.id), *self._list_all_keys()]
        if (
            item.id in self._planned
            or event.old is None
            or _have_addresses_changed(event.old, item)
        ):
            self._sync_pools(item)
        if isinstance(item, Task):
            return list(self._list_task_keys(item, event.old))
        if isinstance(item, Service):
            return [(item.KIND, item.id), *self._list_new_tasks(item.id)]
        return [(item.KIND, item.id)] if isinstance(item, Node) else ()

    def plan(self, key: Key) -> Iterable[ChangeGroup]:
        """Plan the allocation for a network, service, node or task.

        A failure is logged and shown on waiting tasks. It is retried when an address is freed if
        the network was full, and otherwise after `RETRY_DELAY_NS`. An object whose network is
        unallocated waits silently.
        """
        item = self.tables.find(KINDS[key[0]], key[1])
        if item is None:
            return []
        try:
            return self._allocate(item)
        except NetworkNotAllocated:
            return []  # tried again when a network changes
        except AddressesExhausted as error:
            self._waiting_for_address.setdefault(error.network_id, {})[key] = None
            return self._handle_failure(item, error)
        except SampanError as error:
            self.enqueue_after(key, RETRY_DELAY_NS)
            return self._handle_failure(item, error)

    def release_reservations(self, group: ChangeGroup) -> None:
        """Reset the allocations of changes that the store refused to what is stored."""
        for change in group:
            self._planned.pop(change.item.id, None)
            stored = self.tables.find(type(change.item), change.item.id)
            if stored is None:
                self._handle_removal(change.item)
            elif isinstance(stored, Network):
                self._addresses.remove_network(stored.id)
                self._put_network(stored)
            else:
                self._sync_pools(stored)

    # --- allocation state ----------------------------------------------------------------

    def _sync_pools(self, item: Object) -> None:
        """Make the pools agree with a stored object, unless it is no newer than its last plan.

        Each freed address requeues one waiting object.
        """
        if item.version <= self._planned.get(item.id, -1):
            return
        self._planned.pop(item.id, None)
        if isinstance(item, Service):
            self._ports.sync(item)
        addresses = set(list_addresses(item))
        self._requeue_waiters(self._addresses.release(item.id, keep=addresses))
        for network_id, address in addresses:
            if not self._addresses.reserve(item.id, network_id, address):
                logger.debug(log.fields("address not held", owner=item.id, address=address))

    def _put_network(self, network: Network) -> None:
        self._networks.put(network)
        self._addresses.put_network(network)

    def _handle_removal(self, item: Object) -> Iterable[Key]:
        """Free a removed object's addresses and ports, and return the keys to plan again.

        Those are all services for a service, all nodes for a network, and its node for a task with
        networks.
        """
        self._planned.pop(item.id, None)
        self._requeue_waiters(self._addresses.release(item.id))
        if isinstance(item, Service):
            self._ports.release(item.id)
            self._service_errors.pop(item.id, None)
            return _make_keys(self.tables.all(Service))
        if isinstance(item, Network):
            self._networks.remove(item)
            self._addresses.remove_network(item.id)
            return _make_keys(self.tables.all(Node))
        if isinstance(item, Task) and item.node_id and item.networks:
            return [(Node.KIND, item.node_id)]
        return ()

    def _requeue_waiters(self, network_ids: Iterable[str]) -> None:
        """Plan one waiting object again for each address that was freed in these networks."""
        for network_id in network_ids:
            waiting = self._waiting_for_address.get(network_id)
            if waiting:
                key = next(iter(waiting))
                del waiting[key]
                self.enqueue(key)

    def _list_task_keys(self, task: Task, old: Object | None) -> Iterator[Key]:
        """Yield a new task's key, or its node's if a task with networks was assigned or ended."""
        if _is_new(task):
            yield Task.KIND, task.id
        elif task.networks and task.node_id:
            was_on_node = isinstance(old, Task) and is_on_node(old)
            if was_on_node != is_on_node(task):
                yield Node.KIND, task.node_id

    def _list_new_tasks(self, service_id: str) -> list[Key]:
        """Return the keys of the service's unallocated tasks, once its endpoint is current."""
        service = self.tables.find(Service, service_id)
        if service is None or not is_endpoint_current(service, self._networks):
            return []
        return _make_keys(
            task for task in self.tables.list_service_tasks(service_id) if _is_new(task)
        )

    def _list_all_keys(self) -> list[Key]:
        """Return all services, nodes and new tasks, for the rare case that a network changed."""
        tasks = [task for task in self.tables.all(Task) if _is_new(task)]
        return _make_keys([*self.tables.all(Service), *self.tables.all(Node), *tasks])

    # --- decisions -----------------------------------------------------------------------

    def _allocate(self, item: Object) -> list[ChangeGroup]:
        """Reserve the resources that the object is missing, and return the changes to store.

        Returns [] if nothing is missing. Raises NetworkNotAllocated, AddressesExhausted, or another
        SampanError.
        """
        match item:
            case Network() if subnets.needs_allocation(item):
                return self._plan_network(item)
            case Service() if not is_endpoint_current(item, self._networks):
                return self._plan_service(item)
            case Node():
                return self._plan_node(item)
            case Task() if _is_new(item):
                return self._plan_task(item)
        return []

    def _plan_network(self, network: Network) -> list[ChangeGroup]:
        """Reserve the network's subnets and VXLAN id, and return the update."""
        cluster = self.tables.cluster
        nodes = self.tables.all(Node)
        allocated = subnets.allocate_network(network, self._networks.all(), cluster, nodes)
        self._put_network(allocated)
        self._planned[network.id] = network.version
        return [[Update(allocated)]]

    def _plan_service(self, service: Service) -> list[ChangeGroup]:
        """Reserve the service's ports and virtual IPs, and return the update.

        Returns nothing if another service owns one of the ports.
        """
        ports = self._ports.allocate(service)
        if ports is None:
            return []  # port conflict; retried when a service is removed
        endpoint = allocate_endpoint(service, ports, self._networks, self._addresses)
        self._planned[service.id] = service.version
        self._service_errors.pop(service.id, None)
        return [[Update(replace(service, endpoint=endpoint))]]

    def _plan_node(self, node: Node) -> list[ChangeGroup]:
        """Plan the node's addresses: one in the ingress network and in each that its tasks use.

        Other attachments are dropped. Returns nothing if they are unchanged.
        """
        needed = {network.id: network for network in self._list_networks_on(node)}
        attachments = [
            attachment for attachment in node.attachments if attachment.network_id in needed
        ]
        attached_ids = {attachment.network_id for attachment in attachments}
        for network_id, network in needed.items():
            if network_id not in attached_ids:
                address = self._addresses.allocate(node.id, network)
                attachments.append(TaskAttachment(network_id=network_id, addresses=(address,)))
        if tuple(attachments) == node.attachments:
            return []
        self._planned[node.id] = node.version
        return [[Update(replace(node, attachments=tuple(attachments)))]]

    def _list_networks_on(self, node: Node) -> Iterator[Network]:
        """Yield the allocated networks that the node needs: ingress and those of its tasks."""
        ids = {
            attachment.network_id
            for task in self.tables.list_node_tasks(node.id)
            if is_on_node(task)
            for attachment in task.networks
        }
        for network in self.tables.all(Network):
            if subnets.is_allocated(network) and (network.ingress or network.id in ids):
                yield network

    def _plan_task(self, task: Task) -> list[ChangeGroup]:
        """Plan a new task's addresses, its copy of the service's endpoint, and its move to PENDING.

        While its service is missing or unallocated, plans only to show the service's allocation
        error, if any.
        """
        service = self.tables.find(Service, task.service_id) if task.service_id else None
        if task.service_id and (
            service is None or not is_endpoint_current(service, self._networks)
        ):
            error = self._service_errors.get(task.service_id)
            return _plan_error_status(task, error) if error else []
        networks = allocate_attachments(task, service, self._networks, self._addresses)
        pending = advance_task(task, TaskState.PENDING, self.clock.now_ns(), PENDING_MESSAGE)
        self._planned[task.id] = task.version
        endpoint = service.endpoint if service else None
        return [[Update(replace(pending, networks=networks, endpoint=endpoint))]]

    def _handle_failure(self, item: Object, error: SampanError) -> list[ChangeGroup]:
        """Release a failed plan's allocations, and log each distinct error message once.

        For a task, returns the change that sets the error in its status. For a service, records the
        error, requeues its new tasks and returns [].
        """
        self._sync_pools(item)
        if error.message not in self._logged_errors:  # not once for each of a thousand tasks
            self._logged_errors.add(error.message)
            event = log.fields("can't allocate", kind=item.KIND, id=item.id, error=error.message)
            logger.warning(event)
        if isinstance(item, Service):
            self._service_errors[item.id] = error
            for task in filter(_is_new, self.tables.list_service_tasks(item.id)):
                self.enqueue((Task.KIND, task.id))
        return _plan_error_status(item, error) if isinstance(item, Task) else []


def _make_keys(items: Iterable[Object]) -> list[Key]:
    return [(item.KIND, item.id) for item in items]


def _plan_error_status(task: Task, error: SampanError) -> list[ChangeGroup]:
    """Return the change that puts the error into the task's status, unless it is there."""
    if task.status.err == error.message:
        return []
    status = replace(task.status, err=error.message)
    return [[Update(replace(task, status=status))]]


def _have_addresses_changed(old: Object, new: Object) -> bool:
    """Return whether the held addresses differ; for a service, any part of its endpoint."""
    if isinstance(old, Service) and isinstance(new, Service):
        return old.endpoint != new.endpoint
    return list(list_addresses(old)) != list(list_addresses(new))


def _is_new(task: Task) -> bool:
    """Return whether the task is in the state NEW and still wanted."""
    return task.status.state == TaskState.NEW and is_desired(task)
