"""A control group that counts the processor time of one engine: client, daemon and containers."""

import os
import time
from contextlib import suppress
from pathlib import Path

from sampan.linux import libc

_V1 = Path("/sys/fs/cgroup/cpuacct")
_TOP = _V1.resolve() if _V1.exists() else _V1.parent
_CLONE_NEWCGROUP = 0x2000000


def enter(name: str) -> None:
    """Move this process into a new group and mount that in the hierarchy's place, so that the
    containers' groups are made below it. Needs a mount namespace of its own."""
    group = _TOP / name
    group.mkdir()
    (group / "cgroup.procs").write_text(str(os.getpid()))
    libc.mount(group, _TOP, "", libc.MS_BIND)
    if not _V1.exists():  # version 2 gives controllers only to groups without processes
        libc.unshare(_CLONE_NEWCGROUP)
        (_TOP / "programs").mkdir()
        (_TOP / "programs/cgroup.procs").write_text(str(os.getpid()))


def remove(name: str) -> None:
    for folder, _, _ in os.walk(_TOP / name, topdown=False):
        with suppress(OSError):  # a process that is still ending
            Path(folder).rmdir()


def read_seconds() -> float:
    """Return what the group has used, without this process."""
    if _V1.exists():
        used = int((_TOP / "cpuacct.usage").read_text()) / 1e9
    else:
        used = int((_TOP / "cpu.stat").read_text().split()[1]) / 1e6
    return used - time.process_time()


def read_when_quiet() -> float:
    """Wait for a pause in the work, which may go on after the client has its answer."""
    used = read_seconds()
    for _ in range(100):
        time.sleep(0.06)
        before, used = used, read_seconds()
        if used - before < 0.002:
            break
    return used


def read_process(pid: int) -> float:
    """Return the processor seconds of all threads of a process."""
    return time.clock_gettime(~pid << 3 | 2)
