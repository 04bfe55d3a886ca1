"""The standard streams of one process: pipes or a terminal, the log, attached clients, stdin.

    container --pipe/pty--> Source --> log file
                                   \\-> attached clients (8-byte frames unless terminal)
    clients --> Stdin --pipe/pty--> container

Invariants: a client gets, in order, everything read after it attached. The log gets everything.
Reading stops only under backpressure from a client (attached_client.py) or the log (logqueue.py).
A terminal lasts as long as its process, even if it is closed and reopened (hangup.py).
"""

from __future__ import annotations

import _socket
import _struct
import errno
import os
import termios

from sampan.runtime.monitor.attached_client import AttachedClient
from sampan.runtime.monitor.hangup import HangupWatch
from sampan.runtime.monitor.loop import READ, Loop
from sampan.runtime.monitor.stdin import Stdin

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

    from sampan.runtime.monitor.logfile import LogFile
    from sampan.runtime.monitor.logqueue import QueueWriter
    from sampan.runtime.monitor.loop import Handler

STDOUT = 1
STDERR = 2
CHUNK_BYTES = 1 << 16  # a pipe's capacity
MAX_DRAIN_READS = 64  # enough for a 1 MiB pipe, but bounded in case a writer remains
MAX_TERMINAL_SIZE = 0xFFFF  # struct winsize has 16 bits for each
_STREAM_NAMES = {STDOUT: "stdout", STDERR: "stderr"}
_FRAME_HEADER = _struct.Struct(">BxxxL")  # Docker's stream frame


def _do_nothing() -> None:
    return


def read_available(fd: int) -> str:
    """Make `fd` non-blocking, and return up to 64 KiB of its text, stripped; "" on an error."""
    os.set_blocking(fd, False)
    try:
        return os.read(fd, CHUNK_BYTES).decode("utf-8", "replace").strip()
    except OSError:
        return ""


class Stdio:
    """A process's streams. Create them before the process, `connect`, then `drain`, `finish`."""

    def __init__(
        self,
        loop: Loop,
        *,
        terminal: bool,
        open_stdin: bool,
        stdin_once: bool,
        log: LogFile | QueueWriter | None,
        spool_dir: str,
    ) -> None:
        self.terminal = terminal
        self.clients: list[AttachedClient] = []
        self.finished = False
        self.on_change: Callable[[], object] = _do_nothing  # on EOF or when a client leaves
        self._loop = loop
        self._stdin_once = stdin_once and not terminal
        self._open_stdin = open_stdin
        self._log = log
        self._spool_dir = spool_dir
        self._stdin: Stdin | None = None
        self._sources: dict[int, int] = {}  # descriptor -> stream
        self._master = -1
        self._size = (0, 0)
        self._is_paused = False
        self._is_draining = False
        self._hangup: HangupWatch | None = None
        self._child_fds: tuple[int, ...] = ()
        self._pipes: dict[int, int] = {}
        self._make_pipes()

    def _make_pipes(self) -> None:
        """Create the pipes and `child_fds`; stdin is the null device unless `open_stdin`.

        With a terminal, there is only a stderr pipe, for the runtime's errors.
        """
        null = os.dup(0)  # not /dev/null itself, which the runtime would chown
        if self.terminal:  # only the runtime itself writes here
            self._pipes[STDERR], err_write = os.pipe2(os.O_CLOEXEC)
            self._child_fds = (null, os.dup(null), err_write)
            return
        # If both have data, they are read in this order.
        self._pipes[STDOUT], out_write = os.pipe2(os.O_CLOEXEC)
        self._pipes[STDERR], err_write = os.pipe2(os.O_CLOEXEC)
        stdin = null
        if self._open_stdin:
            os.close(null)
            stdin, stdin_write = os.pipe2(os.O_CLOEXEC)
            self._set_stdin(Stdin(self._loop, stdin_write))
        self._child_fds = (stdin, out_write, err_write)

    def _set_stdin(self, stdin: Stdin) -> None:
        """Use `stdin` for the process, and update the clients' input whenever it changes."""
        self._stdin = stdin
        stdin.on_change = self._update_input

    @property
    def child_fds(self) -> tuple[int, ...]:
        """The descriptors that the runtime gets as 0, 1 and 2."""
        return self._child_fds

    def close_child_fds(self) -> None:
        for fd in self._child_fds:
            os.close(fd)
        self._child_fds = ()

    def connect(self, master: int) -> None:
        """Begin to read the started process's output.

        `master` is the pty, or -1. Closes `child_fds`, applies the saved terminal size, and enables
        the clients' input.
        """
        self.close_child_fds()
        if self.terminal:
            os.close(self._pipes.pop(STDERR))
            self._master = master
            self._pipes[STDOUT] = master
            self._set_stdin(Stdin(self._loop, os.dup(master), terminal=True))
            self.resize(*self._size)
        for stream, fd in self._pipes.items():
            os.set_blocking(fd, False)
            self._sources[fd] = stream
            self._loop.watch(fd, READ, self._make_reader(fd))
        self._pipes = {}
        self._update_input()

    def abort(self) -> str:
        """Close the streams of a process that didn't start; return the runtime's stderr, or "".

        Sets `finished`, and lets the clients close. The log stays open.
        """
        self.close_child_fds()
        error_text = read_available(self._pipes[STDERR]) if STDERR in self._pipes else ""
        for pipe in self._pipes.values():
            os.close(pipe)
        self._pipes = {}
        self._finish_stdin_and_clients()
        return error_text

    def attach(
        self, sock: _socket.socket, *, streams: frozenset[int], stdin: bool
    ) -> AttachedClient:
        """Add and return a client, which is sent nothing before its `start`.

        Its input is read only with `stdin` and `open_stdin`. If the streams are finished, the
        client closes on `start`.
        """
        client = AttachedClient(
            self._loop,
            sock,
            streams=streams,
            spool_dir=self._spool_dir,
            on_change=self._on_client_changed,
        )
        self.clients.append(client)
        if self.finished:
            client.finish()
            return client
        if stdin and self._open_stdin:
            client.on_input = self._on_input
            client.set_input_enabled(self._stdin is not None and self._stdin.has_capacity)
        return client

    def resize(self, rows: int, columns: int) -> None:
        """Set the terminal size; before the start, save it for `connect`.

        Values are clamped to 0..65535. A size with a zero is not applied.
        """
        rows = min(max(rows, 0), MAX_TERMINAL_SIZE)
        columns = min(max(columns, 0), MAX_TERMINAL_SIZE)
        self._size = (rows, columns)
        if self._master >= 0 and rows and columns:
            termios.tcsetwinsize(self._master, (rows, columns))

    @property
    def is_at_eof(self) -> bool:
        """True once all outputs have ended."""
        return not self._sources

    def drain(self) -> bool:
        """Read the exited process's remaining output; return whether all streams reached EOF.

        Does not wait for slow clients.
        """
        self._is_draining = True
        for fd in list(self._sources):
            for _ in range(MAX_DRAIN_READS):
                if fd not in self._sources or not self._read(fd):
                    break
        return not self._sources

    def finish(self) -> None:
        """Close the streams and the log; clients still receive their buffered output."""
        for fd in list(self._sources):
            self._close_source(fd)
        if self._log is not None:
            self._loop.guard(self._log.close)
            self._log = None
        self._finish_stdin_and_clients()

    def _finish_stdin_and_clients(self) -> None:
        """Set `finished`, close stdin, and let each client close once its output is sent."""
        self.finished = True
        if self._stdin is not None:
            self._stdin.close()
        for client in list(self.clients):
            client.finish()

    def _make_reader(self, fd: int) -> Handler:
        return lambda _events: self._read(fd)

    def _read(self, fd: int) -> bool:
        """Read once and pass the data on; return False if there was none.

        EOF or an error closes the source, except that a hung-up terminal is watched for reopening
        unless the process has exited.
        """
        try:
            data = os.read(fd, CHUNK_BYTES)
        except BlockingIOError:
            return False
        except OSError as error:
            if error.errno == errno.EIO and fd == self._master and not self._is_draining:
                self._wait_for_reopening()
                return False
            data = b""
        if not data:
            self._close_source(fd)
            return False
        self._dispatch_output(self._sources[fd], data)
        return True

    def _wait_for_reopening(self) -> None:
        """Stop polling a terminal that nobody has open, until the process opens it again."""
        self._loop.forget(self._master)
        if self._hangup is not None:
            self._hangup.close()
        self._hangup = HangupWatch(self._loop, self._master, self._on_reopened)

    def _on_reopened(self) -> None:
        """Watch the terminal's master again after a hangup."""
        self._loop.watch(
            self._master, 0 if self._is_paused else READ, self._make_reader(self._master)
        )

    def _dispatch_output(self, stream: int, data: bytes) -> None:
        """Pass output to the log and the clients that want this stream; update backpressure.

        Clients get frames, unless there is a terminal. A failure of one doesn't affect the others;
        a failing client is closed.
        """
        if self._log is not None:
            self._loop.guard(self._log.write, _STREAM_NAMES[stream], data)
        if self.clients:
            framed = data if self.terminal else _FRAME_HEADER.pack(stream, len(data)) + data
            for client in list(self.clients):
                if stream in client.streams and not self._loop.guard(client.push, framed):
                    client.close()
        self._update_backpressure()

    def resume_after_log(self) -> None:
        """Resume reading if the log no longer applies backpressure."""
        self._update_backpressure()

    def _update_backpressure(self) -> None:
        """Stop reading output while a client or the log applies backpressure; else resume."""
        should_pause = any(client.holds_back for client in self.clients) or (
            self._log is not None and self._log.holds_back
        )
        if should_pause != self._is_paused:
            self._is_paused = should_pause
            for fd in self._sources:
                self._loop.change(fd, 0 if should_pause else READ)

    def _close_source(self, fd: int) -> None:
        """Close an output pipe or terminal, and call `on_change` if it was the last."""
        del self._sources[fd]
        self._loop.forget(fd)
        os.close(fd)
        if fd == self._master:
            self._master = -1
            if self._hangup is not None:
                self._hangup.close()
        if not self._sources:
            self.on_change()

    def _on_client_changed(self, client: AttachedClient) -> None:
        """Drop a closed client and call `on_change`; then pause or resume reading output."""
        if client.closed and client in self.clients:
            self.clients.remove(client)
            self.on_change()
        self._update_backpressure()

    def _on_input(self, data: bytes) -> None:
        """Pass a client's input to the process; b"" closes stdin if `stdin_once` is set."""
        if self._stdin is None:
            return
        if data:
            self._stdin.write(data)
        elif self._stdin_once:
            self._stdin.close_after_flush()
        self._update_input()

    def _update_input(self) -> None:
        """Let the attached clients send input only while the stdin buffer has space."""
        enabled = self._stdin is not None and self._stdin.has_capacity
        for client in self.clients:
            client.set_input_enabled(enabled)
