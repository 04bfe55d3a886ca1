"""Object lookup and write helpers shared by all resource types.

Lookup follows Docker's order: full id, exact name, id prefix. A node's name is its hostname, which
need not be unique.
"""

import asyncio
from collections.abc import Sequence
from typing import TypedDict, TypeVar

from sampan.lib.go import gotime
from sampan.swarm.control.rpc_errors import AmbiguousReference, OutOfSequence, RpcAlreadyExists
from sampan.swarm.model import Node, Object
from sampan.swarm.store.interface import (
    Change,
    ObjectMissing,
    ObjectNameTaken,
    OutOfDate,
    Remove,
    Store,
)
from sampan.swarm.store.tables import Tables
from sampan.wire.filters import Filters
from sampan.wire.swarm import ObjectVersion

Item = TypeVar("Item", bound=Object)


def get_object(tables: Tables, kind: type[Item], reference: str) -> Item:
    """Return the object by id, name or id prefix. Raises ObjectMissing, AmbiguousReference."""
    exact = tables.find(kind, reference)
    if exact is not None:
        return exact
    for matches in (
        _list_named(tables, kind, reference),
        tables.find_prefix(kind, reference) if reference else [],
    ):
        if len(matches) > 1:
            raise AmbiguousReference(kind.KIND, reference, len(matches))
        if matches:
            return matches[0]
    raise ObjectMissing(kind.KIND, reference)


def _list_named(tables: Tables, kind: type[Item], reference: str) -> Sequence[Item]:
    """Return the objects with this name; nodes match by hostname or by their spec's name."""
    if kind is Node:
        return [
            node
            for node in tables.all(kind)
            if isinstance(node, Node) and reference in {node.description.hostname, node.spec.Name}
        ]
    named = tables.find_named(kind, reference)
    return [] if named is None else [named]


def check_version(item: Object, version: int) -> None:
    """Raise OutOfSequence unless `version` is the object's current version."""
    if item.version != version:
        raise OutOfSequence


async def write(store: Store, *changes: Change) -> int:
    """Apply one transaction and return its revision.

    Raises OutOfSequence if an object changed or is gone, and RpcAlreadyExists for a name in use.
    """
    try:
        return await store.apply(*changes)
    except (OutOfDate, ObjectMissing) as error:
        raise OutOfSequence from error
    except ObjectNameTaken as error:
        raise RpcAlreadyExists(error.message) from error


async def remove_object(store: Store, item: Object) -> None:
    """Remove an object regardless of its current version; do nothing if it is already gone."""
    current: Object | None = item
    while current is not None:
        try:
            await store.apply(Remove(current))
        except (OutOfDate, ObjectMissing):
            current = store.tables.find(type(item), item.id)
            await asyncio.sleep(0)
        else:
            return


def matches_prefix(filters: Filters, key: str, value: str) -> bool:
    """Return whether `value` begins with one of the filter's values, or there is no such filter."""
    return key not in filters or any(value.startswith(prefix) for prefix in filters.get(key))


class ObjectMeta(TypedDict):
    ID: str
    Version: ObjectVersion
    CreatedAt: str
    UpdatedAt: str


def describe_object(item: Object) -> ObjectMeta:
    """Return the fields that the API views of all objects share."""
    created = gotime.format_ns(item.created_ns)
    updated = gotime.format_ns(item.updated_ns)
    return ObjectMeta(
        ID=item.id, Version=ObjectVersion(Index=item.version), CreatedAt=created, UpdatedAt=updated
    )
