"""Keep the trash within its limits, and evict entries when disk space runs low.

The kernel gives no notice when a container is about to fill the disk. So the free space is polled
while the trash is not empty: the less space, the more often. One large allocation outruns the
polling, so the engine also checks before it begins work that needs space (`ensure_free_space`).

The image of a container in the trash belongs to the user until a prune removes it. After that it
belongs to the trash: it is restored with any of its containers, and deleted with the last one.
"""

import asyncio
import logging
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from math import inf

from msgspec import field

from sampan.engine.trash import rules
from sampan.engine.trash.rules import TrashEntry
from sampan.engine.trash.store import Trash
from sampan.errors import SampanError
from sampan.lib.go import gotime
from sampan.lib.log import fields
from sampan.lib.units import NANOS
from sampan.logs.archive import RETENTION_NS
from sampan.oci.digest import Digest
from sampan.store.gc import GarbageCollector
from sampan.store.image_uses import LAYER_PREFIX
from sampan.store.storage import StoreUser
from sampan.store.trees.members import NoSpace, is_no_space_error

log = logging.getLogger(__name__)

_MAX_FILL_BYTES_PER_S = 2 << 30  # the fastest rate at which a disk is expected to fill
_MIN_POLL_INTERVAL_S = 0.1
_MAX_POLL_INTERVAL_S = 30.0
_MEASURE_DELAY_S = 2.0  # between a removal and measuring it


class TrashSweeper(StoreUser, kw_only=True):
    trash: Trash
    garbage: GarbageCollector
    _images_lock: threading.Lock = field(default_factory=threading.Lock)  # guards the pruned images
    _changed: asyncio.Event = field(default_factory=asyncio.Event)
    _sweep_lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    _last_sweep_s: float = 0.0

    async def enforce_limits(self) -> None:
        """Delete entries as they get too old or too many, until cancelled.

        Sweeps shortly after the trash grows and when the oldest entry expires. Errors are logged.
        """
        while True:
            self.trash.entries_added.clear()
            self._changed.set()
            await asyncio.sleep(_MEASURE_DELAY_S)
            try:
                await self.workers.run(self.evict_over_limits)
            except (SampanError, OSError) as error:
                log.warning(fields("trash.not_swept", why=error))
            with suppress(TimeoutError):
                async with asyncio.timeout(self._find_next_expiry_s()):
                    await self.trash.entries_added.wait()

    def _find_next_expiry_s(self) -> float | None:
        """Return the seconds until the oldest entry or log expires; None for an empty trash."""
        keep_ns = self.trash.limits.keep_ns
        expiries = [entry.removed_ns + keep_ns for entry in self.trash.list_entries()[:1]]
        expiries += [oldest.removed_ns + RETENTION_NS for oldest in self.trash.logs.list_logs()[:1]]
        return (min(expiries) - gotime.now_ns()) / NANOS if expiries else None

    def evict_over_limits(self) -> None:
        """Delete the entries that exceed the age, count or size limits.

        First adjusts for a clock step and deletes unneeded pruned images. Blocks.
        """
        self.trash.adjust_for_clock_step()
        self.sweep_images()
        entries = self.trash.list_entries()
        evictable = rules.list_evictable(
            entries,
            self.trash.measure_own(entries),
            self.trash.image_parts,
            since_ns=gotime.now_ns() - self.trash.limits.keep_ns,
            max_bytes=self.trash.measure_max_bytes(),
        )
        self.delete(evictable, "limits")
        self.trash.trim_logs()

    def delete(self, entries: Sequence[TrashEntry], reason: str) -> None:
        """Delete entries, and the pruned images that only they needed. Blocks."""
        self.trash.delete(entries, reason)
        if any(entry.images for entry in entries):
            self.sweep_images()

    async def watch_free_space(self) -> None:
        """Delete entries whenever the disk gets full, until cancelled."""
        while True:
            self._changed.clear()
            interval_s = min(
                await self._check_free_space() / _MAX_FILL_BYTES_PER_S, _MAX_POLL_INTERVAL_S
            )
            await asyncio.sleep(_MIN_POLL_INTERVAL_S)
            with suppress(TimeoutError):
                async with asyncio.timeout(interval_s - _MIN_POLL_INTERVAL_S):
                    await self._changed.wait()

    async def ensure_free_space(self) -> None:
        """Delete entries if the disk is full, unless a very recent check found space."""
        is_fresh = time.monotonic() - self._last_sweep_s < _MIN_POLL_INTERVAL_S
        if not is_fresh and (not self.trash.is_empty() or self._sweep_lock.locked()):
            await self._check_free_space()
            self._changed.set()  # the polling interval may be too long now

    async def run_with_eviction(self, work: Callable[..., None], *arguments: object) -> None:
        """Run blocking work; while it finds the disk full, delete entries and run it again.

        Raises the work's error if no entry could be deleted.
        """
        while True:
            entries = self.trash.list_ids()
            try:
                return await self.workers.run(work, *arguments)
            except OSError as error:
                if is_no_space_error(error):
                    await self._check_free_space()
                if not is_no_space_error(error) or entries <= self.trash.list_ids():
                    raise

    async def _check_free_space(self) -> float:
        """Free disk space under the lock; return the spare bytes, or `inf` if empty or on error."""
        async with self._sweep_lock:
            try:
                spare_bytes = (
                    inf if self.trash.is_empty() else await self.workers.run(self.evict_for_space)
                )
            except (SampanError, OSError) as error:
                log.warning(fields("trash.not_swept", why=error))
                return inf
            self._last_sweep_s = time.monotonic() if 0 < spare_bytes < inf else 0.0
            return spare_bytes

    def evict_for_space(self) -> int:
        """Delete entries until the disk has free space beyond the reserve; return those bytes.

        Retained logs go first, then oversized entries and those with a pruned image, then the
        others; oldest first. Blocks.
        """
        self.trash.adjust_for_clock_step()
        if (spare_bytes := self.trash.measure_spare_bytes()) > 0:
            return spare_bytes
        for archived in self.trash.logs.list_logs():
            self.trash.logs.delete([archived.id])
            if (spare_bytes := self.trash.measure_spare_bytes()) > 0:
                return spare_bytes
        sizes = self.trash.list_measured()
        max_bytes = self.trash.measure_max_bytes()
        preferred = {key for key in sizes if sizes[key] > max_bytes}.union(self.trash.image_parts)
        for entry in sorted(self.trash.list_entries(), key=lambda entry: entry.id not in preferred):
            self.delete([entry], "disk full")
            if (spare_bytes := self.trash.measure_spare_bytes()) > 0:
                break
        return spare_bytes

    # --- images: all of this blocks ---------------------------------------------------------------

    def keep_needed(self, images: Sequence[Digest]) -> None:
        """Before a prune, retain the images that containers in the trash need.

        Does nothing if the disk is full.
        """
        with self._images_lock, suppress(NoSpace):
            needed = self.trash.list_images()
            others = self.images.root_manifests.map_other_platforms() if needed else {}
            for image in images:
                if not needed.isdisjoint([image, *others.get(image, ())]):
                    self.images.pruned.retain(image, others.get(image, ()))

    def restore_images(self, entry: TrashEntry) -> None:
        """Restore the pruned images that a container in the trash needs.

        The trash then no longer retains those images.
        """
        with self._images_lock, self.leases.hold() as lease:
            for key, pruned in self.images.pruned.read_all().items():
                if not pruned.image_ids.isdisjoint(entry.images):
                    for part in pruned.parts:
                        lease.add_content(Digest(part))
                        lease.add_snapshot(part.removeprefix(LAYER_PREFIX))
                    self.images.pruned.restore(pruned)
                    self.images.pruned.release([key])

    def sweep_images(self) -> None:
        """Delete the pruned images that no entry needs, and update `trash.image_parts`."""
        with self._images_lock:
            pruned = self.images.pruned.read_all()
            needed = self.trash.list_images()
            unneeded = [
                key
                for key, pruned_image in pruned.items()
                if needed.isdisjoint(pruned_image.image_ids)
            ]
            self.images.pruned.release(unneeded)
        if unneeded:
            self.garbage.collect(only_released=True)
        sizes: dict[str, dict[str, int]] = {}
        for pruned_image in pruned.values():
            exclusive = pruned_image.parts.difference(self.images.uses.count(pruned_image.parts))
            measured = {part: self.measure_part(part) for part in exclusive}
            sizes |= dict.fromkeys(pruned_image.image_ids, measured)
        self.trash.image_parts = {
            entry.id: {
                part_id: size
                for image in entry.images
                for part_id, size in sizes.get(image, {}).items()
            }
            for entry in self.trash.list_entries()
            if not sizes.keys().isdisjoint(entry.images)
        }

    def collect(self, deleted: Sequence[str] | None) -> None:
        """Delete the entries whose image is gone, then collect garbage (see images/remove.py).

        `deleted` lists the removed images, which the trash then no longer retains. None means a
        prune: all garbage is collected, and entries are evicted for the limits and for free space.
        """
        with self._images_lock:
            self.images.pruned.release(deleted or ())
            needed = self.trash.list_images()
            gone = needed - self.images.uses.count(needed).keys()
            gone.difference_update(
                *(pruned_image.image_ids for pruned_image in self.images.pruned.read_all().values())
            )
        orphaned = [
            entry for entry in self.trash.list_entries() if not gone.isdisjoint(entry.images)
        ]
        self.delete(orphaned, "image removed")
        self.garbage.collect(only_released=deleted is not None)
        if deleted is None:  # after a prune, a script may check the disk at once
            self.evict_over_limits()
            self.evict_for_space()
        elif self.trash.image_parts:  # they may have shared layers with the deleted images
            self.evict_over_limits()
