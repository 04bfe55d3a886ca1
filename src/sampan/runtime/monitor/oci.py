"""Calls of the OCI runtime (crun or runc) by a monitor.

Each call is a child process with its own exit callback; nothing here waits. Errors are what the
runtime prints on stderr (its log goes to /dev/null: runc then prints plain text). With a terminal
the runtime connects to our console socket and passes the pty's master.
"""

from __future__ import annotations

import _signal  # type: ignore[import-not-found]  # see loop
import _socket
import _struct
import os

from sampan.runtime.monitor.loop import Children

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

ENVIRONMENT = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
_DEFAULT_SIGNALS = [
    _signal.SIGHUP,
    _signal.SIGINT,
    _signal.SIGPIPE,
    _signal.SIGTERM,
    _signal.SIGXFSZ,
]


class ConsoleSocket:
    """The socket over which the runtime passes the pty master.

    Its path uses /proc/<pid>/cwd, because socket paths are limited to 108 bytes.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        self._listener = _socket.socket(_socket.AF_UNIX, _socket.SOCK_STREAM | _socket.SOCK_CLOEXEC)
        self._listener.bind(name)
        self._listener.listen(1)
        self._listener.setblocking(False)
        self.path = f"/proc/{os.getpid()}/cwd/{name}"

    def receive(self) -> int:
        """Return the pty's master once the runtime has exited; -1 if it sent none."""
        try:
            fd, _ = self._listener._accept()  # type: ignore[attr-defined]  # noqa: SLF001 - no socket object
        except BlockingIOError:
            return -1
        connection = _socket.socket(fileno=fd)
        connection.settimeout(1.0)
        try:
            _, ancillary, _, _ = connection.recvmsg(4096, _socket.CMSG_SPACE(16))
        except OSError:
            return -1
        finally:
            connection.close()
        for level, kind, data in ancillary:
            if level == _socket.SOL_SOCKET and kind == _socket.SCM_RIGHTS:
                master = int(_struct.unpack_from("i", data)[0])
                os.set_inheritable(master, False)
                return master
        return -1

    def close(self) -> None:
        """Close the listener and remove its socket file."""
        self._listener.close()
        try:
            os.unlink(self._name)
        except FileNotFoundError:
            pass


def _set_priority(pid: int, *, realtime: bool) -> None:
    """Enable or disable real-time scheduling for the process, ignoring errors."""
    policy = (os.SCHED_FIFO if realtime else os.SCHED_OTHER) | os.SCHED_RESET_ON_FORK
    try:
        os.sched_setscheduler(pid, policy, os.sched_param(int(realtime)))
    except OSError:
        return  # the cgroup may forbid it; normal priority almost always suffices


class Runtime:
    """Runs the OCI runtime, with `argv` as the prefix of every command.

    `runtime_fd` is the descriptor of a sealed copy to execute (runtime/sealed_programs.py), or -1
    to execute `argv[0]`.
    """

    def __init__(self, argv: list[str], children: Children, runtime_fd: int = -1) -> None:
        self._argv = [*argv, "--log=/dev/null"]
        self._executable = f"/proc/self/fd/{runtime_fd}" if runtime_fd >= 0 else argv[0]
        self._children = children

    def call(
        self,
        arguments: list[str],
        fds: tuple[int, ...],
        on_exit: Callable[[int], None],
        *,
        realtime: bool = False,
    ) -> None:
        """Spawn the runtime with `fds` as 0, 1, 2, and pass its exit code to `on_exit`.

        If the sealed copy cannot be spawned, the runtime's file is used from then on. If that fails
        too, the error is written to `fds[2]` and the code is 125. `realtime` gives the runtime, but
        not its children, real-time priority: crun sets an exec's terminal size while the program
        starts, and must win that race.
        """
        actions = [(os.POSIX_SPAWN_DUP2, fd, number) for number, fd in enumerate(fds)]
        if realtime:  # raise our own priority too, or the call may finish before we run again
            _set_priority(0, realtime=True)
        try:
            pid = os.posix_spawn(
                self._executable,
                [*self._argv, *arguments],
                ENVIRONMENT,
                file_actions=actions,
                setsigdef=_DEFAULT_SIGNALS,
                setsigmask=[],
            )
            if realtime:
                _set_priority(pid, realtime=True)
        except OSError as error:
            if self._executable != self._argv[0]:  # the memfd is not executable; use the file
                self._executable = self._argv[0]
                self.call(arguments, fds, on_exit, realtime=realtime)
                return
            os.write(fds[2], f"fork/exec {self._argv[0]}: {error.strerror}".encode())
            on_exit(125)
            return
        finally:
            if realtime:
                _set_priority(0, realtime=False)
        self._children.expect(pid, on_exit)

    def capture(self, arguments: list[str], on_exit: Callable[[int, str], None]) -> None:
        """Spawn the runtime without input, and pass its exit code and stderr to `on_exit`.

        The text is stripped, and at most 4 KiB. A failure to spawn gives code 125.
        """
        try:
            null = os.open("/dev/null", os.O_RDWR | os.O_CLOEXEC)
        except OSError as error:  # too many open files
            on_exit(125, str(error.strerror))
            return
        try:
            read_end, write_end = os.pipe2(os.O_CLOEXEC)
        except OSError as error:
            os.close(null)
            on_exit(125, str(error.strerror))
            return

        def on_finished(code: int) -> None:
            os.set_blocking(read_end, False)
            try:
                text = os.read(read_end, 4096).decode("utf-8", "replace").strip()
            except BlockingIOError:
                text = ""
            os.close(read_end)
            on_exit(code, text)

        try:
            self.call(arguments, (null, null, write_end), on_finished)
        finally:
            os.close(null)
            os.close(write_end)
