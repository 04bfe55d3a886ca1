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

from sampan.builder.executor import (
    ExecStep,
    InteractiveContainer,
    OnOutput,
    StepMount,
    StepOverrides,
    StepSession,
)
from sampan.builder.parallelism import StepSlots
from sampan.engine.builds.insecure_devices import list_insecure_devices
from sampan.engine.builds.monitored_containers import HeldTasks, MonitoredContainer
from sampan.engine.builds.network import BuildNetwork, FindProcess, StepNetwork
from sampan.engine.builds.step_output import OutputPump
from sampan.engine.builds.userns_mounts import ShownFiles, hide_below
from sampan.engine.containers.create.validate import check_extra_host
from sampan.engine.containers.spec.mount_destinations import resolve_destinations
from sampan.engine.containers.spec.mounts import with_locked_options
from sampan.engine.containers.spec.seccomp_choice import SeccompChoice
from sampan.lib.concurrency.cleanup import run_shielded
from sampan.lib.concurrency.workers import Workers
from sampan.lib.ids import short
from sampan.linux.cgroup_mounts import HierarchyMounts
from sampan.linux.cgroups import CgroupLayout
from sampan.linux.nulldevice import open_null
from sampan.linux.userns import UserNamespace
from sampan.network.service import NodeNetworking
from sampan.runtime.launch_errors import make_launch_error
from sampan.runtime.runtimes import RuntimeProgram, Runtimes
from sampan.runtime.spec import apparmor, limits, seccomp
from sampan.runtime.spec.facts import HostLimits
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

_BIND = ("rbind", "rprivate")
_GUARDED = ("nosuid", "nodev", "noexec")
_ENVIRONMENT = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}


class BuildExecutor:
    """Runs build steps with the OCI runtime (executor.StepExecutor).

    `root` is <exec root>/build. `get_cgroup_path` returns a step's cgroup from its id and requested
    parent.
    """

    def __init__(
        self,
        *,
        networks: NodeNetworking,
        find_process: FindProcess,
        runtimes: Runtimes,
        facts: HostLimits,
        layout: CgroupLayout,
        programs: seccomp.SeccompPrograms,
        workers: Workers,
        root: Path,
        place: Callable[[str, str], str],
        private_cgroupns: bool,
        userns: UserNamespace | None = None,
        tasks: TaskService,
        slots: StepSlots,
    ) -> None:
        self.slots = slots
        self._networks = networks
        self._find_process = find_process
        self._facts = facts
        self._layout = layout
        self._seccomp = SeccompChoice(facts=facts, programs=programs)
        self._workers = workers
        self._steps = root / "steps"
        self._userns = userns
        self._shown_root = root / "shown"
        self._shown = ShownFiles(self._shown_root, userns) if userns else None
        self._place = place
        self._private_cgroupns = private_cgroupns
        self._hierarchies = HierarchyMounts()
        runtime = runtimes.get("")
        self._held = HeldTasks(tasks=tasks, runtime=runtime, workers=workers, root=root / "tasks")
        self._program = partial(RuntimeProgram, runtime.path, runtime.args, root, workers)
        self._runtime = self._program()

    def session(self, host: HostSettings) -> AbstractAsyncContextManager[StepSession]:
        """Open the network and limits that a build's steps share. Raises InvalidArgument."""
        limits.check(host, self._facts)
        for entry in host.ExtraHosts or ():
            check_extra_host(entry)
        return self._open_session(limits.fill_defaults(host))

    async def clean(self) -> None:
        """Kill the steps left by a daemon crash and remove their files. Call at startup."""
        await self._held.end_left()
        for bundle in list(self._steps.iterdir()) if self._steps.exists() else ():
            await self._runtime.delete(bundle.name)
            await self._workers.run(shutil.rmtree, bundle)
        for folder in list(self._shown_root.iterdir()) if self._shown_root.exists() else ():
            await self._workers.run(hide_below, folder)

    @asynccontextmanager
    async def _open_session(self, host: HostSettings) -> AsyncIterator[StepSession]:
        make = self._userns.make_netns if self._userns else None
        network = BuildNetwork(self._networks, host, self._find_process, make)
        try:
            yield _Session(self, host, network)
        finally:
            await network.close()

    async def run(
        self, step: ExecStep, host: HostSettings, network: BuildNetwork, output: OnOutput
    ) -> int:
        """Run a step in a temporary container, and return its exit code.

        Raises a launch error if the process cannot start. Cancellation kills the container.
        """
        host = _add_own(host, step.own)
        joined = await network.join(step.network)
        async with self._reserve_bundle(step) as (bundle, shown):
            await self._workers.run(self._write_bundle, bundle, shown, host, network, joined)
            group = self._place(step.id, host.CgroupParent)
            try:
                return await self._run(self._program(group=group), bundle, shown, output)
            except BaseException:
                await run_shielded(lambda: self._end_rest(step.id, group), what="build step")
                raise

    @asynccontextmanager
    async def hold(
        self, step: ExecStep, host: HostSettings, network: BuildNetwork
    ) -> AsyncIterator[InteractiveContainer]:
        """Yield a container for several processes; kill them and remove its bundle on exit."""
        joined = await network.join(step.network)

        def write(first: ExecStep) -> Path:
            shutil.rmtree(bundle, ignore_errors=True)  # left by a process that failed to start
            self._write_bundle(bundle, first, _add_own(host, first.own), network, joined)
            return bundle

        def describe(other: ExecStep) -> dict[str, Any]:
            own = _add_own(host, other.own)
            return build_process(self._make_spec_input(other, own, joined, ()))

        async with self._reserve_bundle(step) as (bundle, shown):
            cgroup = self._place(step.id, host.CgroupParent)
            container = MonitoredContainer(self._held, write, describe, shown, cgroup)
            try:
                yield container
            finally:
                await run_shielded(container.close, what="a client's container")

    @asynccontextmanager
    async def _reserve_bundle(self, step: ExecStep) -> AsyncIterator[tuple[Path, ExecStep]]:
        """Yield the bundle's future path, and the step with the paths that its container sees."""
        bundle = self._steps / step.id
        try:
            if self._shown is not None:
                step = await self._workers.run(self._shown.show, step)
            yield bundle, step
        finally:
            await run_shielded(
                lambda: self._workers.run(self._put_away, bundle), what="step bundle"
            )

    def _put_away(self, bundle: Path) -> None:
        """Delete a step's bundle, and remove the mounts made for its user namespace."""
        shutil.rmtree(bundle, ignore_errors=True)
        if self._shown is not None:
            self._shown.hide(bundle.name)

    # --- the bundle -------------------------------------------------------------------------

    def _write_bundle(
        self,
        bundle: Path,
        step: ExecStep,
        host: HostSettings,
        network: BuildNetwork,
        joined: StepNetwork,
    ) -> None:
        """Write config.json and the files for /etc into a new bundle directory. Blocks."""
        self._hierarchies.complete()
        bundle.mkdir(parents=True, mode=0o711)
        mounts = []
        for name, text in network.etc_files(joined, _choose_hostname(step), host).items():
            path = bundle / name
            path.write_text(text)
            path.chmod(0o644)
            if self._userns:
                os.chown(path, *self._userns.ids.root)
            mounts.append(SpecMount("bind", str(path), f"/etc/{name}", _BIND))
        mounts += [_convert_mount(mount) for mount in step.mounts]
        if self._userns or self._facts.privileges.ids:
            mounts = [*with_locked_options(mounts)]
        spec = build_spec(self._make_spec_input(step, host, joined, tuple(mounts)))
        resolve_destinations(spec)
        config = bundle / "config.json"
        config.write_bytes(msgspec.json.encode(spec))
        config.chmod(0o600)  # its environment may hold secrets

    def _make_spec_input(
        self, step: ExecStep, host: HostSettings, joined: StepNetwork, mounts: tuple[SpecMount, ...]
    ) -> SpecInput:
        user = resolve_user(step.rootfs, step.user)
        hostname = _choose_hostname(step)
        env = {"HOME": user.home, "HOSTNAME": hostname, **step.env}
        plain = HostSettings(Privileged=host.Privileged)  # steps can't set custom profiles
        profile, annotations = self._seccomp.of(plain, list_capabilities(host, self._facts))
        return SpecInput(
            host=host,
            args=step.argv,
            env=tuple(f"{name}={value}" for name, value in env.items()),
            rootfs=str(step.rootfs),
            facts=self._facts,
            cgroup_path=self._place(step.id, host.CgroupParent),
            cwd=step.cwd,
            uid=user.uid,
            gid=user.gid,
            additional_gids=user.additional_gids,
            hostname=hostname,
            mounts=mounts,
            terminal=step.terminal,
            namespaces=SpecNamespaces(
                network=joined.namespace,
                cgroup="" if self._private_cgroupns else "host",
                user=self._userns.path if self._userns else "host",
            ),
            ids=self._userns.ids if self._userns else None,
            apparmor=apparmor.apply(
                None, privileged=host.Privileged, supported=self._facts.apparmor
            ),
            seccomp=profile,
            annotations=annotations,
            # Device nodes cannot be created in a user namespace.
            devices=list_insecure_devices() if host.Privileged and not self._userns else (),
        )

    # --- the process ------------------------------------------------------------------------

    async def _run(
        self, program: RuntimeProgram, bundle: Path, step: ExecStep, output: OnOutput
    ) -> int:
        """Run a step's bundle with the OCI runtime, forward its output, and return the exit code.

        A signal gives 128 plus its number. Raises a launch error if the runtime logged a failure.
        Cancellation kills the container.
        """
        log = bundle / "runtime.log"
        null = open_null()
        try:
            process = await asyncio.create_subprocess_exec(
                *program.argv,
                "--log",
                str(log),
                "run",
                "--bundle",
                str(bundle),
                step.id,
                stdin=null if step.talk is None else PIPE,
                stdout=PIPE,
                stderr=PIPE,
                env=_ENVIRONMENT,
            )
        finally:
            os.close(null)
        following = OutputPump(process, output, step.talk)
        try:
            code = await following.end()
        except BaseException:
            await run_shielded(lambda: self._kill(process, step.id), what="cancelled build step")
            raise
        said = log.read_text(errors="replace") if code and log.exists() else ""
        if said.strip():
            raise make_launch_error(said, runtime=self._runtime.name, command=step.argv[0])
        await following.release()
        return code if code >= 0 else 128 - code

    async def _kill(self, process: Process, identifier: str) -> None:
        """Kill the container, then the runtime: the container would outlive the runtime."""
        await self._runtime.delete(identifier)
        with suppress(ProcessLookupError):
            process.kill()

    async def _end_rest(self, identifier: str, group: str) -> None:
        """Clean up a container that a killed runtime had started but not yet registered."""
        await self._runtime.delete(identifier)
        await self._workers.run(self._layout.clear, group)


def _add_own(host: HostSettings, own: StepOverrides | None) -> HostSettings:
    """Merge a step's settings into the build's, whose limits take precedence.

    Raises InvalidArgument for an invalid extra host.
    """
    if own is None:
        return host
    for entry in own.extra_hosts:
        check_extra_host(entry)
    return msgspec.structs.replace(
        host,
        ExtraHosts=[*(host.ExtraHosts or ()), *own.extra_hosts],
        Ulimits=[*own.ulimits, *(host.Ulimits or ())],
        CgroupParent=host.CgroupParent or own.cgroup_parent,
        ReadonlyRootfs=own.readonly_root,
        Privileged=own.privileged,
    )


def _choose_hostname(step: ExecStep) -> str:
    return step.hostname or short(step.id)


def _convert_mount(mount: StepMount) -> SpecMount:
    options = [*(("ro",) if mount.readonly else ()), *(_GUARDED if mount.guarded else ())]
    if mount.source is None:
        size = (f"size={mount.size_bytes}",) if mount.size_bytes else ()
        return SpecMount("tmpfs", "tmpfs", mount.target, ("nosuid", "nodev", *size, *options))
    return SpecMount("bind", str(mount.source), mount.target, (*_BIND, *options))


class _Session(Struct, frozen=True):
    """Runs one build's steps with its shared network and limits (executor.StepSession)."""

    executor: BuildExecutor
    host: HostSettings
    network: BuildNetwork

    async def run(self, step: ExecStep, output: OnOutput) -> int:
        """Run a build step once a slot is free, and return its exit code."""
        # A frontend waits for the steps that it starts, so holding a slot could deadlock.
        async with self.executor.slots.acquire() if step.talk is None else nullcontext():
            return await self.executor.run(step, self.host, self.network, output)

    def hold(self, step: ExecStep) -> AbstractAsyncContextManager[InteractiveContainer]:
        """Open a container with the step's settings, in which several processes can run."""
        return self.executor.hold(step, self.host, self.network)
