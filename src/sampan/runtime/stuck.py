"""Ending a monitor that watches nothing and doesn't answer, with all that it started.

It may hang because the OCI runtime does (a dead network disk, say). Left alone it would come back
some day and start, or remove, a container that has another monitor by then.
"""

import os
import signal
import socket
import struct
from contextlib import suppress
from pathlib import Path

from sampan.runtime.monitor.client import connect
from sampan.runtime.monitor.control import MonitorGone

_CREDENTIALS = struct.Struct("3i")  # struct ucred: pid, uid, gid


async def end_monitor(state_dir: Path) -> None:
    """Kill the monitor of `state_dir` and all its descendants, if there is one."""
    try:
        sock = await connect(state_dir)
    except MonitorGone:
        return
    with sock:  # who listens is who called listen(2)
        raw = sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
    pid = _CREDENTIALS.unpack(raw)[0]
    if _is_working_in(pid, state_dir):
        for one in [pid, *_list_descendants(pid)]:
            with suppress(ProcessLookupError):
                os.kill(one, signal.SIGKILL)


def _is_working_in(pid: int, state_dir: Path) -> bool:
    try:
        return Path(f"/proc/{pid}/cwd").samefile(state_dir)
    except OSError:
        return False


def _list_descendants(pid: int) -> list[int]:
    try:
        children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    except OSError:
        return []
    return [one for child in map(int, children) for one in (child, *_list_descendants(child))]
