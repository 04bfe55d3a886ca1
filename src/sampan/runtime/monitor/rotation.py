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
_COMPRESSION_LEVEL = 1  # logs are repetitive, and the container's own work comes first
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
        self._temp_path = f"{path}.gz.part"
        self._child_pid = 0
        self._compressing_number = 0  # the file that the child compresses

    def rotate(self) -> None:
        """Rotate the files and delete the oldest; the caller opens a new log file.

        Hard-links the current file for followers first, and starts compression if it is enabled.
        With `max_files` below 2, the log is only deleted.
        """
        hand_over(self._path)
        if self._max_files < 2:
            os.unlink(self._path)
            return
        if self._compressing_number == self._max_files - 1:
            self._abort_compression()
        for suffix in ("", ".gz"):
            _try_unlink(f"{self._path}.{self._max_files - 1}{suffix}")
        for number in range(self._max_files - 1, 0, -1):
            newer = f"{self._path}.{number - 1}" if number > 1 else self._path
            for suffix in ("", ".gz") if number > 1 else ("",):
                try:
                    os.rename(newer + suffix, f"{self._path}.{number}{suffix}")
                except FileNotFoundError:
                    continue
        if self._child_pid:
            self._compressing_number += 1
        self._compress_next()

    def close(self) -> None:
        """Wait up to `CLOSE_S` for compression to finish, then kill the child."""
        deadline = time.monotonic() + CLOSE_S
        while self._child_pid:
            if time.monotonic() > deadline:
                self._abort_compression()
            else:
                self.settle(wait=False)
                time.sleep(0.002)

    def settle(self, *, wait: bool = True) -> None:
        """Reap the compressing child, if any; without `wait`, only if it has exited.

        On success, installs its file and starts the next compression; otherwise deletes its output.
        """
        if not self._child_pid:
            return
        try:
            pid, wait_status = os.waitpid(self._child_pid, 0 if wait else os.WNOHANG)
        except ChildProcessError:  # reaped elsewhere, so its output cannot be trusted
            self._abort_compression()
            return
        if pid:
            self._on_compressed(pid, os.waitstatus_to_exitcode(wait_status))

    def _compress_next(self) -> None:
        """Compress the newest uncompressed rotated file, unless a child is already running."""
        if not self._compress or self._child_pid:
            return
        for number in range(1, self._max_files):
            if os.path.exists(f"{self._path}.{number}"):
                self._start_compression(number)
                return

    def _start_compression(self, number: int) -> None:
        """Fork a child that compresses the rotated log file `number`; do nothing on an error."""
        try:
            source = os.open(f"{self._path}.{number}", os.O_RDONLY | os.O_CLOEXEC)
        except OSError:
            return
        _try_unlink(self._temp_path)
        try:
            target = os.open(
                self._temp_path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o640
            )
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
        self._child_pid = child
        self._compressing_number = number
        if self._expect is not None:
            self._expect(child, lambda status: self._on_compressed(child, status))

    def _on_compressed(self, child: int, status: int) -> None:
        """Replace the log file by its compressed copy, and start the next compression.

        If the child failed, only its output is deleted. A child that is not the current one is
        ignored.
        """
        if child != self._child_pid:
            return
        number, self._child_pid, self._compressing_number = self._compressing_number, 0, 0
        if status:
            _try_unlink(self._temp_path)
            return
        try:
            os.rename(self._temp_path, f"{self._path}.{number}.gz")
            os.unlink(f"{self._path}.{number}")
        except FileNotFoundError:  # the container is being removed
            return
        self._compress_next()

    def _abort_compression(self) -> None:
        """Kill the compressing child and remove its unfinished file."""
        child, self._child_pid, self._compressing_number = self._child_pid, 0, 0
        try:
            os.kill(child, 9)
            os.waitpid(child, 0)
        except (ChildProcessError, ProcessLookupError):
            pass
        _try_unlink(self._temp_path)


def compress_in_child(source: int, target: int) -> NoReturn:
    """Gzip `source` into `target` in a forked child, and exit with 0, or 1 on failure.

    Closes all other descriptors and lowers the priority first.
    """
    status = 1
    try:
        # the container's pipes and the clients' sockets must not stay open because of us
        low, high = sorted((source, target))
        os.closerange(0, low)
        os.closerange(low + 1, high)
        os.closerange(high + 1, os.sysconf("SC_OPEN_MAX"))
        os.nice(_NICE)
        import zlib  # only here: most monitors never compress

        compressor = zlib.compressobj(_COMPRESSION_LEVEL, zlib.DEFLATED, 31)
        while block := os.read(source, BLOCK_BYTES):
            write_all(target, compressor.compress(block))
        write_all(target, compressor.flush())
        status = 0
    finally:
        os._exit(status)


def hand_over(path: str) -> None:
    """Hard-link the file at `path` into each follower's directory, ignoring errors.

    Skips followers that lag too far behind, and removes the directories of dead ones.
    """
    directory, name = os.path.split(path)
    try:
        names = os.listdir(directory or ".")
    except OSError:
        return
    for entry in names:
        if entry.startswith(f"{name}.follower-"):
            _link_for_follower(path, os.path.join(directory, entry))


def _link_for_follower(path: str, follower_dir: str) -> None:
    """Link the log into a follower's directory, unless the follower lags too far behind.

    Removes the directory of a dead follower. Ignores errors.
    """
    import fcntl  # only with followers

    try:
        fd = os.open(follower_dir, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    except OSError:
        return
    try:
        pending = os.listdir(fd)
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:  # the follower is alive
            size = os.stat(path).st_size
            if len(pending) < min(LAG_FILES, max(2, LAG_BYTES // max(1, size))):
                os.link(path, f"{follower_dir}/{time.monotonic_ns():020d}")
            return
        for name in pending:
            os.unlink(f"{follower_dir}/{name}")
        os.rmdir(follower_dir)
    except OSError:  # a concurrent removal by the reader, or a full disk
        return
    finally:
        os.close(fd)


def _try_unlink(path: str) -> None:
    """Delete the file, ignoring all errors."""
    try:
        os.unlink(path)
    except OSError:
        return
