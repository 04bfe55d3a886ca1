"""Gateway containers, which a debugging client or a frontend creates during a build.

    create      mount build results writable; the changes are discarded on release
    get         look up a container, to run processes in it or to read its files
    release     kill the container's processes and remove it

Like RUN steps, these containers use the build's network, limits and entitlements. A task of the
build owns all of a container's resources, so a container never outlives its build.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from sampan.builder.entitlements import check_step
from sampan.builder.executor import ExecStep, StepOverrides
from sampan.builder.llb.programs import find_root, get_network_name, plan_mount, resolve_target
from sampan.builder.ops.exec import make_mount_points
from sampan.builder.ops.tools import StepTools
from sampan.builder.results import ImageState, VertexResult, require_state
from sampan.builder.secrets import ClientSecrets
from sampan.engine.builds.buildkit.frontends.options import DEFAULT_HOSTNAME, parse_host_settings
from sampan.engine.builds.buildkit.gateway.container import ClientContainer, ContainerSlot
from sampan.engine.builds.buildkit.gateway.failed_steps import FailedStepSnapshots
from sampan.engine.builds.buildkit.jobs import BuildJobs
from sampan.engine.builds.buildkit.running import RunningBuild
from sampan.errors import AlreadyExists, Conflict, NotFound
from sampan.lib.ids import random_id
from sampan.lib.structs import BaseComponent
from sampan.wire.buildkit.processes import NewContainerRequest

_MAX_CONTAINERS = 64  # containers per build

log = logging.getLogger(__name__)

FindResult = Callable[[str], Awaitable[VertexResult]]  # looks up a result by its reference id


class BuildContainerNotFound(NotFound):
    def __init__(self, identifier: str) -> None:
        super().__init__(f'container "{identifier}" previously released or not created')


def _log_failure(task: "asyncio.Future[None]") -> None:
    """Log a container's failure, since nobody may be waiting for it once the build has ended."""
    if not task.cancelled() and (error := task.exception()) is not None:
        log.debug("a client's container ended: %s", error)


class ClientContainers(BaseComponent, kw_only=True):
    jobs: BuildJobs

    def retain_failed_steps(self, build: RunningBuild) -> None:
        """Start retaining the snapshots of failed steps, for mounting. Idempotent."""
        if build.failed_steps is None:
            build.stack.enter_context(self.jobs.builds.leases.hold())
            build.failed_steps = FailedStepSnapshots(
                self.jobs.builds.snapshots, self.jobs.builds.workers
            )
            build.stack.push_async_callback(build.failed_steps.aclose)

    async def create(
        self, build: RunningBuild, request: NewContainerRequest, find_result: FindResult
    ) -> None:
        """Create a container with the requested mounts, without starting a process.

        Raises AlreadyExists, Conflict at the container limit, EntitlementNotGranted, errors for
        missing mount sources, and CallFailed if the build has ended.
        """
        identifier = request.ContainerID
        containers = build.containers
        if identifier in containers:
            raise AlreadyExists(f"Container {identifier} already exists")
        if len(containers) >= _MAX_CONTAINERS:
            raise Conflict(f"a build can have at most {_MAX_CONTAINERS} containers at once")
        slot = containers[identifier] = ContainerSlot()
        lifecycle = build.run_task(self._run_container, build, request, find_result, slot)
        slot.task = asyncio.ensure_future(lifecycle)
        slot.task.add_done_callback(_log_failure)
        try:
            futures: set[asyncio.Future[Any]] = {slot.task, slot.created}  # either is enough
            await asyncio.wait(futures, return_when=asyncio.FIRST_COMPLETED)
            if not slot.created.done():
                await slot.task
        finally:
            if not slot.created.done():  # creation failed or was cancelled
                del containers[identifier]
                slot.task.cancel()

    def get(self, build: RunningBuild, identifier: str) -> ClientContainer:
        """Return the build's container with that id. Raises BuildContainerNotFound."""
        slot = build.containers.get(identifier)
        if slot is None or not slot.created.done():
            raise BuildContainerNotFound(identifier)
        return slot.created.result()

    async def release(self, build: RunningBuild, identifier: str) -> None:
        """Kill a container's processes and wait for its removal. Raises BuildContainerNotFound."""
        slot = build.containers.pop(identifier, None)
        if slot is None or slot.task is None:
            raise BuildContainerNotFound(identifier)
        slot.released.set()
        await asyncio.wait([slot.task])

    async def _run_container(
        self,
        build: RunningBuild,
        request: NewContainerRequest,
        find_result: FindResult,
        slot: ContainerSlot,
    ) -> None:
        """Open a build job, create the container in it, and wait for the container's release."""
        async with self.jobs.open(build.make_call({})) as job:
            tools, _ = await job.open_steps(parse_host_settings(build.attributes))
            await self._create_and_wait(tools, request, find_result, slot, job.client_secrets)

    async def _create_and_wait(
        self,
        tools: StepTools,
        request: NewContainerRequest,
        find_result: FindResult,
        slot: ContainerSlot,
        client_secrets: ClientSecrets,
    ) -> None:
        """Create the container, publish it in `slot`, and remove it once it is released.

        Raises EntitlementNotGranted if the request needs the host network without that entitlement.
        """
        network = get_network_name(request.Network)
        check_step(tools.entitlements, host_network=network == "host", insecure=False)
        root = find_root(request.Mounts)
        others = [mount for mount in request.Mounts if mount is not root]
        planned = [
            plan_mount(replace(mount, input=index, output=-1), "/", frozenset())
            for index, mount in enumerate(others)
        ]
        base = require_state(await find_result(root.resultID)) if root.resultID else ImageState()
        inputs = [
            await find_result(other.resultID) if other.resultID else ImageState()
            for other in others
        ]
        async with (
            tools.step_mounts.prepare(planned, (base, *inputs)) as prepared,
            tools.workspaces.writable(base, as_rootfs=True) as workspace,
        ):
            await tools.workers.run(make_mount_points, workspace, prepared.mounts)
            hosts = tuple(f"{host.Host}:{host.IP}" for host in request.extraHosts)
            step = ExecStep(
                id=random_id(),
                rootfs=workspace.path,
                argv=(),
                env=prepared.env,
                cwd="/",
                user="",
                mounts=tuple(prepared.mounts),
                network=network,
                hostname=request.hostname or DEFAULT_HOSTNAME,
                overrides=StepOverrides(extra_hosts=hosts, readonly_root=root.readonly),
            )
            sources = {mount.target: mount.source for mount in prepared.mounts}
            roots: list[Path | None] = [
                workspace.path if mount is root else sources.get(resolve_target(mount))
                for mount in request.Mounts
            ]
            async with tools.session.hold(step) as container:
                client_container = ClientContainer(
                    container, step, roots, client_secrets, tools.entitlements
                )
                slot.created.set_result(client_container)
                await slot.released.wait()
