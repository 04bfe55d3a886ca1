"""Keep moves of processes between control groups quick while a start is expected.

The first move after a quiet time waits 5 to 15 ms for an RCU grace period
(cgroup_threadgroup_rwsem). For about 15 ms afterwards, moves take microseconds. An OCI runtime
makes up to a dozen moves for each container and each exec. So from the first sign of a start (a
client's ping) until the runtime is done, the daemon keeps moving itself into its own group, only
for this side effect.
"""

import os
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from threading import Lock

EXPECTED_S = 0.05  # after a sign; the next step of a start is another one
LONGEST_S = 1.0  # for a runtime that hangs
REST_S = 0.008


class GroupWarmth:
    """A thread that keeps moves between cgroups quick. `procs_file` is `cgroup.procs` of this
    process's group; with None nothing is done.
    """

    def __init__(self, procs_file: Path | None) -> None:
        self._procs_file = procs_file
        self._thread = ThreadPoolExecutor(1, "cgroup")
        self._lock = Lock()
        self._is_kept = False
        self._until_s = 0.0
        self._runtimes = 0

    def expect_moves(self) -> None:
        """Keep moves between cgroups quick for the next `EXPECTED_S`."""
        if self._procs_file is None:
            return
        with self._lock:
            self._until_s = time.monotonic() + EXPECTED_S
            if not self._is_kept:
                self._is_kept = True
                self._thread.submit(self._keep, self._procs_file)

    @contextmanager
    def keep_warm(self) -> Iterator[None]:
        """Keep moves between cgroups quick during the block, for `LONGEST_S` at most."""
        self._runtimes += 1
        self.expect_moves()
        try:
            yield
        finally:
            self._runtimes -= 1

    def close(self) -> None:
        self._procs_file = None
        self._until_s = -LONGEST_S
        self._thread.shutdown()

    def _keep(self, procs_file: Path) -> None:
        """Rejoin our own cgroup repeatedly while needed, which keeps other moves quick."""
        while self._is_still_needed():
            rejoin(procs_file)
            time.sleep(REST_S)

    def _is_still_needed(self) -> bool:
        with self._lock:
            more_s = LONGEST_S if self._runtimes else 0
            self._is_kept = time.monotonic() < self._until_s + more_s
            return self._is_kept


def rejoin(procs_file: Path) -> None:
    """Move this process into the group where it is."""
    with suppress(OSError):
        group = os.open(procs_file, os.O_WRONLY | os.O_CLOEXEC)
        try:
            os.write(group, b"0")
        finally:
            os.close(group)
