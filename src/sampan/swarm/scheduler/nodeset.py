"""The scheduler's view of the nodes: free resources and task counts.

    by load      number of active tasks -> nodes      for nodes that don't have the service yet
    by service   service -> node -> its active tasks  for the remaining nodes
    failures     node, service and spec version -> failure times in the last five minutes

The indexes are updated incrementally, so a placement's cost does not depend on the cluster size. A
task counts from assignment until it terminates, and is active only while it is desired.
"""

from collections import Counter
from collections.abc import Iterable
from typing import TypeVar

from sampan.lib.units import NANOS
from sampan.swarm.model import Node, Task
from sampan.swarm.orchestrator.policies import HOST, get_protocol
from sampan.swarm.orchestrator.tasks import is_desired, is_on_node
from sampan.swarm.scheduler.resources import NamedResourceKey, ResourceCounts, list_named_resources

FAILURE_WINDOW_NS = 300 * NANOS
FAILURE_THRESHOLD = 5

ServiceVersion = tuple[str, int]  # service id and spec version
HostPort = tuple[str, int]
Key = TypeVar("Key")


def list_fixed_host_ports(task: Task) -> list[HostPort]:
    """Return the task's host-mode ports that request a fixed published port."""
    return [
        (get_protocol(port), port.PublishedPort)
        for port in (task.endpoint.ports if task.endpoint else ())
        if port.PublishMode == HOST and port.PublishedPort
    ]


def _adjust_count(counts: Counter[Key], key: Key, delta: int) -> None:
    """Change the key's count, and forget the key at 0."""
    counts[key] += delta
    if not counts[key]:
        del counts[key]


class NodeInfo:
    """A node with its tasks and their reserved resources."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.tasks: dict[str, Task] = {}
        self.active_count = 0
        self.by_service: Counter[str] = Counter()
        self.free = ResourceCounts.from_spec(node.description.resources)
        self.ports: Counter[HostPort] = Counter()
        self.named_resources: set[NamedResourceKey] = set()
        self.failures: dict[ServiceVersion, list[int]] = {}

    def refresh(self, node: Node) -> None:
        """Update the node object and its free resources, keeping its tasks."""
        if node.description.resources != self.node.description.resources:
            self.free = ResourceCounts.from_spec(node.description.resources)
            for task in self.tasks.values():
                self.free.subtract(ResourceCounts.from_task(task))
        self.node = node

    def put(self, task: Task) -> None:
        """Add or replace the task, and count its resources and ports as used."""
        self.drop(task.id)
        self.tasks[task.id] = task
        self.named_resources.update(list_named_resources(task.generic_resources))
        self._count_task(task, 1)

    def drop(self, task_id: str) -> None:
        """Remove the task and release its resources and ports; ignore an unknown id."""
        if (task := self.tasks.pop(task_id, None)) is not None:
            self.named_resources.difference_update(list_named_resources(task.generic_resources))
            self._count_task(task, -1)

    def _count_task(self, task: Task, delta: int) -> None:
        """Count (`delta` 1) or uncount (-1) the task's resources, ports and, if desired, load."""
        self.free.subtract(ResourceCounts.from_task(task), delta)
        for port in list_fixed_host_ports(task):
            _adjust_count(self.ports, port, delta)
        if is_desired(task):
            self.active_count += delta
            _adjust_count(self.by_service, task.service_id, delta)

    def record_failure(self, version: ServiceVersion, time_ns: int) -> None:
        """Record a failure of this service version, and forget its expired failures."""
        recent = self._list_recent_failures(version, time_ns)
        self.failures[version] = [*recent, time_ns]

    def compute_penalty(self, version: ServiceVersion, now_ns: int) -> int:
        """Return the number of the version's recent failures here; 0 below the threshold."""
        count = len(self._list_recent_failures(version, now_ns))
        return count if count >= FAILURE_THRESHOLD else 0

    def _list_recent_failures(self, version: ServiceVersion, now_ns: int) -> list[int]:
        """Return the times of the recent failures of this service version on the node."""
        times_ns = self.failures.get(version, [])
        return [time_ns for time_ns in times_ns if time_ns > now_ns - FAILURE_WINDOW_NS]


class NodeSet:
    """All nodes with their tasks. `put_task` and `drop_task` are idempotent."""

    def __init__(self) -> None:
        self._infos: dict[str, NodeInfo] = {}
        self._by_load: dict[int, dict[str, NodeInfo]] = {}
        self._by_service: dict[str, dict[str, NodeInfo]] = {}
        self._failing: dict[ServiceVersion, dict[str, NodeInfo]] = {}

    def find(self, node_id: str) -> NodeInfo | None:
        return self._infos.get(node_id)

    def all(self) -> Iterable[NodeInfo]:
        return self._infos.values()

    def put_node(self, node: Node, tasks: Iterable[Task] = ()) -> None:
        """Add a node with its assigned tasks, or refresh a known node and ignore `tasks`."""
        info = self._infos.get(node.id)
        if info is not None:
            info.refresh(node)
            return
        self._infos[node.id] = info = NodeInfo(node)
        self._by_load.setdefault(0, {})[node.id] = info
        for task in tasks:
            if is_on_node(task):
                self.put_task(task)

    def drop_node(self, node_id: str) -> None:
        """Remove the node with its tasks and failures; ignore an unknown id."""
        info = self._infos.pop(node_id, None)
        if info is None:
            return
        self._remove_from_index(self._by_load, info.active_count, node_id)
        for service_id in info.by_service:
            self._remove_from_index(self._by_service, service_id, node_id)
        for version in info.failures:
            self._remove_from_index(self._failing, version, node_id)

    def put_task(self, task: Task) -> None:
        """Add or replace the task on its node; do nothing if the node is unknown."""
        info = self._infos.get(task.node_id)
        if info is not None:
            previous_load = info.active_count
            info.put(task)
            self._reindex(info, previous_load, task.service_id)

    def drop_task(self, task: Task) -> None:
        """Remove the task from its node; do nothing if either is unknown."""
        info = self._infos.get(task.node_id)
        if info is not None:
            previous_load = info.active_count
            info.drop(task.id)
            self._reindex(info, previous_load, task.service_id)

    def record_failure(self, task: Task, time_ns: int) -> None:
        """Record a failure of the task's service version on its node, if the node is known."""
        info = self._infos.get(task.node_id)
        if info is not None:
            version = (task.service_id, task.spec_version)
            info.record_failure(version, time_ns)
            self._failing.setdefault(version, {})[task.node_id] = info

    def map_nodes_used_by(self, version: ServiceVersion) -> dict[str, NodeInfo]:
        """Return the nodes that have tasks of the service, or failures of this version."""
        return {**self._by_service.get(version[0], {}), **self._failing.get(version, {})}

    def list_loads(self) -> list[int]:
        """Return the distinct numbers of active tasks that nodes have, ascending."""
        return sorted(self._by_load)

    def list_at_load(self, load: int) -> list[NodeInfo]:
        """Return the nodes that have exactly `load` active tasks."""
        return list(self._by_load.get(load, {}).values())

    def _reindex(self, info: NodeInfo, previous_load: int, service_id: str) -> None:
        """Update the node's entries in the indexes by load and by service."""
        node_id = info.node.id
        if info.active_count != previous_load:
            self._remove_from_index(self._by_load, previous_load, node_id)
            self._by_load.setdefault(info.active_count, {})[node_id] = info
        if service_id in info.by_service:
            self._by_service.setdefault(service_id, {})[node_id] = info
        else:
            self._remove_from_index(self._by_service, service_id, node_id)

    @staticmethod
    def _remove_from_index(index: dict[Key, dict[str, NodeInfo]], key: Key, node_id: str) -> None:
        """Remove a node from one entry of an index, and the entry if it is empty then."""
        group = index.get(key)
        if group is not None:
            group.pop(node_id, None)
            if not group:
                del index[key]
