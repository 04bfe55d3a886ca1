"""Launch a container's init process or an exec through the OCI runtime.

A `ProcessLauncher` runs one runtime call (`create` or `exec --detach`) with the process's own
stdio, collects the pid it leaves behind and, for a terminal, the pty. It calls `on_started` exactly
once, with an error text, or with None after setting `pid`. After a successful start, it later
passes the exit code to `on_exit`.
"""

from __future__ import annotations

import os

from sampan.runtime.monitor import files
from sampan.runtime.monitor.loop import Children
from sampan.runtime.monitor.oci import ConsoleSocket, Runtime
from sampan.runtime.monitor.stdio import Stdio, read_available

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable


class ProcessLauncher:
    """A launcher of one process through the OCI runtime."""

    def __init__(self, runtime: Runtime, children: Children, stdio: Stdio, name: str) -> None:
        self.pid = 0
        self.stdio = stdio
        self._runtime = runtime
        self._children = children
        self._pid_file = f"{name}.pid"
        self._console = ConsoleSocket(f"{name}.sock") if stdio.terminal else None

    def run(
        self,
        subcommand: list[str],
        operands: list[str],
        *,
        on_started: Callable[[str | None], None],
        on_exit: Callable[[int], None],
        realtime: bool = False,
    ) -> None:
        """Spawn `runtime <subcommand> <options> <operands>`, without waiting for it.

        The options name the pid file and any console socket. `on_started` gets None or an error;
        after a success, `on_exit` gets the exit code. `realtime` is as in oci.py.
        """
        options = ["--pid-file", os.path.abspath(self._pid_file)]
        if self._console is not None:
            options += ["--console-socket", self._console.path]

        def on_finished(code: int) -> None:
            try:
                error = self._finish(code)
            except OSError as failure:  # such as too many open files
                error = self.stdio.abort() or str(failure.strerror)
            on_started(error)
            if error is None:
                self._children.expect(self.pid, on_exit)
            self._children.count_launches(-1)

        self._children.count_launches(+1)
        self._runtime.call(
            [*subcommand, *options, *operands],
            self.stdio.child_fds,
            on_finished,
            realtime=realtime,
        )

    def _finish(self, code: int) -> str | None:
        """Set `pid`, connect the started process's streams and return None, or return an error.

        On failure, the streams are closed, and the error is the runtime's stderr, else its terminal
        output, else its exit status.
        """
        master = -1
        if self._console is not None:
            master = self._console.receive()
            self._console.close()
        pid = self._read_pid()
        if code == 0 and pid and (master >= 0 or self._console is None):
            self.pid = pid
            self.stdio.connect(master)
            return None
        terminal_output = ""
        if master >= 0:  # errors of the runtime's last step go to the terminal
            terminal_output = read_available(master)
            os.close(master)
        return self.stdio.abort() or terminal_output or f"the OCI runtime exited with status {code}"

    def _read_pid(self) -> int:
        """Read and delete the runtime's pid file; return 0 if there is none."""
        try:
            text = files.read(self._pid_file)
            os.unlink(self._pid_file)
        except FileNotFoundError:
            return 0
        return int(text or b"0")
