"""Background collection of garbage, and of build cache beyond its limit.

A removal collects its own garbage immediately. These tasks collect what crashes and failed pulls
left.
"""

import asyncio
import logging
import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from sampan.engine.builds.prune_options import PruneWish
from sampan.lib.concurrency.tasks import repeat
from sampan.lib.concurrency.workers import Workers
from sampan.lib.log import fields
from sampan.store.gc import GarbageCollector

if TYPE_CHECKING:
    from sampan.engine.builds.cache_use import BuildCacheUse  # imports most of the builder

log = logging.getLogger(__name__)

FIRST_AFTER_S = 60.0  # keeps collection out of startup
GARBAGE_EVERY_S = 3600.0
CACHE_EVERY_S = 600.0
COUNT_AFTER_S = 10.0  # after a build
CACHE_SHARE = 10  # the cache may use 1/CACHE_SHARE of the disk
CACHE_MOST_BYTES = 20_000_000_000


async def collect_garbage(collector: GarbageCollector, workers: Workers) -> None:
    """Remove unused blobs and snapshots once an hour, until cancelled."""

    async def collect() -> None:
        done = await workers.run(collector.collect)
        if done.blobs or done.snapshots:
            counts = {"blobs": done.blobs, "snapshots": done.snapshots}
            log.info(fields("garbage collected", **counts, freed_bytes=done.freed_bytes))

    complaint = "garbage collection failed"
    await repeat(collect, every_s=GARBAGE_EVERY_S, first_after_s=FIRST_AFTER_S, complaint=complaint)


def choose_cache_limit(root: Path) -> int:
    """Return the default size limit of the build cache: a tenth of the disk, 20 GB at most."""
    return min(shutil.disk_usage(root).total // CACHE_SHARE, CACHE_MOST_BYTES)


async def collect_cache(use: "BuildCacheUse", wishes: Sequence[PruneWish]) -> None:
    """Prune the build cache by each of `rules` in order, every ten minutes, until cancelled."""

    async def collect() -> None:
        for wish in wishes:
            done = await use.collect(wish)
            if done.records:
                count = len(done.records)
                freed = done.freed_bytes
                log.info(fields("build cache collected", records=count, freed_bytes=freed))

    complaint = "collecting the build cache failed"
    await repeat(
        collect, every_s=CACHE_EVERY_S, first_after_s=FIRST_AFTER_S / 2, complaint=complaint
    )


async def trim_cache(use: "BuildCacheUse") -> None:
    """Keep the number of cached steps within its limit after builds, until cancelled."""

    async def trim() -> None:
        await use.cache.grown.wait()
        await asyncio.sleep(COUNT_AFTER_S)
        use.cache.grown.clear()
        if count := await use.trim():
            log.info(fields("build cache trimmed", records=count))

    await repeat(trim, every_s=0, complaint="trimming the build cache failed")
