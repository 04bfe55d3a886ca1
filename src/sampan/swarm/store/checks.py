"""Validates a transaction against a replica, and sets the version and times of written objects.

An object may appear only once in a transaction. Names are checked against the state before the
transaction, so a name that it releases cannot be used by another object in the same transaction.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from sampan.swarm.model import Object
from sampan.swarm.store.interface import (
    Change,
    Create,
    ObjectMissing,
    ObjectNameTaken,
    OutOfDate,
    Remove,
)
from sampan.swarm.store.tables import Tables


def check_changes(tables: Tables, changes: Sequence[Change]) -> None:
    """Raise OutOfDate, ObjectMissing or ObjectNameTaken if the changes conflict."""
    objects: set[tuple[str, str]] = set()
    names: set[tuple[str, str]] = set()
    for change in changes:
        item = change.item
        if (item.KIND, item.id) in objects:
            raise OutOfDate
        objects.add((item.KIND, item.id))
        _check_version(tables, change)
        name = item.unique_name
        if isinstance(change, Remove) or name is None:
            continue
        holder = tables.find_named(type(item), name)
        if (item.KIND, name) in names or (holder is not None and holder.id != item.id):
            raise ObjectNameTaken(item.KIND, name)
        names.add((item.KIND, name))


def _check_version(tables: Tables, change: Change) -> None:
    """Raise OutOfDate for a stale version or duplicate id, or ObjectMissing for an unknown id."""
    existing = tables.find(type(change.item), change.item.id)
    if isinstance(change, Create):
        if existing is not None:
            raise OutOfDate
    elif existing is None:
        raise ObjectMissing(change.item.KIND, change.item.id)
    elif existing.version != change.item.version:
        raise OutOfDate


def stamp_object(item: Object, revision: int, now_ns: int, *, is_new: bool) -> Object:
    """Return the object with the version and the times that it is stored with."""
    created_ns = now_ns if is_new else item.created_ns
    return replace(item, version=revision, created_ns=created_ns, updated_ns=now_ns)
