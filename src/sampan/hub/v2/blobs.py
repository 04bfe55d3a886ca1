"""Blobs: committing, mounting, finding, unlinking.

A commit claims the digest, puts the bytes, then publishes them:

    transaction   row `arriving` (or the live one touched)       gc leaves it alone from here
    storage       the checked file is moved into storage, durably
    transaction   row `live` and linked, upload row deleted (COMMIT POINT)

The second step is skipped if the blob is already stored. If garbage collection is deleting the
blob, the commit waits for the sweep lock, which is held until the blob is deleted. If the
repository was removed or the namespace's quota was exhausted in the meantime, the commit deletes
the data it stored, unless another commit of the same digest is in progress.
"""

import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from msgspec import Struct, field
from sqlalchemy import Connection, delete, exists, select, update

from sampan.errors import Unavailable
from sampan.hub.accounts.quota_settings import StorageQuotaExceeded
from sampan.hub.db.engine import HubDatabase
from sampan.hub.db.locks import SweepLock
from sampan.hub.db.rows import has_rows
from sampan.hub.db.schema import (
    BLOB,
    DELETING,
    LIVE,
    PENDING,
    blobs,
    manifest_references,
    repository_blobs,
    uploads,
)
from sampan.hub.db.schema import repositories as repository_rows
from sampan.hub.storage.driver import StorageDriver
from sampan.hub.v2 import repositories
from sampan.hub.v2.errors import BlobUnknown, NameUnknown, OperationUnsupported
from sampan.lib.concurrency.workers import Workers
from sampan.lib.structs import BaseComponent

LEASE_RENEWAL_DIVISOR = 4  # a lease is renewed once a quarter of it has elapsed

# At the end of a transaction; raises to roll it back.
TransactionCheck = Callable[[Connection], None]


class VerifiedUpload(Struct, frozen=True, kw_only=True):
    """A checked upload that is to become a blob; `upload_id` is "" if it has no row."""

    repository: str
    repository_id: int
    digest: str
    size: int
    upload_id: str = ""


class BlobBeingRemoved(Unavailable):
    def __init__(self, digest: str) -> None:
        super().__init__(f"blob {digest} is being removed: try again")


class BlobService(BaseComponent, kw_only=True):
    """Commits blobs and links them to repositories. `lease_s` is the garbage collection's."""

    database: HubDatabase
    storage: StorageDriver
    sweep_lock: SweepLock
    workers: Workers
    lease_s: int
    _committing: Counter[str] = field(default_factory=Counter)

    async def get_size(self, repository: str, digest: str, *, renew_lease: bool) -> int:
        """Return the size of a blob that the repository may read. Raises BlobUnknown.

        With `renew_lease` the blob's lease is renewed and its bytes must be in the storage, since a
        push may now rely on it.
        """

        def renew(connection: Connection) -> bool:
            repository_id = repositories.find_id(connection, repository)
            return repository_id is not None and repositories.touch_link(
                connection, repository_id, digest
            )

        link = await self.database.read(repositories.find_link, repository, digest)
        if link is None:
            raise BlobUnknown(digest)
        is_old = link.touched_ns < time.time_ns() - self.lease_s * 10**9 // LEASE_RENEWAL_DIVISOR
        if renew_lease and (is_old or link.is_released) and not await self.database.write(renew):
            raise BlobUnknown(digest)
        if renew_lease and not await self._is_stored(digest, link.size):
            raise BlobUnknown(digest)
        return link.size

    async def _is_stored(self, digest: str, size: int) -> bool:
        """Return whether the storage has the whole blob: after a restore, a row is no proof."""
        return await self.workers.run(self.storage.find_size, digest) == size

    async def commit(self, upload: VerifiedUpload, staged: Path, check: TransactionCheck) -> None:
        """Move a verified file into storage and link the blob to the repository.

        Raises NameUnknown if the repository was removed in the meantime, BlobBeingRemoved if
        garbage collection is deleting the blob, and whatever `check` raises.
        """
        self._committing[upload.digest] += 1
        try:
            await self._commit(upload, staged, check)
        except (NameUnknown, StorageQuotaExceeded):
            # A concurrent commit of the same digest may still need the stored data.
            if self._committing[upload.digest] == 1:
                await self.workers.run(self._discard_unpublished, upload.digest)
            raise
        finally:
            self._committing[upload.digest] -= 1
            if not self._committing[upload.digest]:
                del self._committing[upload.digest]

    async def _commit(self, upload: VerifiedUpload, staged: Path, check: TransactionCheck) -> None:
        """Claim the digest, store the staged file and link the blob; `check` can veto the link.

        Waits once for a running sweep. Raises NameUnknown, or BlobBeingRemoved if the blob is still
        or again being deleted.
        """
        digest = upload.digest
        state = await self.database.write(_claim, upload)
        if state == DELETING:
            await self.workers.run(self._wait_for_sweep)
            state = await self.database.write(_claim, upload)
        if state == DELETING:
            raise BlobBeingRemoved(digest)
        await self.workers.run(self._store, digest, staged, upload.size, is_live=state == LIVE)

        def publish(connection: Connection) -> bool:
            is_published = _publish(connection, upload)
            check(connection)
            return is_published

        if not await self.database.write(publish):
            raise BlobBeingRemoved(digest)

    def _discard_unpublished(self, digest: str) -> None:
        """Remove the blob's data and row under the sweep lock, if it is `arriving` and unlinked."""
        linked = exists().where(repository_blobs.c.digest == blobs.c.digest)
        is_abandoned = (blobs.c.digest == digest) & (blobs.c.state == PENDING) & ~linked
        mark = update(blobs).where(is_abandoned).values(state=DELETING)
        with self.sweep_lock.hold():
            if not self.database.write_now(lambda connection: connection.execute(mark).rowcount):
                return
            self.storage.remove(digest)
            delete_row = delete(blobs).filter_by(digest=digest, state=DELETING)
            self.database.write_now(lambda connection: connection.execute(delete_row))

    async def mount(
        self,
        ensure: repositories.EnsureRepository,
        digest: str,
        source: str,
        check: TransactionCheck,
    ) -> bool:
        """Link a blob from the repository `source` into another repository.

        `ensure` finds or creates the target repository. Returns False if the blob is missing from
        `source` or from storage. Raises whatever `check` raises.
        """

        def link_blob(connection: Connection) -> bool:
            if not repositories.touch_blob(connection, digest):
                return False
            if repositories.find_link(connection, source, digest) is None:
                return False
            repositories.link(connection, ensure(connection), digest)
            check(connection)
            return True

        link = await self.database.read(repositories.find_link, source, digest)
        if link is None or not await self._is_stored(digest, link.size):
            return False
        return await self.database.write(link_blob)

    async def unlink(self, repository: str, digest: str) -> None:
        """Unlink the blob from the repository, leaving its data to garbage collection.

        Raises NameUnknown, BlobUnknown, or OperationUnsupported if a manifest in the repository
        references the blob.
        """

        def unlink_blob(connection: Connection) -> None:
            repository_id = repositories.get_id(connection, repository)
            if not repositories.touch_link(connection, repository_id, digest):
                raise BlobUnknown(digest)
            reference = {"repository_id": repository_id, "target_digest": digest, "kind": BLOB}
            if has_rows(connection, select(manifest_references).filter_by(**reference)):
                raise OperationUnsupported(
                    "blob is referenced by a manifest of this repository", digest=digest
                )
            connection.execute(
                delete(repository_blobs).filter_by(repository_id=repository_id, digest=digest)
            )

        await self.database.write(unlink_blob)

    def _store(self, digest: str, staged: Path, size: int, *, is_live: bool) -> None:
        """Move the staged file into the storage; delete it if a live blob of this size exists."""
        if is_live and self.storage.find_size(digest) == size:
            staged.unlink(missing_ok=True)
        else:  # a repeated push also restores a known blob that is missing from storage
            self.storage.put(digest, staged)

    def _wait_for_sweep(self) -> None:
        """Block until the garbage collection has removed its current batch of blobs."""
        with self.sweep_lock.hold():
            pass


def _claim(connection: Connection, upload: VerifiedUpload) -> str:
    """Insert the blob's row as `arriving`, or renew it unless `deleting`; return its state.

    Raises NameUnknown.
    """
    _check_repository_exists(connection, upload)
    digest = upload.digest
    size = upload.size
    now = time.time_ns()
    connection.execute(
        repositories.get_dialect_insert(connection)(blobs)
        .values(digest=digest, size=size, state=PENDING, created_ns=now, touched_ns=now)
        .on_conflict_do_nothing()
    )
    connection.execute(
        update(blobs)
        .where(blobs.c.digest == digest, blobs.c.state != DELETING)
        .values(touched_ns=now)
    )
    row = connection.execute(select(blobs.c.state).filter_by(digest=digest)).one()
    return str(row.state)


def _publish(connection: Connection, upload: VerifiedUpload) -> bool:
    """Make the blob live, link it and delete the upload's row.

    Raises NameUnknown. Returns False, and changes nothing, if gc has begun to remove the blob.
    """
    _check_repository_exists(connection, upload)
    changed = connection.execute(
        update(blobs)
        .where(blobs.c.digest == upload.digest, blobs.c.state != DELETING)
        .values(state=LIVE, size=upload.size, touched_ns=time.time_ns())
    ).rowcount
    if not changed:
        return False
    repositories.link(connection, upload.repository_id, upload.digest)
    if upload.upload_id:
        connection.execute(delete(uploads).filter_by(id=upload.upload_id))
    return True


def _check_repository_exists(connection: Connection, upload: VerifiedUpload) -> None:
    """Raise NameUnknown if the repository was removed meanwhile."""
    if not has_rows(connection, select(repository_rows).filter_by(id=upload.repository_id)):
        raise NameUnknown(upload.repository)
