"""Keep cgroup migration fast while a start is expected.

The first migration after an idle period waits 5 to 15 ms for an RCU grace period
(cgroup_threadgroup_rwsem). For about 15 ms afterwards, migrations take microseconds. An OCI runtime
performs up to a dozen per container and exec. From the first sign of a start (a client's ping)
until the runtime finishes, the daemon therefore keeps rejoining its own cgroup, only for this side
effect.
"""

import os
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from threading import Lock

WARM_PERIOD_S = 0.05  # each step of a start renews this period
MAX_WARM_S = 1.0  # for a runtime that hangs
REJOIN_INTERVAL_S = 0.008


class CgroupWarmer:
    """A thread that keeps cgroup migration fast.

    `procs_file` is `cgroup.procs` of this process's cgroup; None disables the thread.
    """

    def __init__(self, procs_file: Path | None) -> None:
        self._procs_file = procs_file
        self._executor = ThreadPoolExecutor(1, "cgroup")
        self._lock = Lock()
        self._is_running = False
        self._until_s = 0.0
        self._active_runtimes = 0

    def expect_migrations(self) -> None:
        """Keep cgroup migrations fast for the next `WARM_PERIOD_S`."""
        if self._procs_file is None:
            return
        with self._lock:
            self._until_s = time.monotonic() + WARM_PERIOD_S
            if not self._is_running:
                self._is_running = True
                self._executor.submit(self._run, self._procs_file)

    @contextmanager
    def keep_warm(self) -> Iterator[None]:
        """Keep cgroup migrations fast during the block, for at most `MAX_WARM_S`."""
        self._active_runtimes += 1
        self.expect_migrations()
        try:
            yield
        finally:
            self._active_runtimes -= 1

    def close(self) -> None:
        """Stop the thread and wait for it; later calls of `expect_migrations` do nothing."""
        self._procs_file = None
        self._until_s = -MAX_WARM_S
        self._executor.shutdown()

    def _run(self, procs_file: Path) -> None:
        """Rejoin our own cgroup repeatedly while needed, which keeps other migrations fast."""
        while self._is_still_needed():
            rejoin_cgroup(procs_file)
            time.sleep(REJOIN_INTERVAL_S)

    def _is_still_needed(self) -> bool:
        """Return whether the thread must continue; if not, mark it as stopped."""
        with self._lock:
            extra_s = MAX_WARM_S if self._active_runtimes else 0
            self._is_running = time.monotonic() < self._until_s + extra_s
            return self._is_running


def rejoin_cgroup(procs_file: Path) -> None:
    """Move this process into its current cgroup, ignoring errors."""
    with suppress(OSError):
        fd = os.open(procs_file, os.O_WRONLY | os.O_CLOEXEC)
        try:
            os.write(fd, b"0")
        finally:
            os.close(fd)
