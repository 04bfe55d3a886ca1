"""RUN steps: the OCI runtime's `run`, as a child of the daemon, with one bundle per step.

    <exec root>/build/steps/<id>/   config.json, hosts, hostname, resolv.conf, runtime.log
    <exec root>/build/<runtime>/    the runtime's state

Steps have no monitor process: a build does not outlive the daemon, and `run` saves a round trip.
The runtime logs to runtime.log, separately from the step's output. A nonzero exit code with a
nonempty log means that the process failed to start. `remove_leftovers` kills steps left by a daemon
crash.
"""

import asyncio
import os
import shutil
from asyncio.subprocess import PIPE, Process
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext, suppress
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
from msgspec import Struct

from sampan.builder.egress import get_allowlist_text
from sampan.builder.executor import (
    ExecStep,
    InteractiveContainer,
    OnOutput,
    OnWarning,
    StepMount,
    StepOverrides,
    StepSession,
)
from sampan.builder.parallelism import StepSlots
from sampan.engine.builds.insecure_devices import list_insecure_devices
from sampan.engine.builds.monitored_containers import BuildTasks, MonitoredContainer
from sampan.engine.builds.network import (
    BuildNetwork,
    GetContainerPid,
    StepNetwork,
    check_restrictable,
)
from sampan.engine.builds.step_output import OutputPump
from sampan.engine.builds.userns_mounts import StepUsernsMounts, unmount_and_remove
from sampan.engine.containers.create.validate import parse_extra_host
from sampan.engine.containers.spec.mount_destinations import resolve_destinations
from sampan.engine.containers.spec.mounts import add_locked_options
from sampan.engine.containers.spec.seccomp_resolver import SeccompResolver
from sampan.lib.concurrency.cleanup import run_shielded
from sampan.lib.concurrency.workers import Workers
from sampan.lib.ids import shorten_id
from sampan.linux.cgroup_mounts import HierarchyMounts
from sampan.linux.cgroups import CgroupLayout
from sampan.linux.nulldevice import open_null
from sampan.linux.userns import UserNamespace
from sampan.network.service import NodeNetworking
from sampan.runtime.launch_errors import make_launch_error
from sampan.runtime.runtimes import RuntimeProgram, Runtimes
from sampan.runtime.spec import apparmor, limits, seccomp
from sampan.runtime.spec.host_limits import HostLimits
from sampan.runtime.spec.spec_builder import (
    SpecInput,
    SpecMount,
    SpecNamespaces,
    build_process,
    build_spec,
    list_capabilities,
)
from sampan.runtime.spec.users import resolve_user
from sampan.runtime.tasks import TaskService
from sampan.wire.containers import HostSettings

_BIND_OPTIONS = ("rbind", "rprivate")
_RESTRICTED_OPTIONS = ("nosuid", "nodev", "noexec")
_RUNTIME_ENV = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}


class BuildExecutor:
    """Runs build steps with the OCI runtime (executor.StepExecutor).

    `root` is <exec root>/build. `get_cgroup_path` returns a step's cgroup from its id and requested
    parent.
    """

    def __init__(
        self,
        *,
        networks: NodeNetworking,
        find_process: GetContainerPid,
        runtimes: Runtimes,
        host_limits: HostLimits,
        layout: CgroupLayout,
        programs: seccomp.SeccompPrograms,
        workers: Workers,
        root: Path,
        get_cgroup_path: Callable[[str, str], str],
        private_cgroupns: bool,
        userns: UserNamespace | None = None,
        tasks: TaskService,
        slots: StepSlots,
    ) -> None:
        self.slots = slots
        self._networks = networks
        self._get_pid = find_process
        self._host_limits = host_limits
        self._layout = layout
        self._seccomp = SeccompResolver(host_limits=host_limits, programs=programs)
        self._workers = workers
        self._steps_dir = root / "steps"
        self._userns = userns
        self._userns_mount_root = root / "shown"
        self._userns_mounts = StepUsernsMounts(self._userns_mount_root, userns) if userns else None
        self._get_cgroup_path = get_cgroup_path
        self._private_cgroupns = private_cgroupns
        self._hierarchies = HierarchyMounts()
        runtime = runtimes.get("")
        self._runtime_path = runtime.path
        self._tasks = BuildTasks(tasks=tasks, runtime=runtime, workers=workers, root=root / "tasks")
        self._make_runtime = partial(RuntimeProgram, runtime.path, runtime.args, root, workers)
        self._runtime = self._make_runtime()

    def session(self, host: HostSettings) -> AbstractAsyncContextManager[StepSession]:
        """Open the network and limits that a build's steps share. Raises InvalidArgument."""
        limits.check_host_settings(host, self._host_limits)
        for entry in host.ExtraHosts or ():
            parse_extra_host(entry)
        return self._open_session(limits.fill_defaults(host))

    async def remove_leftovers(self) -> None:
        """Kill the steps left by a daemon crash and remove their files. Call at startup."""
        await self._tasks.stop_leftovers()
        for bundle in list(self._steps_dir.iterdir()) if self._steps_dir.exists() else ():
            await self._runtime.delete(bundle.name)
            await self._workers.run(shutil.rmtree, bundle)
        for directory in (
            list(self._userns_mount_root.iterdir()) if self._userns_mount_root.exists() else ()
        ):
            await self._workers.run(unmount_and_remove, directory)

    @asynccontextmanager
    async def _open_session(self, host: HostSettings) -> AsyncIterator["_Session"]:
        """Yield a session whose network is created on first use, and removed on exit."""
        make_netns = self._userns.create_netns if self._userns else None
        network = BuildNetwork(self._networks, host, self._get_pid, make_netns)
        try:
            yield _Session(self, host, network)
        finally:
            await network.close()

    async def run_restricted(
        self, step: ExecStep, host: HostSettings, output: OnOutput, warn: OnWarning | None
    ) -> int:
        """Run a step in a sandbox of its own, so that its output can name what was blocked."""
        async with self._open_session(_merge_step_settings(host, step.overrides)) as session:
            code = await self.run(step, host, session.network, output)
        if report := session.network.describe_egress():
            await output(report.encode(), False)
            if warn and code == 0:  # a terminal display erases the output of a successful step
                warn(f"[Warning] {report.rstrip()}")
        return code

    async def run(
        self, step: ExecStep, host: HostSettings, network: BuildNetwork, output: OnOutput
    ) -> int:
        """Run a step in a temporary container, and return its exit code.

        Joins the build's network, and sends the output to `output`. Raises a launch error if the
        process cannot start. Cancellation kills the container.
        """
        host = _merge_step_settings(host, step.overrides)
        step_network = await network.join(step.network)
        async with self._reserve_bundle(step) as (bundle, mapped_step):
            await self._workers.run(
                self._write_bundle, bundle, mapped_step, host, network, step_network
            )
            cgroup = self._get_cgroup_path(step.id, host.CgroupParent)
            try:
                return await self._run(
                    self._make_runtime(cgroup=cgroup), bundle, mapped_step, output
                )
            except BaseException:
                await run_shielded(
                    lambda: self._clean_up_container(step.id, cgroup), what="build step"
                )
                raise

    @asynccontextmanager
    async def hold(
        self, step: ExecStep, host: HostSettings, network: BuildNetwork
    ) -> AsyncIterator[InteractiveContainer]:
        """Yield a container for several processes; kill them and remove its bundle on exit."""
        step_network = await network.join(step.network)

        def write_bundle(first_step: ExecStep) -> Path:
            shutil.rmtree(bundle, ignore_errors=True)  # left by a process that failed to start
            self._write_bundle(
                bundle,
                first_step,
                _merge_step_settings(host, first_step.overrides),
                network,
                step_network,
            )
            return bundle

        def describe_process(exec_step: ExecStep) -> dict[str, Any]:
            settings = _merge_step_settings(host, exec_step.overrides)
            return build_process(self._make_spec_input(exec_step, settings, step_network, ()))

        async with self._reserve_bundle(step) as (bundle, mapped_step):
            cgroup = self._get_cgroup_path(step.id, host.CgroupParent)
            container = MonitoredContainer(
                self._tasks, write_bundle, describe_process, mapped_step, cgroup
            )
            try:
                yield container
            finally:
                await run_shielded(container.close, what="a client's container")

    @asynccontextmanager
    async def _reserve_bundle(self, step: ExecStep) -> AsyncIterator[tuple[Path, ExecStep]]:
        """Yield the bundle's future path, and the step with the paths that its container sees.

        With a user namespace, creates the step's mounts. Removes them and the bundle on exit.
        """
        bundle = self._steps_dir / step.id
        try:
            if self._userns_mounts is not None:
                step = await self._workers.run(self._userns_mounts.mount, step)
            yield bundle, step
        finally:
            await run_shielded(
                lambda: self._workers.run(self._remove_bundle, bundle), what="step bundle"
            )

    def _remove_bundle(self, bundle: Path) -> None:
        """Delete a step's bundle, and remove the mounts made for its user namespace."""
        shutil.rmtree(bundle, ignore_errors=True)
        if self._userns_mounts is not None:
            self._userns_mounts.unmount(bundle.name)

    # --- the bundle -------------------------------------------------------------------------

    def _write_bundle(
        self,
        bundle: Path,
        step: ExecStep,
        host: HostSettings,
        network: BuildNetwork,
        step_network: StepNetwork,
    ) -> None:
        """Write config.json and the files for /etc into a new bundle directory.

        Blocks. First mounts any missing cgroup hierarchies.
        """
        self._hierarchies.mount_missing()
        bundle.mkdir(parents=True, mode=0o711)
        mounts = []
        for name, text in network.render_etc_files(
            step_network, _choose_hostname(step), host
        ).items():
            path = bundle / name
            path.write_text(text)
            path.chmod(0o644)
            if self._userns:
                os.chown(path, *self._userns.ids.root)
            mounts.append(SpecMount("bind", str(path), f"/etc/{name}", _BIND_OPTIONS))
        mounts += [_convert_mount(mount) for mount in step.mounts]
        if self._userns or self._host_limits.privileges.ids:
            mounts = [*add_locked_options(mounts)]
        spec = build_spec(self._make_spec_input(step, host, step_network, tuple(mounts)))
        resolve_destinations(spec)
        config = bundle / "config.json"
        config.write_bytes(msgspec.json.encode(spec))
        config.chmod(0o600)  # its environment may hold secrets

    def _make_spec_input(
        self,
        step: ExecStep,
        host: HostSettings,
        step_network: StepNetwork,
        mounts: tuple[SpecMount, ...],
    ) -> SpecInput:
        """Return the input for a step's OCI spec, with the default seccomp and AppArmor profiles.

        Blocks. Resolves the user in the step's rootfs, and gives HOME and HOSTNAME defaults. A
        privileged step gets BuildKit's devices, except in a user namespace.
        """
        if get_allowlist_text(host):
            check_restrictable(host, step.network, self._runtime_path)
        user = resolve_user(step.rootfs, step.user)
        hostname = _choose_hostname(step)
        env = {"HOME": user.home, "HOSTNAME": hostname, **step.env}
        # Steps can't set custom profiles.
        seccomp_settings = HostSettings(Privileged=host.Privileged)
        profile, annotations = self._seccomp.resolve_profile(
            seccomp_settings, list_capabilities(host, self._host_limits)
        )
        return SpecInput(
            host=host,
            args=step.argv,
            env=tuple(f"{name}={value}" for name, value in env.items()),
            rootfs=str(step.rootfs),
            host_limits=self._host_limits,
            cgroup_path=self._get_cgroup_path(step.id, host.CgroupParent),
            cwd=step.cwd,
            uid=user.uid,
            gid=user.gid,
            additional_gids=user.additional_gids,
            hostname=hostname,
            mounts=mounts,
            terminal=step.terminal,
            namespaces=SpecNamespaces(
                network=step_network.namespace,
                cgroup="" if self._private_cgroupns else "host",
                user=self._userns.path if self._userns else "host",
            ),
            ids=self._userns.ids if self._userns else None,
            apparmor=apparmor.prepare_profile(
                None, privileged=host.Privileged, supported=self._host_limits.apparmor
            ),
            seccomp=profile,
            annotations=annotations,
            # Device nodes cannot be created in a user namespace.
            devices=list_insecure_devices() if host.Privileged and not self._userns else (),
        )

    # --- the process ------------------------------------------------------------------------

    async def _run(
        self, runtime: RuntimeProgram, bundle: Path, step: ExecStep, output: OnOutput
    ) -> int:
        """Run a step's bundle with the OCI runtime, forward its output, and return the exit code.

        A signal gives 128 plus its number. Raises a launch error if the runtime logged a failure.
        Cancellation kills the container.
        """
        log_path = bundle / "runtime.log"
        null_fd = open_null()
        try:
            process = await asyncio.create_subprocess_exec(
                *runtime.argv,
                "--log",
                str(log_path),
                "run",
                "--bundle",
                str(bundle),
                step.id,
                stdin=null_fd if step.stdio_handler is None else PIPE,
                stdout=PIPE,
                stderr=PIPE,
                env=_RUNTIME_ENV,
            )
        finally:
            os.close(null_fd)
        pump = OutputPump(process, output, step.stdio_handler)
        try:
            code = await pump.run()
        except BaseException:
            await run_shielded(lambda: self._kill(process, step.id), what="cancelled build step")
            raise
        runtime_log = log_path.read_text(errors="replace") if code and log_path.exists() else ""
        if runtime_log.strip():
            raise make_launch_error(runtime_log, runtime=self._runtime.name, command=step.argv[0])
        await pump.flush()
        return code if code >= 0 else 128 - code

    async def _kill(self, process: Process, identifier: str) -> None:
        """Kill the container, then the runtime: the container would outlive the runtime."""
        await self._runtime.delete(identifier)
        with suppress(ProcessLookupError):
            process.kill()

    async def _clean_up_container(self, identifier: str, cgroup: str) -> None:
        """Clean up a container that a killed runtime had started but not yet registered."""
        await self._runtime.delete(identifier)
        await self._workers.run(self._layout.kill_and_remove, cgroup)


def _merge_step_settings(host: HostSettings, overrides: StepOverrides | None) -> HostSettings:
    """Merge a step's settings into the build's, whose limits take precedence.

    Raises InvalidArgument for an invalid extra host.
    """
    if overrides is None:
        return host
    for entry in overrides.extra_hosts:
        parse_extra_host(entry)
    return msgspec.structs.replace(
        host,
        ExtraHosts=[*(host.ExtraHosts or ()), *overrides.extra_hosts],
        Ulimits=[*overrides.ulimits, *(host.Ulimits or ())],
        CgroupParent=host.CgroupParent or overrides.cgroup_parent,
        ReadonlyRootfs=overrides.readonly_root,
        Privileged=overrides.privileged,
    )


def _choose_hostname(step: ExecStep) -> str:
    """Return the step's hostname, or else its short id."""
    return step.hostname or shorten_id(step.id)


def _convert_mount(mount: StepMount) -> SpecMount:
    """Convert a step's mount to an OCI bind mount, or without a source to a tmpfs.

    A `restricted` mount gets nosuid, nodev and noexec; a tmpfs always has the first two.
    """
    options = [
        *(("ro",) if mount.readonly else ()),
        *(_RESTRICTED_OPTIONS if mount.restricted else ()),
    ]
    if mount.source is None:
        size = (f"size={mount.size_bytes}",) if mount.size_bytes else ()
        return SpecMount("tmpfs", "tmpfs", mount.target, ("nosuid", "nodev", *size, *options))
    return SpecMount("bind", str(mount.source), mount.target, (*_BIND_OPTIONS, *options))


class _Session(Struct, frozen=True):
    """Runs one build's steps with its shared network and limits (executor.StepSession)."""

    executor: BuildExecutor
    host: HostSettings
    network: BuildNetwork

    async def run(self, step: ExecStep, output: OnOutput, warn: OnWarning | None = None) -> int:
        """Run a build step once a slot is free, and return its exit code.

        A frontend, which has `stdio_handler`, takes no slot.
        """
        # A frontend waits for the steps that it starts, so holding a slot could deadlock.
        async with self.executor.slots.acquire() if step.stdio_handler is None else nullcontext():
            if get_allowlist_text(self.host):
                return await self.executor.run_restricted(step, self.host, output, warn)
            return await self.executor.run(step, self.host, self.network, output)

    def hold(self, step: ExecStep) -> AbstractAsyncContextManager[InteractiveContainer]:
        """Open a container with the step's settings, in which several processes can run."""
        return self.executor.hold(step, self.host, self.network)
