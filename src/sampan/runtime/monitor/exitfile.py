"""The durable record of a container's exit.

The monitor writes it, or the daemon if the monitor was killed, and fsyncs the file and its
directory. A running daemon is notified first, and commits the exit to its database before reporting
it, so a status that a client has seen cannot be lost. This file covers a daemon that is down or
crashes before that commit. The first record wins.
"""

from __future__ import annotations

import os

from sampan.runtime.monitor import files, plainjson

EXIT_FILE_NAME = "exit.json"


def write(directory: str, record: dict[str, object]) -> None:
    """Durably store `code`, `exited_ns` and `oom_killed`, unless a record exists."""
    temp_path = f"{directory}/.{EXIT_FILE_NAME}.{os.getpid()}"
    files.write(temp_path, plainjson.encode(record).encode())
    _fsync_path(temp_path)
    try:
        # Unlike rename, link never replaces an existing record.
        os.link(temp_path, f"{directory}/{EXIT_FILE_NAME}")
    except FileExistsError:
        pass
    os.unlink(temp_path)
    _fsync_path(directory)


def _fsync_path(path: str) -> None:
    fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)
