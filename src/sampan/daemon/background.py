"""`sampan daemon --detach`: starts the engine in the background and waits until it is ready.

The background process reports readiness to the parent through systemd's notify protocol. It logs to
`daemon.log` in the data root.
"""

import logging
import os
import select
import socket
import sys
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO

from sampan.linux import libc

MAX_LOG_BYTES = 16 << 20  # a larger log is rotated to daemon.log.1


class LogRotation(logging.Handler):
    """Rotates the background process's log when it exceeds MAX_LOG_BYTES."""

    def __init__(self, data_root: Path) -> None:
        super().__init__()
        self._log = data_root / "daemon.log"

    def emit(self, record: logging.LogRecord) -> None:
        """Rotate an oversized log, redirecting stdout and stderr. Does not write `record`."""
        with suppress(OSError):  # for example a full disk: the next message tries again
            if os.fstat(2).st_size > MAX_LOG_BYTES:
                with suppress(FileNotFoundError):
                    self._log.rename(self._log.with_suffix(".log.1"))
                with _open_log(self._log) as output:
                    os.dup2(output.fileno(), 1)
                    os.dup2(output.fileno(), 2)


def _open_log(path: Path) -> BinaryIO:
    """Open the log for appending; only its owner may read a new one."""
    return os.fdopen(os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600), "ab")


def detach(data_root: Path) -> int | None:
    """Fork a background process; return None in it, and the command's exit status in this one.

    The child gets its own session and writes its output to daemon.log, which is rotated first if
    oversized. The parent prints the PID once the engine is ready, or the log of its failed start to
    stderr; the status is then the child's, or 1 if that is 0.
    """
    log_path = data_root / "daemon.log"
    data_root.mkdir(mode=0o700, parents=True, exist_ok=True)
    if log_path.exists() and log_path.stat().st_size > MAX_LOG_BYTES:
        log_path.rename(log_path.with_suffix(".log.1"))
    with (
        socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notify_socket,
        _open_log(log_path) as output,
    ):
        notify_socket.bind("")  # the kernel chooses a name
        os.environ["NOTIFY_SOCKET"] = "@" + notify_socket.getsockname()[1:].decode()
        log_offset = output.tell()
        child = os.fork()
        if child == 0:
            os.setsid()
            with Path(os.devnull).open("rb") as devnull:
                os.dup2(devnull.fileno(), 0)
            os.dup2(output.fileno(), 1)
            os.dup2(output.fileno(), 2)
            return None
        if _wait_until_ready(notify_socket, child):
            sys.stdout.write(f"engine ready: process {child}, log {log_path}\n")
            return 0
    with log_path.open("rb") as output:
        output.seek(log_offset)
        sys.stderr.write(output.read().decode(errors="replace"))
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) or 1


def _wait_until_ready(notify_socket: socket.socket, child: int) -> bool:
    """Wait for `READY=1`. Return False if the child exits first."""
    pidfd = libc.pidfd_open(child)
    try:
        while True:
            readable, _, _ = select.select([notify_socket.fileno(), pidfd], [], [])
            if notify_socket.fileno() in readable and notify_socket.recv(100) == b"READY=1":
                return True
            if pidfd in readable:
                return False
    finally:
        os.close(pidfd)
