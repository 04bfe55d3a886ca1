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

import os
import re
import signal
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from sampan.engine.containers.create.create import Creator, PlannedContainer
from sampan.engine.containers.create.mounts import MountPlan
from sampan.engine.containers.create.resolve import NO_IMAGE
from sampan.engine.containers.debug.toolbox import load_toolbox
from sampan.engine.containers.io.exec_process import lookup_user
from sampan.engine.containers.io.execs import Execs
from sampan.engine.containers.io.session import ProcessSession
from sampan.engine.containers.live import NotRunning
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.containers.run.remove import RemovalInProgress, Remover
from sampan.engine.containers.run.start import ContainerStarter
from sampan.errors import NotFound, SystemFailed
from sampan.lib.ids import ContainerId, ExecId, random_id, shorten_id
from sampan.store.snapshots import Snapshotter
from sampan.store.trees.tree_copy import TreeCopy
from sampan.wire.containers import CreateRequest, HostSettings, LogSettings
from sampan.wire.execs import ExecCreate, ExecStart

_NAME_PREFIX = "sampan-debug-"
_FOREVER_S = 2**31 - 1
_LAUNCHER_SCRIPT = 'export PATH="${PATH:+$PATH:}$1"; shift; exec "$@"'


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
        target = await self.live.starts.get_after_start(self.registry, name_or_id)
        cleanup = AsyncExitStack()
        try:
            yield await self._start(target, request, cleanup)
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

    async def _start(
        self, target: Container, request: ExecCreate, cleanup: AsyncExitStack
    ) -> DebugProcess:
        """Start the temporary container and the exec; push their removal on `cleanup`.

        The tools are appended to the command's PATH. For a stopped target, its writable layer is
        copied first. Raises SystemFailed if the copy or the tools cannot be written, and
        NoSuchContainer if the target is removed meanwhile.
        """
        toolbox = await self.workers.run(load_toolbox)
        name = _NAME_PREFIX + shorten_id(random_id())
        tools_dir = f"/.{name}"
        is_running = bool(target.state.pid)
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
        shell = f"{tools_dir}/sh"
        command = [shell, "-c", _LAUNCHER_SCRIPT, "debug", tools_dir, *(request.Cmd or [shell])]
        container_id = target.id if is_running else temporary_id
        exec_id = await self.execs.create(container_id, replace(request, Cmd=command))
        cleanup.push_async_callback(self._kill, exec_id)
        session = await self.execs.start(exec_id, ExecStart())
        assert session is not None  # it isn't detached
        cleanup.push_async_callback(session.aclose)
        return DebugProcess(exec_id, session, list(planned.warnings))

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

    async def _kill(self, exec_id: ExecId) -> None:
        """Kill a command that is still running, together with its descendants."""
        with suppress(NotFound):
            process = await self.execs.inspect(exec_id)
            if process.Running and process.Pid:
                await self.workers.run(_kill_tree, process.Pid)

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


def _kill_tree(root_pid: int) -> None:
    """Send SIGKILL to a process and its descendants, skipping those that have exited.

    Walks /proc, because only an exec with a terminal leads a process group.
    """
    pending = [root_pid]
    while pending:
        pid = pending.pop()
        with suppress(FileNotFoundError, ProcessLookupError):  # a thread has just exited
            for children in Path(f"/proc/{pid}/task").glob("*/children"):
                pending += map(int, children.read_text().split())
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


def _read_namespace_pid(container: Container) -> str:
    """Return the PID of a container's process in its own PID namespace. Raises NotRunning."""
    try:
        status = Path(f"/proc/{container.state.pid}/status").read_text()
    except (FileNotFoundError, ProcessLookupError) as error:
        raise NotRunning(container.id) from error
    pids: str = re.findall(r"^NSpid:(.*)", status, re.MULTILINE)[0]
    return pids.rsplit(maxsplit=1)[-1]
