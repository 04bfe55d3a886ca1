"""Reserved disk space that pushes cannot use, so that deletions still work on a full disk.

    free     | ............................... | RESERVE_BYTES | the database's own spare pages
    pushes   | accepted                        | refused       |
    removals | accepted                        | accepted      | accepted (lib/sqlitespare.py)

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
SHORT_S = 3600.0


class DiskFull(RegistryFailure):
    """A push doesn't fit on the disk. A 403, since clients hide the text of a 5xx and retry."""

    code = "DENIED"
    status = 403

    def __init__(self) -> None:
        super().__init__("the disk of this hub is full: remove unused images")


def has_room(folder: Path | int, more: int) -> bool:
    """Return whether `size_bytes` fit without using the reserve; accepts a path or descriptor."""
    disk = os.statvfs(folder)
    return disk.f_bavail * disk.f_frsize >= more + RESERVE_BYTES


def is_full(error: BaseException) -> bool:
    """Return whether the error means that the disk or the disk quota is full."""
    return isinstance(error, OSError) and error.errno in {errno.ENOSPC, errno.EDQUOT}


class DiskRoom:
    """Refuses pushes on a full disk, and remembers when it last did. Thread-safe."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._refused_s = -SHORT_S

    def check(self, more: int) -> None:
        """Raise DiskFull, and record the rejection, unless `size_bytes` fit."""
        if not has_room(self._folder, more):
            raise self.refuse()

    def refuse(self) -> DiskFull:
        """Record that disk space is low, and return the error to raise."""
        self._refused_s = time.monotonic()
        return DiskFull()

    def is_short(self) -> bool:
        """Return whether free space is below twice the reserve or a push was recently rejected."""
        refused_lately = time.monotonic() - self._refused_s < SHORT_S
        return refused_lately or not has_room(self._folder, RESERVE_BYTES)
