"""Garbage collection that runs concurrently with pushes and pulls.

    blob:   (none) --push claims--> arriving --bytes durable--> live
                                       |  push abandoned         |  no repository has it
                                       `------> deleting <-------'   and its lease has expired
                                                   |  bytes removed, then the row
                                                 (none)

A collection runs these steps in order, in small transactions:

    1. unfinished uploads as old as `upload_age_s`, and staged files without a session
    2. manifests without a tag, index or subject, `untagged_age_s` after their last
       tag or use; if released for a quota (releases.py), once their lease has expired
    3. links from a repository to a blob that none of its manifests uses, after the lease; then
       empty pending repositories
    4. blobs in no repository, after the lease; blobs left `arriving`; then their bytes

Stored blobs without a row are counted but never deleted. A row is created before its data and
deleted after it, so such blobs may belong to a database that has not been restored yet or whose URL
was omitted.

Pushes are safe because a transaction that relies on a row renews its `touched_ns`, and every
deletion rechecks the age in its WHERE clause. Data is deleted only in the state `deleting`, which a
push never changes: the push waits instead (blobs.py). A collection that was killed leaves
`deleting` rows, which the next one finishes first.

Everything here blocks and runs in one worker thread, or in `sampan hub gc` alongside a running hub;
in step 4, the sweep lock serializes concurrent collections.
"""

import logging
import threading
import time
from collections.abc import Callable, Iterator
from functools import partial
from itertools import islice
from pathlib import Path

from msgspec import Struct, field
from msgspec.structs import asdict
from sqlalchemy import (
    ColumnElement,
    Connection,
    Table,
    and_,
    delete,
    exists,
    func,
    or_,
    select,
    update,
)

from sampan.hub.db.engine import HubDatabase
from sampan.hub.db.locks import SweepLock
from sampan.hub.db.schema import (
    DELETING,
    LIVE,
    PENDING,
    blobs,
    manifest_references,
    manifests,
    repositories,
    repository_blobs,
    uploads,
)
from sampan.hub.storage.driver import StorageDriver, StoredBlob
from sampan.hub.v2.releases import match_referenced_link, match_unreferenced_manifest
from sampan.lib.log import fields
from sampan.lib.structs import BaseComponent
from sampan.lib.units import NANOS

log = logging.getLogger(__name__)

LOW_SPACE_GRACE_S = 60  # grace period for released content when disk space is low
BATCH_SIZE = 200  # rows in one transaction, so that pushes wait for milliseconds
SWEEP_BATCH_SIZE = 50  # blobs removed per acquisition of the sweep lock


class GarbageCounts(Struct):
    """Counts of what a collection removed, or would remove."""

    uploads: int = 0
    manifests: int = 0
    links: int = 0
    blobs: int = 0
    size_bytes: int = 0


class HubGarbageCollector(BaseComponent, kw_only=True):
    """Collects garbage. Runs may overlap, because each deletion rechecks its conditions."""

    database: HubDatabase
    storage: StorageDriver
    staging: Path
    sweep_lock: SweepLock
    lease_s: int
    untagged_age_s: int  # 0 keeps manifests without a tag for ever
    upload_age_s: int
    clock_ns: Callable[[], int] = time.time_ns
    _stopping: threading.Event = field(default_factory=threading.Event)

    def stop(self) -> None:
        """Stop the running collection after its current batch. The stop flag is never reset."""
        self._stopping.set()

    def collect(self) -> GarbageCounts:
        """Finish interrupted deletions, then delete expired uploads and unreferenced content.

        Also deletes empty pending repositories and logs stored blobs that have no row. Logs and
        returns the counts.
        """
        counts = GarbageCounts()
        self._finish_removals()
        counts.uploads = self._expire_uploads()
        cutoff_ns = self._compute_cutoff(self.lease_s)
        expired = self._match_expired_manifests()
        counts.manifests = self._run_batches(
            partial(_delete_batch, table=manifests, unused=expired)
        )
        counts.links = self._run_batches(
            partial(_delete_batch, table=repository_blobs, unused=_match_unused_links(cutoff_ns))
        )
        self.database.write_now(_delete_pending_repositories, cutoff_ns)
        self._log_untracked_blobs(cutoff_ns)
        counts.blobs, counts.size_bytes = self._sweep_blobs(_match_garbage_blobs(cutoff_ns))
        log.info(fields("garbage collected", **asdict(counts)))
        return counts

    def collect_released(self) -> GarbageCounts:
        """Free disk space by deleting released content and unlinked blobs idle for a minute.

        Running pushes rely on none of this content. Returns the counts, and logs them if a blob was
        deleted.
        """
        cutoff_ns = self._compute_cutoff(LOW_SPACE_GRACE_S)
        released = (
            manifests.c.is_released
            & (manifests.c.touched_ns < cutoff_ns)
            & match_unreferenced_manifest()
        )
        unused = repository_blobs.c.is_released & _match_unused_links(cutoff_ns)
        counts = GarbageCounts()
        counts.manifests = self._run_batches(
            partial(_delete_batch, table=manifests, unused=released)
        )
        counts.links = self._run_batches(
            partial(_delete_batch, table=repository_blobs, unused=unused)
        )
        counts.blobs, counts.size_bytes = self._sweep_blobs(_match_unlinked_blobs(cutoff_ns))
        if counts.blobs:
            log.info(fields("room made on a short disk", **asdict(counts)))
        return counts

    def preview(self) -> GarbageCounts:
        """Count what `collect` would remove now, without manifests that others still keep."""
        cutoff_ns = self._compute_cutoff(self.lease_s)
        expiring = select(manifests).where(self._match_expired_manifests()).subquery()
        still_referenced = match_referenced_link().where(
            ~exists().where(
                expiring.c.repository_id == manifest_references.c.repository_id,
                expiring.c.digest == manifest_references.c.manifest_digest,
            ),
        )
        link_expires = (repository_blobs.c.touched_ns < cutoff_ns) & ~still_referenced
        still_linked = exists().where(repository_blobs.c.digest == blobs.c.digest, ~link_expires)
        is_freed = and_(blobs.c.touched_ns < cutoff_ns, blobs.c.state == LIVE, ~still_linked)

        def count_garbage(connection: Connection) -> GarbageCounts:
            size = func.coalesce(func.sum(blobs.c.size), 0)
            totals = select(func.count(), size).where(_match_garbage_blobs(cutoff_ns) | is_freed)
            blob_count, size_bytes = connection.execute(totals).one()
            expired = (
                select(func.count()).select_from(manifests).where(self._match_expired_manifests())
            )
            unused = select(func.count()).where(link_expires)
            return GarbageCounts(
                manifests=connection.execute(expired).scalar_one(),
                links=connection.execute(unused).scalar_one(),
                blobs=blob_count,
                size_bytes=int(size_bytes),
            )

        counts = self.database.read_now(count_garbage)
        counts.uploads = len(list(self._list_old_staged()))
        return counts

    def _compute_cutoff(self, age_s: int) -> int:
        """Return the Unix time `age_s` seconds ago, in nanoseconds."""
        return self.clock_ns() - age_s * NANOS

    def _match_expired_manifests(self) -> ColumnElement[bool]:
        """Return the SQL condition for unreferenced manifests that are old enough to delete.

        That is after the lease if released, and otherwise after `untagged_age_s`, unless it is 0.
        """
        old = manifests.c.is_released & (
            manifests.c.touched_ns < self._compute_cutoff(self.lease_s)
        )
        if self.untagged_age_s:
            old |= manifests.c.touched_ns < self._compute_cutoff(self.untagged_age_s)
        return old & match_unreferenced_manifest()

    def _run_batches(self, step: Callable[[Connection], int]) -> int:
        """Run `step` in new transactions until it returns 0 or the hub stops; return the sum."""
        total = 0
        while not self._stopping.is_set() and (done := self.database.write_now(step)):
            total += done
        return total

    def _list_old_staged(self) -> Iterator[Path]:
        """Yield the staged files that were not modified for `upload_age_s`."""
        cutoff_ns = self._compute_cutoff(self.upload_age_s)
        for path in self.staging.iterdir():
            try:
                if path.stat().st_mtime_ns < cutoff_ns:
                    yield path
            except FileNotFoundError:
                continue  # it became a blob meanwhile

    def _expire_uploads(self) -> int:
        """Remove uploads whose last byte, or else start, is too old, and other old staged files.

        Returns the number of both.
        """
        cutoff_ns = self._compute_cutoff(self.upload_age_s)
        old = select(uploads.c.id).where(uploads.c.started_ns < cutoff_ns)
        upload_ids = self.database.read_now(lambda connection: connection.scalars(old).all())
        count = 0
        for upload_id in upload_ids:
            path = self.staging / upload_id
            if path.exists() and path.stat().st_mtime_ns >= cutoff_ns:
                continue
            self.database.write_now(Connection.execute, delete(uploads).filter_by(id=upload_id))
            path.unlink(missing_ok=True)
            count += 1
        return count + self.clear_staged()

    def clear_staged(self) -> int:
        """Delete and count old staged files, including those of uploads finished on another hub."""
        count = 0
        for path in self._list_old_staged():
            path.unlink(missing_ok=True)
            count += 1
        return count

    def _log_untracked_blobs(self, cutoff_ns: int) -> None:
        """Log the number and size of stored blobs older than the cutoff without a row, if any."""
        sizes: list[int] = []
        old = (blob for blob in self.storage.list() if blob.modified_ns < cutoff_ns)
        while not self._stopping.is_set() and (batch := list(islice(old, BATCH_SIZE))):
            tracked = self.database.read_now(_list_tracked, batch=batch)
            sizes += [blob.size for blob in batch if blob.digest not in tracked]
        if sizes:
            event = "blobs kept that the database doesn't know"
            log.info(fields(event, blobs=len(sizes), size_bytes=sum(sizes)))

    def _sweep_blobs(self, garbage: ColumnElement[bool]) -> tuple[int, int]:
        """Remove the blobs that match `garbage` or are already marked; return count and bytes.

        Takes the sweep lock for each batch, and ends early after `stop`.
        """
        count = size_bytes = 0
        while True:
            with self.sweep_lock.hold():
                self.database.write_now(_mark_deleting, garbage=garbage)
                removed = self._remove_marked()
            count += len(removed)
            size_bytes += sum(removed)
            if not removed or self._stopping.is_set():
                return count, size_bytes

    def _finish_removals(self) -> None:
        """Remove the blobs that an earlier collection left marked for deletion."""
        while True:
            with self.sweep_lock.hold():
                if not self._remove_marked():
                    return

    def _remove_marked(self) -> list[int]:
        """Delete a batch of blobs in the state `deleting` and return their sizes.

        The caller must hold the sweep lock.
        """
        marked = select(blobs.c.digest, blobs.c.size).filter_by(state=DELETING)
        rows = self.database.read_now(
            lambda connection: connection.execute(marked.limit(SWEEP_BATCH_SIZE)).all()
        )
        for row in rows:
            self.storage.remove(row.digest)
        if rows:
            delete_rows = delete(blobs).where(
                blobs.c.digest.in_([row.digest for row in rows]), blobs.c.state == DELETING
            )
            self.database.write_now(lambda connection: connection.execute(delete_rows))
        return [row.size for row in rows]


def _match_garbage_blobs(cutoff_ns: int) -> ColumnElement[bool]:
    """Build the SQL condition for unlinked or `arriving` blobs untouched since the cutoff."""
    return _match_unlinked_blobs(cutoff_ns) | and_(
        blobs.c.touched_ns < cutoff_ns, blobs.c.state == PENDING
    )


def _match_unlinked_blobs(cutoff_ns: int) -> ColumnElement[bool]:
    """Build the SQL condition for blobs in no repository and untouched since the cutoff."""
    linked = exists().where(repository_blobs.c.digest == blobs.c.digest)
    return and_(blobs.c.touched_ns < cutoff_ns, blobs.c.state == LIVE, ~linked)


def _match_unused_links(cutoff_ns: int) -> ColumnElement[bool]:
    """Build the SQL condition for blob links unused by manifests and older than the cutoff."""
    return (repository_blobs.c.touched_ns < cutoff_ns) & ~match_referenced_link()


def _delete_pending_repositories(connection: Connection, cutoff_ns: int) -> None:
    """Delete old repositories that a push began and that have no content or upload."""
    has_content = [
        exists().where(table.c.repository_id == repositories.c.id)
        for table in (uploads, repository_blobs, manifests)
    ]
    old = repositories.c.is_pending & (repositories.c.updated_ns < cutoff_ns)
    connection.execute(delete(repositories).where(old, ~or_(*has_content)))


def _delete_batch(connection: Connection, table: Table, unused: ColumnElement[bool]) -> int:
    """Delete a batch of unneeded manifests or blob links and return their number.

    Each is checked again, since a push may need it by now. An index's children follow in the next
    round.
    """
    keys = select(table.c.repository_id, table.c.digest).where(unused)
    rows = connection.execute(keys.limit(BATCH_SIZE)).all()
    deleted = 0
    for row in rows:
        is_row = and_(table.c.repository_id == row.repository_id, table.c.digest == row.digest)
        deleted += connection.execute(delete(table).where(is_row, unused)).rowcount
    return deleted


def _mark_deleting(connection: Connection, garbage: ColumnElement[bool]) -> None:
    """Mark one batch of the blobs that match `garbage` as being deleted."""
    digests = select(blobs.c.digest).where(garbage).limit(SWEEP_BATCH_SIZE)
    marked = connection.scalars(digests).all()
    if marked:
        connection.execute(
            update(blobs).where(blobs.c.digest.in_(marked), garbage).values(state=DELETING)
        )


def _list_tracked(connection: Connection, batch: list[StoredBlob]) -> set[str]:
    """Return the digests of the batch's blobs that have a row in the database."""
    query = select(blobs.c.digest).where(blobs.c.digest.in_([blob.digest for blob in batch]))
    return set(connection.scalars(query))
