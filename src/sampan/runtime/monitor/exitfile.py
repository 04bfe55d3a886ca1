"""The durable record of how a container ended.

Written by the monitor (or, when that was killed, by the daemon), with fsync of file and folder. A
daemon that is there hears of the end first, and commits it to its own database before it tells
anybody: a status that someone has seen can't be lost. This record is for a daemon that isn't there,
or that is killed in between. The first record wins.
"""

from __future__ import annotations

import os

from sampan.runtime.monitor import files, plainjson

NAME = "exit.json"


def write(folder: str, record: dict[str, object]) -> None:
    """Store an end's `code`, `exited_ns` and `oom_killed`; do nothing if there is a record."""
    temporary = f"{folder}/.{NAME}.{os.getpid()}"
    files.write(temporary, plainjson.encode(record).encode())
    _sync(temporary)
    try:
        os.link(temporary, f"{folder}/{NAME}")
    except FileExistsError:
        pass
    os.unlink(temporary)
    _sync(folder)


def _sync(path: str) -> None:
    fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)
