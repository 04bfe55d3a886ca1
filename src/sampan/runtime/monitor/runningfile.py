"""The record of the container's process, for a daemon whose monitor is unresponsive or gone.

    {"pid": 123, "tick": 456, "started_ns": 789}

The PID and start tick together identify the process, even if the PID is reused.
"""

from __future__ import annotations

from sampan.runtime.monitor import files, plainjson

RUNNING_FILE_NAME = "running.json"


def write(pid: int, started_ns: int) -> None:
    """Write running.json into the working directory; ignore failures."""
    try:
        record = {"pid": pid, "tick": _read_start_tick(pid), "started_ns": started_ns}
        files.write(RUNNING_FILE_NAME, plainjson.encode(record).encode())
    except OSError:
        return  # the process has exited, or the disk is full


def _read_start_tick(pid: int) -> int:
    """Return the clock tick at which the process started: field 22 of /proc/pid/stat."""
    return int(files.read(f"/proc/{pid}/stat").rsplit(b")", 1)[1].split()[19])
