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

LOG_SIZE = 16 << 20  # a larger log is rotated to daemon.log.1


class LogRotation(logging.Handler):
    """Rotates the background process's log when it exceeds LOG_SIZE."""

    def __init__(self, data_root: Path) -> None:
        super().__init__()
        self._log = data_root / "daemon.log"

    def emit(self, record: logging.LogRecord) -> None:
        """Rotate an oversized log, redirecting stdout and stderr. Does not write `record`."""
        with suppress(OSError):  # for example a full disk: the next message tries again
            if os.fstat(2).st_size > LOG_SIZE:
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

    The parent waits until the engine is ready, or prints the log of its failed start.
    """
    log = data_root / "daemon.log"
    data_root.mkdir(mode=0o700, parents=True, exist_ok=True)
    if log.exists() and log.stat().st_size > LOG_SIZE:
        log.rename(log.with_suffix(".log.1"))
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as ready, _open_log(log) as output:
        ready.bind("")  # the kernel chooses a name
        os.environ["NOTIFY_SOCKET"] = "@" + ready.getsockname()[1:].decode()
        before = output.tell()
        child = os.fork()
        if child == 0:
            os.setsid()
            with Path(os.devnull).open("rb") as nothing:
                os.dup2(nothing.fileno(), 0)
            os.dup2(output.fileno(), 1)
            os.dup2(output.fileno(), 2)
            return None
        if _wait(ready, child):
            sys.stdout.write(f"engine ready: process {child}, log {log}\n")
            return 0
    with log.open("rb") as output:
        output.seek(before)
        sys.stderr.write(output.read().decode(errors="replace"))
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) or 1


def _wait(ready: socket.socket, child: int) -> bool:
    """Wait for `READY=1`. Return False if the child exits first."""
    process = libc.pidfd_open(child)
    try:
        while True:
            readable, _, _ = select.select([ready.fileno(), process], [], [])
            if ready.fileno() in readable and ready.recv(100) == b"READY=1":
                return True
            if process in readable:
                return False
    finally:
        os.close(process)
