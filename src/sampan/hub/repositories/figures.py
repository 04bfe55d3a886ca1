"""The numbers behind the charts: pulls by day, storage by repository and by owner.

Nothing here checks rights.
"""

import time
from datetime import date

from sqlalchemy import Connection, func, select

from sampan.hub.db.schema import blobs, namespaces, repositories, repository_blobs
from sampan.hub.v2.pulls import DAYS, get_today, pull_days
from sampan.lib.dataclass import dataclass

LARGEST = 8
FEW_LINKS = 5000  # of blobs to repositories: adding them up takes some 30 ms
RECOUNT_EVERY_S = 600.0


@dataclass(frozen=True, slots=True)
class StorageShares:
    """The largest owners and repositories with their bytes, as they were at `counted_ns`."""

    owners: list[tuple[str, int]]
    repositories: list[tuple[str, int]]
    counted_ns: int


class StorageCensus:
    """Adds up the storage: on request in a small hub; a large one shows the last `recount`."""

    def __init__(self) -> None:
        self._last: StorageShares | None = None

    def read(self, connection: Connection) -> StorageShares:
        links = connection.scalars(select(func.count()).select_from(repository_blobs)).one()
        return self._last if self._last and links > FEW_LINKS else self.recount(connection)

    def recount(self, connection: Connection) -> StorageShares:
        owners = _list_largest_owners(connection)
        self._last = StorageShares(owners, _list_largest_repositories(connection), time.time_ns())
        return self._last


def list_pulls(connection: Connection, repository_id: int | None = None) -> list[tuple[date, int]]:
    """Return each of the last days with the pulls of one repository or of all, oldest first."""
    today = get_today()
    query = select(pull_days.c.day, func.sum(pull_days.c.pulls)).group_by(pull_days.c.day)
    if repository_id is not None:
        query = query.where(pull_days.c.repository_id == repository_id)
    found = {day: int(pulls) for day, pulls in connection.execute(query)}
    days = range(today - DAYS + 1, today + 1)
    return [(date.fromordinal(day), found.get(day, 0)) for day in days]


def _list_largest_repositories(connection: Connection) -> list[tuple[str, int]]:
    """Return the paths and sizes of the repositories with the most bytes."""
    sizes = (
        select(repository_blobs.c.repository_id, func.sum(blobs.c.size).label("size"))
        .join_from(repository_blobs, blobs)
        .group_by(repository_blobs.c.repository_id)
        .subquery()
    )
    rows = connection.execute(
        select(namespaces.c.name + "/" + repositories.c.name, sizes.c.size)
        .join_from(sizes, repositories, repositories.c.id == sizes.c.repository_id)
        .join(namespaces)
        .where(~repositories.c.is_pending)
        .order_by(sizes.c.size.desc())
        .limit(LARGEST)
    )
    return [(path, int(size)) for path, size in rows]


def _list_largest_owners(connection: Connection) -> list[tuple[str, int]]:
    """Return the names and sizes of the owners with the most bytes; a shared layer counts once."""
    held = (
        select(repositories.c.namespace_id, repository_blobs.c.digest)
        .join_from(repository_blobs, repositories)
        .distinct()
        .subquery()
    )
    size = func.sum(blobs.c.size)
    rows = connection.execute(
        select(namespaces.c.name, size)
        .join_from(held, blobs, blobs.c.digest == held.c.digest)
        .join(namespaces, namespaces.c.id == held.c.namespace_id)
        .group_by(namespaces.c.name)
        .order_by(size.desc())
        .limit(LARGEST)
    )
    return [(name, int(size)) for name, size in rows]
