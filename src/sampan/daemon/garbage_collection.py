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

from sampan.engine.builds.prune_options import CachePruneOptions
from sampan.lib.concurrency.tasks import run_periodically
from sampan.lib.concurrency.workers import Workers
from sampan.lib.log import fields
from sampan.store.gc import GarbageCollector

if TYPE_CHECKING:
    from sampan.engine.builds.cache_usage import BuildCacheUsage  # imports most of the builder

log = logging.getLogger(__name__)

INITIAL_DELAY_S = 60.0  # keeps collection out of startup
GC_INTERVAL_S = 3600.0
CACHE_GC_INTERVAL_S = 600.0
TRIM_DELAY_S = 10.0  # after a build
CACHE_DISK_DIVISOR = 10  # the cache may use 1/CACHE_DISK_DIVISOR of the disk
MAX_CACHE_BYTES = 20_000_000_000


async def collect_garbage(collector: GarbageCollector, workers: Workers) -> None:
    """Remove unused blobs and snapshots after a minute and then hourly, until cancelled.

    Results and failures are logged.
    """

    async def collect() -> None:
        result = await workers.run(collector.collect)
        if result.blobs or result.snapshots:
            counts = {"blobs": result.blobs, "snapshots": result.snapshots}
            log.info(fields("garbage collected", **counts, freed_bytes=result.freed_bytes))

    failure_message = "garbage collection failed"
    await run_periodically(
        collect,
        interval_s=GC_INTERVAL_S,
        initial_delay_s=INITIAL_DELAY_S,
        error_message=failure_message,
    )


def choose_cache_limit(root: Path) -> int:
    """Return the default size limit of the build cache: a tenth of the disk, 20 GB at most."""
    return min(shutil.disk_usage(root).total // CACHE_DISK_DIVISOR, MAX_CACHE_BYTES)


async def collect_cache(cache_usage: "BuildCacheUsage", rules: Sequence[CachePruneOptions]) -> None:
    """Prune the build cache by each of `rules` in order, every ten minutes, until cancelled.

    The first run is after 30 s. Results and failures are logged.
    """

    async def collect() -> None:
        for rule in rules:
            result = await cache_usage.prune_if_needed(rule)
            if result.records:
                count = len(result.records)
                freed = result.freed_bytes
                log.info(fields("build cache collected", records=count, freed_bytes=freed))

    failure_message = "collecting the build cache failed"
    await run_periodically(
        collect,
        interval_s=CACHE_GC_INTERVAL_S,
        initial_delay_s=INITIAL_DELAY_S / 2,
        error_message=failure_message,
    )


async def trim_cache(cache_usage: "BuildCacheUsage") -> None:
    """Trim the build cache to its step limit 10 s after it has grown, until cancelled.

    Results and failures are logged.
    """

    async def trim() -> None:
        await cache_usage.cache.grown.wait()
        await asyncio.sleep(TRIM_DELAY_S)
        cache_usage.cache.grown.clear()
        if count := await cache_usage.trim():
            log.info(fields("build cache trimmed", records=count))

    await run_periodically(trim, interval_s=0, error_message="trimming the build cache failed")
