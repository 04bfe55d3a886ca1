"""Gives what has to be unique in the cluster, before anything runs.

    network   subnets, gateways, VXLAN id
    service   published ports, a virtual address in each of its networks (and in ingress)
    node      an address in ingress and in each overlay network of the tasks on it
    task      an address in each of its networks, a copy of the endpoint; new becomes pending

In this order: a task waits until its networks and its service have what they need. What is held is
rebuilt from the tables when a leader starts, and follows the commits; what an owner doesn't need
any more (a task when it ended) is free again. What can't be had now says so in the log, in a
task's error, and is tried again when something was given back.
"""

import logging
from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from sampan.errors import SampanError
from sampan.lib import log
from sampan.lib.concurrency.clock import NANOS, Clock
from sampan.swarm.allocator import subnets
from sampan.swarm.allocator.addresses import AddressesExhausted, AddressPools, list_addresses
from sampan.swarm.allocator.endpoints import (
    NetworkLookup,
    NetworkNotAllocated,
    allocate_attachments,
    allocate_endpoint,
    is_current,
)
from sampan.swarm.allocator.ports import Ports
from sampan.swarm.model import Network, Node, Object, Service, Task, TaskAttachment
from sampan.swarm.orchestrator.tasks import advance_task, is_wanted
from sampan.swarm.reconciler import Group, Reconciler
from sampan.swarm.scheduler.nodeset import holds_place
from sampan.swarm.states import TaskState
from sampan.swarm.store.interface import Store, StoreAction, StoreEvent, Update

PENDING = "pending task scheduling"
TRY_AGAIN_NS = 5 * NANOS
RANKS = {Network.KIND: 0, Service.KIND: 1, Node.KIND: 2, Task.KIND: 3}

Key = tuple[str, str]  # kind and id

logger = logging.getLogger(__name__)


class Allocator(Reconciler[Key]):
    def __init__(self, store: Store, clock: Clock) -> None:
        super().__init__(store, clock)
        self._addresses = AddressPools()
        self._ports = Ports()
        self._networks = NetworkLookup()
        self._planned: dict[str, int] = {}  # owner -> the version that its plan was made from
        self._told: set[str] = set()
        self._refusals: dict[str, SampanError] = {}  # why services have no endpoint, by their ids
        self._crowded: dict[str, dict[Key, None]] = {}  # network -> who waits for an address in it

    def rank(self, key: Key) -> int:
        """Return the order in which the key's kind of object is allocated."""
        return RANKS[key[0]]

    def seed(self) -> Iterable[Key]:
        """Rebuild the allocations from the store, and return the keys of all objects to check."""
        self._addresses, self._ports, self._networks = AddressPools(), Ports(), NetworkLookup()
        self._planned, self._crowded = {}, {}
        for network in self.tables.all(Network):
            self._put_network(network)
        kinds: tuple[type[Object], ...] = (Service, Node, Task)
        for kind in kinds:
            for item in self.tables.all(kind):
                self._follow(item)
        found: list[Object] = [*self.tables.all(Network), *self.tables.all(Service)]
        found += [*self.tables.all(Node), *filter(_is_new, self.tables.all(Task))]
        return [(item.KIND, item.id) for item in found]

    def keys(self, event: StoreEvent) -> Iterable[Key]:
        """Update the allocations for a store event, and return the keys to plan again."""
        item = event.item
        if event.action == StoreAction.REMOVED:
            return list(self._note_removal(item))
        if isinstance(item, Network):
            if item.version > self._planned.get(item.id, -1):
                self._put_network(item)
            return [(item.KIND, item.id), *self._list_all_keys()]
        if item.id in self._planned or event.old is None or _has_other_addresses(event.old, item):
            self._follow(item)
        if isinstance(item, Task):
            return list(self._list_task_keys(item, event.old))
        if isinstance(item, Service):
            return [(item.KIND, item.id), *self._list_new_tasks(item.id)]
        return [(item.KIND, item.id)] if isinstance(item, Node) else ()

    def plan(self, key: Key) -> Iterable[Group]:
        """Plan the allocation for a network, service, node or task; retry a failed one later."""
        kind, identifier = key
        try:
            match kind:
                case Network.KIND:
                    return self._plan_network(identifier)
                case Service.KIND:
                    return self._plan_service(identifier)
                case Node.KIND:
                    return self._plan_node(identifier)
                case _:
                    return self._plan_task(identifier)
        except AddressesExhausted as error:
            self._crowded.setdefault(error.network_id, {})[key] = None
            return self._refuse(key, error)
        except SampanError as error:
            self.ask_at(key, self.clock.now_ns() + TRY_AGAIN_NS)
            return self._refuse(key, error)

    def refused(self, group: Group) -> None:
        """Reset the allocations of changes that the store refused to what is stored."""
        for change in group:
            self._planned.pop(change.item.id, None)
            stored = self.tables.find(type(change.item), change.item.id)
            if stored is None:
                self._note_removal(change.item)
            elif isinstance(stored, Network):
                self._addresses.drop_network(stored.id)
                self._put_network(stored)
            else:
                self._follow(stored)

    # --- what is held --------------------------------------------------------------------

    def _follow(self, item: Object) -> None:
        """Make the pools agree with a stored object, unless it is older than its last plan."""
        if item.version <= self._planned.get(item.id, -1):
            return
        self._planned.pop(item.id, None)
        if isinstance(item, Service):
            self._ports.hold(item)
        places = set(list_addresses(item))
        self._make_room(self._addresses.release(item.id, but=places))
        for network_id, address in places:
            if not self._addresses.hold(item.id, network_id, address):
                logger.debug(log.fields("address not held", owner=item.id, address=address))

    def _put_network(self, network: Network) -> None:
        self._networks.put(network)
        self._addresses.put_network(network)

    def _note_removal(self, item: Object) -> Iterable[Key]:
        """Free a removed object's addresses and ports, and return the keys to plan again."""
        self._planned.pop(item.id, None)
        self._make_room(self._addresses.release(item.id))
        if isinstance(item, Service):
            self._ports.release(item.id)
            self._refusals.pop(item.id, None)
            return [(each.KIND, each.id) for each in self.tables.all(Service)]
        if isinstance(item, Network):
            self._networks.drop(item)
            self._addresses.drop_network(item.id)
            return [(node.KIND, node.id) for node in self.tables.all(Node)]
        if isinstance(item, Task) and item.node_id and item.networks:
            return [(Node.KIND, item.node_id)]
        return ()

    def _make_room(self, network_ids: Iterable[str]) -> None:
        """Plan one waiting object again for each address that was freed in these networks."""
        for network_id in network_ids:
            waiting = self._crowded.get(network_id)
            if waiting:
                key = next(iter(waiting))
                del waiting[key]
                self.ask(key)

    def _list_task_keys(self, task: Task, old: Object | None) -> Iterator[Key]:
        """Yield the key of a new task, or of its node if the task came there or ended."""
        if _is_new(task):
            yield Task.KIND, task.id
        elif task.networks and task.node_id:
            before = isinstance(old, Task) and holds_place(old)
            if before != holds_place(task):
                yield Node.KIND, task.node_id

    def _list_new_tasks(self, service_id: str) -> Iterator[Key]:
        """Return the keys of the service's unallocated tasks, once its endpoint is current."""
        found = self.tables.find(Service, service_id)
        if found is None or not is_current(found, self._networks):
            return iter(())
        return ((Task.KIND, t.id) for t in self.tables.tasks_of(service_id) if _is_new(t))

    def _list_all_keys(self) -> Iterator[Key]:
        """Yield all services, nodes and new tasks, for the rare case that a network changed."""
        for service in self.tables.all(Service):
            yield Service.KIND, service.id
        for node in self.tables.all(Node):
            yield Node.KIND, node.id
        for task in self.tables.all(Task):
            if _is_new(task):
                yield Task.KIND, task.id

    # --- decisions -----------------------------------------------------------------------

    def _plan_network(self, network_id: str) -> list[Group]:
        network = self.tables.find(Network, network_id)
        if network is None or not subnets.needs_allocation(network):
            return []
        cluster = self.tables.cluster
        found = subnets.allocate_network(
            network, self._networks.all(), cluster, self.tables.all(Node)
        )
        self._put_network(found)
        self._planned[network.id] = network.version
        return [[Update(found)]]

    def _plan_service(self, service_id: str) -> list[Group]:
        service = self.tables.find(Service, service_id)
        if service is None or is_current(service, self._networks):
            return []
        ports = self._ports.allocate(service)
        if ports is None:
            return []  # another has one of them; tried again when a service goes
        try:
            endpoint = allocate_endpoint(service, ports, self._networks, self._addresses)
        except NetworkNotAllocated:
            return []
        self._planned[service.id] = service.version
        self._refusals.pop(service.id, None)
        return [[Update(replace(service, endpoint=endpoint))]]

    def _plan_node(self, node_id: str) -> list[Group]:
        """Plan the node's addresses: one in the ingress network and in each that its tasks use."""
        node = self.tables.find(Node, node_id)
        if node is None:
            return []
        wanted = {network.id: network for network in self._list_networks_on(node)}
        kept = [each for each in node.attachments if each.network_id in wanted]
        has = {each.network_id for each in kept}
        for network_id, network in wanted.items():
            if network_id not in has:
                address = self._addresses.give(node_id, network)
                kept.append(TaskAttachment(network_id=network_id, addresses=(address,)))
        if tuple(kept) == node.attachments:
            return []
        self._planned[node.id] = node.version
        return [[Update(replace(node, attachments=tuple(kept)))]]

    def _list_networks_on(self, node: Node) -> Iterator[Network]:
        ids = {
            place.network_id
            for task in self.tables.tasks_on(node.id)
            if holds_place(task)
            for place in task.networks
        }
        for network in self.tables.all(Network):
            if subnets.is_allocated(network) and (network.ingress or network.id in ids):
                yield network

    def _plan_task(self, task_id: str) -> list[Group]:
        """Plan a new task's addresses and its move to the state PENDING."""
        task = self.tables.find(Task, task_id)
        if task is None or not _is_new(task):
            return []
        service = self.tables.find(Service, task.service_id) if task.service_id else None
        if task.service_id and (service is None or not is_current(service, self._networks)):
            refusal = self._refusals.get(task.service_id)
            return _explain(task, refusal) if refusal else []
        try:
            networks = allocate_attachments(task, service, self._networks, self._addresses)
        except NetworkNotAllocated:
            return []
        pending = advance_task(task, TaskState.PENDING, self.clock.now_ns(), PENDING)
        self._planned[task.id] = task.version
        endpoint = service.endpoint if service else None
        return [[Update(replace(pending, networks=networks, endpoint=endpoint))]]

    def _refuse(self, key: Key, error: SampanError) -> list[Group]:
        """Free what a failed plan took, log the error once, and put it into the waiting tasks."""
        kinds: dict[str, type[Object]] = {k.KIND: k for k in (Network, Service, Node, Task)}
        item = self.tables.find(kinds[key[0]], key[1])
        if item is None:
            return []
        self._follow(item)
        if error.message not in self._told:  # not once for each of a thousand tasks
            self._told.add(error.message)
            event = log.fields("can't allocate", kind=key[0], id=key[1], error=error.message)
            logger.warning(event)
        if isinstance(item, Service):
            self._refusals[item.id] = error
            for task in filter(_is_new, self.tables.tasks_of(item.id)):
                self.ask((Task.KIND, task.id))
        return _explain(item, error) if isinstance(item, Task) else []


def _explain(task: Task, error: SampanError) -> list[Group]:
    """Return the change that puts the error into the task's status, unless it is there."""
    if task.status.err == error.message:
        return []
    status = replace(task.status, err=error.message)
    return [[Update(replace(task, status=status))]]


def _has_other_addresses(old: Object, new: Object) -> bool:
    if isinstance(old, Service) and isinstance(new, Service):
        return old.endpoint != new.endpoint
    return list(list_addresses(old)) != list(list_addresses(new))


def _is_new(task: Task) -> bool:
    """Return whether the task is in the state NEW and still wanted."""
    return task.status.state == TaskState.NEW and is_wanted(task)
