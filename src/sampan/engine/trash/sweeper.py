"""Keeping the trash within its limits, and out of the way of whatever needs the disk.

The kernel doesn't tell when a container is about to fill the disk. So the free space is polled
while the trash holds anything: the more often, the less there is. One large allocation outruns
that, so the engine also looks before it begins what needs room (`ensure_room`).
"""

import asyncio
import logging
import time
from collections.abc import Callable
from contextlib import suppress
from math import inf

from msgspec import field

from sampan.engine.trash import rules
from sampan.engine.trash.store import Trash
from sampan.errors import SampanError
from sampan.lib.concurrency.workers import Workers
from sampan.lib.go import gotime
from sampan.lib.log import fields
from sampan.lib.structs import Collaborator
from sampan.store.gc import GarbageCollector
from sampan.store.images import ImageStore
from sampan.store.trees.members import is_full

log = logging.getLogger(__name__)

_FASTEST_BYTES_PER_S = 2 << 30  # that a disk is expected to fill at
_SHORTEST_PAUSE_S, _LONGEST_PAUSE_S = 0.1, 30.0
_CALM_S = 2.0  # between a removal and measuring it


class TrashSweeper(Collaborator, kw_only=True):
    trash: Trash
    images: ImageStore
    garbage: GarbageCollector
    workers: Workers
    _changed: asyncio.Event = field(default_factory=asyncio.Event)
    _looking: asyncio.Lock = field(default_factory=asyncio.Lock)
    _looked_s: float = 0.0

    async def keep_limits(self) -> None:
        """Delete entries as they get too old or too many, until cancelled."""
        while True:
            self.trash.grown.clear()
            self._changed.set()
            await asyncio.sleep(_CALM_S)
            try:
                await self.workers.run(self.delete_surplus)
            except (SampanError, OSError) as error:
                log.warning(fields("trash.not_swept", why=error))
            with suppress(TimeoutError):
                async with asyncio.timeout(self._find_next_expiry_s()):
                    await self.trash.grown.wait()

    def _find_next_expiry_s(self) -> float | None:
        for oldest in self.trash.list_entries():
            return (oldest.removed_ns + self.trash.limits.keep_ns - gotime.now_ns()) / gotime.NANOS
        return None

    def delete_surplus(self) -> None:
        entries = self.trash.list_entries()
        surplus = rules.list_surplus(
            entries,
            self.trash.measure(entries),
            since_ns=gotime.now_ns() - self.trash.limits.keep_ns,
            max_bytes=self.trash.measure_max_bytes(),
        )
        self.trash.delete(surplus, "limits")

    async def keep_room(self) -> None:
        """Delete entries whenever the disk gets full, until cancelled."""
        while True:
            self._changed.clear()
            pause_s = min(await self._look() / _FASTEST_BYTES_PER_S, _LONGEST_PAUSE_S)
            await asyncio.sleep(_SHORTEST_PAUSE_S)
            with suppress(TimeoutError):
                async with asyncio.timeout(pause_s - _SHORTEST_PAUSE_S):
                    await self._changed.wait()

    async def ensure_room(self) -> None:
        """Delete entries if the disk is full, unless it had room a moment ago."""
        is_known = time.monotonic() - self._looked_s < _SHORTEST_PAUSE_S
        if not is_known and (self.trash.claimed() or self._looking.locked()):
            await self._look()
            self._changed.set()  # the pause of the polling may be too long now

    async def run_with_room(self, work: Callable[..., None], *arguments: object) -> None:
        """Run blocking work; while it finds the disk full, delete entries and run it again."""
        while True:
            entries = self.trash.claimed()
            try:
                return await self.workers.run(work, *arguments)
            except OSError as error:
                if is_full(error):
                    await self._look()
                if not is_full(error) or entries <= self.trash.claimed():
                    raise

    async def _look(self) -> float:
        """Make room, or wait for whoever does; return the room, or `inf` for an empty trash."""
        async with self._looking:
            try:
                room_bytes = await self.workers.run(self.make_room) if self.trash.claimed() else inf
            except (SampanError, OSError) as error:
                log.warning(fields("trash.not_swept", why=error))
                return inf
            self._looked_s = time.monotonic() if 0 < room_bytes < inf else 0.0
            return room_bytes

    def make_room(self) -> int:
        """Delete oversized entries, then the oldest, until the disk has room; return the room."""
        if (room_bytes := self.trash.measure_room_bytes()) > 0:
            return room_bytes
        sizes, max_bytes = self.trash.list_measured(), self.trash.measure_max_bytes()
        entries = self.trash.list_entries()
        for entry in sorted(entries, key=lambda one: sizes.get(one.id, 0) <= max_bytes):
            self.trash.delete([entry], "disk full")
            if (room_bytes := self.trash.measure_room_bytes()) > 0:
                break
        return room_bytes

    def list_needed_images(self) -> set[str]:
        """Return the images of the containers in the trash, which prunes keep. Blocks."""
        self.make_room()
        return {image for entry in self.trash.list_entries() for image in entry.images}

    def collect(self) -> None:
        """Delete the containers whose image was removed, then collect garbage. Blocks."""
        if entries := self.trash.list_entries():
            present = self.images.identifiers()
            lost = [one for one in entries if any(image not in present for image in one.images)]
            self.trash.delete(lost, "image removed")
        self.garbage.collect()
