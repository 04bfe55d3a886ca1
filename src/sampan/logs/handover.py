"""Hard links that let log followers read every file, however fast the log is rotated.

    <log>.follower-<random>/   locked (flock) by the follower for as long as it lives
        <age>                  a rotated file, linked there by the writer before it was renamed

The writer's side is runtime/monitor/rotation.py. An unlocked directory is abandoned, and is removed
by the next rotation or the next follower.
"""

import contextlib
import fcntl
import os
import secrets
import shutil
from pathlib import Path

from sampan.logs.segments import Segment, close_all, find_segment

_TAKE = 16  # per call: a follower may be thousands of files behind


class Handover:
    """A follower's directory of rotated files.

    Create it before opening the log. If the disk is full, the follower may miss files.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._folder: Path | None = None
        self._lock = -1
        _sweep(path)
        with contextlib.suppress(OSError):
            while self._folder is None:
                self._make()

    def _make(self) -> None:
        """Create and lock the follower's directory beside the log."""
        folder = self._path.with_name(f"{self._path.name}.follower-{secrets.token_hex(6)}")
        folder.mkdir(mode=0o700)
        lock = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if os.fstat(lock).st_nlink:  # otherwise the writer removed it as abandoned
                self._folder = folder
                self._lock = lock
        finally:
            if self._folder is None:
                os.close(lock)

    def close(self) -> None:
        """Delete the follower's directory and release its lock."""
        if self._folder is not None:
            shutil.rmtree(self._folder, ignore_errors=True)
            self._folder = None
            os.close(self._lock)

    def open_following(self, last: Segment) -> list[Segment]:
        """Open the next files after `last`, oldest first; return [] while `last` is current.

        Removes their links from the follower's directory. The caller closes the segments.
        """
        if last.is_file(self._path):
            return []
        # Open the current file first: all files rotated before it are then already linked.
        current = find_segment(self._path)
        waiting = self._list_waiting()
        segments: list[Segment] = []
        while waiting and not segments:
            segments = self._take(waiting[:_TAKE], last)
            del waiting[:_TAKE]
        if current is None:
            return segments
        if waiting or any(segment.identity == current.identity for segment in segments):
            current.close()
        else:
            segments.append(current)
        return segments

    @staticmethod
    def _take(names: list[Path], last: Segment) -> list[Segment]:
        """Open the files that come after `last`, and unlink all `paths`."""
        segments: list[Segment] = []
        for name in names:
            segment = find_segment(name)
            if segment is not None:
                segments.append(segment)
                name.unlink(missing_ok=True)
        for index, segment in enumerate(segments):
            if segment.identity == last.identity:
                close_all(segments[: index + 1])
                return segments[index + 1 :]
        return segments

    def _list_waiting(self) -> list[Path]:
        """Return the rotated log files in the follower's directory, in order."""
        if self._folder is None:
            return []
        try:
            return sorted(self._folder.iterdir())
        except OSError:  # the container was removed
            return []


def _sweep(path: Path) -> None:
    """Remove the directories of followers that were killed."""
    for folder in path.parent.glob(f"{path.name}.follower-*"):
        with contextlib.suppress(OSError):
            lock = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                shutil.rmtree(folder, ignore_errors=True)
            finally:
                os.close(lock)
