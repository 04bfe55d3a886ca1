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
from sampan.engine.builds.buildkit.gateway.failed_steps import LeftSteps
from sampan.engine.builds.buildkit.jobs import BuildJobs
from sampan.engine.builds.buildkit.running import RunningBuild
from sampan.errors import AlreadyExists, Conflict, NotFound
from sampan.lib.ids import random_id
from sampan.lib.structs import Collaborator
from sampan.wire.buildkit.processes import NewContainerRequest

_LIMIT = 64  # containers per build

log = logging.getLogger(__name__)

FindResult = Callable[[str], Awaitable[VertexResult]]  # looks up a result by its reference id


class NoBuildContainer(NotFound):
    def __init__(self, identifier: str) -> None:
        super().__init__(f'container "{identifier}" previously released or not created')


def _note_end(holding: "asyncio.Future[None]") -> None:
    """Log a container's failure, since nobody may be waiting for it once the build has ended."""
    if not holding.cancelled() and (error := holding.exception()) is not None:
        log.debug("a client's container ended: %s", error)


class ClientContainers(Collaborator, kw_only=True):
    jobs: BuildJobs

    def keep_failures(self, build: RunningBuild) -> None:
        """Start retaining the snapshots of failed steps, for mounting. Idempotent."""
        if build.left is None:
            build.stack.enter_context(self.jobs.builds.leases.hold())
            build.left = LeftSteps(self.jobs.builds.snapshots, self.jobs.builds.workers)
            build.stack.push_async_callback(build.left.aclose)

    async def create(
        self, build: RunningBuild, request: NewContainerRequest, find: FindResult
    ) -> None:
        """Create a container with the requested mounts, without starting a process.

        Raises AlreadyExists, Conflict at the container limit, NotEntitled, errors for missing mount
        sources, and CallFailed if the build has ended.
        """
        identifier = request.ContainerID
        containers = build.containers
        if identifier in containers:
            raise AlreadyExists(f"Container {identifier} already exists")
        if len(containers) >= _LIMIT:
            raise Conflict(f"a build can have at most {_LIMIT} containers at once")
        slot = containers[identifier] = ContainerSlot()
        hold = build.within(self._hold, build, request, find, slot)
        slot.holding = asyncio.ensure_future(hold)
        slot.holding.add_done_callback(_note_end)
        try:
            waited: set[asyncio.Future[Any]] = {slot.holding, slot.made}  # either is enough
            await asyncio.wait(waited, return_when=asyncio.FIRST_COMPLETED)
            if not slot.made.done():
                await slot.holding
        finally:
            if not slot.made.done():  # creation failed or was cancelled
                del containers[identifier]
                slot.holding.cancel()

    def find(self, build: RunningBuild, identifier: str) -> ClientContainer:
        """Return the build's container with that id. Raises NoBuildContainer."""
        slot = build.containers.get(identifier)
        if slot is None or not slot.made.done():
            raise NoBuildContainer(identifier)
        return slot.made.result()

    async def release(self, build: RunningBuild, identifier: str) -> None:
        """Kill a container's processes and wait for its removal. Raises NoBuildContainer."""
        slot = build.containers.pop(identifier, None)
        if slot is None or slot.holding is None:
            raise NoBuildContainer(identifier)
        slot.released.set()
        await asyncio.wait([slot.holding])

    async def _hold(
        self,
        build: RunningBuild,
        request: NewContainerRequest,
        find: FindResult,
        slot: ContainerSlot,
    ) -> None:
        """Open a build job, create the container in it, and wait until the container is released."""
        async with self.jobs.open(build.call({})) as job:
            parts, _ = await job.open_steps(parse_host_settings(build.attributes))
            await self._fill(parts, request, find, slot, job.lent)

    async def _fill(
        self,
        parts: StepTools,
        request: NewContainerRequest,
        find: FindResult,
        slot: ContainerSlot,
        lent: ClientSecrets,
    ) -> None:
        """Create the container, publish it in `slot`, and remove it once it is released.

        Raises NotEntitled if the request needs the host network without that entitlement.
        """
        network = get_network_name(request.Network)
        check_step(parts.entitlements, host_network=network == "host", insecure=False)
        root = find_root(request.Mounts)
        others = [mount for mount in request.Mounts if mount is not root]
        planned = [
            plan_mount(replace(mount, input=place, output=-1), "/", frozenset())
            for place, mount in enumerate(others)
        ]
        base = require_state(await find(root.resultID)) if root.resultID else ImageState()
        inputs = [
            await find(other.resultID) if other.resultID else ImageState() for other in others
        ]
        async with (
            parts.step_mounts.prepare(planned, (base, *inputs)) as ready,
            parts.workspaces.writable(base, as_rootfs=True) as work,
        ):
            await parts.workers.run(make_mount_points, work, ready.mounts)
            hosts = tuple(f"{host.Host}:{host.IP}" for host in request.extraHosts)
            step = ExecStep(
                id=random_id(),
                rootfs=work.path,
                argv=(),
                env=ready.env,
                cwd="/",
                user="",
                mounts=tuple(ready.mounts),
                network=network,
                hostname=request.hostname or DEFAULT_HOSTNAME,
                own=StepOverrides(extra_hosts=hosts, readonly_root=root.readonly),
            )
            sources = {mount.target: mount.source for mount in ready.mounts}
            roots: list[Path | None] = [
                work.path if mount is root else sources.get(resolve_target(mount))
                for mount in request.Mounts
            ]
            async with parts.session.hold(step) as container:
                made = ClientContainer(container, step, roots, lent, parts.entitlements)
                slot.made.set_result(made)
                await slot.released.wait()
