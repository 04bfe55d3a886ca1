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

from sampan.logs.segments import Segment, close_all, try_open_segment

_MAX_OPEN_FILES = 16  # per call: a follower may be thousands of files behind


class FollowerLinks:
    """A follower's directory of rotated files.

    Create it before opening the log. If the disk is full, the follower may miss files.
    """

    def __init__(self, path: Path) -> None:
        """Remove abandoned follower directories, then create this one; errors are ignored."""
        self._path = path
        self._directory: Path | None = None
        self._lock_fd = -1
        _remove_abandoned(path)
        with contextlib.suppress(OSError):
            while self._directory is None:
                self._create_directory()

    def _create_directory(self) -> None:
        """Create and lock the follower's directory beside the log.

        Leaves `_directory` unset if the writer removed the directory before it was locked.
        """
        directory = self._path.with_name(f"{self._path.name}.follower-{secrets.token_hex(6)}")
        directory.mkdir(mode=0o700)
        lock_fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            fcntl.flock(lock_fd, fcntl.LOCK_EX)
            if os.fstat(lock_fd).st_nlink:  # otherwise the writer removed it as abandoned
                self._directory = directory
                self._lock_fd = lock_fd
        finally:
            if self._directory is None:
                os.close(lock_fd)

    def close(self) -> None:
        """Delete the follower's directory and release its lock."""
        if self._directory is not None:
            shutil.rmtree(self._directory, ignore_errors=True)
            self._directory = None
            os.close(self._lock_fd)

    def open_next_segments(self, last: Segment) -> list[Segment]:
        """Open the next files after `last`, oldest first; return [] while `last` is current.

        Opens at most 16 rotated files, and the current file only once no others remain. Removes
        their links from the follower's directory. The caller closes the segments.
        """
        if last.is_file(self._path):
            return []
        # Open the current file first: all files rotated before it are then already linked.
        current = try_open_segment(self._path)
        pending = self._list_pending()
        segments: list[Segment] = []
        while pending and not segments:
            segments = self._open_and_unlink(pending[:_MAX_OPEN_FILES], last)
            del pending[:_MAX_OPEN_FILES]
        if current is None:
            return segments
        if pending or any(segment.identity == current.identity for segment in segments):
            current.close()
        else:
            segments.append(current)
        return segments

    @staticmethod
    def _open_and_unlink(paths: list[Path], last: Segment) -> list[Segment]:
        """Open the files that come after `last`, and unlink all `paths`."""
        segments: list[Segment] = []
        for path in paths:
            segment = try_open_segment(path)
            if segment is not None:
                segments.append(segment)
                path.unlink(missing_ok=True)
        for index, segment in enumerate(segments):
            if segment.identity == last.identity:
                close_all(segments[: index + 1])
                return segments[index + 1 :]
        return segments

    def _list_pending(self) -> list[Path]:
        """Return the rotated log files in the follower's directory, in order."""
        if self._directory is None:
            return []
        try:
            return sorted(self._directory.iterdir())
        except OSError:  # the container was removed
            return []


def _remove_abandoned(path: Path) -> None:
    """Remove the directories of followers that were killed."""
    for directory in path.parent.glob(f"{path.name}.follower-*"):
        with contextlib.suppress(OSError):
            lock_fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
            try:
                fcntl.flock(lock_fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
                shutil.rmtree(directory, ignore_errors=True)
            finally:
                os.close(lock_fd)
