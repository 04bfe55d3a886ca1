"""The daemon's side of zygote and monitors.

`Zygote` manages the process that forks monitors, and replaces it if it dies. `connect` opens a
connection to a monitor, regardless of the length of the state directory's path. The protocol is in
monitor_control.py and, for raw streams, in `request_line`.

`end_monitor` kills a hung monitor, whose OCI runtime may be blocked on a failed disk. Otherwise it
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
from sampan.runtime.monitor_control import RUNTIME_S, MonitorGone, MonitorTimeout

STUCK_S = 10.0  # a zygote that leaves a request unread for so long is replaced

log = logging.getLogger(__name__)
_CREDENTIALS = struct.Struct("3i")  # struct ucred: pid, uid, gid


class Zygote:
    """The daemon's handle for the process that forks monitors; replaced if dead or stuck.

    `procs_files` are the `cgroup.procs` files of the cgroups that it and the monitors join.
    """

    def __init__(self, groups: Sequence[Path] = ()) -> None:
        self._groups = list(map(str, groups))
        self._process: subprocess.Popen[bytes] | None = None
        self._channel: socket.socket | None = None
        self._replaced: list[subprocess.Popen[bytes]] = []
        self._idle_at = 0.0  # when it had last read all requests

    @property
    def pid(self) -> int | None:
        return self._process.pid if self._process is not None else None

    def start(self) -> None:
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        null = open_null()
        try:
            self._process = subprocess.Popen(
                [sys.executable, "-I", "-S", zygote.__file__, str(theirs.fileno()), *self._groups],
                env={"PATH": os.defpath},
                cwd="/",
                pass_fds=[theirs.fileno()],
                stdin=null,
                stdout=null,
                start_new_session=True,
            )
        finally:
            os.close(null)
            theirs.close()
        ours.setblocking(False)
        self._channel = ours
        log.info(fields("zygote started", pid=self._process.pid))

    def close(self) -> None:
        """Stop the zygote, killing it after two seconds; monitors keep running. Blocks."""
        self._let_go()
        while self._replaced:
            process = self._replaced.pop()
            try:
                process.wait(2.0)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()

    def _let_go(self) -> None:
        """Close the zygote's channel, so that it serves its pending requests and exits."""
        if self._channel is not None:
            self._channel.close()
        known = filter(None, (*self._replaced, self._process))
        self._replaced = [process for process in known if process.poll() is None]
        self._channel = self._process = None

    def spawn(self, state_dir: Path, program: int | None = None) -> socket.socket:
        """Request a monitor for `state_dir`, and return its first control connection.

        `program` is a descriptor of the OCI runtime, to execute instead of its path. Replaces a
        dead or stuck zygote. Does not wait: the monitor's first event shows that it has started.
        """
        ours, theirs = socket.socketpair()
        try:
            with theirs:
                descriptors = [theirs.fileno(), *([] if program is None else [program])]
                try:
                    self._send(state_dir, descriptors)
                except OSError:
                    log.warning(fields("zygote gone or stuck, starting another", pid=self.pid))
                    self._let_go()
                    self.start()
                    self._send(state_dir, descriptors)
        except BaseException:
            ours.close()
            raise
        return ours

    def _send(self, state_dir: Path, descriptors: list[int]) -> None:
        """Ask the zygote, started if needed, for a monitor; raise TimeoutError if it is stuck."""
        if self._channel is None:
            self.start()
        assert self._channel is not None
        if fcntl.ioctl(self._channel, termios.TIOCOUTQ, bytes(4)) == bytes(4):
            self._idle_at = time.monotonic()
        elif time.monotonic() - self._idle_at > STUCK_S:
            raise TimeoutError
        socket.send_fds(self._channel, [os.fsencode(state_dir)], descriptors)


@contextmanager
def _open_address(state_dir: Path) -> Iterator[str]:
    """Yield a short path of the monitor's socket."""
    folder = os.open(state_dir, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield f"/proc/self/fd/{folder}/{SOCKET_NAME}"
    finally:
        os.close(folder)


def share_answer(state_dir: Path, udp: socket.socket, answer: bytes) -> None:
    """Give the monitor a DNS response to serve on `udp` after this process exits.

    Never blocks, and ignores errors.
    """
    with suppress(OSError), ExitStack() as stack:  # the monitor is gone, busy or too old
        sock = stack.enter_context(socket.socket(socket.AF_UNIX))
        sock.setblocking(False)
        sock.connect(stack.enter_context(_open_address(state_dir)))
        ourselves = libc.pidfd_open(os.getpid())
        stack.callback(os.close, ourselves)
        sock.send(b'{"op":"answer"}\n')
        socket.send_fds(sock, [answer], [udp.fileno(), ourselves])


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
        async with asyncio.timeout(RUNTIME_S):
            line = await _exchange_lines(sock, json.dumps(request).encode() + b"\n")
    except TimeoutError:
        raise MonitorTimeout from None
    except OSError as error:
        raise MonitorGone(f"the monitor exited: {error.strerror}") from error
    answer: dict[str, Any] = json.loads(line)
    return answer


async def _exchange_lines(sock: socket.socket, request: bytes) -> bytes:
    """Send a request and read exactly one line, since raw output may follow it directly."""
    loop = asyncio.get_running_loop()
    await loop.sock_sendall(sock, request)
    line = b""
    while not line.endswith(b"\n"):
        if not (first := await loop.sock_recv(sock, 1)):
            raise MonitorGone("the monitor exited before it answered")
        line += first
        if first != b"\n":
            with suppress(BlockingIOError):
                seen = sock.recv(4096, socket.MSG_PEEK)
                line += sock.recv(seen.find(b"\n") + 1 or len(seen))
    return line


async def end_monitor(state_dir: Path) -> None:
    """Kill the monitor of `state_dir` and all its descendants, if there is one."""
    try:
        sock = await connect(state_dir)
    except MonitorGone:
        return
    with sock:  # SO_PEERCRED identifies the process that called listen(2)
        raw = sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
    pid = _CREDENTIALS.unpack(raw)[0]
    if _is_working_in(pid, state_dir):
        for process_id in [pid, *_list_descendants(pid)]:
            with suppress(ProcessLookupError):
                os.kill(process_id, signal.SIGKILL)


def _is_working_in(pid: int, state_dir: Path) -> bool:
    """Return whether `state_dir` is the process's working directory."""
    try:
        return Path(f"/proc/{pid}/cwd").samefile(state_dir)
    except OSError:
        return False


def _list_descendants(pid: int) -> list[int]:
    try:
        children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    except OSError:
        return []
    return [
        descendant
        for child in map(int, children)
        for descendant in (child, *_list_descendants(child))
    ]
