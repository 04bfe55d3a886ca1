"""`sampan daemon --detach`: start the engine in the background, and return when it answers.

The background process reports its readiness as a service reports it to systemd, to a socket of the
command that waits. Its messages go to `daemon.log` in the data root.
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

LOG_SIZE = 16 << 20  # a larger log is set aside: daemon.log.1


class LogRotation(logging.Handler):
    """Begins a new log of the background process whenever a message has made it too large."""

    def __init__(self, data_root: Path) -> None:
        super().__init__()
        self._log = data_root / "daemon.log"

    def emit(self, record: logging.LogRecord) -> None:
        with suppress(OSError):  # a full disk, say: the next message tries again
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
    """Wait for the engine's first answer. Returns False if its process ends before."""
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
