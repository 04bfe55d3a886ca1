"""One build, from a Dockerfile's text to an image.

    text -> stages -> (per needed stage) base image -> lowered vertices -> solver -> image

Base images must be known before their stage can be lowered, because ENV, WORKDIR, SHELL and ONBUILD
of the base decide what instructions mean. A stage's mistakes show before its first step runs.
Stages run side by side (stage_builds.py).
Nothing is left of a failed or cancelled build but whole images of finished steps, which the cache
knows.
"""

from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

from sampan.builder.build_spec import BuildSpec, epoch_of
from sampan.builder.cache import Cache, Made
from sampan.builder.cache_document import inlined, on_the_way_to
from sampan.builder.cache_mounts import CacheMounts
from sampan.builder.cache_space import space_of
from sampan.builder.executor import StepExecutor
from sampan.builder.exporters import ImageExporter, reconfigure
from sampan.builder.fetched import Downloader
from sampan.builder.lower.stage import HOSTNAME_ARGUMENT
from sampan.builder.ops.source import BaseImages, Context
from sampan.builder.ops.tools import Parts
from sampan.builder.progress import BuildEmit
from sampan.builder.results import State
from sampan.builder.solver import Solver
from sampan.builder.squash import Squasher
from sampan.builder.stage_builds import StageBuilds
from sampan.builder.step_mounts import StepMounts
from sampan.builder.workspace import Workspaces
from sampan.lib.cleanup import shielded
from sampan.lib.dataclass import dataclass
from sampan.lib.workers import Workers
from sampan.oci.platform import host_platform
from sampan.store.content import ContentStore
from sampan.store.images import ImageStore
from sampan.store.leases import Leases
from sampan.store.snapshots import Snapshotter
from sampan.store.unpack import Unpacker

INLINE_ARGUMENT = "BUILDKIT_INLINE_CACHE"


@dataclass(slots=True, kw_only=True, eq=False, repr=False)
class Builder:
    """The builder of one daemon; `build` may run many times at once."""

    images: ImageStore
    content: ContentStore
    snapshots: Snapshotter
    unpacker: Unpacker
    leases: Leases
    cache: Cache
    base_images: BaseImages
    executor: StepExecutor
    cache_mounts: CacheMounts
    workers: Workers

    async def build(
        self,
        spec: BuildSpec,
        context: Context,
        *,
        downloader: Downloader,
        scratch: Path,
        emit: BuildEmit,
        steps: list[Made] | None = None,
    ) -> State:
        """The image of the target stage. `scratch` is an empty directory of this build's own;
        `steps` gets all steps that a cache may be made of."""
        target = spec.dockerfile.up_to(spec.target)
        async with self.opened(spec, downloader=downloader, scratch=scratch) as (parts, solver):
            builds = StageBuilds(
                spec=spec,
                target=target,
                parts=parts,
                solver=solver,
                base_images=self.base_images,
                context=context,
                emit=emit,
            )
            built = await builds.build()
            if steps is not None:
                steps += solver.steps
            if spec.squash:
                squasher = Squasher(parts.workspaces, self.images)
                return await squasher.squash(built.state, onto=built.base)
            if spec.inline_cache or spec.build_args.get(INLINE_ARGUMENT) in {"1", "true"}:
                return await self.workers.run(self._with_inline, built.state, solver.steps)
            return built.state

    @asynccontextmanager
    async def opened(
        self, spec: BuildSpec, *, downloader: Downloader, scratch: Path
    ) -> AsyncIterator[tuple[Parts, Solver]]:
        """What the steps of one build have in common. Whatever was made is in the cache after."""
        async with AsyncExitStack() as stack:
            lease = stack.enter_context(self.leases.hold())
            stack.enter_context(self.cache.running())
            session = await stack.enter_async_context(self.executor.session(spec.host))
            workspaces = Workspaces(
                snapshots=self.snapshots,
                content=self.content,
                unpacker=self.unpacker,
                lease=lease,
                workers=self.workers,
                scratch=scratch,
                epoch_ns=epoch_of(spec.build_args),
                keep=spec.keep,
            )
            parts = Parts(
                session=session,
                workspaces=workspaces,
                exporter=ImageExporter(self.images),
                downloader=downloader,
                workers=self.workers,
                platform=spec.platform or host_platform(),
                network_mode=spec.host.NetworkMode,
                hostname=spec.build_args.get(HOSTNAME_ARGUMENT) or spec.hostname,
                step_mounts=self._step_mounts(spec, workspaces),
                entitlements=spec.entitlements,
            )
            solver = Solver(self.cache, use_cache=spec.use_cache)
            try:
                yield parts, solver
            finally:
                await shielded(solver.save, what="build cache")

    def _step_mounts(self, spec: BuildSpec, workspaces: Workspaces) -> StepMounts:
        namespace = space_of(spec.build_args)
        return StepMounts(workspaces, self.cache_mounts, namespace=namespace, lent=spec.lent)

    def _with_inline(self, state: State, steps: Sequence[Made]) -> State:
        """Another image: the same, with its own steps in its config."""
        image = state.image
        if image is None:
            return state
        config = inlined(image, on_the_way_to([state], steps), self.content.read)
        return reconfigure(self.images, image, config)
