"""The daemon's side of zygote and monitors.

`Zygote` manages the process that forks monitors, and replaces it if it dies. `connect` opens a
connection to a monitor, regardless of the length of the state directory's path. The protocol is in
monitor_control.py and, for raw streams, in `request_line`.

`kill_monitor` kills a hung monitor, whose OCI runtime may be blocked on a failed disk. Otherwise it
could resume later, and start or remove a container that has another monitor by then.
"""

import asyncio
import fcntl
import json
import logging
import os
import signal
import socket
import struct
import subprocess
import sys
import termios
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

from sampan.lib.log import fields
from sampan.linux import libc
from sampan.linux.nulldevice import open_null
from sampan.runtime.monitor import zygote
from sampan.runtime.monitor.connections import SOCKET_NAME
from sampan.runtime.monitor_control import RUNTIME_TIMEOUT_S, MonitorGone, MonitorTimeout

STUCK_TIMEOUT_S = 10.0  # a zygote that leaves a request unread for so long is replaced

log = logging.getLogger(__name__)
_UCRED = struct.Struct("3i")  # struct ucred: pid, uid, gid


class Zygote:
    """The daemon's handle for the process that forks monitors; replaced if dead or stuck.

    `procs_files` are the `cgroup.procs` files of the cgroups that it and the monitors join.
    """

    def __init__(self, procs_files: Sequence[Path] = ()) -> None:
        self._procs_files = list(map(str, procs_files))
        self._process: subprocess.Popen[bytes] | None = None
        self._channel: socket.socket | None = None
        self._retired: list[subprocess.Popen[bytes]] = []
        self._idle_at = 0.0  # when it had last read all requests

    @property
    def pid(self) -> int | None:
        return self._process.pid if self._process is not None else None

    def start(self) -> None:
        """Start the zygote in its own session, with a minimal environment, and log its pid."""
        parent_socket, child_socket = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        null = open_null()
        try:
            self._process = subprocess.Popen(
                [
                    sys.executable,
                    "-I",
                    "-S",
                    zygote.__file__,
                    str(child_socket.fileno()),
                    *self._procs_files,
                ],
                env={"PATH": os.defpath},
                cwd="/",
                pass_fds=[child_socket.fileno()],
                stdin=null,
                stdout=null,
                start_new_session=True,
            )
        finally:
            os.close(null)
            child_socket.close()
        parent_socket.setblocking(False)
        self._channel = parent_socket
        log.info(fields("zygote started", pid=self._process.pid))

    def close(self) -> None:
        """Stop the zygote, killing it after two seconds; monitors keep running. Blocks."""
        self._retire()
        while self._retired:
            process = self._retired.pop()
            try:
                process.wait(2.0)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()

    def _retire(self) -> None:
        """Close the zygote's channel, so that it serves its pending requests and exits.

        Does not wait. The process stays in `_retired` until it has exited; exited ones are reaped.
        """
        if self._channel is not None:
            self._channel.close()
        processes = filter(None, (*self._retired, self._process))
        self._retired = [process for process in processes if process.poll() is None]
        self._channel = self._process = None

    def spawn(self, state_dir: Path, runtime_fd: int | None = None) -> socket.socket:
        """Request a monitor for `state_dir`, and return its first control connection.

        `runtime_fd` is a descriptor of the OCI runtime, to execute instead of its path. Replaces a
        dead or stuck zygote. Does not wait: the monitor's first event shows that it has started.
        """
        parent_socket, child_socket = socket.socketpair()
        try:
            with child_socket:
                fds = [child_socket.fileno(), *([] if runtime_fd is None else [runtime_fd])]
                try:
                    self._send(state_dir, fds)
                except OSError:
                    log.warning(fields("zygote gone or stuck, starting another", pid=self.pid))
                    self._retire()
                    self.start()
                    self._send(state_dir, fds)
        except BaseException:
            parent_socket.close()
            raise
        return parent_socket

    def _send(self, state_dir: Path, fds: list[int]) -> None:
        """Ask the zygote, started if needed, for a monitor; raise TimeoutError if it is stuck."""
        if self._channel is None:
            self.start()
        assert self._channel is not None
        if fcntl.ioctl(self._channel, termios.TIOCOUTQ, bytes(4)) == bytes(4):
            self._idle_at = time.monotonic()
        elif time.monotonic() - self._idle_at > STUCK_TIMEOUT_S:
            raise TimeoutError
        socket.send_fds(self._channel, [os.fsencode(state_dir)], fds)


@contextmanager
def _open_address(state_dir: Path) -> Iterator[str]:
    """Yield a short path of the monitor's socket."""
    directory = os.open(state_dir, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield f"/proc/self/fd/{directory}/{SOCKET_NAME}"
    finally:
        os.close(directory)


def share_dns_response(state_dir: Path, udp: socket.socket, response: bytes) -> None:
    """Give the monitor a DNS response to serve on `udp` after this process exits.

    Never blocks, and ignores errors.
    """
    with suppress(OSError), ExitStack() as stack:  # the monitor is gone, busy or too old
        sock = stack.enter_context(socket.socket(socket.AF_UNIX))
        sock.setblocking(False)
        sock.connect(stack.enter_context(_open_address(state_dir)))
        pidfd = libc.pidfd_open(os.getpid())
        stack.callback(os.close, pidfd)
        sock.send(b'{"op":"answer"}\n')
        socket.send_fds(sock, [response], [udp.fileno(), pidfd])


async def connect(state_dir: Path) -> socket.socket:
    """Open a connection to the monitor of `state_dir`. Raises MonitorGone when there is none."""
    sock = socket.socket(socket.AF_UNIX)
    sock.setblocking(False)
    try:
        with _open_address(state_dir) as address:
            await asyncio.get_running_loop().sock_connect(sock, address)
    except OSError as error:
        sock.close()
        raise MonitorGone(f"no monitor at {state_dir}: {error.strerror}") from error
    except BaseException:
        sock.close()
        raise
    return sock


async def request_line(sock: socket.socket, request: dict[str, Any]) -> dict[str, Any]:
    """Send the first line of a raw connection, and return the decoded response line.

    Raises MonitorGone and MonitorTimeout.
    """
    try:
        async with asyncio.timeout(RUNTIME_TIMEOUT_S):
            line = await _exchange_lines(sock, json.dumps(request).encode() + b"\n")
    except TimeoutError:
        raise MonitorTimeout from None
    except OSError as error:
        raise MonitorGone(f"the monitor exited: {error.strerror}") from error
    response: dict[str, Any] = json.loads(line)
    return response


async def _exchange_lines(sock: socket.socket, request: bytes) -> bytes:
    """Send a request and read exactly one line, since raw output may follow it directly.

    Raises MonitorGone at EOF.
    """
    loop = asyncio.get_running_loop()
    await loop.sock_sendall(sock, request)
    line = b""
    while not line.endswith(b"\n"):
        if not (byte := await loop.sock_recv(sock, 1)):
            raise MonitorGone("the monitor exited before it answered")
        line += byte
        if byte != b"\n":
            with suppress(BlockingIOError):
                peeked = sock.recv(4096, socket.MSG_PEEK)
                line += sock.recv(peeked.find(b"\n") + 1 or len(peeked))
    return line


async def kill_monitor(state_dir: Path) -> None:
    """Send SIGKILL to the monitor of `state_dir` and all its descendants, if there is one.

    Does nothing unless the socket's listener has `state_dir` as its working directory.
    """
    try:
        sock = await connect(state_dir)
    except MonitorGone:
        return
    with sock:  # SO_PEERCRED identifies the process that called listen(2)
        raw = sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _UCRED.size)
    pid = _UCRED.unpack(raw)[0]
    if _has_cwd(pid, state_dir):
        for process_id in [pid, *_list_descendants(pid)]:
            with suppress(ProcessLookupError):
                os.kill(process_id, signal.SIGKILL)


def _has_cwd(pid: int, state_dir: Path) -> bool:
    """Return whether `state_dir` is the process's working directory."""
    try:
        return Path(f"/proc/{pid}/cwd").samefile(state_dir)
    except OSError:
        return False


def _list_descendants(pid: int) -> list[int]:
    """Return the pids of all descendants, parents first; none if the process is gone."""
    try:
        children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    except OSError:
        return []
    return [
        descendant
        for child in map(int, children)
        for descendant in (child, *_list_descendants(child))
    ]
