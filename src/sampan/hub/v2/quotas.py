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
    StorageFull,
    check_storage,
    count_used_bytes,
    find_quota,
)
from sampan.hub.db.engine import HubDatabase
from sampan.hub.db.schema import namespaces, repositories, uploads
from sampan.hub.v2.releases import release_unneeded
from sampan.hub.v2.repositories import find_id, name_owner
from sampan.lib.structs import Collaborator

IDLE_S = 600  # an upload that receives no data for this long is considered abandoned
Staged = tuple[int, float]  # size in bytes, seconds since the last write


class QuotaUsage(Struct):
    """A namespace's quota, usage and staged bytes. Use only on the event loop."""

    name: str
    quota: int
    used: int = 0
    staged: dict[str, int] = field(default_factory=dict)  # by upload
    active: set[str] = field(default_factory=set)  # uploads that a request works on
    # Interrupted or idle uploads, which may be evicted.
    broken_off: set[str] = field(default_factory=set)

    def check(self, more: int) -> None:
        """Raise StorageFull unless `more` bytes fit."""
        taken = self.used + sum(self.staged.values())
        if taken + more > self.quota:
            raise StorageFull(self.name, taken, self.quota)

    def take(self, upload: str, size: int) -> None:
        """Count `size` more bytes of an upload. Raises StorageFull, and then counts none."""
        self.check(size)
        self.staged[upload] = self.staged.get(upload, 0) + size

    def give_way(self) -> list[str]:
        """Stop counting abandoned uploads and return their ids; the caller removes them."""
        abandoned = [upload_id for upload_id in self.broken_off if upload_id not in self.active]
        self.broken_off.clear()
        for upload_id in abandoned:
            self.staged.pop(upload_id, None)
        return abandoned

    def end(self, upload: str, *, is_kept: bool) -> None:
        """Stop counting an upload as staged: it has become a blob (`is_kept`), or was removed."""
        size = self.staged.pop(upload, 0)
        self.used += size if is_kept else 0  # the next request reloads the usage


class Quotas(Collaborator, kw_only=True):
    """Tracks the quotas of namespaces; `staging` has each upload's file, named by its id."""

    database: HubDatabase
    staging: Path
    plan: DefaultQuotas
    _rooms: dict[str, QuotaUsage] = field(default_factory=dict)

    async def open(self, repository: str) -> QuotaUsage | None:
        """Refresh and return the usage of the repository's namespace; None without a quota.

        Also marks idle uploads as abandoned.
        """
        name, usage = await self.database.read(self._look, repository)
        if usage is None:
            self._rooms.pop(name, None)
            return None
        quota, used, sizes = usage
        room = self._rooms.setdefault(name, QuotaUsage(name, quota))
        room.quota = quota
        room.used = used
        for gone in room.staged.keys() - sizes.keys() - room.active:
            del room.staged[gone]
        for upload, (size, idle_s) in sizes.items():
            if upload not in room.active:
                room.staged[upload] = size
                if idle_s > IDLE_S:
                    room.broken_off.add(upload)
        return room

    def _look(
        self, connection: Connection, repository: str
    ) -> tuple[str, tuple[int, int, dict[str, Staged]] | None]:
        """Return the namespace, its quota and use, and its uploads; None without a quota."""
        name = name_owner(connection, repository)
        quota = find_quota(connection, name, self.plan)
        if quota is None:
            return name, None
        listed = connection.execute(
            select(uploads.c.id)
            .join(repositories, repositories.c.id == uploads.c.repository_id)
            .join(namespaces, namespaces.c.id == repositories.c.namespace_id)
            .where(namespaces.c.name == name)
        )
        sizes = {scalar: _measure_staged(self.staging / scalar) for scalar in listed.scalars()}
        return name, (quota, count_used_bytes(connection, name), sizes)

    def is_set(self, connection: Connection, repository: str) -> bool:
        """Return whether the repository's namespace has a storage quota."""
        return find_quota(connection, name_owner(connection, repository), self.plan) is not None

    async def end_push(self, repository: str, *, disk_is_short: bool = False) -> None:
        """Release unreferenced blobs after a failed push, if there is a quota or space is low."""

        def run(connection: Connection) -> None:
            repository_id = find_id(connection, repository)
            if repository_id is not None and (disk_is_short or self.is_set(connection, repository)):
                release_unneeded(connection, repository_id)

        await self.database.write(run)

    def checked(self, repository: str) -> Callable[[Connection], None]:
        """Return a check for the end of a transaction that adds content; it raises StorageFull."""
        return lambda connection: check_storage(
            connection, name_owner(connection, repository), self.plan
        )


def _measure_staged(path: Path) -> Staged:
    """Return an upload file's size and the seconds since it changed; zeros if it is missing."""
    try:
        file_stat = path.stat()
    except FileNotFoundError:
        return 0, 0
    return file_stat.st_size, time.time() - file_stat.st_mtime
