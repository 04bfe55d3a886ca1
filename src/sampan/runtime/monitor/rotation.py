"""Log rotation: number and compress older files, and retain them for followers.

    <log>                   being written
    <log>.1 <log>.2.gz ...  predecessors, newest first
    <log>.gz.part           being compressed, by a child process
    <log>.follower-<x>/     created and locked (flock) by a reader that follows the log

Before a file is rotated, it is hard-linked into each follower's directory, under a name that sorts
by age. The reader removes the links that it has opened. A slow reader therefore misses nothing, up
to a limit on the files that it may retain.

Only the monitor renames files; the child only writes compressed data. An unlocked follower
directory was left by a killed reader.
"""

from __future__ import annotations

import os
import time

from sampan.runtime.monitor.files import write_all

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import NoReturn

    Expect = Callable[[int, Callable[[int], None]], None]

LAG_BYTES = 256 << 20  # the rotated files that one slow reader may retain
LAG_FILES = 8192
CLOSE_S = 0.5  # how long `close` waits for compression
BLOCK_BYTES = 1 << 18
_LEVEL = 1  # logs are repetitive, and the container's own work comes first
_NICE = 10


class LogRotator:
    """The rotation of one log. Without `expect`, which reports a child's exit, call `settle`."""

    def __init__(
        self, path: str, *, max_files: int, compress: bool, expect: Expect | None = None
    ) -> None:
        self._path = path
        self._max_files = max_files
        self._compress = compress
        self._expect = expect
        self._part = f"{path}.gz.part"
        self._child = 0
        self._number = 0  # the file that the child compresses

    def rotate(self) -> None:
        """Rotate the files and delete the oldest; the caller opens a new log file.

        Hard-links the current file for followers first, and starts compression if it is enabled.
        """
        hand_over(self._path)
        if self._max_files < 2:
            os.unlink(self._path)
            return
        if self._number == self._max_files - 1:
            self._give_up()
        for suffix in ("", ".gz"):
            _unlink(f"{self._path}.{self._max_files - 1}{suffix}")
        for number in range(self._max_files - 1, 0, -1):
            newer = f"{self._path}.{number - 1}" if number > 1 else self._path
            for suffix in ("", ".gz") if number > 1 else ("",):
                try:
                    os.rename(newer + suffix, f"{self._path}.{number}{suffix}")
                except FileNotFoundError:
                    continue
        if self._child:
            self._number += 1
        self._pack_next()

    def close(self) -> None:
        """Wait up to `CLOSE_S` for compression to finish, then kill the child."""
        deadline = time.monotonic() + CLOSE_S
        while self._child:
            if time.monotonic() > deadline:
                self._give_up()
            else:
                self.settle(wait=False)
                time.sleep(0.002)

    def settle(self, *, wait: bool = True) -> None:
        """Reap the compressing child, and install its file if it succeeded."""
        if not self._child:
            return
        try:
            pid, raw = os.waitpid(self._child, 0 if wait else os.WNOHANG)
        except ChildProcessError:  # reaped elsewhere, so its output cannot be trusted
            self._give_up()
            return
        if pid:
            self._on_packed(pid, os.waitstatus_to_exitcode(raw))

    def _pack_next(self) -> None:
        """Compress the newest uncompressed rotated file, unless a child is already running."""
        if not self._compress or self._child:
            return
        for number in range(1, self._max_files):
            if os.path.exists(f"{self._path}.{number}"):
                self._pack(number)
                return

    def _pack(self, number: int) -> None:
        """Start a child process that compresses the rotated log file `number`."""
        try:
            source = os.open(f"{self._path}.{number}", os.O_RDONLY | os.O_CLOEXEC)
        except OSError:
            return
        _unlink(self._part)
        try:
            target = os.open(self._part, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o640)
        except OSError:
            os.close(source)
            return
        try:
            child = os.fork()
        except OSError:  # process limit reached: leave the file uncompressed
            child = -1
        if child == 0:
            compress_in_child(source, target)
        os.close(source)
        os.close(target)
        if child < 0:
            return
        self._child = child
        self._number = number
        if self._expect is not None:
            self._expect(child, lambda status: self._on_packed(child, status))

    def _on_packed(self, child: int, status: int) -> None:
        """Replace the log file by its compressed copy if the child succeeded; start the next."""
        if child != self._child:
            return
        number, self._child, self._number = self._number, 0, 0
        if status:
            _unlink(self._part)
            return
        try:
            os.rename(self._part, f"{self._path}.{number}.gz")
            os.unlink(f"{self._path}.{number}")
        except FileNotFoundError:  # the container is being removed
            return
        self._pack_next()

    def _give_up(self) -> None:
        """Kill the compressing child and remove its unfinished file."""
        child, self._child, self._number = self._child, 0, 0
        try:
            os.kill(child, 9)
            os.waitpid(child, 0)
        except (ChildProcessError, ProcessLookupError):
            pass
        _unlink(self._part)


def compress_in_child(source: int, target: int) -> NoReturn:
    """Compress `source` into `target` in a forked child, and exit."""
    status = 1
    try:
        # the container's pipes and the clients' sockets must not stay open because of us
        low, high = sorted((source, target))
        os.closerange(0, low)
        os.closerange(low + 1, high)
        os.closerange(high + 1, os.sysconf("SC_OPEN_MAX"))
        os.nice(_NICE)
        import zlib  # only here: most monitors never compress

        packer = zlib.compressobj(_LEVEL, zlib.DEFLATED, 31)
        while block := os.read(source, BLOCK_BYTES):
            write_all(target, packer.compress(block))
        write_all(target, packer.flush())
        status = 0
    finally:
        os._exit(status)


def hand_over(path: str) -> None:
    """Hard-link the file at `path` into each follower's directory."""
    folder, name = os.path.split(path)
    try:
        names = os.listdir(folder or ".")
    except OSError:
        return
    for entry in names:
        if entry.startswith(f"{name}.follower-"):
            _link(path, os.path.join(folder, entry))


def _link(path: str, follower: str) -> None:
    """Link the log into a follower's directory, unless the follower lags too far behind.

    Removes the directory of a dead follower. Ignores errors.
    """
    import fcntl  # only with followers

    try:
        fd = os.open(follower, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    except OSError:
        return
    try:
        waiting = os.listdir(fd)
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:  # the follower is alive
            size = os.stat(path).st_size
            if len(waiting) < min(LAG_FILES, max(2, LAG_BYTES // max(1, size))):
                os.link(path, f"{follower}/{time.monotonic_ns():020d}")
            return
        for name in waiting:
            os.unlink(f"{follower}/{name}")
        os.rmdir(follower)
    except OSError:  # a concurrent removal by the reader, or a full disk
        return
    finally:
        os.close(fd)


def _unlink(path: str) -> None:
    try:
        os.unlink(path)
    except OSError:
        return
