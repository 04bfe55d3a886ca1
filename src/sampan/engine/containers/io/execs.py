"""Additional processes in running containers: create, start, inspect, resize.

Execs are kept in memory only. As with dockerd, a restarted daemon forgets them, but their processes
keep running until the container exits. The record of an exec that is not running expires.

    created --start--> running --exit--> exited        derived from `task` and `exit_code`
"""

import asyncio
import os
import signal
from base64 import b64encode
from collections.abc import Callable
from contextlib import suppress

from msgspec import Struct, field

from sampan.engine.causes import HEALTH_CHECK, get_current_cause
from sampan.engine.containers.io import session as sessions
from sampan.engine.containers.io.exec_process import lookup_user, make_process
from sampan.engine.containers.io.session import ProcessSession, ReadyStreamSource, parse_detach_keys
from sampan.engine.containers.live import NotRunning
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.containers.symptoms import Symptom, SymptomKind
from sampan.errors import Conflict, Internal, InvalidArgument, NotFound, SampanError
from sampan.lib.concurrency.workers import shield
from sampan.lib.ids import ContainerId, ExecId, random_id
from sampan.lib.spans import span
from sampan.runtime.exec_task import ExecTask
from sampan.runtime.monitor_control import MonitorGone
from sampan.runtime.spec.host_limits import HostLimits
from sampan.runtime.task_spec import ExecSpec, LaunchFailed
from sampan.wire.execs import ExecCreate, ExecInspect, ExecProcess, ExecStart
from sampan.wire.stdcopy import Demultiplexer

EXIT_CODE_TIMEOUT_S = 2.0
# How long a resize waits for the start; clients send it right after HTTP 101.
RESIZE_TIMEOUT_S = 10.0
RETENTION_S = 600.0  # for inspect after the exit; dockerd: 5 to 10 minutes
PROBE_RETENTION_S = 10.0
UNSTARTED_RETENTION_S = 3600.0
PROBE_START_TIMEOUT_S = 30.0  # as in dockerd, not part of the probe timeout


class NoSuchExec(NotFound):
    def __init__(self, exec_id: str) -> None:
        super().__init__(f"No such exec instance: {exec_id}")


class ProbeTimedOut(TimeoutError):
    """A probe took too long; `output` has what it printed."""

    def __init__(self, output: bytes) -> None:
        super().__init__("the probe took too long")
        self.output = output


class _Exec(Struct):
    """The state of one exec, owned by `Execs`."""

    id: ExecId
    container_id: ContainerId
    config: ExecCreate
    keys: bytes
    run_started_ns: int  # identifies the container run that the exec belongs to
    retention_s: float = RETENTION_S
    expiry: asyncio.TimerHandle | None = None
    pid: int = 0
    exit_code: int | None = None
    started: bool = False
    task: ExecTask | None = None
    console_size: tuple[int, int] = (0, 0)
    launched: asyncio.Event = field(default_factory=asyncio.Event)  # also set if the launch failed
    finished: asyncio.Event = field(default_factory=asyncio.Event)

    @property
    def running(self) -> bool:
        return self.started and self.exit_code is None

    @property
    def command(self) -> str:
        return " ".join(self.config.Cmd or [])


class Execs(ContainerOperation, kw_only=True):
    host_limits: HostLimits
    _execs: dict[str, _Exec] = field(default_factory=dict)

    # --- create -----------------------------------------------------------------------------------

    async def create(self, name_or_id: str, request: ExecCreate) -> ExecId:
        """Register an exec without running it, and publish `exec_create`.

        Waits for data claims and a start in progress. An exec that is never started expires. Raises
        NoSuchContainer, Conflict (stopped, paused or restarting) and InvalidArgument (no command,
        unknown user or invalid detach keys). Also tells the container's task to prepare for an
        exec.
        """
        container = await self._get_running(name_or_id)
        if not request.Cmd:
            raise InvalidArgument("No exec command specified")
        if (task := self.live.tasks.get(container.id)) is not None:
            task.expect_exec()  # prepare for the start that usually follows
        if request.User:  # report an unknown user early; the start checks again
            await self.workers.run(lookup_user, container, request.User)
        keys = parse_detach_keys(request.DetachKeys or sessions.DEFAULT_DETACH_KEYS)
        execution = _Exec(
            ExecId(random_id()), container.id, request, keys, container.state.started_ns
        )
        if request.ConsoleSize and request.Tty:
            execution.console_size = (request.ConsoleSize[0], request.ConsoleSize[1])
        self._execs[execution.id] = execution
        self._expire_after(execution, UNSTARTED_RETENTION_S)
        self._publish(execution, f"exec_create: {execution.command}")
        return execution.id

    def list_running_ids(self, container_id: ContainerId) -> list[str]:
        """Return the ids of the execs that are running in a container."""
        return [
            execution.id
            for execution in self._execs.values()
            if execution.container_id == container_id and execution.running
        ]

    async def _get_running(self, name_or_id: str) -> Container:
        """Return the container after waiting for data claims and for a start in progress.

        Raises Conflict if it is stopped, paused or restarting.
        """
        await self.claims.admit(self.registry.get(name_or_id))
        container = await self.live.starts.get_after_start(self.registry, name_or_id)
        if container.state.restarting:
            raise Conflict(
                f"Container {container.id} is restarting, wait until the container is running"
            )
        if not container.state.running:
            raise NotRunning(container.id)
        if container.state.paused:
            raise Conflict(f"Container {name_or_id} is paused, unpause the container before exec")
        return container

    def _expire_after(self, execution: _Exec, delay_s: float) -> None:
        """Reset the exec's expiry timer. An exec that is still running does not expire."""

        def expire() -> None:
            if not execution.running:
                self._execs.pop(execution.id, None)

        if execution.expiry is not None:
            execution.expiry.cancel()
        execution.expiry = asyncio.get_running_loop().call_later(delay_s, expire)

    def _is_current_run(self, execution: _Exec) -> bool:
        """Return whether the container is still in the run for which the exec was created."""
        if execution.container_id not in self.registry:
            return False
        state = self.registry.get(execution.container_id).state
        return state.pid > 0 and state.started_ns == execution.run_started_ns

    # --- start ------------------------------------------------------------------------------------

    async def start(self, exec_id: str, request: ExecStart) -> ProcessSession | None:
        """Start an exec and return its session; None if it is detached.

        Publishes `exec_start`, `exec_detach` on the detach keys, and `exec_die` at the exit. Raises
        NoSuchExec (also if its container's run has ended), Conflict (already started, or the
        container is paused), InvalidArgument (missing program; inspect then shows exit code 126 or
        127) and LaunchFailed for other launch errors.
        """
        execution = self._get(exec_id)
        if not self._is_current_run(execution):  # dockerd forgets execs at the end of a run
            raise NoSuchExec(exec_id)
        container = await self._get_running(execution.container_id)
        if execution.started:
            state = "is already running" if execution.running else "has already run"
            raise Conflict(f"exec command {exec_id} {state}")
        if request.ConsoleSize and request.Tty:
            execution.console_size = (request.ConsoleSize[0], request.ConsoleSize[1])
        execution.started = True
        self._publish(execution, f"exec_start: {execution.command}")
        try:
            await self._launch(execution, container, detach=request.Detach)
        except BaseException as error:
            execution.exit_code = error.exit_code if isinstance(error, LaunchFailed) else 126
            execution.finished.set()
            self._expire_after(execution, execution.retention_s)
            if isinstance(error, LaunchFailed) and error.exit_code in {126, 127}:
                hint = await self._explain_failure(execution, container, error)
                raise InvalidArgument(error.message, hint=hint) from error
            raise
        finally:
            execution.launched.set()
        assert execution.task is not None
        self.background.spawn(self._watch(execution, execution.task), what=f"exec {execution.id}")
        if request.Detach:
            await execution.task.stream.aclose()
            return None
        return ProcessSession(
            ReadyStreamSource(execution.task.stream),
            tty=execution.config.Tty,
            stdin=execution.config.AttachStdin,
            keys=execution.keys,
            on_detach=lambda: self._publish(execution, "exec_detach"),
            on_end=lambda: self._wait_for_exit_code(execution),
            convert=_choose_converter(terminal=execution.config.Tty, raw=request.Tty),
        )

    async def _explain_failure(
        self, execution: _Exec, container: Container, error: LaunchFailed
    ) -> str:
        """Return the hint for a user whose command could not be started, or "".

        Health checks and execs with their own working directory get no hint.
        """
        if get_current_cause().reason == HEALTH_CHECK or execution.config.WorkingDir:
            return ""
        argv = tuple(execution.config.Cmd or ())
        symptom = Symptom(SymptomKind.EXEC_FAILED, error.exit_code, argv=argv)
        diagnosis = await self.live.diagnose(container, symptom)
        return diagnosis.hint if diagnosis else ""

    async def _launch(self, execution: _Exec, container: Container, *, detach: bool) -> None:
        """Start the process, and set the exec's `task` and `pid`. Raises NotRunning."""
        try:
            spec = await self._make_spec(execution, container, detach=detach)
            execution.task = await self.live.get_task(container.id).exec(spec)
        except (MonitorGone, FileNotFoundError):  # the container is exiting
            raise NotRunning(container.id) from None
        execution.pid = execution.task.pid

    async def _make_spec(self, execution: _Exec, container: Container, *, detach: bool) -> ExecSpec:
        """Build the exec's spec from the container's bundle.

        A detached exec has no stdin, but always stdout and stderr. An explicit user owns the
        terminal.
        """
        config = execution.config
        bundle = self.paths.bundle(container.id)
        with span("exec.process"):
            process = await self.workers.run(
                make_process, bundle, container, config, self.host_limits
            )
        return ExecSpec(
            id=execution.id,
            process=process,
            terminal=config.Tty,
            stdin=config.AttachStdin and not detach,
            stdout=config.AttachStdout or detach,
            stderr=config.AttachStderr or detach,
            console_size=execution.console_size,
            terminal_owner=process["user"]["uid"] if config.Tty and config.User else None,
        )

    async def _watch(self, execution: _Exec, task: ExecTask) -> None:
        """Wait for an exec process, record its exit code, schedule expiry, publish "exec_die"."""
        execution.exit_code = await task.wait()
        execution.finished.set()
        self._expire_after(execution, execution.retention_s)
        self._publish(execution, "exec_die", exitCode=str(execution.exit_code))

    async def _wait_for_exit_code(self, execution: _Exec) -> None:
        """Wait briefly for the exit code, which clients ask for as soon as the output ends.

        Also resets the exec's expiry timer. A timeout is not an error.
        """
        # A slow reader gets here long after the exit.
        self._expire_after(execution, execution.retention_s)
        with suppress(TimeoutError):
            async with asyncio.timeout(EXIT_CODE_TIMEOUT_S):
                await execution.finished.wait()

    async def wait(self, exec_id: str) -> int:
        """Wait until a started exec has ended, and return its exit code. Raises NoSuchExec."""
        execution = self._get(exec_id)
        await execution.finished.wait()
        return execution.exit_code or 0

    async def kill(self, exec_id: str) -> None:
        """Kill an exec's process, and the process group that it leads. Idempotent."""
        with suppress(SampanError, OSError):
            execution = self._get(exec_id)
            if execution.task is None or not execution.running:
                return
            if execution.pid and os.getpgid(execution.pid) == execution.pid:
                os.killpg(execution.pid, signal.SIGKILL)
            else:
                await execution.task.kill(signal.SIGKILL)

    async def run_probe(
        self,
        container: Container,
        argv: tuple[str, ...],
        *,
        timeout_s: float,
        max_output_bytes: int,
    ) -> tuple[int, bytes]:
        """Run a health probe; return its exit code and up to `max_output_bytes` of output.

        After `timeout_s`, kills the process and raises ProbeTimedOut. Also raises the errors of
        `create` and `start`. The output merges stdout and stderr. The start has its own timeout,
        `PROBE_START_TIMEOUT_S`, and a process that starts later is killed in the background.
        """
        frames = Demultiplexer()
        output = bytearray()
        session = None
        start_task = None
        execution = None
        try:
            async with asyncio.timeout(PROBE_START_TIMEOUT_S) as timeout:
                request = ExecCreate(Cmd=list(argv), AttachStdout=True, AttachStderr=True)
                execution = self._get(await self.create(container.id, request))
                execution.retention_s = PROBE_RETENTION_S
                start_task = asyncio.ensure_future(self.start(execution.id, ExecStart()))
                session = await shield(start_task)
                assert session is not None
                timeout.reschedule(asyncio.get_running_loop().time() + timeout_s)
                while data := await session.read():
                    for _, payload in frames.feed(data):
                        output += payload[: max(0, max_output_bytes - len(output))]
                await execution.finished.wait()
        except TimeoutError:
            if execution is not None and execution.task is not None:
                with suppress(SampanError):  # the process has just exited
                    await execution.task.kill(9)
            raise ProbeTimedOut(bytes(output)) from None
        finally:
            if session is not None:
                await session.aclose()
            elif execution and start_task and not (start_task.done() and start_task.exception()):
                self.background.spawn(
                    _kill_late_probe(execution, start_task), what=f"end of probe {execution.id}"
                )
        return execution.exit_code or 0, bytes(output)

    # --- inspect, resize --------------------------------------------------------------------------

    async def inspect(self, exec_id: str) -> ExecInspect:
        """Describe an exec. Raises NoSuchExec if it expired or its container was removed."""
        execution = self._get(exec_id)
        config = execution.config
        argv = config.Cmd or []
        return ExecInspect(
            ContainerID=execution.container_id,
            DetachKeys=b64encode(execution.keys).decode() if config.DetachKeys else "",
            ExitCode=execution.exit_code,
            ID=execution.id,
            OpenStderr=config.AttachStderr,
            OpenStdin=config.AttachStdin,
            OpenStdout=config.AttachStdout,
            Pid=execution.pid,
            ProcessConfig=ExecProcess(
                arguments=list(argv[1:]),
                entrypoint=argv[0],
                privileged=config.Privileged,
                tty=config.Tty,
                user=config.User,
            ),
            Running=execution.running,
        )

    async def resize(self, exec_id: str, *, rows: int, columns: int) -> None:
        """Set the size of an exec's terminal, after waiting for its start.

        Raises NoSuchExec, NotFound if the exec has exited or failed to start, NotRunning if its
        container has exited, and Internal if the exec is not started within `RESIZE_TIMEOUT_S`.
        """
        execution = self._get(exec_id)
        self.live.get_task(execution.container_id)
        try:
            async with asyncio.timeout(RESIZE_TIMEOUT_S):
                await execution.launched.wait()
        except TimeoutError:
            raise Internal("timeout waiting for exec session ready") from None
        if execution.task is None or not execution.running:
            raise NotFound("no such exec")
        await execution.task.resize(rows, columns)

    def _get(self, exec_id: str) -> _Exec:
        """Return an exec by full id. Raises NoSuchExec, also if its container was removed."""
        execution = self._execs.get(exec_id)
        if execution is None or execution.container_id not in self.registry:
            raise NoSuchExec(exec_id)
        return execution

    def _publish(self, execution: _Exec, action: str, **extra: str) -> None:
        """Publish a container event with the `execID`, unless the container was removed.

        `extra` adds attributes.
        """
        self.publish(
            self.registry.find(execution.container_id), action, execID=execution.id, **extra
        )


def _choose_converter(*, terminal: bool, raw: bool) -> Callable[[bytes], bytes] | None:
    """Return a converter of the output to raw (if `raw`) or to frames; None if it is already so.

    Output is raw if the process has a `terminal`.
    """
    if terminal == raw:
        return None
    return sessions.make_unframer() if raw else sessions.add_frame


async def _kill_late_probe(
    execution: _Exec, start_task: "asyncio.Task[ProcessSession | None]"
) -> None:
    """Kill a probe that timed out before its process existed, once it does.

    Also closes the session. A SampanError from the start or the kill is ignored.
    """
    with suppress(SampanError):
        session = await start_task
        assert session is not None
        assert execution.task is not None
        try:
            await execution.task.kill(9)
        finally:
            await session.aclose()
