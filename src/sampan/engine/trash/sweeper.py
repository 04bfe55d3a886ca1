"""Keeping the trash within its limits, and out of the way of whatever needs the disk.

The kernel doesn't tell when a container is about to fill the disk. So the free space is polled
while the trash holds anything: the more often, the less there is.
"""

import asyncio
import logging
from contextlib import suppress

from sampan.engine.trash import rules
from sampan.engine.trash.store import Trash
from sampan.errors import SampanError
from sampan.lib.concurrency.workers import Workers
from sampan.lib.dataclass import dataclass, field
from sampan.lib.go import gotime
from sampan.lib.log import fields
from sampan.store.gc import GarbageCollector
from sampan.store.images import ImageStore

log = logging.getLogger(__name__)

_FASTEST_BYTES_PER_S = 2 << 30  # that a disk is expected to fill at
_SHORTEST_PAUSE_S, _LONGEST_PAUSE_S = 0.1, 30.0
_CALM_S = 2.0  # between a removal and measuring it


@dataclass(slots=True, kw_only=True, eq=False, repr=False)
class TrashSweeper:
    trash: Trash
    images: ImageStore
    garbage: GarbageCollector
    workers: Workers
    _filled: asyncio.Event = field(default_factory=asyncio.Event, init=False)

    async def keep_limits(self) -> None:
        """Delete entries as they get too old or too many, until cancelled."""
        while True:
            self.trash.grown.clear()
            self._filled.set()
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
            if not self.trash.claimed():
                self._filled.clear()
                with suppress(TimeoutError):  # `keep_limits` may be busy measuring
                    async with asyncio.timeout(_LONGEST_PAUSE_S):
                        await self._filled.wait()
            pause_s = _LONGEST_PAUSE_S
            try:
                pause_s = await self.workers.run(self.make_room) / _FASTEST_BYTES_PER_S
            except (SampanError, OSError) as error:
                log.warning(fields("trash.not_swept", why=error))
            await asyncio.sleep(min(max(pause_s, _SHORTEST_PAUSE_S), _LONGEST_PAUSE_S))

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
