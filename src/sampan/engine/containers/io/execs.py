"""Additional processes in running containers: create, start, inspect, resize.

Execs are kept in memory only. As with dockerd, a restarted daemon forgets them, but their processes
keep running until the container exits. The record of an exec that is not running expires.

    created --start--> running --exit--> exited        derived from `task` and `exit_code`
"""

import asyncio
from base64 import b64encode
from collections.abc import Callable
from contextlib import suppress

from msgspec import Struct, field

from sampan.engine.causes import HEALTH_CHECK, find_cause
from sampan.engine.containers.io import session as sessions
from sampan.engine.containers.io.exec_process import find_user, make_process
from sampan.engine.containers.io.session import ProcessSession, Ready, parse_detach_keys
from sampan.engine.containers.live import NotRunning
from sampan.engine.containers.record import Container
from sampan.engine.containers.symptoms import Symptom, SymptomKind
from sampan.engine.containers.verb import ContainerVerb
from sampan.errors import Conflict, Internal, InvalidArgument, NotFound, SampanError
from sampan.lib.concurrency.workers import shield
from sampan.lib.ids import ContainerId, ExecId, random_id
from sampan.lib.spans import span
from sampan.runtime.exec_task import ExecTask
from sampan.runtime.monitor_control import MonitorGone
from sampan.runtime.spec.facts import HostLimits
from sampan.runtime.task_spec import ExecSpec, LaunchFailed
from sampan.wire.execs import ExecCreate, ExecInspect, ExecProcess, ExecStart
from sampan.wire.stdcopy import Demultiplexer

SETTLE_S = 2.0
START_S = 10.0  # how long a resize waits for the start; clients send it right after HTTP 101
KEPT_S = 600.0  # for inspect after the exit; dockerd: 5 to 10 minutes
PROBE_KEPT_S = 10.0
UNSTARTED_KEPT_S = 3600.0
PROBE_START_S = 30.0  # as in dockerd, not part of the probe timeout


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
    kept_s: float = KEPT_S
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


class Execs(ContainerVerb, kw_only=True):
    facts: HostLimits
    _execs: dict[str, _Exec] = field(default_factory=dict)

    # --- create -----------------------------------------------------------------------------------

    async def create(self, text: str, request: ExecCreate) -> ExecId:
        """Register an exec without running it, and publish `exec_create`.

        Raises NoSuchContainer, Conflict (stopped, paused or restarting) and InvalidArgument (no
        command, unknown user or invalid detach keys).
        """
        container = await self._get_running(text)
        if not request.Cmd:
            raise InvalidArgument("No exec command specified")
        if (task := self.live.tasks.get(container.id)) is not None:
            task.expect_exec()  # prepare for the start that usually follows
        if request.User:  # report an unknown user early; the start checks again
            await self.workers.run(find_user, container, request.User)
        keys = parse_detach_keys(request.DetachKeys or sessions.DEFAULT)
        made = _Exec(ExecId(random_id()), container.id, request, keys, container.state.started_ns)
        if request.ConsoleSize and request.Tty:
            made.console_size = (request.ConsoleSize[0], request.ConsoleSize[1])
        self._execs[made.id] = made
        self._forget_after(made, UNSTARTED_KEPT_S)
        self._publish(made, f"exec_create: {made.command}")
        return made.id

    def ids_of(self, container_id: ContainerId) -> list[str]:
        """Return the ids of the execs that are running in a container."""
        return [
            execution.id
            for execution in self._execs.values()
            if execution.container_id == container_id and execution.running
        ]

    async def _get_running(self, text: str) -> Container:
        """Return the container after waiting for data claims and for a start in progress.

        Raises Conflict if it is stopped, paused or restarting.
        """
        await self.claims.admit(self.registry.get(text))
        container = await self.live.starts.wait_settled(self.registry, text)
        if container.state.restarting:
            raise Conflict(
                f"Container {container.id} is restarting, wait until the container is running"
            )
        if not container.state.running:
            raise NotRunning(container.id)
        if container.state.paused:
            raise Conflict(f"Container {text} is paused, unpause the container before exec")
        return container

    def _forget_after(self, this: _Exec, delay_s: float) -> None:
        """Reset the exec's expiry timer. An exec that is still running does not expire."""

        def forget() -> None:
            if not this.running:
                self._execs.pop(this.id, None)

        if this.expiry is not None:
            this.expiry.cancel()
        this.expiry = asyncio.get_running_loop().call_later(delay_s, forget)

    def _has_run(self, this: _Exec) -> bool:
        """Return whether the container is still in the run for which the exec was created."""
        if this.container_id not in self.registry:
            return False
        state = self.registry.get(this.container_id).state
        return state.pid > 0 and state.started_ns == this.run_started_ns

    # --- start ------------------------------------------------------------------------------------

    async def start(self, exec_id: str, request: ExecStart) -> ProcessSession | None:
        """Start an exec and return its session; None if it is detached.

        Publishes `exec_start`, and `exec_die` at the exit. Raises NoSuchExec, Conflict (already
        started, or the container is not running), InvalidArgument (missing program; inspect then
        shows exit code 126 or 127) and LaunchFailed for other launch errors.
        """
        this = self._get(exec_id)
        if not self._has_run(this):  # dockerd forgets execs at the end of a run
            raise NoSuchExec(exec_id)
        container = await self._get_running(this.container_id)
        if this.started:
            how = "is already running" if this.running else "has already run"
            raise Conflict(f"exec command {exec_id} {how}")
        if request.ConsoleSize and request.Tty:
            this.console_size = (request.ConsoleSize[0], request.ConsoleSize[1])
        this.started = True
        self._publish(this, f"exec_start: {this.command}")
        try:
            await self._launch(this, container, detach=request.Detach)
        except BaseException as error:
            this.exit_code = error.exit_code if isinstance(error, LaunchFailed) else 126
            this.finished.set()
            self._forget_after(this, this.kept_s)
            if isinstance(error, LaunchFailed) and error.exit_code in {126, 127}:
                hint = await self._explain_failure(this, container, error)
                raise InvalidArgument(error.message, hint=hint) from error
            raise
        finally:
            this.launched.set()
        assert this.task is not None
        self.background.spawn(self._watch(this, this.task), what=f"exec {this.id}")
        if request.Detach:
            await this.task.stream.aclose()
            return None
        return ProcessSession(
            Ready(this.task.stream),
            tty=this.config.Tty,
            stdin=this.config.AttachStdin,
            keys=this.keys,
            on_detach=lambda: self._publish(this, "exec_detach"),
            on_end=lambda: self._settle(this),
            reshape=_choose_converter(terminal=this.config.Tty, raw=request.Tty),
        )

    async def _explain_failure(self, this: _Exec, container: Container, error: LaunchFailed) -> str:
        """Return the hint for a user whose command could not be started, or ""."""
        if find_cause().reason == HEALTH_CHECK or this.config.WorkingDir:
            return ""
        argv = tuple(this.config.Cmd or ())
        symptom = Symptom(SymptomKind.EXEC_FAILED, error.exit_code, argv=argv)
        diagnosis = await self.live.diagnose(container, symptom)
        return diagnosis.hint if diagnosis else ""

    async def _launch(self, this: _Exec, container: Container, *, detach: bool) -> None:
        """Start the process, and set the exec's `task` and `pid`. Raises NotRunning."""
        try:
            spec = await self._make_spec(this, container, detach=detach)
            this.task = await self.live.task(container.id).exec(spec)
        except (MonitorGone, FileNotFoundError):  # the container is exiting
            raise NotRunning(container.id) from None
        this.pid = this.task.pid

    async def _make_spec(self, this: _Exec, container: Container, *, detach: bool) -> ExecSpec:
        config = this.config
        bundle = self.paths.bundle(container.id)
        with span("exec.process"):
            process = await self.workers.run(make_process, bundle, container, config, self.facts)
        return ExecSpec(
            id=this.id,
            process=process,
            terminal=config.Tty,
            stdin=config.AttachStdin and not detach,
            stdout=config.AttachStdout or detach,
            stderr=config.AttachStderr or detach,
            console_size=this.console_size,
            terminal_owner=process["user"]["uid"] if config.Tty and config.User else None,
        )

    async def _watch(self, this: _Exec, task: ExecTask) -> None:
        """Wait for an exec process, record its exit code, and publish "exec_die"."""
        this.exit_code = await task.wait()
        this.finished.set()
        self._forget_after(this, this.kept_s)
        self._publish(this, "exec_die", exitCode=str(this.exit_code))

    async def _settle(self, this: _Exec) -> None:
        """Wait briefly for the exit code, which clients ask for as soon as the output ends."""
        self._forget_after(this, this.kept_s)  # a slow reader gets here long after the exit
        with suppress(TimeoutError):
            async with asyncio.timeout(SETTLE_S):
                await this.finished.wait()

    async def wait(self, exec_id: str) -> int:
        """Wait until a started exec has ended, and return its exit code."""
        this = self._get(exec_id)
        await this.finished.wait()
        return this.exit_code or 0

    async def run(
        self, container: Container, argv: tuple[str, ...], *, limit_s: float, keep_bytes: int
    ) -> tuple[int, bytes]:
        """Run a health probe; return its exit code and up to `max_output_bytes` of output.

        After `timeout_s`, kills the process and raises ProbeTimedOut. Also raises the errors of
        `create` and `start`.
        """
        frames = Demultiplexer()
        kept = bytearray()
        session = None
        starting = None
        this = None
        try:
            async with asyncio.timeout(PROBE_START_S) as limit:
                request = ExecCreate(Cmd=list(argv), AttachStdout=True, AttachStderr=True)
                this = self._get(await self.create(container.id, request))
                this.kept_s = PROBE_KEPT_S
                starting = asyncio.ensure_future(self.start(this.id, ExecStart()))
                session = await shield(starting)
                assert session is not None
                limit.reschedule(asyncio.get_running_loop().time() + limit_s)
                while data := await session.read():
                    for _, payload in frames.feed(data):
                        kept += payload[: max(0, keep_bytes - len(kept))]
                await this.finished.wait()
        except TimeoutError:
            if this is not None and this.task is not None:
                with suppress(SampanError):  # the process has just exited
                    await this.task.kill(9)
            raise ProbeTimedOut(bytes(kept)) from None
        finally:
            if session is not None:
                await session.aclose()
            elif this and starting and not (starting.done() and starting.exception()):
                self.background.spawn(_end_late(this, starting), what=f"end of probe {this.id}")
        return this.exit_code or 0, bytes(kept)

    # --- inspect, resize --------------------------------------------------------------------------

    async def inspect(self, exec_id: str) -> ExecInspect:
        """Describe an exec. Raises NoSuchExec if it expired or its container was removed."""
        this = self._get(exec_id)
        config = this.config
        argv = config.Cmd or []
        return ExecInspect(
            ContainerID=this.container_id,
            DetachKeys=b64encode(this.keys).decode() if config.DetachKeys else "",
            ExitCode=this.exit_code,
            ID=this.id,
            OpenStderr=config.AttachStderr,
            OpenStdin=config.AttachStdin,
            OpenStdout=config.AttachStdout,
            Pid=this.pid,
            ProcessConfig=ExecProcess(
                arguments=list(argv[1:]),
                entrypoint=argv[0],
                privileged=config.Privileged,
                tty=config.Tty,
                user=config.User,
            ),
            Running=this.running,
        )

    async def resize(self, exec_id: str, *, rows: int, columns: int) -> None:
        """Set the size of an exec's terminal, after waiting for its start.

        Raises NotFound if the exec has exited, NotRunning if its container has exited, and Internal
        if the exec is not started within `RESIZE_TIMEOUT_S`.
        """
        this = self._get(exec_id)
        self.live.task(this.container_id)
        try:
            async with asyncio.timeout(START_S):
                await this.launched.wait()
        except TimeoutError:
            raise Internal("timeout waiting for exec session ready") from None
        if this.task is None or not this.running:
            raise NotFound("no such exec")
        await this.task.resize(rows, columns)

    def _get(self, exec_id: str) -> _Exec:
        this = self._execs.get(exec_id)
        if this is None or this.container_id not in self.registry:
            raise NoSuchExec(exec_id)
        return this

    def _publish(self, this: _Exec, action: str, **extra: str) -> None:
        self.publish(self.registry.find(this.container_id), action, execID=this.id, **extra)


def _choose_converter(*, terminal: bool, raw: bool) -> Callable[[bytes], bytes] | None:
    """Return a converter between raw and framed output, or None if the formats already match."""
    if terminal == raw:
        return None
    return sessions.make_unframer() if raw else sessions.add_frame


async def _end_late(this: _Exec, starting: "asyncio.Task[ProcessSession | None]") -> None:
    """Kill a probe that timed out before its process existed, once it does."""
    with suppress(SampanError):
        session = await starting
        assert session is not None
        assert this.task is not None
        try:
            await this.task.kill(9)
        finally:
            await session.aclose()
