"""Reserved disk space that pushes cannot use, so that deletions still work on a full disk.

    free     | ............................... | RESERVE_BYTES | the database's own spare pages
    pushes   | accepted                        | refused       |
    removals | accepted                        | accepted      | accepted (lib/sqlite_reserve.py)

Disk space counts as low when little is left, and for a while after a push was rejected. Content
deleted during that time is released as under a quota, and collected within minutes (see gc.py)
instead of days.
"""

import errno
import os
import time
from pathlib import Path

from sampan.hub.v2.errors import RegistryFailure

RESERVE_BYTES = 8 << 20
LOW_SPACE_PERIOD_S = 3600.0


class DiskFull(RegistryFailure):
    """A push doesn't fit on the disk. A 403, since clients hide the text of a 5xx and retry."""

    code = "DENIED"
    status = 403

    def __init__(self) -> None:
        super().__init__("the disk of this hub is full: remove unused images")


def has_space(directory: Path | int, size_bytes: int) -> bool:
    """Return whether `size_bytes` fit without using the reserve; accepts a path or descriptor."""
    disk = os.statvfs(directory)
    return disk.f_bavail * disk.f_frsize >= size_bytes + RESERVE_BYTES


def is_disk_full_error(error: BaseException) -> bool:
    """Return whether the error means that the disk or the disk quota is full."""
    return isinstance(error, OSError) and error.errno in {errno.ENOSPC, errno.EDQUOT}


class DiskSpaceMonitor:
    """Refuses pushes on a full disk, and remembers when it last did. Thread-safe."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._rejected_s = -LOW_SPACE_PERIOD_S

    def check(self, size_bytes: int) -> None:
        """Raise DiskFull, and record the rejection, unless `size_bytes` fit."""
        if not has_space(self._directory, size_bytes):
            raise self.record_rejection()

    def record_rejection(self) -> DiskFull:
        """Record that disk space is low, and return the error to raise."""
        self._rejected_s = time.monotonic()
        return DiskFull()

    def is_low(self) -> bool:
        """Return whether free space is below twice the reserve or a push was recently rejected."""
        rejected_recently = time.monotonic() - self._rejected_s < LOW_SPACE_PERIOD_S
        return rejected_recently or not has_space(self._directory, RESERVE_BYTES)
