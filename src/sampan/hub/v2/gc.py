"""Garbage collection that runs concurrently with pushes and pulls.

    blob:   (none) --push claims--> arriving --bytes durable--> live
                                       |  push abandoned         |  no repository has it
                                       `------> deleting <-------'   and its lease has expired
                                                   |  bytes removed, then the row
                                                 (none)

A collection runs these steps in order, in small transactions:

    1. unfinished uploads as old as `upload_age_s`, and staged files without a session
    2. manifests that no tag, no index and no subject keeps, `untagged_age_s` after their last
       tag or use, or, of those that were released for a quota (releases.py), lease over
    3. links from a repository to a blob that none of its manifests refers to, lease over; then
       repositories that a push began and that have nothing
    4. blobs that no repository has, lease over; blobs left `arriving`; then their bytes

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
    ARRIVING,
    DELETING,
    LIVE,
    blobs,
    manifest_references,
    manifests,
    repositories,
    repository_blobs,
    uploads,
)
from sampan.hub.storage.driver import StorageDriver, StoredBlob
from sampan.hub.v2.releases import is_referenced, is_unkept
from sampan.lib.log import fields
from sampan.lib.structs import Collaborator
from sampan.lib.units import NANOS

log = logging.getLogger(__name__)

HURRIED_S = 60  # grace period for released content when disk space is low
BATCH = 200  # rows in one transaction, so that pushes wait for milliseconds
SWEEP_BATCH = 50  # blobs removed per acquisition of the sweep lock


class GarbageCounts(Struct):
    """Counts of what a collection removed, or would remove."""

    uploads: int = 0
    manifests: int = 0
    links: int = 0
    blobs: int = 0
    size_bytes: int = 0


class HubGarbageCollector(Collaborator, kw_only=True):
    """Collects garbage. Runs may overlap, because each deletion rechecks its conditions."""

    database: HubDatabase
    storage: StorageDriver
    staging: Path
    sweep: SweepLock
    lease_s: int
    untagged_s: int  # 0 keeps manifests without a tag for ever
    upload_s: int
    clock_ns: Callable[[], int] = time.time_ns
    _stopping: threading.Event = field(default_factory=threading.Event)

    def stop(self) -> None:
        """Stop the running collection after its current batch. The stop flag is never reset."""
        self._stopping.set()

    def collect(self) -> GarbageCounts:
        """Finish interrupted deletions, then delete expired uploads and unreferenced content."""
        counts = GarbageCounts()
        self._finish_removals()
        counts.uploads = self._expire_uploads()
        cut = self._compute_cut(self.lease_s)
        unkept = self._is_unkept()
        counts.manifests = self._repeat(partial(_drop, table=manifests, unneeded=unkept))
        counts.links = self._repeat(
            partial(_drop, table=repository_blobs, unneeded=_is_unneeded(cut))
        )
        self.database.write_now(_drop_pending, cut)
        self._log_strays(cut)
        counts.blobs, counts.size_bytes = self._sweep_blobs(_is_garbage(cut))
        log.info(fields("garbage collected", **asdict(counts)))
        return counts

    def relieve(self) -> GarbageCounts:
        """Free disk space by deleting released content and unlinked blobs idle for a minute.

        Running pushes rely on none of this content.
        """
        cut = self._compute_cut(HURRIED_S)
        released = manifests.c.is_released & (manifests.c.touched_ns < cut) & is_unkept()
        unneeded = repository_blobs.c.is_released & _is_unneeded(cut)
        counts = GarbageCounts()
        counts.manifests = self._repeat(partial(_drop, table=manifests, unneeded=released))
        counts.links = self._repeat(partial(_drop, table=repository_blobs, unneeded=unneeded))
        counts.blobs, counts.size_bytes = self._sweep_blobs(_is_unlinked(cut))
        if counts.blobs:
            log.info(fields("room made on a short disk", **asdict(counts)))
        return counts

    def preview(self) -> GarbageCounts:
        """Count what `collect` would remove now, without manifests that others still keep."""
        lease = self._compute_cut(self.lease_s)
        going = select(manifests).where(self._is_unkept()).subquery()
        stays_referenced = is_referenced().where(
            ~exists().where(
                going.c.repository_id == manifest_references.c.repository_id,
                going.c.digest == manifest_references.c.manifest_digest,
            ),
        )
        link_goes = (repository_blobs.c.touched_ns < lease) & ~stays_referenced
        stays_linked = exists().where(repository_blobs.c.digest == blobs.c.digest, ~link_goes)
        is_freed = and_(blobs.c.touched_ns < lease, blobs.c.state == LIVE, ~stays_linked)

        def run(connection: Connection) -> GarbageCounts:
            size = func.coalesce(func.sum(blobs.c.size), 0)
            gone = select(func.count(), size).where(_is_garbage(lease) | is_freed)
            blob_count, size_bytes = connection.execute(gone).one()
            unkept = select(func.count()).select_from(manifests).where(self._is_unkept())
            unneeded = select(func.count()).where(link_goes)
            return GarbageCounts(
                manifests=connection.execute(unkept).scalar_one(),
                links=connection.execute(unneeded).scalar_one(),
                blobs=blob_count,
                size_bytes=int(size_bytes),
            )

        counts = self.database.read_now(run)
        counts.uploads = len(list(self._list_old_staged()))
        return counts

    def _compute_cut(self, age_s: int) -> int:
        """Return the Unix time `age_s` seconds ago, in nanoseconds."""
        return self.clock_ns() - age_s * NANOS

    def _is_unkept(self) -> ColumnElement[bool]:
        """Return the SQL condition for unreferenced manifests that are old enough to delete."""
        old = manifests.c.is_released & (manifests.c.touched_ns < self._compute_cut(self.lease_s))
        if self.untagged_s:
            old |= manifests.c.touched_ns < self._compute_cut(self.untagged_s)
        return old & is_unkept()

    def _repeat(self, step: Callable[[Connection], int]) -> int:
        """Run `step` in new transactions until it returns 0 or the hub stops; return the sum."""
        total = 0
        while not self._stopping.is_set() and (done := self.database.write_now(step)):
            total += done
        return total

    def _list_old_staged(self) -> Iterator[Path]:
        cut = self._compute_cut(self.upload_s)
        for path in self.staging.iterdir():
            try:
                if path.stat().st_mtime_ns < cut:
                    yield path
            except FileNotFoundError:
                continue  # it became a blob meanwhile

    def _expire_uploads(self) -> int:
        """Remove uploads whose last byte, or else start, is too old; return their number."""
        cut = self._compute_cut(self.upload_s)
        old = select(uploads.c.id).where(uploads.c.started_ns < cut)
        listed = self.database.read_now(lambda connection: connection.scalars(old).all())
        count = 0
        for identifier in listed:
            path = self.staging / identifier
            if path.exists() and path.stat().st_mtime_ns >= cut:
                continue
            self.database.write_now(Connection.execute, delete(uploads).filter_by(id=identifier))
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

    def _log_strays(self, cut: int) -> None:
        """Log the number and size of the stored blobs that have no row."""
        sizes: list[int] = []
        old = (blob for blob in self.storage.list() if blob.modified_ns < cut)
        while not self._stopping.is_set() and (batch := list(islice(old, BATCH))):
            known = self.database.read_now(_list_known, batch=batch)
            sizes += [blob.size for blob in batch if blob.digest not in known]
        if sizes:
            event = "blobs kept that the database doesn't know"
            log.info(fields(event, blobs=len(sizes), size_bytes=sum(sizes)))

    def _sweep_blobs(self, garbage: ColumnElement[bool]) -> tuple[int, int]:
        """Remove the blobs that match `garbage`, in batches; return their number and bytes."""
        count = size_bytes = 0
        while True:
            with self.sweep.hold():
                self.database.write_now(_mark, garbage=garbage)
                removed = self._remove_marked()
            count += len(removed)
            size_bytes += sum(removed)
            if not removed or self._stopping.is_set():
                return count, size_bytes

    def _finish_removals(self) -> None:
        """Remove the blobs that an earlier collection left marked for deletion."""
        while True:
            with self.sweep.hold():
                if not self._remove_marked():
                    return

    def _remove_marked(self) -> list[int]:
        """Delete a batch of blobs in the state `deleting` and return their sizes.

        The caller must hold the sweep lock.
        """
        marked = select(blobs.c.digest, blobs.c.size).filter_by(state=DELETING)
        rows = self.database.read_now(
            lambda connection: connection.execute(marked.limit(SWEEP_BATCH)).all()
        )
        for row in rows:
            self.storage.remove(row.digest)
        if rows:
            gone = delete(blobs).where(
                blobs.c.digest.in_([row.digest for row in rows]), blobs.c.state == DELETING
            )
            self.database.write_now(lambda connection: connection.execute(gone))
        return [row.size for row in rows]


def _is_garbage(cut: int) -> ColumnElement[bool]:
    """Build the SQL condition for unlinked or `arriving` blobs untouched since the cutoff."""
    return _is_unlinked(cut) | and_(blobs.c.touched_ns < cut, blobs.c.state == ARRIVING)


def _is_unlinked(cut: int) -> ColumnElement[bool]:
    """Build the SQL condition for blobs in no repository and untouched since the cutoff."""
    linked = exists().where(repository_blobs.c.digest == blobs.c.digest)
    return and_(blobs.c.touched_ns < cut, blobs.c.state == LIVE, ~linked)


def _is_unneeded(cut: int) -> ColumnElement[bool]:
    """Build the SQL condition for blob links unused by manifests and older than the cutoff."""
    return (repository_blobs.c.touched_ns < cut) & ~is_referenced()


def _drop_pending(connection: Connection, cut: int) -> None:
    """Delete old repositories that a push began and that have no content or upload."""
    held = [
        exists().where(table.c.repository_id == repositories.c.id)
        for table in (uploads, repository_blobs, manifests)
    ]
    old = repositories.c.is_pending & (repositories.c.updated_ns < cut)
    connection.execute(delete(repositories).where(old, ~or_(*held)))


def _drop(connection: Connection, table: Table, unneeded: ColumnElement[bool]) -> int:
    """Delete a batch of unneeded manifests or blob links and return their number.

    Each is checked again, since a push may need it by now. An index's children follow in the next
    round.
    """
    keys = select(table.c.repository_id, table.c.digest).where(unneeded)
    rows = connection.execute(keys.limit(BATCH)).all()
    gone = 0
    for row in rows:
        is_row = and_(table.c.repository_id == row.repository_id, table.c.digest == row.digest)
        gone += connection.execute(delete(table).where(is_row, unneeded)).rowcount
    return gone


def _mark(connection: Connection, garbage: ColumnElement[bool]) -> None:
    """Mark one batch of the blobs that match `garbage` as being deleted."""
    digests = select(blobs.c.digest).where(garbage).limit(SWEEP_BATCH)
    marked = connection.scalars(digests).all()
    if marked:
        connection.execute(
            update(blobs).where(blobs.c.digest.in_(marked), garbage).values(state=DELETING)
        )


def _list_known(connection: Connection, batch: list[StoredBlob]) -> set[str]:
    """Return the digests of the batch's blobs that have a row in the database."""
    asked = select(blobs.c.digest).where(blobs.c.digest.in_([blob.digest for blob in batch]))
    return set(connection.scalars(asked))
