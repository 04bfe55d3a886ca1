"""Read and write the record of a task's end in the daemon (see monitor/exitfile.py)."""

import json
import os
import signal
import time

from sampan.runtime.monitor import exitfile
from sampan.runtime.task_spec import ExitStatus, TaskSpec

KILLED = 128 + signal.SIGKILL


def read_exit(spec: TaskSpec) -> ExitStatus | None:
    """Return the durable record of the task's end, if there is one."""
    try:
        record = json.loads((spec.state_dir / exitfile.NAME).read_bytes())
    except FileNotFoundError:
        return None
    return ExitStatus(record["code"], record["exited_ns"], record["oom_killed"])


def write_exit(spec: TaskSpec, code: int) -> ExitStatus:
    """Record an end in the monitor's place; an earlier record wins."""
    folder = os.open(spec.state_dir, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        exitfile.write(folder, code, time.time_ns(), oom_killed=False)
    finally:
        os.close(folder)
    recorded = read_exit(spec)
    assert recorded is not None
    return recorded
