"""The monitor: supervises one container from before its start until its output is read.

    created --launch--> launching --ok--> running --init exits--> exited --runtime delete--> gone
       |                    '--error--> created
       '--last control connection closes--> quit

The monitor owns the container's stdio, log and exit status, calls the OCI runtime, and runs execs.
It survives restarts of the daemon and the zygote. When the container exits, the monitor drains the
output into the log, notifies the daemon, syncs the exit file, removes the runtime state and the
cgroup, sends attached clients their remaining output, and exits.

Its state directory is also its working directory:

    <state>/task.json      what to run, written by the daemon
    <state>/monitor.sock   connections.py
    <state>/running.json   runningfile.py
    <state>/exit.json      exitfile.py
    <state>/monitor.err    faults.py

No monitor error may stop the container. The loop reports callback exceptions and continues, and
each exit step runs even if the previous step failed.
"""

from __future__ import annotations

import _signal  # type: ignore[import-not-found]  # see loop
import _socket
import os
import time

from sampan.runtime.monitor import exitfile, files, plainjson, runningfile
from sampan.runtime.monitor.connections import SOCKET_NAME, ControlChannel, Listener, send_line
from sampan.runtime.monitor.crun_fast_path import CrunFastPath
from sampan.runtime.monitor.dns_cache import MonitorDnsCache
from sampan.runtime.monitor.execs import OUTPUT_GRACE_S, Exec, parse_streams, parse_terminal_size
from sampan.runtime.monitor.faults import Faults, write_trace
from sampan.runtime.monitor.logfile import LogFile
from sampan.runtime.monitor.loop import Children, Loop
from sampan.runtime.monitor.oci import Runtime
from sampan.runtime.monitor.oom import OomWatch
from sampan.runtime.monitor.process import ProcessLauncher
from sampan.runtime.monitor.stdio import Stdio

TYPE_CHECKING = False
if TYPE_CHECKING:
    from sampan.runtime.monitor.connections import Request
    from sampan.runtime.monitor.logqueue import QueueWriter


class ContainerMonitor:
    def __init__(self, task: dict[str, object], control_fd: int, runtime_fd: int) -> None:
        """Open the log, streams and listening socket, and send `ready` on `control_fd`."""
        self.loop = Loop()
        self.loop.report = Faults(self._broadcast).report
        self.children = Children(self.loop)
        self.id = str(task["id"])
        self._bundle = str(task["bundle"])
        self._oom = OomWatch(self.loop, str(task["oom_file"]), self._on_oom)
        argv = task["runtime"]
        assert isinstance(argv, list)
        runtime_argv = [str(part) for part in argv]
        self.runtime = Runtime(runtime_argv, self.children, runtime_fd)
        self._fast_path = CrunFastPath(runtime_argv, str(task["cgroup"]))
        self.stdio = Stdio(
            self.loop,
            terminal=bool(task["terminal"]),
            open_stdin=bool(task["open_stdin"]),
            stdin_once=bool(task["stdin_once"]),
            log=self._open_log(task["log"]),
            spool_dir=str(task["spool_dir"]),
        )
        self.stdio.resize(*parse_terminal_size(task))
        self.stdio.on_change = self._on_output_changed
        self._state = "created"
        self._pid = 0
        self._started_ns = 0
        self._exit_record: dict[str, object] | None = None
        self._early_exit: tuple[int, int] | None = None
        self._execs: dict[str, Exec] = {}
        self._controls: list[ControlChannel] = []
        self._pause_owner: ControlChannel | None = None  # closing this channel thaws the container
        # State requests during a launch.
        self._pending_state_requests: list[tuple[ControlChannel, Request]] = []
        self._dns_cache = MonitorDnsCache(self.loop)
        self._listener = Listener(self.loop, self._on_client)
        self._add_control(_socket.socket(fileno=control_fd))
        self._controls[0].send({"event": "ready"})

    def _open_log(self, settings: object) -> LogFile | QueueWriter | None:
        """Open the log file, or the queue of a remote log driver; None without settings."""
        if not isinstance(settings, dict):
            return None
        if "driver" not in settings:
            return LogFile(**settings, expect=self.children.expect)
        from sampan.runtime.monitor.logqueue import QueueWriter  # most monitors don't need it

        cache = settings.pop("cache")
        file = LogFile(**cache, expect=self.children.expect) if cache else None
        return QueueWriter(self.loop, settings, file, lambda: self.stdio.resume_after_log())  # noqa: PLW0108 - stdio is made later

    # -- clients

    def _add_control(self, sock: _socket.socket) -> None:
        """Serve the socket as a control channel, which also gets all broadcast events."""
        self._controls.append(
            ControlChannel(
                self.loop, sock, handle=self._handle_request, on_close=self._on_control_closed
            )
        )

    def _on_control_closed(self, control: ControlChannel) -> None:
        """Forget the connection, resume the container if it held a pause, and quit if done."""
        self._controls.remove(control)
        if control is self._pause_owner:
            self._thaw()
        self._quit_if_done()

    def _on_client(self, sock: _socket.socket, request: Request) -> None:
        """Serve a new connection by its first request: control, attach, exec or answer.

        Closes it for any other request, and for `answer` unless the container is launching or
        running.
        """
        match request.get("op"):
            case "control":
                self._add_control(sock)
            case "attach":
                client = self.stdio.attach(
                    sock, streams=parse_streams(request), stdin=bool(request.get("stdin"))
                )
                send_line(sock, {"ok": {}})
                client.start()
            case "exec":
                self._start_exec(sock, request)
            case "answer" if self._state in {"launching", "running"}:
                self._dns_cache.receive(sock)
            case _:
                sock.close()

    def _broadcast(self, event: dict[str, object]) -> None:
        """Send the event to all control connections."""
        for control in list(self._controls):
            control.send(event)

    def _handle_request(self, control: ControlChannel, request: Request) -> None:
        """Serve launch, state, kill, resize, pause or resume; reply with an error to others.

        `state` is answered only after a launch in progress. A pause with `held` lasts only while
        its connection is open.
        """
        match request.get("op"):
            case "launch":
                self._launch(control, request)
            case "state" if self._state == "launching":
                self._pending_state_requests.append((control, request))
            case "state":
                control.reply(request, ok=self._describe_state())
            case "kill":
                self._kill(control, request)
            case "resize":
                self._resize(request)
                control.reply(request, ok={})
            case "pause" if request.get("held"):
                self._pause_while_connected(control, request)
            case "pause" | "resume":
                self._pause_owner = None
                self.runtime.capture(
                    [str(request["op"]), self.id],
                    lambda code, text: self._reply_with_result(control, request, code, text),
                )
            case other:
                control.reply(request, error=f"unknown request {other}")

    def _pause_while_connected(self, control: ControlChannel, request: Request) -> None:
        """Pause the container until `control` resumes it or is closed, since the daemon may die."""

        def on_paused(code: int, text: str) -> None:
            if not code:
                self._pause_owner = control
                if control not in self._controls:
                    self._thaw()
            self._reply_with_result(control, request, code, text)

        self.runtime.capture(["pause", self.id], on_paused)

    def _thaw(self) -> None:
        """Resume the paused container, ignoring the outcome."""
        self._pause_owner = None
        self.runtime.capture(["resume", self.id], lambda _code, _text: None)

    @staticmethod
    def _reply_with_result(control: ControlChannel, request: Request, code: int, text: str) -> None:
        """Reply with success if the runtime's exit `code` is 0, else with the error `text`."""
        if code:
            control.reply(request, error=text or f"status {code}")
        else:
            control.reply(request, ok={})

    def _describe_state(self) -> dict[str, object]:
        """Return `state`, `pid`, `started_ns` and `exit` (the record or None), for the daemon."""
        return {
            "state": self._state,
            "pid": self._pid,
            "started_ns": self._started_ns,
            "exit": self._exit_record,
        }

    def _kill(self, control: ControlChannel, request: Request) -> None:
        """Signal the init process or the requested exec, and reply with the result.

        The error is "process not running" if the process is unknown, not started or has exited.
        """
        signal_number = int(str(request["signal"]))
        exec_id = request.get("exec")
        execution = self._execs.get(str(exec_id)) if exec_id else None
        pid = execution.pid if execution else (0 if exec_id else self._pid)
        if not pid or (not exec_id and (self._state != "running" or self._early_exit)):
            control.reply(request, error="process not running")
            return
        try:
            os.kill(pid, signal_number)  # an unreaped child, so the PID cannot have been reused
        except OSError as error:
            control.reply(request, error=str(error.strerror))
        else:
            control.reply(request, ok={})

    def _resize(self, request: Request) -> None:
        """Resize the terminal of the container or the requested exec; ignore an unknown exec."""
        exec_id = request.get("exec")
        execution = self._execs.get(str(exec_id)) if exec_id else None
        stdio = execution.stdio if execution else self.stdio
        if not exec_id or execution:
            stdio.resize(*parse_terminal_size(request))

    # -- the container's own process

    def _launch(self, control: ControlChannel, request: Request) -> None:
        """Start launching the container; reply with an error unless the state is `created`.

        An unexpected exception is reported, and aborts the launch.
        """
        if self._state != "created":
            control.reply(request, error=f"the task is {self._state}")
            return
        self._state = "launching"
        try:
            self._create_and_start(control, request)
        except Exception as error:  # noqa: BLE001 - reported
            self.loop.report(error)
            self._abort_launch(control, request, f"{type(error).__name__}: {error}")

    def _create_and_start(self, control: ControlChannel, request: Request) -> None:
        """Create and start the container in the runtime, and reply once it runs.

        The reply is the state plus `moments_ns`. Also writes running.json, starts the OOM watch,
        answers waiting state requests, and handles an early exit. A failure aborts the launch.
        """
        launcher = ProcessLauncher(self.runtime, self.children, self.stdio, "init")
        timestamps_ns = [time.monotonic_ns()]  # before `create`, after it, and after `start`

        def on_created(error: str | None) -> None:
            if error is not None:
                self._abort_launch(control, request, error)
                return
            self._pid = launcher.pid
            timestamps_ns.append(time.monotonic_ns())
            if self._fast_path.start(self.id):
                on_started(0, "")
            else:
                self.runtime.capture(["start", self.id], on_started)

        def on_started(code: int, text: str) -> None:
            if code:
                self._abort_launch(control, request, text or f"status {code}")
                return
            self._started_ns = time.time_ns()
            self._state = "running"
            runningfile.write(self._pid, self._started_ns)
            timestamps_ns.append(time.monotonic_ns())
            control.reply(request, ok={**self._describe_state(), "moments_ns": timestamps_ns})
            self._oom.start()
            self._reply_to_state_requests()
            if self._early_exit is not None:
                self._start_draining(*self._early_exit)

        launcher.run(
            ["create", "--bundle", self._bundle],
            [self.id],
            on_started=on_created,
            on_exit=self._on_exit,
        )

    def _abort_launch(self, control: ControlChannel, request: Request, error: str) -> None:
        """Delete a container whose launch failed, then reply with the error.

        The state becomes `gone`: streams and listener are closed, waiting state requests are
        answered, and the monitor quits if done.
        """
        self._state = "failed"

        def on_deleted(_code: int, _text: str) -> None:
            self.stdio.finish()
            self._state = "gone"
            control.reply(request, error=error)
            self._reply_to_state_requests()
            self._listener.close()
            self._quit_if_done()

        self.runtime.capture(["delete", "--force", self.id], on_deleted)

    def _reply_to_state_requests(self) -> None:
        """Reply to the state requests that arrived during the launch."""
        for control, request in self._pending_state_requests:
            control.reply(request, ok=self._describe_state())
        self._pending_state_requests = []

    def _on_exit(self, code: int) -> None:
        """Record the exit code and time, and start draining, or leave that to a running launch."""
        self._early_exit = (code, time.time_ns())
        if self._state == "running":
            self._start_draining(*self._early_exit)

    def _start_draining(self, code: int, exited_ns: int) -> None:
        """Record the exit and drain output; `_finalize_exit` follows within the grace period."""
        self._state = "draining"
        self.loop.guard(self._oom.check)
        self._exit_record = {
            "code": code,
            "exited_ns": exited_ns,
            "oom_killed": bool(self._oom.last_oom_ns or self._oom.kills),
            "oom_ns": self._oom.last_oom_ns,
            "oom_at_limit": self._oom.is_at_limit,
        }
        self.loop.call_later(OUTPUT_GRACE_S, self._finalize_exit)
        if self.stdio.drain():
            self._finalize_exit()

    def _on_oom(self) -> None:
        self._broadcast({"event": "oom"})

    def _finalize_exit(self) -> None:
        """Close the streams, report and store the exit, and delete the container in the runtime.

        Does nothing unless draining. Also stops the OOM watch and the DNS cache. The exit time is
        reset to now, after the last log line.
        """
        if self._state != "draining" or self._exit_record is None:
            return
        self._state = "exited"
        self._oom.stop()
        self._dns_cache.close()
        self.loop.guard(self.stdio.finish)
        # After the last log line, to separate the runs.
        self._exit_record["exited_ns"] = time.time_ns()
        self._broadcast({"event": "exit", **self._exit_record})
        self.loop.guard(exitfile.write, ".", self._exit_record)  # may fail on a full disk
        if self._fast_path.delete(self.id):
            self._on_deleted(0, "")
        else:
            self.runtime.capture(["delete", "--force", self.id], self._on_deleted)

    def _on_deleted(self, code: int, text: str) -> None:
        """Close the listener, broadcast `gone`, and quit if done; `text` is the error if `code`."""
        self._state = "gone"
        self._listener.close()
        self._broadcast({"event": "gone", "error": text if code else ""})
        self._quit_if_done()

    # -- execs

    def _start_exec(self, sock: _socket.socket, request: Request) -> None:
        """Start an exec on this connection, or send an error line and close the connection.

        It fails if the container is not running, or on an OSError.
        """
        exec_id = str(request["id"])
        if self._state != "running" or self._early_exit:
            send_line(sock, {"error": "container is not running"})
            sock.close()
            return
        try:
            Exec(self, exec_id, sock, request)
        except OSError as error:  # no space, too many files
            send_line(sock, {"error": f"exec: {error.strerror}"})
            sock.close()

    def on_exec_start(self, name: str, process: Exec) -> None:
        """Register a started exec, so that it can be killed and resized."""
        self._execs[name] = process

    def on_exec_end(self, name: str, code: int) -> None:
        """Forget the exec, and broadcast `exec-exit` with its code."""
        del self._execs[name]
        self._broadcast({"event": "exec-exit", "id": name, "code": code})

    # -- shutdown

    def _on_output_changed(self) -> None:
        """Record the exit once the container's output has ended, and quit if all is done."""
        if self._state == "draining" and self.stdio.is_at_eof:
            self._finalize_exit()
        self._quit_if_done()

    def _quit_if_done(self) -> None:
        """Stop the loop if the container and its clients are gone, or no launch can come."""
        if self._state == "gone":
            done = not self.stdio.clients and not self._execs
        else:
            done = self._state == "created" and not self._controls
        if done:
            self.loop.running = False


def main(state_dir: str, control_fd: int, runtime_fd: int = -1) -> None:
    """Run a monitor in the state directory until its work is done, then remove its socket.

    Changes the working directory, and ignores SIGHUP, SIGINT and SIGTERM. A missing file ends it
    silently; other errors are written to monitor.err and raised.
    """
    os.chdir(state_dir)
    for signal_number in (_signal.SIGHUP, _signal.SIGINT, _signal.SIGTERM):
        _signal.signal(signal_number, _signal.SIG_IGN)
    try:
        task = plainjson.decode(files.read("task.json"))
        ContainerMonitor(task, control_fd, runtime_fd).loop.run()
        os.unlink(SOCKET_NAME)
    except FileNotFoundError:
        return
    except Exception as error:
        write_trace(error)
        raise
