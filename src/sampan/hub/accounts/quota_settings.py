"""Quotas of accounts and organisations: storage, and the number of private repositories.

The hub's settings define the default quotas. An administrator can override the quota of a namespace
(`namespaces.quota_bytes`: NULL for the default, 0 for unlimited). Everywhere else unlimited is
None. Every function runs inside the caller's transaction.

Used storage is the namespace's manifests and blobs, each blob counted once. Content that a removal
released doesn't count (v2/releases.py).
"""

from msgspec import Struct
from sqlalchemy import Connection, func, select, update

from sampan.errors import Denied
from sampan.hub.db.schema import USER, blobs, manifests, namespaces, repositories, repository_blobs
from sampan.hub.v2.releases import is_counted

UNLIMITED = 0  # as stored in `namespaces.quota_bytes`


class DefaultQuotas(Struct, frozen=True, kw_only=True):
    """The default quotas; `private_repositories` applies to each account and organisation."""

    private_repositories: int | None = None
    account_bytes: int | None = None
    organisation_bytes: int | None = None


class StorageFull(Denied):
    """A quota would be exceeded; the registry answers DENIED."""

    def __init__(self, name: str, used_bytes: int, quota_bytes: int) -> None:
        super().__init__(
            f"this exceeds the storage quota of {name}: "
            f"{used_bytes} of {quota_bytes} bytes are used already"
        )
        self.detail = {"namespace": name, "used": used_bytes, "quota": quota_bytes}


class PrivateFull(Denied):
    def __init__(self, name: str, most: int) -> None:
        what = "one private repository" if most == 1 else f"{most} private repositories"
        super().__init__(f"{name} may have at most {what} on this hub")


def find_quota(connection: Connection, name: str, plan: DefaultQuotas) -> int | None:
    """Return the storage quota in bytes, or None if unlimited. The namespace need not exist."""
    row = connection.execute(
        select(namespaces.c.kind, namespaces.c.quota_bytes).filter_by(name=name)
    ).first()
    if row is not None and row.quota_bytes is not None:
        return None if row.quota_bytes == UNLIMITED else int(row.quota_bytes)
    is_account = row is not None and row.kind == USER
    return plan.account_bytes if is_account else plan.organisation_bytes


def count_used_bytes(connection: Connection, name: str) -> int:
    """Return the bytes of blobs and manifests that count against a namespace's quota."""
    mine = (
        select(repositories.c.id)
        .join(namespaces, namespaces.c.id == repositories.c.namespace_id)
        .where(namespaces.c.name == name)
    )
    held = select(repository_blobs.c.digest).where(
        repository_blobs.c.repository_id.in_(mine), is_counted()
    )
    in_blobs = select(func.coalesce(func.sum(blobs.c.size), 0)).where(blobs.c.digest.in_(held))
    in_manifests = select(func.coalesce(func.sum(manifests.c.size), 0)).where(
        manifests.c.repository_id.in_(mine), ~manifests.c.is_released
    )
    return sum(int(connection.execute(query).scalar_one()) for query in (in_blobs, in_manifests))


def check_storage(
    connection: Connection, name: str, plan: DefaultQuotas, *, more_bytes: int = 0
) -> None:
    """Raise StorageFull if usage, including this transaction and `more_bytes`, is over quota."""
    quota = find_quota(connection, name, plan)
    if quota is None:
        return
    used = count_used_bytes(connection, name)
    if used + more_bytes > quota:
        raise StorageFull(name, used, quota)


def count_private(connection: Connection, namespace_id: int) -> int:
    """Count the namespace's private repositories, without pending ones."""
    return connection.execute(
        select(func.count()).where(
            repositories.c.namespace_id == namespace_id,
            repositories.c.is_private,
            ~repositories.c.is_pending,
        )
    ).scalar_one()


def check_private(connection: Connection, name: str, plan: DefaultQuotas) -> None:
    """Raise PrivateFull unless the namespace may have one more private repository."""
    if plan.private_repositories is None:
        return
    namespace_id = connection.scalar(select(namespaces.c.id).filter_by(name=name))
    held = count_private(connection, namespace_id) if namespace_id is not None else 0
    if held >= plan.private_repositories:
        raise PrivateFull(name, plan.private_repositories)


def set_quota(connection: Connection, namespace_id: int, quota_bytes: int | None) -> None:
    """Override a namespace's quota. None restores the default; UNLIMITED removes the limit."""
    connection.execute(
        update(namespaces).filter_by(id=namespace_id).values(quota_bytes=quota_bytes)
    )
