"""Storage quota enforcement during uploads: a push over the quota is rejected and cleaned up.

    used      blobs and manifests of the namespace, from the database at the start of a request
    staged    the bytes of its unfinished uploads, counted chunk by chunk, so that concurrent or
              abandoned uploads cannot bypass the quota
    left      quota - used - staged: what the next chunk must fit into

An interrupted upload can be resumed, but is evicted if another upload needs the space. Blobs from a
rejected or interrupted push no longer count toward the quota.

Publishing a blob, mounting one and storing a manifest recheck the quota within their transaction
(`check_storage_quota`), so nothing that is visible exceeds a quota. Namespaces without a quota cost
one indexed read per upload request.
"""

import time
from collections.abc import Callable
from pathlib import Path

from msgspec import Struct, field
from sqlalchemy import Connection, select

from sampan.hub.accounts.quota_settings import (
    DefaultQuotas,
    StorageQuotaExceeded,
    check_storage_quota,
    count_used_bytes,
    find_quota,
)
from sampan.hub.db.engine import HubDatabase
from sampan.hub.db.schema import namespaces, repositories, uploads
from sampan.hub.v2.releases import release_unreferenced_blobs
from sampan.hub.v2.repositories import find_id, resolve_namespace
from sampan.lib.structs import BaseComponent

IDLE_TIMEOUT_S = 600  # an upload that receives no data for this long is considered abandoned
StagedUpload = tuple[int, float]  # size in bytes, seconds since the last write


class QuotaUsage(Struct):
    """A namespace's quota, usage and staged bytes. Use only on the event loop."""

    name: str
    quota: int
    used: int = 0
    staged: dict[str, int] = field(default_factory=dict)  # by upload
    active: set[str] = field(default_factory=set)  # uploads that a request works on
    # Interrupted or idle uploads, which may be evicted.
    abandoned: set[str] = field(default_factory=set)

    def check(self, size_bytes: int) -> None:
        """Raise StorageQuotaExceeded unless `size_bytes` fit on top of used and staged bytes."""
        total = self.used + sum(self.staged.values())
        if total + size_bytes > self.quota:
            raise StorageQuotaExceeded(self.name, total, self.quota)

    def reserve(self, upload_id: str, size: int) -> None:
        """Count `size` more bytes of an upload.

        Raises StorageQuotaExceeded, and then counts none.
        """
        self.check(size)
        self.staged[upload_id] = self.staged.get(upload_id, 0) + size

    def evict_abandoned(self) -> list[str]:
        """Stop counting abandoned uploads and return their ids; the caller removes them.

        An upload that is active again is spared and no longer marked as abandoned.
        """
        evicted = [upload_id for upload_id in self.abandoned if upload_id not in self.active]
        self.abandoned.clear()
        for upload_id in evicted:
            self.staged.pop(upload_id, None)
        return evicted

    def end(self, upload_id: str, *, is_committed: bool) -> None:
        """Stop counting an upload as staged. If `is_committed`, add its bytes to `used`."""
        size = self.staged.pop(upload_id, 0)
        self.used += size if is_committed else 0  # the next request reloads the usage


class QuotaTracker(BaseComponent, kw_only=True):
    """Tracks the quotas of namespaces; `staging` has each upload's file, named by its id."""

    database: HubDatabase
    staging: Path
    defaults: DefaultQuotas
    _usage_by_namespace: dict[str, QuotaUsage] = field(default_factory=dict)

    async def refresh_usage(self, repository: str) -> QuotaUsage | None:
        """Refresh and return the usage of the repository's namespace; None without a quota.

        Also marks idle uploads as abandoned.
        """
        name, snapshot = await self.database.read(self._read_usage, repository)
        if snapshot is None:
            self._usage_by_namespace.pop(name, None)
            return None
        quota, used, sizes = snapshot
        usage = self._usage_by_namespace.setdefault(name, QuotaUsage(name, quota))
        usage.quota = quota
        usage.used = used
        for stale_id in usage.staged.keys() - sizes.keys() - usage.active:
            del usage.staged[stale_id]
        for upload_id, (size, idle_s) in sizes.items():
            if upload_id not in usage.active:
                usage.staged[upload_id] = size
                if idle_s > IDLE_TIMEOUT_S:
                    usage.abandoned.add(upload_id)
        return usage

    def _read_usage(
        self, connection: Connection, repository: str
    ) -> tuple[str, tuple[int, int, dict[str, StagedUpload]] | None]:
        """Return (namespace, (quota, used bytes, staged uploads by ID)), or (namespace, None).

        The second form means that there is no quota.
        """
        name = resolve_namespace(connection, repository)
        quota = find_quota(connection, name, self.defaults)
        if quota is None:
            return name, None
        rows = connection.execute(
            select(uploads.c.id)
            .join(repositories, repositories.c.id == uploads.c.repository_id)
            .join(namespaces, namespaces.c.id == repositories.c.namespace_id)
            .where(namespaces.c.name == name)
        )
        sizes = {
            upload_id: _measure_staged(self.staging / upload_id) for upload_id in rows.scalars()
        }
        return name, (quota, count_used_bytes(connection, name), sizes)

    def has_quota(self, connection: Connection, repository: str) -> bool:
        """Return whether the repository's namespace has a storage quota."""
        return (
            find_quota(connection, resolve_namespace(connection, repository), self.defaults)
            is not None
        )

    async def release_failed_push(self, repository: str, *, is_disk_low: bool = False) -> None:
        """Release unreferenced blobs after a failed push, if there is a quota or space is low."""

        def release_blobs(connection: Connection) -> None:
            repository_id = find_id(connection, repository)
            if repository_id is not None and (
                is_disk_low or self.has_quota(connection, repository)
            ):
                release_unreferenced_blobs(connection, repository_id)

        await self.database.write(release_blobs)

    def make_check(self, repository: str) -> Callable[[Connection], None]:
        """Return a check that raises StorageQuotaExceeded if the namespace is over its quota.

        Call it at the end of a transaction that adds content.
        """
        return lambda connection: check_storage_quota(
            connection, resolve_namespace(connection, repository), self.defaults
        )


def _measure_staged(path: Path) -> StagedUpload:
    """Return an upload file's size and the seconds since it changed; zeros if it is missing."""
    try:
        file_stat = path.stat()
    except FileNotFoundError:
        return 0, 0
    return file_stat.st_size, time.time() - file_stat.st_mtime
