"""The contract of the swarm's object store.

Every manager has an in-memory replica (`tables`) for synchronous reads. Writes are atomic and
conditional on the versions that were read. When `apply` returns, the write is durable and in the
local replica. A watcher gets every later commit once, in order. Components communicate by watching
and writing the store.

A conflicting write raises OutOfDate; read again and retry. This also makes two concurrent leaders
safe, provided that they derive the same ids for new objects.
"""

from collections.abc import AsyncIterator, Callable
from contextlib import AbstractContextManager, suppress
from enum import StrEnum
from typing import Protocol

from msgspec import Struct

from sampan.errors import AlreadyExists, NotFound, SampanError, Unavailable
from sampan.swarm.model import Node, Object
from sampan.swarm.store.tables import Tables


class OutOfDate(SampanError):
    """A version conflict. Clients retry on Docker's message and HTTP status 500."""

    def __init__(self) -> None:
        super().__init__("update out of sequence")


class NoQuorum(Unavailable):
    """A write can't be made durable. `reason` says why the local etcd is not running."""

    def __init__(self, reason: str = "") -> None:
        super().__init__(
            "The swarm does not have a leader. It's possible that too few managers are online. "
            "Make sure more than half of the managers are online."
            + (f" The store of this manager isn't running: {reason}" if reason else "")
        )


class ObjectMissing(NotFound):
    def __init__(self, kind: str, name: str) -> None:
        super().__init__(f"{kind} {name} not found")


class ObjectNameTaken(AlreadyExists):
    def __init__(self, kind: str, name: str) -> None:
        super().__init__(f"name conflicts with an existing object: {kind} {name} already exists")


class Create(Struct, frozen=True):
    """Creates an object. A name in use raises ObjectNameTaken, an id in use OutOfDate."""

    item: Object


class Update(Struct, frozen=True):
    """Replaces an object, if `item.version` is still its version."""

    item: Object


class Remove(Struct, frozen=True):
    """Removes an object, if `item.version` is still its version."""

    item: Object


Change = Create | Update | Remove


class StoreAction(StrEnum):
    CREATED = "created"
    UPDATED = "updated"
    REMOVED = "removed"


class StoreEvent(Struct, frozen=True):
    """One object's change. `old` is None for a creation; for a removal `item` is the last state."""

    action: StoreAction
    item: Object
    old: Object | None


class StoreCommit(Struct, frozen=True):
    """One transaction, possibly another manager's. The tables have it when it is delivered."""

    revision: int
    events: tuple[StoreEvent, ...]

    def touches(self, *kinds: type[Object]) -> bool:
        """Return whether an object of one of these kinds has changed."""
        return any(isinstance(event.item, kinds) for event in self.events)


class Store(Protocol):
    """The swarm's objects. Use it on one event loop; it isn't thread-safe."""

    @property
    def tables(self) -> Tables:
        """Return the replica. Only the store changes it, and only while the reader awaits."""
        ...

    async def apply(self, *changes: Change) -> int:
        """Write up to `max_changes` changes in one transaction, and return its revision.

        Raises OutOfDate, ObjectNameTaken, ObjectMissing, or NoQuorum if it cannot be made durable.
        """
        ...

    async def refresh(self) -> None:
        """Wait until the tables have all confirmed writes. Give up silently without a quorum."""
        ...

    def watch(self) -> AbstractContextManager[AsyncIterator[StoreCommit]]:
        """Yield all future commits. A replica reload appears as a single commit."""
        ...

    @property
    def max_changes(self) -> int: ...


async def update_node(store: Store, node_id: str, change: Callable[[Node], Node]) -> None:
    """Store `change(node)` if it differs from the node, retrying on conflicts.

    Raises ObjectMissing, NoQuorum, and OutOfDate after 20 tries.
    """
    for _ in range(20):
        node = store.tables.find(Node, node_id)
        if node is None:
            raise ObjectMissing(Node.KIND, node_id)
        with suppress(OutOfDate):
            if (changed := change(node)) != node:
                await store.apply(Update(changed))
            return
    raise OutOfDate
