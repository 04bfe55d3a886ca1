"""Run a command with BusyBox tools in a container, without adding files to that container.

The command is an ordinary exec. The tools are in a temporary container, which only sleeps:

    target     temporary container                             the exec runs in
    running    a sidecar in the target's PID namespace         the target
    stopped    a copy of the target, with read-only volumes    the copy

An exec in the target reads the tools through /proc/PID/root of the sidecar. The kernel allows that
because the sidecar has the exec's user and no capabilities. So the command needs no privileges
beyond the target's own, and a compromised target gains none.

The temporary container has no image, labels, network or log. It is removed when the client
disconnects, or by the next daemon, and never goes to the trash.
"""

import asyncio
import re
import signal
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from sampan.engine.containers.create.create import Creator, PlannedContainer
from sampan.engine.containers.create.mounts import MountPlan
from sampan.engine.containers.create.resolve import NO_IMAGE
from sampan.engine.containers.debug import supervision
from sampan.engine.containers.debug.toolbox import load_toolbox
from sampan.engine.containers.io.exec_process import lookup_user
from sampan.engine.containers.io.execs import Execs
from sampan.engine.containers.io.session import ProcessSession
from sampan.engine.containers.kinds import make_service_key
from sampan.engine.containers.live import NotRunning
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.containers.run.remove import RemovalInProgress, Remover
from sampan.engine.containers.run.start import ContainerStarter
from sampan.errors import NotFound, SampanError, SystemFailed
from sampan.lib.ids import ContainerId, ExecId, random_id, shorten_id
from sampan.lib.units import NANOS
from sampan.runtime.restart import BACKOFF_RESET_S
from sampan.store.snapshots import Snapshotter
from sampan.store.trees.tree_copy import TreeCopy
from sampan.wire.containers import CreateRequest, HostSettings, LogSettings
from sampan.wire.execs import ExecCreate, ExecStart

_NAME_PREFIX = "sampan-debug-"
_FOREVER_S = 2**31 - 1
_EXIT_REPORT_TIMEOUT_S = 2.0
_KILL_INTERVAL_S = 0.5
_KILL_ATTEMPTS = 16


class DebugProcess(Struct, frozen=True):
    id: ExecId
    session: ProcessSession
    notices: list[str]


class Debugger(ContainerOperation, kw_only=True):
    creator: Creator
    starter: ContainerStarter
    remover: Remover
    execs: Execs
    snapshots: Snapshotter

    @asynccontextmanager
    async def run(self, name_or_id: str, request: ExecCreate) -> AsyncIterator[DebugProcess]:
        """Start a command, by default a shell. When the block ends, kill it and remove the tools.

        Raises NoSuchContainer, Conflict if the target is paused, and Unsupported without BusyBox.
        The tools' container is a sidecar if the target runs, and otherwise a copy of the target.
        """
        target = await self.live.starts.get_after_start(self.registry, self._resolve(name_or_id))
        cleanup = AsyncExitStack()
        try:
            yield await self._start_in_target_or_copy(target, request, cleanup)
        finally:
            await self.background.run_to_completion(
                cleanup.aclose(), what=f"end of debug {target.id}"
            )

    async def read_exit_status(self, exec_id: ExecId) -> int:
        """Return the exit status of a command whose output has ended; 137 if it is unknown."""
        with suppress(NotFound):  # its container was removed
            if (status := (await self.execs.inspect(exec_id)).ExitCode) is not None:
                return status
        return 128 + signal.SIGKILL

    def remove_leftovers(self) -> None:
        """Remove the temporary containers of an earlier daemon, in the background; at startup."""
        for container in self.registry.list():
            is_temporary = container.auto_remove and container.image_id == NO_IMAGE
            if is_temporary and container.name.startswith(_NAME_PREFIX):
                self.background.spawn(self._remove(container.id), what=f"remove {container.name}")

    def _resolve(self, name: str) -> str:
        """Return the ID of the first replica of `project/service`, preferably a running one.

        Any other name is returned unchanged.
        """
        replicas = [
            container
            for container in self.registry.list()
            if "/" in name and make_service_key(container.control_labels, container.name) == name
        ]
        replicas.sort(key=lambda replica: (not replica.state.pid, replica.name))
        return replicas[0].id if replicas else name

    async def _start_in_target_or_copy(
        self, target: Container, request: ExecCreate, cleanup: AsyncExitStack
    ) -> DebugProcess:
        """Start the command in the target, or in a copy if the target is stopped or crashing."""
        # Only time shows whether a container that has just crashed will crash again.
        uptime_s = max(time.time_ns() - target.state.started_ns, 0) / NANOS
        wait_s = BACKOFF_RESET_S - uptime_s if target.restart_count else 0
        if not await self._wait_for_exit(target, wait_s):
            try:
                return await self._start(target, request, cleanup, is_running=True)
            except SampanError:
                if not await self._wait_for_exit(target, _EXIT_REPORT_TIMEOUT_S):
                    raise
        return await self._start(target, request, cleanup, is_running=False)

    async def _wait_for_exit(self, target: Container, timeout_s: float) -> bool:
        """Return whether the target's run has ended, or ends within the timeout."""
        task = self.live.tasks.get(target.id)
        if task is None or not target.state.pid or task.pid != target.state.pid:
            return True
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await task.wait()
            return True
        return False

    async def _start(
        self, target: Container, request: ExecCreate, cleanup: AsyncExitStack, *, is_running: bool
    ) -> DebugProcess:
        """Start the temporary container and the exec; push their removal on `cleanup`.

        The tools are appended to the command's PATH. For a stopped target, its writable layer is
        copied first. Raises SystemFailed if the copy or the tools cannot be written, and
        NoSuchContainer if the target is removed meanwhile.
        """
        toolbox = await self.workers.run(load_toolbox)
        name = _NAME_PREFIX + shorten_id(random_id())
        tools_dir = f"/.{name}"
        plan = self._plan_sidecar if is_running else self._plan_copy
        user = request.User or target.config.User
        planned = await plan(target, _make_request(target, user, tools_dir), name)
        temporary_id = planned.container.id
        cleanup.push_async_callback(self._remove, temporary_id)
        await self.creator.create_all([planned])

        def fill_layer() -> None:
            layer = self.snapshots.get_upper_dir(temporary_id)
            if not is_running:
                TreeCopy(self.snapshots.get_upper_dir(target.id), layer, lambda _: None).run()
            toolbox.install(layer / f".{name}")

        try:
            await self.workers.run(fill_layer)
        except OSError as error:
            raise SystemFailed(error) from error
        self.registry.get(target.id)  # raises if removed: the copy may be incomplete
        await self.starter.start(temporary_id)
        if is_running:
            tools_dir = (
                f"/proc/{_read_namespace_pid(self.registry.get(temporary_id))}/root{tools_dir}"
            )
        is_supervised = is_running and toolbox.reaper is not None
        command = supervision.wrap_command(request.Cmd, tools_dir, is_supervised=is_supervised)
        container_id = target.id if is_running else temporary_id
        exec_id = await self.execs.create(container_id, replace(request, Cmd=command))
        cleanup.push_async_callback(self._kill, exec_id, is_supervised=is_supervised)
        session = await self.execs.start(exec_id, ExecStart())
        assert session is not None  # it isn't detached
        cleanup.push_async_callback(session.aclose)
        notices = list(planned.warnings)
        if is_running and not is_supervised:
            notices.append(supervision.NO_REAPER_NOTICE)
        return DebugProcess(exec_id, session, notices)

    async def _plan_sidecar(
        self, target: Container, request: CreateRequest, name: str
    ) -> PlannedContainer:
        """Plan a container in the target's PID namespace, with its user and no capabilities.

        The root file system is read-only. Raises InvalidArgument (unknown user) and NotRunning.
        """
        user = await self.workers.run(lookup_user, target, request.User)
        host = replace(
            request.HostConfig,
            PidMode=f"container:{target.id}",
            CapDrop=["ALL"],
            ReadonlyRootfs=True,
        )
        request = replace(request, User=f"{user.uid}:{user.gid}", HostConfig=host)
        return await self.creator.plan(request, name=name)

    async def _plan_copy(
        self, target: Container, request: CreateRequest, name: str
    ) -> PlannedContainer:
        """Plan a copy of a stopped target, with its image layers and read-only mounts.

        The plan's warnings say that this is a copy, and which mounts are left out. The copy has the
        target's environment, working directory, groups, tmpfs mounts and dropped capabilities.
        """
        host = replace(
            request.HostConfig,
            CapDrop=target.host.CapDrop,
            GroupAdd=target.host.GroupAdd,
            Tmpfs=target.host.Tmpfs,
        )
        config = target.config
        request = replace(request, Env=config.Env, WorkingDir=config.WorkingDir, HostConfig=host)
        planned = await self.creator.plan(request, name=name)
        mounts, omissions = await self.workers.run(_plan_read_only_mounts, target)
        notice = (
            f"{target.name} is not running. This is a temporary copy, "
            "with read-only volumes and no network."
        )
        container = replace(planned.container, chain_id=target.chain_id)
        return PlannedContainer(container, mounts, [notice, *omissions])

    async def _kill(self, exec_id: ExecId, *, is_supervised: bool) -> None:
        """Kill a command that is still running, together with its descendants."""
        with suppress(NotFound):
            process = await self.execs.inspect(exec_id)
            if not (process.Running and process.Pid):
                return
            # Repeated, because the supervisor may not have started the command yet.
            for _ in range(_KILL_ATTEMPTS if is_supervised else 0):
                await self.workers.run(supervision.kill_supervised_command, process.Pid)
                with suppress(TimeoutError):
                    async with asyncio.timeout(_KILL_INTERVAL_S):
                        await self.execs.wait(exec_id)
                    return
            await self.workers.run(supervision.kill_tree, process.Pid)

    async def _remove(self, identifier: ContainerId) -> None:
        """Force-remove a temporary container, unless it is gone or already being removed."""
        with suppress(NotFound, RemovalInProgress):  # it removes itself when it exits
            await self.remover.remove(identifier, force=True)


def _make_request(target: Container, user: str, tools_dir: str) -> CreateRequest:
    """Return the settings that a sidecar and a copy have in common.

    The container sleeps, is removed on exit, and has no network or log. It has the target's
    runtime, security options and user namespace mode.
    """
    host = HostSettings(
        AutoRemove=True,
        Init=False,
        NetworkMode="none",
        LogConfig=LogSettings(Type="none"),
        Runtime=target.host.Runtime,
        SecurityOpt=target.host.SecurityOpt,
        UsernsMode=target.host.UsernsMode,
    )
    command = [f"{tools_dir}/sleep", str(_FOREVER_S)]
    return CreateRequest(Cmd=command, User=user, StopSignal="SIGKILL", HostConfig=host)


def _plan_read_only_mounts(target: Container) -> tuple[list[MountPlan], list[str]]:
    """Return the mounts for a copy, and a notice for each mount that is left out.

    Blocks. All but tmpfs mounts become read-only. Bind mounts of missing or special files are left
    out.
    """
    plans = []
    omissions = []
    for mount in target.mounts:
        source = Path(mount.source)
        # Sockets and devices remain writable in a read-only mount.
        if mount.type == "bind" and not (source.is_dir() or source.is_file()):
            reason = "is a socket or another special file" if source.exists() else "does not exist"
            omissions.append(f"{mount.destination} is not mounted, because {source} {reason}.")
            continue
        read_only = replace(
            mount,
            rw=mount.rw and mount.type == "tmpfs",
            recursive_read_only=True,
            mode="",
            propagation="",
            copy_up=False,
            create_source=False,
            # Removing the copy must never remove the target's anonymous volumes.
            is_anonymous=False,
        )
        plans.append(MountPlan(read_only))
    return plans, omissions


def _read_namespace_pid(container: Container) -> str:
    """Return the PID of a container's process in its own PID namespace. Raises NotRunning."""
    try:
        status = Path(f"/proc/{container.state.pid}/status").read_text()
    except (FileNotFoundError, ProcessLookupError) as error:
        raise NotRunning(container.id) from error
    pids: str = re.findall(r"^NSpid:(.*)", status, re.MULTILINE)[0]
    return pids.rsplit(maxsplit=1)[-1]
