"""Return memory that the C library keeps after `free` to the kernel.

A build, a push or many starts briefly use megabytes. glibc keeps freed memory between allocated
chunks; `malloc_trim` releases its free pages. glibc also gives threads their own arenas, up to
eight per CPU, which `use_single_arena` prevents. With other C libraries both do nothing.
"""

import ctypes
import time
from collections.abc import Callable
from functools import partial

from sampan.lib.concurrency.tasks import run_periodically
from sampan.lib.concurrency.workers import Workers

TRIM_INTERVAL_S = 15.0
MIN_CPU_TIME_S = 0.5  # minimum CPU time between trims; less work frees too little
M_ARENA_MAX = -8  # malloc.h


def find_trim() -> Callable[[], object] | None:
    """Return a function that calls malloc_trim, or None if the C library doesn't have it."""
    trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
    return None if trim is None else partial(trim, ctypes.c_size_t(0))


def use_single_arena() -> None:
    """Make glibc use one heap for all threads. Call it before any thread starts."""
    set_option = getattr(ctypes.CDLL(None), "mallopt", None)
    if set_option is not None:
        set_option(M_ARENA_MAX, 1)


class Heap:
    """The process's heap. `trim` is malloc_trim, if any; `cpu_time_s` returns the CPU time used."""

    def __init__(
        self,
        trim: Callable[[], object] | None,
        workers: Workers,
        cpu_time_s: Callable[[], float] = time.process_time,
    ) -> None:
        self._trim = trim
        self._workers = workers
        self._cpu_time_s = cpu_time_s
        self._last_trim_cpu_s = 0.0

    async def trim_if_due(self) -> None:
        """Return free pages to the kernel, if enough CPU time was used since the last trim."""
        if self._trim is not None and self._cpu_time_s() - self._last_trim_cpu_s >= MIN_CPU_TIME_S:
            await self._workers.run(self._trim)
            self._last_trim_cpu_s = self._cpu_time_s()


async def trim_periodically(workers: Workers) -> None:
    """Call `Heap.trim_if_due` every `TRIM_INTERVAL_S`, until cancelled; log failures."""
    heap = Heap(find_trim(), workers)
    error_message = "memory not given back"
    await run_periodically(
        heap.trim_if_due,
        interval_s=TRIM_INTERVAL_S,
        initial_delay_s=TRIM_INTERVAL_S,
        error_message=error_message,
    )
