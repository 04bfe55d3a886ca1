"""A control group that counts the processor time of one engine: client, daemon and containers."""

import os
import time
from contextlib import suppress
from pathlib import Path

_TOP = Path("/sys/fs/cgroup")
_IS_V1 = (_TOP / "cpuacct").exists()
_COUNTING = _TOP / "cpuacct" if _IS_V1 else _TOP


def enter(group: str) -> None:
    """Move this process below a new group, which is to be the parent of containers too."""
    (_COUNTING / group / "programs").mkdir(parents=True)
    (_COUNTING / group / "programs/cgroup.procs").write_text(str(os.getpid()))


def remove(group: str) -> None:
    for top in (_TOP / group, *_TOP.glob(f"*/{group}")):
        for folder, _, _ in os.walk(top, topdown=False):
            with suppress(OSError):  # a process that is still ending
                Path(folder).rmdir()


def read_seconds(group: str) -> float:
    """Return what the group has used, without this process."""
    if _IS_V1:
        used = int((_COUNTING / group / "cpuacct.usage").read_text()) / 1e9
    else:
        used = int((_COUNTING / group / "cpu.stat").read_text().split()[1]) / 1e6
    return used - time.process_time()


def read_when_quiet(group: str) -> float:
    """Wait for a pause in the work, which may go on after the client has its answer."""
    used = read_seconds(group)
    for _ in range(100):
        time.sleep(0.06)
        before, used = used, read_seconds(group)
        if used - before < 0.002:
            break
    return used


def read_process(pid: int) -> float:
    """Return the processor seconds of all threads of a process."""
    return time.clock_gettime(~pid << 3 | 2)
