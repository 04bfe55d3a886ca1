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
from sampan.hub.v2.releases import match_counted_link

UNLIMITED = 0  # as stored in `namespaces.quota_bytes`


class DefaultQuotas(Struct, frozen=True, kw_only=True):
    """The default quotas; `private_repositories` applies to each account and organisation."""

    private_repositories: int | None = None
    account_bytes: int | None = None
    organisation_bytes: int | None = None


class StorageQuotaExceeded(Denied):
    """A quota would be exceeded; the registry answers DENIED."""

    def __init__(self, name: str, used_bytes: int, quota_bytes: int) -> None:
        super().__init__(
            f"this exceeds the storage quota of {name}: "
            f"{used_bytes} of {quota_bytes} bytes are used already"
        )
        self.detail = {"namespace": name, "used": used_bytes, "quota": quota_bytes}


class PrivateQuotaExceeded(Denied):
    def __init__(self, name: str, limit: int) -> None:
        allowance = "one private repository" if limit == 1 else f"{limit} private repositories"
        super().__init__(f"{name} may have at most {allowance} on this hub")


def find_quota(connection: Connection, name: str, defaults: DefaultQuotas) -> int | None:
    """Return the namespace's own storage quota in bytes, or the default; None if unlimited.

    A namespace that does not exist gets the default for organisations.
    """
    row = connection.execute(
        select(namespaces.c.kind, namespaces.c.quota_bytes).filter_by(name=name)
    ).first()
    if row is not None and row.quota_bytes is not None:
        return None if row.quota_bytes == UNLIMITED else int(row.quota_bytes)
    is_account = row is not None and row.kind == USER
    return defaults.account_bytes if is_account else defaults.organisation_bytes


def count_used_bytes(connection: Connection, name: str) -> int:
    """Return the bytes of blobs and manifests that count against a namespace's quota."""
    repository_ids = (
        select(repositories.c.id)
        .join(namespaces, namespaces.c.id == repositories.c.namespace_id)
        .where(namespaces.c.name == name)
    )
    digests = select(repository_blobs.c.digest).where(
        repository_blobs.c.repository_id.in_(repository_ids), match_counted_link()
    )
    blob_bytes = select(func.coalesce(func.sum(blobs.c.size), 0)).where(blobs.c.digest.in_(digests))
    manifest_bytes = select(func.coalesce(func.sum(manifests.c.size), 0)).where(
        manifests.c.repository_id.in_(repository_ids), ~manifests.c.is_released
    )
    return sum(
        int(connection.execute(query).scalar_one()) for query in (blob_bytes, manifest_bytes)
    )


def check_storage_quota(
    connection: Connection, name: str, defaults: DefaultQuotas, *, extra_bytes: int = 0
) -> None:
    """Raise StorageQuotaExceeded if the used storage plus `extra_bytes` exceeds the quota.

    The used storage includes this transaction's changes.
    """
    quota = find_quota(connection, name, defaults)
    if quota is None:
        return
    used = count_used_bytes(connection, name)
    if used + extra_bytes > quota:
        raise StorageQuotaExceeded(name, used, quota)


def count_private_repositories(connection: Connection, namespace_id: int) -> int:
    """Count the namespace's private repositories, without pending ones."""
    return connection.execute(
        select(func.count()).where(
            repositories.c.namespace_id == namespace_id,
            repositories.c.is_private,
            ~repositories.c.is_pending,
        )
    ).scalar_one()


def check_private_quota(connection: Connection, name: str, defaults: DefaultQuotas) -> None:
    """Raise PrivateQuotaExceeded unless the namespace may have one more private repository."""
    if defaults.private_repositories is None:
        return
    namespace_id = connection.scalar(select(namespaces.c.id).filter_by(name=name))
    count = count_private_repositories(connection, namespace_id) if namespace_id is not None else 0
    if count >= defaults.private_repositories:
        raise PrivateQuotaExceeded(name, defaults.private_repositories)


def set_quota(connection: Connection, namespace_id: int, quota_bytes: int | None) -> None:
    """Override a namespace's quota. None restores the default; UNLIMITED removes the limit."""
    connection.execute(
        update(namespaces).filter_by(id=namespace_id).values(quota_bytes=quota_bytes)
    )
