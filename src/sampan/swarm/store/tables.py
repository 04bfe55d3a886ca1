"""All objects of a swarm in memory, with the lookups that its parts need.

Indexes: by kind and id, by kind and unique name, tasks by service, by node and by slot. An indexed
lookup's cost depends only on the size of its result.
"""

from collections.abc import Iterator, Mapping
from typing import TypeVar, cast

from sampan.swarm.model import KINDS, Cluster, Object, Task

Item = TypeVar("Item", bound=Object)

SlotKey = tuple[str, int, str]  # service id; slot, or 0 and the node's id (global services)
Index = TypeVar("Index", str, SlotKey)

_NO_TASKS: Mapping[str, Task] = {}


class Tables:
    """The objects and their indexes. Only the store calls `put` and `drop`."""

    def __init__(self) -> None:
        self.revision = 0
        self._by_id: dict[str, dict[str, Object]] = {kind.KIND: {} for kind in KINDS}
        self._by_name: dict[str, dict[str, str]] = {kind.KIND: {} for kind in KINDS}
        self._by_service: dict[str, dict[str, Task]] = {}
        self._by_node: dict[str, dict[str, Task]] = {}
        self._by_slot: dict[SlotKey, dict[str, Task]] = {}

    def find(self, kind: type[Item], identifier: str) -> Item | None:
        """Return the object with this full id."""
        return cast("Item | None", self._by_id[kind.KIND].get(identifier))

    def find_named(self, kind: type[Item], name: str) -> Item | None:
        identifier = self._by_name[kind.KIND].get(name)
        return None if identifier is None else self.find(kind, identifier)

    def find_prefix(self, kind: type[Item], prefix: str) -> list[Item]:
        """Return the objects whose id begins with `prefix`."""
        return [item for item in self.all(kind) if item.id.startswith(prefix)]

    def all(self, kind: type[Item]) -> list[Item]:
        return cast("list[Item]", list(self._by_id[kind.KIND].values()))

    def count(self, kind: type[Object]) -> int:
        return len(self._by_id[kind.KIND])

    @property
    def cluster(self) -> Cluster | None:
        return next(iter(self.all(Cluster)), None)

    def list_service_tasks(self, service_id: str) -> list[Task]:
        return list(self._by_service.get(service_id, _NO_TASKS).values())

    def list_node_tasks(self, node_id: str) -> list[Task]:
        return list(self._by_node.get(node_id, _NO_TASKS).values())

    def list_slot_tasks(self, slot_key: SlotKey) -> list[Task]:
        """Return the tasks of a service's slot, or of its node for a global service."""
        return list(self._by_slot.get(slot_key, _NO_TASKS).values())

    def iter_objects(self) -> Iterator[Object]:
        for kind in KINDS:
            yield from self._by_id[kind.KIND].values()

    def put(self, item: Object) -> Object | None:
        """Add or replace an object, and return the one that it replaces."""
        old = self.drop(item.KIND, item.id)
        self._by_id[item.KIND][item.id] = item
        if item.unique_name is not None:
            self._by_name[item.KIND][item.unique_name] = item.id
        if isinstance(item, Task):
            self._by_service.setdefault(item.service_id, {})[item.id] = item
            if item.node_id:
                self._by_node.setdefault(item.node_id, {})[item.id] = item
            self._by_slot.setdefault(get_slot_key(item), {})[item.id] = item
        return old

    def drop(self, kind: str, identifier: str) -> Object | None:
        """Remove an object, and return it, or None if it did not exist."""
        old = self._by_id[kind].pop(identifier, None)
        if old is None:
            return None
        name = old.unique_name
        if name is not None and self._by_name[kind].get(name) == identifier:
            del self._by_name[kind][name]
        if isinstance(old, Task):
            _discard(self._by_service, old.service_id, identifier)
            _discard(self._by_node, old.node_id, identifier)
            _discard(self._by_slot, get_slot_key(old), identifier)
        return old


def get_slot_key(task: Task) -> SlotKey:
    """Return the task's service and slot, or node; its successors have the same key."""
    return task.service_id, task.slot, "" if task.slot else task.node_id


def _discard(index: dict[Index, dict[str, Task]], key: Index, identifier: str) -> None:
    """Remove the task from one entry of an index, and the entry if it becomes empty."""
    group = index.get(key)
    if group is None:
        return
    group.pop(identifier, None)
    if not group:
        del index[key]
