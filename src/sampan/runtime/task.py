"""The daemon's handle for one run of a container, backed by a connection to its monitor.

A `ContainerTask` comes from `TaskService.create` (the monitor exists, and `launch` starts the
container) or from `TaskService.adopt` (already running). Callers may use it concurrently.

The exit status is set exactly once, normally from the monitor's report. If the monitor was killed,
`_kill_orphan` kills the container and records status 137. A caller must persist the status before
reporting it, because the monitor may write its exit file slightly later.
"""

import asyncio
import contextlib
import json
import logging
import shutil
import signal
import subprocess
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import msgspec

from sampan.errors import Conflict, Internal, Unavailable
from sampan.lib.concurrency.workers import Workers
from sampan.lib.log import fields
from sampan.lib.spans import record_span, span
from sampan.linux.pidfd import PidFd
from sampan.runtime.cgroup_warmup import CgroupWarmer
from sampan.runtime.exec_task import ExecTask, ensure_crun_root, make_exec_request
from sampan.runtime.launch_errors import make_launch_error
from sampan.runtime.monitor import exitfile
from sampan.runtime.monitor_client import connect, kill_monitor, request_line
from sampan.runtime.monitor_control import (
    ControlConnection,
    MonitorGone,
    MonitorRefused,
    MonitorTimeout,
)
from sampan.runtime.runtimes import RuntimeProgram
from sampan.runtime.streams import TaskStream
from sampan.runtime.task_spec import ContainerTaskSpec, ExecSpec, ExitStatus

READY_TIMEOUT_S = 15.0
CLEANUP_TIMEOUT_S = 30.0
EXIT_REPORT_TIMEOUT_S = 10.0  # for an unresponsive monitor to report its container's exit
RECONNECT_DELAY_S = 0.2
CANCELLED_LAUNCH_TIMEOUT_S = 5.0  # half of the time that an undo step has

log = logging.getLogger(__name__)
KILLED_EXIT_CODE = 128 + signal.SIGKILL


class ContainerTask:
    def __init__(
        self,
        spec: ContainerTaskSpec,
        program: RuntimeProgram,
        *,
        workers: Workers,
        warmer: CgroupWarmer,
    ) -> None:
        loop = asyncio.get_running_loop()
        self.spec = spec
        self.id = spec.id
        self.pid = 0
        self.started_ns = 0
        self.control = ControlConnection(self._on_event, self._on_lost)
        self.program = program
        self._workers = workers
        self._warmer = warmer
        self.on_oom: Callable[[], object] | None = None  # called on OOM, even without a kill
        self._launching = False
        self._is_launch_cancelled = False
        self._pidfd: PidFd | None = None
        self._ready: asyncio.Future[None] = loop.create_future()
        self._exit: asyncio.Future[ExitStatus] = loop.create_future()
        self._gone: asyncio.Future[None] = loop.create_future()
        self._exec_exits: dict[str, asyncio.Future[int]] = {}
        self._recovery_task: asyncio.Task[None] | None = None
        self._resync_task: asyncio.Task[None] | None = None
        self._kill_monitor_task: asyncio.Task[None] | None = None
        self._is_stuck = False
        self._oom_reported = False

    # -- for TaskService

    async def await_ready(self) -> None:
        """Wait until the monitor listens.

        Raises Internal, with the end of its traceback, if it exits or isn't ready within
        `READY_TIMEOUT_S`.
        """
        try:
            async with asyncio.timeout(READY_TIMEOUT_S):
                await asyncio.shield(self._ready)
        except (TimeoutError, MonitorGone) as error:
            trace = self.spec.state_dir / "monitor.err"
            detail = trace.read_text()[-2000:] if trace.exists() else "no answer"
            raise Internal(f"the monitor of {self.id} failed: {detail}") from error

    def adopt_process(self, state: dict[str, Any]) -> None:
        """Record the container's PID and start time from the monitor's `state`.

        Opens a pidfd unless the process has already exited.
        """
        self.pid = state["pid"]
        self.started_ns = state["started_ns"]
        with contextlib.suppress(ProcessLookupError):
            self._pidfd = PidFd.open(self.pid)

    def adopt_unresponsive(
        self, state: dict[str, Any], pending_state: Awaitable[dict[str, Any]]
    ) -> None:
        """Adopt a container whose monitor is unresponsive, and log a warning.

        Awaits `pending_state` in the background, to record an exit that happened in the meantime.
        """
        log.warning(fields("monitor silent", id=self.id, pid=state["pid"]))
        self.control.mark_unresponsive()
        self.adopt_process(state)
        self._resync_task = asyncio.get_running_loop().create_task(self._resync(pending_state))

    async def _resync(self, pending_state: Awaitable[dict[str, Any]]) -> None:
        """Wait for the monitor's state, and record an exit that happened in the meantime.

        Logs that the monitor responds again. Does nothing if the monitor is gone.
        """
        with contextlib.suppress(MonitorGone):  # `_on_lost` handles it
            state = await pending_state
            log.info(fields("monitor answers again", id=self.id, state=state["state"]))
            if state["exit"] is not None:
                self._record_exit(state["exit"])

    async def await_gone(self) -> None:
        """Wait up to `CLEANUP_TIMEOUT_S` for the monitor to remove the exited task's state.

        A timeout is not an error.
        """
        await asyncio.wait([self._gone], timeout=CLEANUP_TIMEOUT_S)

    # -- lifecycle

    async def launch(self) -> int:
        """Start the container's process and return its PID.

        Raises LaunchFailed, MonitorGone, and Unavailable on a timeout; the last two mark the
        monitor as stuck. If the caller is cancelled, the monitor continues the launch; `terminate`
        cleans it up.
        """
        self._launching = True
        try:
            with self._warmer.keep_warm():
                state = await self.control.call("launch")
            self.adopt_process(state)
            before_ns, between_ns, after_ns = state["moments_ns"]
            record_span("start.runtime create", before_ns / 1e9, between_ns / 1e9)
            record_span("start.runtime start", between_ns / 1e9, after_ns / 1e9)
        except MonitorRefused as error:
            raise make_launch_error(
                error.message, runtime=self.program.name, command=self._read_command()
            ) from error
        except MonitorGone:
            self._is_stuck = True  # `delete` kills the monitor if it still exists
            raise
        except MonitorTimeout as error:
            self._is_stuck = True
            raise Unavailable(
                f"{self.program.name} hasn't started the container in time",
                hint="an unresponsive disk or network storage may be the cause",
            ) from error
        except asyncio.CancelledError:
            self._is_launch_cancelled = True
            raise
        finally:
            self._launching = False
        return self.pid

    async def kill(self, signal_number: int) -> None:
        """Signal the init process. Raises Conflict if it has exited.

        If the monitor times out, the signal is sent directly. After SIGKILL, a monitor that remains
        unresponsive is killed too.
        """
        try:
            await self.control.call("kill", signal=int(signal_number))
        except MonitorTimeout:
            if self._pidfd is None:
                raise
            with contextlib.suppress(ProcessLookupError):
                self._pidfd.send_signal(signal_number)
            if signal_number == signal.SIGKILL and self._kill_monitor_task is None:
                self._kill_monitor_task = asyncio.get_running_loop().create_task(
                    self._kill_unresponsive_monitor()
                )

    async def resize(self, rows: int, columns: int) -> None:
        await self.control.call("resize", rows=rows, columns=columns)

    async def pause(self, *, until_disconnect: bool = False) -> None:
        """Freeze the container; with `until_disconnect`, it thaws if this daemon exits."""
        await self.control.call("pause", **({"held": True} if until_disconnect else {}))

    async def resume(self) -> None:
        await self.control.call("resume")

    async def wait(self) -> ExitStatus:
        """Wait for the exit status. Cancelling one waiter does not affect the others."""
        return await asyncio.shield(self._exit)

    async def terminate(self) -> None:
        """Kill the container if it is running, wait for its exit, and delete the task."""
        if self._is_launch_cancelled:
            await self._await_cancelled_launch()
        if self.pid:
            with contextlib.suppress(Conflict, MonitorGone):  # it has just exited
                await self.kill(signal.SIGKILL)
            await self.wait()
        await self.delete()

    async def _await_cancelled_launch(self) -> None:
        """Wait for the result of a cancelled launch, and adopt the process if it started.

        Marks the monitor as stuck if it is gone or times out.
        """
        self._is_launch_cancelled = False
        try:
            async with asyncio.timeout(CANCELLED_LAUNCH_TIMEOUT_S):
                state = await self.control.fetch_state()
        except (MonitorGone, TimeoutError):
            self._is_stuck = True  # `delete` then kills the monitor and the runtime
            return
        if state["started_ns"]:
            self.adopt_process(state)
        elif state["state"] != "created":  # the launch has failed
            await self.await_gone()

    async def delete(self) -> None:
        """Wait for the runtime's cleanup, then detach and remove the state directory.

        If the monitor is stuck, kills it and deletes the runtime state and cgroup directly. Raises
        Conflict if the container is still running.
        """
        if self.pid and not self._exit.done():
            raise Conflict(f"task {self.id} is running")
        if self.pid:
            await self.await_gone()
        await self.detach()
        if self._is_stuck:
            await kill_monitor(self.spec.state_dir)
            await self.program.delete(self.id)
        await self._workers.run(shutil.rmtree, self.spec.state_dir, ignore_errors=True)

    async def detach(self) -> None:
        """Disconnect from the monitor, which keeps running unless nothing was launched.

        Cancels background tasks, but waits for a recovery in progress, and closes the pidfd.
        """
        self.control.close()
        for task in filter(None, (self._resync_task, self._kill_monitor_task)):
            task.cancel()
        if self._recovery_task is not None:
            await asyncio.shield(self._recovery_task)
        if self._pidfd is not None:
            self._pidfd.close()
            self._pidfd = None

    # -- streams and execs

    async def attach(self, *, stdin: bool, stdout: bool, stderr: bool) -> TaskStream:
        """Attach to the process's streams, before or after its start, without earlier output.

        The caller closes the stream. Raises MonitorGone and MonitorTimeout.
        """
        await self.control.wait_until_responsive()
        sock = await connect(self.spec.state_dir)
        try:
            streams = {"stdin": stdin, "stdout": stdout, "stderr": stderr}
            await request_line(sock, {"op": "attach", **streams})
        except BaseException:
            sock.close()
            raise
        return TaskStream(sock)

    def expect_exec(self) -> None:
        """Warm up cgroup migration for an imminent exec (see cgroup_warmup.py)."""
        self._warmer.expect_migrations()

    async def exec(self, spec: ExecSpec) -> ExecTask:
        """Start an exec process in the container.

        Raises LaunchFailed, MonitorTimeout, and MonitorGone if the container is exiting.
        """
        with self._warmer.keep_warm():
            return await self._exec(spec)

    async def _exec(self, spec: ExecSpec) -> ExecTask:
        """Start an exec on a new monitor connection, which becomes its stream; track its exit.

        With crun and a `terminal_owner`, prepares a separate runtime root for that user.
        """
        await self.control.wait_until_responsive()
        sock = await connect(self.spec.state_dir)
        exit_code: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self._exec_exits[spec.id] = exit_code
        try:
            with span("exec.launch"):
                request = make_exec_request(spec)
                if spec.terminal_owner is not None and self.program.name.startswith("crun"):
                    crun_state = Path(self.program.argv[-1]) / self.id
                    request["root"] = str(
                        await self._workers.run(
                            ensure_crun_root, self.spec.state_dir, crun_state, spec.terminal_owner
                        )
                    )
                pid = self._read_exec_pid(spec, await request_line(sock, request))
        except BaseException:
            self._exec_exits.pop(spec.id, None)
            sock.close()
            raise
        return ExecTask(
            spec.id, call=self._call, stream=TaskStream(sock), pid=pid, exit_code=exit_code
        )

    async def _call(self, op: str, **arguments: Any) -> object:
        return await self.control.call(op, **arguments)

    def _read_exec_pid(self, spec: ExecSpec, response: dict[str, Any]) -> int:
        """Return the PID in the monitor's reply; raise MonitorGone or LaunchFailed for errors."""
        if "is not running" in response.get("error", ""):  # the wording of the monitor and crun
            raise MonitorGone(response["error"])
        if "error" in response:
            raise make_launch_error(
                response["error"],
                runtime=self.program.name,
                command=str(spec.process["args"][0]),
                operation="exec",
            )
        return int(response["ok"]["pid"])

    # -- monitor events

    def _on_event(self, event: dict[str, Any]) -> None:
        """Apply a monitor event: readiness, the container's or an exec's exit, OOM, or cleanup.

        Errors that the monitor reports are only logged, and unknown events are ignored.
        """
        match event["event"]:
            case "ready":
                _set_result_once(self._ready, None)
            case "exit":
                self._record_exit(event)
            case "oom":
                if self.on_oom is not None:
                    self._oom_reported = True
                    self.on_oom()
            case "gone":
                if event["error"]:
                    log.warning(fields("runtime delete failed", id=self.id, why=event["error"]))
                _set_result_once(self._gone, None)
            case "fault":
                log.error(fields("monitor error", id=self.id, what=event["what"]))
            case "exec-exit":
                if (future := self._exec_exits.pop(event["id"], None)) is not None:
                    _set_result_once(future, event["code"])

    def _on_lost(self) -> None:
        """Handle a closed control connection: recover if the container should be running.

        Otherwise marks the monitor as gone and pending execs as killed. A pending `await_ready`
        fails.
        """
        if not self._ready.done():
            self._ready.set_exception(MonitorGone("the monitor ended"))
            self._ready.exception()  # mark as retrieved; an adopted task never awaits it
        running = (self.pid or self._launching) and not self._exit.done()
        if running and not self.control.closing:
            self._recovery_task = asyncio.get_running_loop().create_task(self._recover())
            return
        _set_result_once(self._gone, None)
        self._mark_execs_killed()

    def _record_exit(self, report: dict[str, Any]) -> None:
        """Complete the task's exit status from the monitor's report."""
        _set_result_once(
            self._exit, msgspec.convert({**report, "oom_told": self._oom_reported}, ExitStatus)
        )

    def _mark_execs_killed(self) -> None:
        """Report all execs that are still awaited as killed."""
        for future in self._exec_exits.values():
            _set_result_once(future, KILLED_EXIT_CODE)
        self._exec_exits.clear()

    async def _recover(self) -> None:
        """Reconnect to the monitor, or kill the container if the monitor is gone."""
        if not await self._reconnect():
            await self._kill_orphan()

    async def _reconnect(self) -> bool:
        """Reconnect to the monitor and resync in the background; return False if it is gone.

        Returns True without reconnecting if the task was detached meanwhile.
        """
        try:
            sock = await connect(self.spec.state_dir)
        except MonitorGone:
            return False
        await asyncio.sleep(RECONNECT_DELAY_S)  # avoid a tight reconnect loop
        if self.control.closing:
            sock.close()
            return True
        control = ControlConnection(self._on_event, self._on_lost)
        await control.open(sock, send_handshake=True)
        self.control = control
        self._resync_task = asyncio.get_running_loop().create_task(
            self._resync(control.fetch_state())
        )
        return True

    async def _kill_unresponsive_monitor(self) -> None:
        """Wait for a killed container to exit, and kill its monitor if no exit is reported.

        The monitor gets `EXIT_REPORT_TIMEOUT_S`; after that, `_kill_orphan` records the exit.
        """
        assert self._pidfd is not None
        await self._pidfd.wait()
        await asyncio.wait([self._exit], timeout=EXIT_REPORT_TIMEOUT_S)
        if not self._exit.done():
            self.control.close()
            await kill_monitor(self.spec.state_dir)
            await self._kill_orphan()

    async def _kill_orphan(self) -> None:
        """Kill a container whose monitor is gone, and record its exit unless a record exists.

        Also deletes the runtime state, reports pending execs as killed, and wakes all waiters.
        """
        recorded = read_exit(self.spec)
        if recorded is None:
            log.error(fields("monitor gone, killing its container", id=self.id, pid=self.pid))
            await self._delete_state()
            if self._pidfd is not None:
                with contextlib.suppress(ProcessLookupError):
                    self._pidfd.send_signal(signal.SIGKILL)
                await self._pidfd.wait()
            recorded = write_exit(self.spec, KILLED_EXIT_CODE)
        await self._delete_state()
        self._mark_execs_killed()
        _set_result_once(self._exit, recorded)
        _set_result_once(self._gone, None)

    async def _delete_state(self) -> None:
        """Delete the container in the OCI runtime; on a hang, log it and let `delete` retry."""
        try:
            await self.program.delete(self.id)
        except subprocess.TimeoutExpired:
            self._is_stuck = True  # `delete` tries again
            log.warning(fields("runtime delete hangs", id=self.id))

    def _read_command(self) -> str:
        """Return the program that the bundle's config.json runs, or ""."""
        try:
            config = json.loads((self.spec.bundle / "config.json").read_bytes())
            return str(config["process"]["args"][0])
        except (OSError, ValueError, LookupError):
            return ""


def _set_result_once(future: "asyncio.Future[Any]", value: object) -> None:
    if not future.done():
        future.set_result(value)


def read_exit(spec: ContainerTaskSpec) -> ExitStatus | None:
    """Return the exit status in the task's exit file, or None if there is none."""
    try:
        record = json.loads((spec.state_dir / exitfile.EXIT_FILE_NAME).read_bytes())
    except FileNotFoundError:
        return None
    return msgspec.convert(record, ExitStatus)


def write_exit(spec: ContainerTaskSpec, code: int) -> ExitStatus:
    """Write the exit file for the monitor, and return its status; an earlier record wins."""
    exitfile.write(
        str(spec.state_dir), {"code": code, "exited_ns": time.time_ns(), "oom_killed": False}
    )
    recorded = read_exit(spec)
    assert recorded is not None
    return recorded
