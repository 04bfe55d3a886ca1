"""The zygote: a small process that forks monitors.

Run by the daemon as `python -I -S .../sampan/runtime/monitor/zygote.py FD [PROCS ...]`, FD being
one end of a socket pair. A message is the path of a state directory together with one or two
descriptors: the new monitor's first control connection, which carries the response, and the OCI
runtime's program. Everything a monitor needs is imported here, before the first fork, and frozen,
so that monitors share its memory. The zygote exits with the daemon; the monitors keep running.

PROCS are the `cgroup.procs` files of the monitors' cgroups. In the daemon's cgroup, systemd would
report surviving monitors as leftovers of an unclean shutdown.
"""

import gc
import os
import sys

PR_SET_NAME = 15
PR_SET_CHILD_SUBREAPER = 36
MAX_MESSAGE_BYTES = 4096


def _detach_stdio() -> None:
    """Point stdout and stderr at stdin, the read-only /dev/null of linux/nulldevice.py."""
    for fd in (1, 2):
        os.dup2(0, fd)


def _join_cgroups(procs_files: list[str]) -> None:
    """Move this process into the cgroups, skipping those that it cannot join."""
    for path in procs_files:
        try:
            with open(path, "wb", buffering=0) as file:
                file.write(b"0")
        except OSError:
            continue


def serve(channel_fd: int) -> None:
    """Fork a monitor for every message until the daemon closes its end.

    Each monitor gets its own session and becomes a subreaper. SIGCHLD is ignored, so the kernel
    reaps them.
    """
    import _signal  # type: ignore[import-not-found]  # see loop
    import _socket
    import _struct
    import ctypes

    from sampan.runtime.monitor import main

    prctl = ctypes.CDLL(None, use_errno=True).prctl
    prctl(PR_SET_NAME, b"sampan-zygote", 0, 0, 0)
    channel = _socket.socket(fileno=channel_fd)
    os.set_inheritable(channel_fd, False)
    _signal.signal(_signal.SIGCHLD, _signal.SIG_IGN)  # the kernel reaps exited monitors
    gc.collect()
    gc.freeze()
    while True:
        message, ancillary, _, _ = channel.recvmsg(MAX_MESSAGE_BYTES, _socket.CMSG_SPACE(8))
        if not message:
            return
        for _, _, data in ancillary:
            fds = _struct.unpack(f"{len(data) // 4}i", data)
            if os.fork() == 0:
                try:
                    channel.close()
                    os.setsid()
                    for fd in fds:
                        os.set_inheritable(fd, False)
                    prctl(PR_SET_NAME, b"sampan-monitor", 0, 0, 0)
                    prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
                    main.main(message.decode(), *fds)
                finally:
                    os._exit(0)
            for fd in fds:
                os.close(fd)


if __name__ == "__main__":
    _detach_stdio()
    _join_cgroups(sys.argv[2:])
    source_root = os.path.abspath(__file__)
    for _ in range(4):
        source_root = os.path.dirname(source_root)
    sys.path.insert(0, source_root)
    serve(int(sys.argv[1]))
