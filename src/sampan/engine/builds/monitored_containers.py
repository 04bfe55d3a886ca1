"""Containers for several processes, each with its own streams (executor.InteractiveContainer).

    <exec root>/build/tasks/<id>/    the monitor's directory, see runtime/monitor/main.py

As in ordinary containers, the first process is a task whose terminal, streams and exit code are
managed by a monitor. Later processes are execs. The monitor survives a daemon crash, so
`stop_leftovers` stops its container at the next startup.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

from msgspec import field
from msgspec.structs import replace

from sampan.builder.executor import ContainerProcess, ExecStep
from sampan.errors import Cancelled, Conflict
from sampan.lib.concurrency.cleanup import run_shielded
from sampan.lib.concurrency.workers import Workers
from sampan.lib.ids import random_id
from sampan.lib.structs import BaseComponent
from sampan.runtime.exec_task import MAX_TERMINAL_SIZE, ExecTask
from sampan.runtime.monitor_control import MonitorGone
from sampan.runtime.runtimes import OciRuntime
from sampan.runtime.streams import TaskStream
from sampan.runtime.task import ContainerTask
from sampan.runtime.task_spec import ContainerTaskSpec, ExecSpec
from sampan.runtime.tasks import TaskService
from sampan.wire.stdcopy import Demultiplexer, Stream

_CANCELLED_MESSAGE = "context canceled"  # BuildKit's message for a released container


class GatewayContainerExited(Conflict):
    def __init__(self) -> None:
        super().__init__("the container's main process has exited")


class BuildTasks(BaseComponent, kw_only=True):
    """The monitored tasks of build containers. `root` is <exec root>/build/tasks."""

    tasks: TaskService
    runtime: OciRuntime
    workers: Workers
    root: Path

    def spec(self, identifier: str, bundle: Path, **fields: Any) -> ContainerTaskSpec:
        """Return a task's spec, with `fields` as additional fields."""
        return ContainerTaskSpec(
            id=identifier,
            bundle=bundle,
            state_dir=self.root / identifier,
            runtime_path=self.runtime.path,
            runtime_args=self.runtime.args,
            **fields,
        )

    async def stop_leftovers(self) -> None:
        """Stop the containers left by a daemon crash, or discard their state. Call at startup."""
        for directory in list(self.root.iterdir()) if self.root.exists() else ():
            spec = self.spec(directory.name, directory / "bundle")
            task = await self.tasks.adopt(spec)
            if isinstance(task, ContainerTask):
                await task.terminate()
            else:
                await self.tasks.discard(spec)


class MonitoredContainer(BaseComponent):
    """A build container that runs under a monitor (executor.InteractiveContainer).

    `step` has the settings that its processes share.
    """

    build_tasks: BuildTasks
    write_bundle: Callable[[ExecStep], Path]  # replaces the bundle; blocks
    describe_process: Callable[[ExecStep], dict[str, Any]]  # OCI process spec; blocks
    step: ExecStep
    cgroup: str
    _task: ContainerTask | None = None
    _exited: bool = False
    _closed: bool = False
    _lock: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def start(self, step: ExecStep, *, stdin: bool) -> ContainerProcess:
        """Start the container's first process, or an exec if it is already running.

        Only the process settings of `step` are used, not its mounts or network. Raises Cancelled
        after `close`, and GatewayContainerExited if the first process has exited.
        """
        step = replace(
            self.step,
            argv=step.argv,
            env=step.env,
            cwd=step.cwd,
            user=step.user,
            overrides=step.overrides,
            terminal=step.terminal,
        )
        async with self._lock:
            if self._closed:
                raise Cancelled(_CANCELLED_MESSAGE)
            if self._exited:
                raise GatewayContainerExited
            if self._task is None:
                return await self._start_task(step, stdin=stdin)
        return await self._start_exec(self._task, step, stdin=stdin)

    async def _start_task(self, step: ExecStep, *, stdin: bool) -> ContainerProcess:
        """Write the bundle and start the container's first process; remove the task on failure."""
        bundle = await self.build_tasks.workers.run(self.write_bundle, step)
        spec = self.build_tasks.spec(
            step.id,
            bundle,
            terminal=step.terminal,
            open_stdin=stdin,
            stdin_once=True,
            cgroup_path=self.cgroup,
        )
        task = await self.build_tasks.tasks.create(spec)
        try:
            stream = await task.attach(stdin=stdin, stdout=True, stderr=True)
            await task.launch()
        except BaseException:
            await run_shielded(task.terminate, what="a container that didn't start")
            raise
        self._task = task

        async def wait() -> int:
            code = (await task.wait()).code
            self._exited = True
            return code

        return _Process(stream, task, self._guard_wait(wait), terminal=step.terminal)

    def _guard_wait(self, wait: Callable[[], Awaitable[int]]) -> Callable[[], Awaitable[int]]:
        """Wrap `wait` so that it raises Cancelled if the container was closed meanwhile."""

        async def guarded_wait() -> int:
            code = await wait()
            if self._closed:
                raise Cancelled(_CANCELLED_MESSAGE)
            return code

        return guarded_wait

    async def _start_exec(
        self, task: ContainerTask, step: ExecStep, *, stdin: bool
    ) -> ContainerProcess:
        """Start an additional process as an exec. Raises GatewayContainerExited."""
        process = await self.build_tasks.workers.run(self.describe_process, step)
        spec = ExecSpec(
            id=random_id(),
            process=process,
            terminal=step.terminal,
            stdin=stdin,
            terminal_owner=process["user"]["uid"] if step.terminal else None,
        )
        try:
            exec_task = await task.exec(spec)
        except (MonitorGone, FileNotFoundError):
            raise GatewayContainerExited from None
        wait = self._guard_wait(exec_task.wait)
        return _Process(exec_task.stream, exec_task, wait, terminal=step.terminal)

    async def close(self) -> None:
        """Stop the container and reject new processes. Idempotent."""
        self._exited = self._closed = True
        async with self._lock:  # the first process may be starting
            task, self._task = self._task, None
            if task is not None:
                await task.terminate()


class _Process:
    """A running task or exec with its streams (executor.ContainerProcess)."""

    def __init__(
        self,
        stream: TaskStream,
        handle: ContainerTask | ExecTask,
        wait: Callable[[], Awaitable[int]],
        *,
        terminal: bool,
    ) -> None:
        self._stream = stream
        self._handle = handle
        self._wait = wait
        self._frames = None if terminal else Demultiplexer()

    async def output(self) -> AsyncIterator[tuple[bytes, bool]]:
        """Yield the output as (chunk, is_stderr), and close the stream at EOF."""
        while data := await self._stream.read():
            if self._frames is None:
                yield data, False
                continue
            for stream, payload in self._frames.feed(data):
                yield payload, stream is Stream.STDERR
        await self._stream.aclose()

    async def write(self, data: bytes) -> None:
        await self._stream.write(data)

    def close_input(self) -> None:
        self._stream.close_stdin()

    async def resize(self, rows: int, columns: int) -> None:
        """Resize the terminal, capping each dimension at `MAX_TERMINAL_SIZE`."""
        await self._handle.resize(min(rows, MAX_TERMINAL_SIZE), min(columns, MAX_TERMINAL_SIZE))

    async def kill(self, signal_number: int) -> None:
        await self._handle.kill(signal_number)

    async def wait(self) -> int:
        return await self._wait()
