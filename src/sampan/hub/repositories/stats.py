"""The numbers behind the charts: pulls by day, storage by repository and by owner.

Nothing here checks permissions.
"""

import time
from datetime import date

from msgspec import Struct
from sqlalchemy import ColumnElement, Connection, Select, func, select, true

from sampan.hub.accounts.organisations import Organisation
from sampan.hub.accounts.quota_settings import (
    DefaultQuotas,
    count_private_repositories,
    count_used_bytes,
    find_quota,
)
from sampan.hub.accounts.users import Account
from sampan.hub.db.schema import blobs, namespaces, repositories, repository_blobs
from sampan.hub.v2.pulls import HISTORY_DAYS, get_today, pull_days

TOP_COUNT = 8
MAX_LIVE_COUNT_LINKS = 5000  # repository-blob links; summing this many takes about 30 ms
RECOUNT_INTERVAL_S = 600.0


class StorageBreakdown(Struct, frozen=True):
    """The largest owners and repositories with their bytes, as they were at `counted_ns`.

    `used` has the bytes that count against the quota, for each owner with many blobs.
    """

    owners: list[tuple[str, int]]
    repositories: list[tuple[str, int]]
    used: dict[str, int]
    counted_ns: int


class OwnerUsage(Struct, frozen=True):
    """An owner's usage and limits, where None is unlimited.

    A large owner's `used_bytes` are those of `counted_ns`, and None before the first count.
    """

    name: str
    used_bytes: int | None
    counted_ns: int | None
    quota_bytes: int | None
    # The number of private repositories, and the limit on that number.
    private: int
    private_limit: int | None


class StorageUsageCache:
    """Computes storage usage: on request for few blobs, otherwise from the last `recount`."""

    def __init__(self) -> None:
        self._cached: StorageBreakdown | None = None

    def read(self, connection: Connection) -> StorageBreakdown | None:
        """Recount in a small hub; in a large hub return the cached count, or None before one."""
        return self._cached if _has_many_links(connection, true()) else self.recount(connection)

    def read_owner_usage(
        self, connection: Connection, owner: Account | Organisation, quotas: DefaultQuotas
    ) -> OwnerUsage:
        """Return the owner's usage and quotas, using the cached size if it has many blobs."""
        name = owner.name
        used = None
        counted_ns = None
        if not _has_many_links(connection, namespaces.c.name == name):
            used = count_used_bytes(connection, name)
        elif self._cached:
            used = self._cached.used.get(name)
            counted_ns = self._cached.counted_ns
        quota = find_quota(connection, name, quotas)
        private = count_private_repositories(connection, owner.id)
        return OwnerUsage(name, used, counted_ns, quota, private, quotas.private_repositories)

    def recount(self, connection: Connection) -> StorageBreakdown:
        """Recompute, cache and return the storage usage."""
        large = (
            _select_links().group_by(namespaces.c.name).having(func.count() > MAX_LIVE_COUNT_LINKS)
        )
        self._cached = StorageBreakdown(
            _list_largest_owners(connection),
            _list_largest_repositories(connection),
            {name: count_used_bytes(connection, name) for name in connection.scalars(large).all()},
            time.time_ns(),
        )
        return self._cached


def _select_links() -> Select[str]:
    """Select the owner's name for each link from a repository to a blob."""
    return select(namespaces.c.name).join(repositories).join(repository_blobs)


def _has_many_links(connection: Connection, condition: ColumnElement[bool]) -> bool:
    """Return whether more than MAX_LIVE_COUNT_LINKS repository-blob links match the condition."""
    return bool(
        connection.scalar(_select_links().where(condition).offset(MAX_LIVE_COUNT_LINKS).limit(1))
    )


def list_pulls(connection: Connection, repository_id: int | None = None) -> list[tuple[date, int]]:
    """Return (date, pulls) for each of the last HISTORY_DAYS, oldest first, including zeros.

    Counts one repository, or all if `repository_id` is None.
    """
    today = get_today()
    query = select(pull_days.c.day, func.sum(pull_days.c.pulls)).group_by(pull_days.c.day)
    if repository_id is not None:
        query = query.where(pull_days.c.repository_id == repository_id)
    pulls_by_day = {day: int(pulls) for day, pulls in connection.execute(query)}
    days = range(today - HISTORY_DAYS + 1, today + 1)
    return [(date.fromordinal(day), pulls_by_day.get(day, 0)) for day in days]


def _list_largest_repositories(connection: Connection) -> list[tuple[str, int]]:
    """Return the paths and blob sizes of the TOP_COUNT largest non-pending repositories."""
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
        .limit(TOP_COUNT)
    )
    return [(path, int(size)) for path, size in rows]


def _list_largest_owners(connection: Connection) -> list[tuple[str, int]]:
    """Return the names and sizes of the TOP_COUNT largest owners; a shared layer counts once."""
    links = (
        select(repositories.c.namespace_id, repository_blobs.c.digest)
        .join_from(repository_blobs, repositories)
        .distinct()
        .subquery()
    )
    size = func.sum(blobs.c.size)
    rows = connection.execute(
        select(namespaces.c.name, size)
        .join_from(links, blobs, blobs.c.digest == links.c.digest)
        .join(namespaces, namespaces.c.id == links.c.namespace_id)
        .group_by(namespaces.c.name)
        .order_by(size.desc())
        .limit(TOP_COUNT)
    )
    return [(name, int(size)) for name, size in rows]
