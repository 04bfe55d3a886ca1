"""Containers of those who drive a build: a client that debugs it, or a frontend of its own.

    create      results are mounted, writable; what is written there is thrown away at the end
    find        to run programs in it, or to look into its files
    release     everything in it is killed

They have what RUN steps get: the build's network, limits and rights. A container ends with its
build at the latest: one task of the build holds all that it is made of.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from sampan.builder.entitlements import check_step
from sampan.builder.executor import ExecStep, OwnSettings
from sampan.builder.given_secrets import Lent
from sampan.builder.llb.programs import find_root, network_of, plan_mount, target_of
from sampan.builder.ops.exec import make_mount_points
from sampan.builder.ops.tools import Parts
from sampan.builder.results import Result, State, state_of
from sampan.engine.builds.buildkit.jobs import BuildJobs
from sampan.engine.builds.buildkit.left_steps import LeftSteps
from sampan.engine.builds.buildkit.made_container import MadeContainer, Slot
from sampan.engine.builds.buildkit.options import DEFAULT_HOSTNAME, host_settings
from sampan.engine.builds.buildkit.running import RunningBuild
from sampan.errors import AlreadyExists, Conflict, NotFound
from sampan.lib.dataclass import dataclass, replace
from sampan.lib.ids import random_id
from sampan.wire.buildkit.processes import NewContainerRequest

_LIMIT = 64  # of one build

log = logging.getLogger(__name__)

FindResult = Callable[[str], Awaitable[Result]]  # by the identifier that the client has


class NoContainer(NotFound):
    def __init__(self, identifier: str) -> None:
        super().__init__(f'container "{identifier}" previously released or not created')


class ContainerExists(AlreadyExists):
    def __init__(self, identifier: str) -> None:
        super().__init__(f"Container {identifier} already exists")


class TooManyContainers(Conflict):
    def __init__(self) -> None:
        super().__init__(f"a build can have {_LIMIT} containers at once")


def _note_end(holding: "asyncio.Future[None]") -> None:
    """Nobody may be waiting: the build has ended, and took it along."""
    if not holding.cancelled() and (error := holding.exception()) is not None:
        log.debug("a client's container ended: %s", error)


@dataclass(slots=True, kw_only=True, eq=False, repr=False)
class ClientContainers:
    jobs: BuildJobs

    def keep_failures(self, build: RunningBuild) -> None:
        """What failed steps leave can be asked for from now on."""
        if build.left is None:
            build.stack.enter_context(self.jobs.builds.leases.hold())
            build.left = LeftSteps(self.jobs.builds.snapshots, self.jobs.builds.workers)
            build.stack.push_async_callback(build.left.aclose)

    async def create(
        self, build: RunningBuild, request: NewContainerRequest, find: FindResult
    ) -> None:
        """Raises ContainerExists, TooManyContainers, NotEntitled, what mounts lack, and CallFailed
        when the build has ended."""
        identifier, containers = request.ContainerID, build.containers
        if identifier in containers:
            raise ContainerExists(identifier)
        if len(containers) >= _LIMIT:
            raise TooManyContainers
        slot = containers[identifier] = Slot()
        hold = build.within(self._hold, build, request, find, slot)
        slot.holding = asyncio.ensure_future(hold)
        slot.holding.add_done_callback(_note_end)
        try:
            waited: set[asyncio.Future[Any]] = {slot.holding, slot.made}  # either is enough
            await asyncio.wait(waited, return_when=asyncio.FIRST_COMPLETED)
            if not slot.made.done():
                await slot.holding
        finally:
            if not slot.made.done():  # it failed, or nobody waits for it any more
                del containers[identifier]
                slot.holding.cancel()

    def find(self, build: RunningBuild, identifier: str) -> MadeContainer:
        """Raises NoContainer."""
        slot = build.containers.get(identifier)
        if slot is None or not slot.made.done():
            raise NoContainer(identifier)
        return slot.made.result()

    async def release(self, build: RunningBuild, identifier: str) -> None:
        """Returns when nothing of it is left. Raises NoContainer."""
        slot = build.containers.pop(identifier, None)
        if slot is None or slot.holding is None:
            raise NoContainer(identifier)
        slot.released.set()
        await asyncio.wait([slot.holding])

    async def _hold(
        self, build: RunningBuild, request: NewContainerRequest, find: FindResult, slot: Slot
    ) -> None:
        """Make the container, and keep it until it is released."""
        async with self.jobs.open(build.call({})) as job:
            parts, _ = await job.open_steps(host_settings(build.attributes))
            await self._fill(parts, request, find, slot, job.lent)

    async def _fill(
        self, parts: Parts, request: NewContainerRequest, find: FindResult, slot: Slot, lent: Lent
    ) -> None:
        network = network_of(request.Network)
        check_step(parts.entitlements, host_network=network == "host", insecure=False)
        root = find_root(request.Mounts)
        others = [mount for mount in request.Mounts if mount is not root]
        planned = [
            plan_mount(replace(mount, input=place, output=-1), "/", frozenset())
            for place, mount in enumerate(others)
        ]
        base = state_of(await find(root.resultID)) if root.resultID else State()
        inputs = [await find(one.resultID) if one.resultID else State() for one in others]
        async with (
            parts.step_mounts.prepared(planned, (base, *inputs)) as ready,
            parts.workspaces.writable(base, runs=True) as work,
        ):
            await parts.workers.run(make_mount_points, work, ready.mounts)
            hosts = tuple(f"{one.Host}:{one.IP}" for one in request.extraHosts)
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
                own=OwnSettings(extra_hosts=hosts, readonly_root=root.readonly),
            )
            sources = {mount.target: mount.source for mount in ready.mounts}
            roots: list[Path | None] = [
                work.path if mount is root else sources.get(target_of(mount))
                for mount in request.Mounts
            ]
            async with parts.session.hold(step) as container:
                slot.made.set_result(
                    MadeContainer(
                        container=container,
                        step=step,
                        roots=roots,
                        lent=lent,
                        entitlements=parts.entitlements,
                    )
                )
                await slot.released.wait()
