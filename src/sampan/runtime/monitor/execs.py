"""Run an exec process in a running container.

The client's connection is the process's stdio, and nothing is logged. Output is buffered until the
reply to the request is sent. If descendants keep the pipes open, they are read for `OUTPUT_GRACE_S`
after the exit, as in dockerd.
"""

from __future__ import annotations

import _socket
import os

from sampan.runtime.monitor import files
from sampan.runtime.monitor.connections import send_line
from sampan.runtime.monitor.process import ProcessLauncher
from sampan.runtime.monitor.stdio import Stdio

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Protocol

    from sampan.runtime.monitor.connections import Request
    from sampan.runtime.monitor.loop import Children, Loop
    from sampan.runtime.monitor.oci import Runtime

    class ExecHost(Protocol):
        """The container's monitor, which is notified when an exec starts and exits."""

        id: str
        loop: Loop
        children: Children
        runtime: Runtime

        def on_exec_start(self, name: str, process: Exec) -> None: ...
        def on_exec_end(self, name: str, code: int) -> None: ...


OUTPUT_GRACE_S = 2.0  # how long after the exit to read a pipe that descendants keep open
_OOM_SCORE_FILE = "/proc/self/oom_score_adj"


def parse_streams(request: Request) -> frozenset[int]:
    """Return the output streams that the request asks for: 1 for stdout, 2 for stderr."""
    streams = (1 if request.get("stdout") else 0, 2 if request.get("stderr") else 0)
    return frozenset(streams) - {0}


def parse_terminal_size(request: Request) -> tuple[int, int]:
    """Return the rows and columns of the request's terminal."""
    return int(str(request["rows"])), int(str(request["columns"]))


def _swap_oom_score(score: object) -> int | None:
    """Set the monitor's oom_score_adj and return the previous value; None if it is unchanged."""
    if score is None:
        return None
    try:
        previous = int(files.read(_OOM_SCORE_FILE))
        files.write(_OOM_SCORE_FILE, str(score).encode())
    except OSError:  # no reason to refuse the exec
        return None
    return previous


class Exec:
    """An exec process, from its request to its exit."""

    _serial = 0

    def __init__(
        self, monitor: ExecHost, name: str, sock: _socket.socket, request: Request
    ) -> None:
        """Write the process spec, attach the client and start the process.

        The client gets its reply once the launch finishes. Raises OSError before the connection is
        taken over.
        """
        self.pid = 0
        self._monitor = monitor
        self._name = name
        self._sock = sock
        size = parse_terminal_size(request)
        Exec._serial += 1
        label = f"exec{Exec._serial}"
        self._spec_file = f"{label}.json"
        files.write(self._spec_file, str(request["process"]).encode())
        self.stdio = Stdio(
            monitor.loop,
            terminal=bool(request.get("terminal")),
            open_stdin=bool(request.get("stdin")),
            stdin_once=True,
            log=None,
            spool_dir=".",
        )
        try:
            self._launcher = ProcessLauncher(monitor.runtime, monitor.children, self.stdio, label)
        except OSError:
            self.stdio.abort()
            raise
        self.stdio.on_change = self._on_output_changed
        self.stdio.resize(*size)
        self._client = self.stdio.attach(
            sock, streams=parse_streams(request), stdin=bool(request.get("stdin"))
        )
        root = ["--root", str(request["root"])] if request.get("root") else []
        # crun ignores an exec's oomScoreAdj, so the process inherits the monitor's. With the
        # service's -500, the kernel would kill the container's command instead of a larger exec.
        own_score = _swap_oom_score(request.get("oom_score_adj"))
        try:
            self._launcher.run(
                [*root, "exec", "--detach", "--process", f"{os.getcwd()}/{self._spec_file}"],
                [monitor.id],
                on_started=self._on_started,
                on_exit=self._on_exit,
                realtime=self.stdio.terminal,
            )
        finally:
            _swap_oom_score(own_score)

    def _on_started(self, error: str | None) -> None:
        """Send the client the new process's pid, or the `error`, and start its output.

        Deletes the process spec file, and on success registers the exec with the monitor.
        """
        os.unlink(self._spec_file)
        if error is None:
            self.pid = self._launcher.pid
            self._monitor.on_exec_start(self._name, self)
            send_line(self._sock, {"ok": {"pid": self.pid}})
        else:
            send_line(self._sock, {"error": error})
        self._client.start()

    def _on_exit(self, code: int) -> None:
        """Finish the streams, after a grace period if still open, and notify the monitor."""
        self.pid = 0
        if self.stdio.drain():
            self.stdio.finish()
        else:
            self._monitor.loop.call_later(OUTPUT_GRACE_S, self.stdio.finish)
        self._monitor.on_exec_end(self._name, code)

    def _on_output_changed(self) -> None:
        """Finish the streams once the process has exited and its output has ended."""
        if self.pid == 0 and self.stdio.is_at_eof and not self.stdio.finished:
            self.stdio.finish()
