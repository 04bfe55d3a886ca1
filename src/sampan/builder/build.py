"""One build, from a Dockerfile's text to an image.

    text -> stages -> (per needed stage) base image -> lowered vertices -> solver -> image

A stage can be lowered (converted to vertices) only after its base image is resolved, because the
base's ENV, WORKDIR, SHELL and ONBUILD affect its instructions. Invalid instructions are reported
before the stage's first step runs. Stages run concurrently (stage_builds.py). A failed or cancelled
build leaves only the complete, cached images of its finished steps.
"""

from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

from sampan.builder.build_spec import BuildSpec, parse_epoch_ns
from sampan.builder.cache.document import embed_steps, select_final_steps
from sampan.builder.cache.mounts import CacheMounts
from sampan.builder.cache.namespace import get_cache_namespace
from sampan.builder.cache.records import SolvedStep, StepCache
from sampan.builder.egress import apply_allowlist, get_allowlist_text
from sampan.builder.executor import StepExecutor
from sampan.builder.exporters import store_child
from sampan.builder.files.remote_sources import Downloader
from sampan.builder.lower.stage import HOSTNAME_ARGUMENT
from sampan.builder.ops.source import BaseImages, BuildContext
from sampan.builder.ops.tools import StepTools
from sampan.builder.progress import BuildEmit
from sampan.builder.results import ImageState
from sampan.builder.solver import Solver
from sampan.builder.squash import squash
from sampan.builder.stage_builds import StageBuilds
from sampan.builder.step_mounts import StepMounts
from sampan.builder.workspace import Workspaces
from sampan.lib.concurrency.cleanup import run_shielded
from sampan.oci.platform import host_platform
from sampan.store.storage import StoreUser

INLINE_CACHE_ARGUMENT = "BUILDKIT_INLINE_CACHE"


class Builder(StoreUser, kw_only=True):
    """Builds images from Dockerfiles, with one client's base images and view of the cache."""

    cache: StepCache
    base_images: BaseImages
    executor: StepExecutor
    cache_mounts: CacheMounts

    async def build(
        self,
        spec: BuildSpec,
        context: BuildContext,
        *,
        downloader: Downloader,
        scratch: Path,
        emit: BuildEmit,
        steps: list[SolvedStep] | None = None,
    ) -> ImageState:
        """Build the target stage, and return its image.

        `scratch` is an empty directory for this build. All cacheable steps are appended to `steps`.
        The image is squashed if requested; otherwise `inline_cache` or BUILDKIT_INLINE_CACHE embeds
        its steps.
        """
        async with self.open_solver(spec, downloader=downloader, scratch=scratch) as (
            tools,
            solver,
        ):
            builds = StageBuilds(spec, tools, solver, self.base_images, context, emit=emit)
            built = await builds.build()
            if steps is not None:
                steps += solver.steps
            if spec.squash:
                return await squash(tools.workspaces, built.state, onto=built.base)
            if spec.inline_cache or spec.build_args.get(INLINE_CACHE_ARGUMENT) in {"1", "true"}:
                return await self.workers.run(self._add_inline_cache, built.state, solver.steps)
            return built.state

    @asynccontextmanager
    async def open_solver(
        self, spec: BuildSpec, *, downloader: Downloader, scratch: Path
    ) -> AsyncIterator[tuple[StepTools, Solver]]:
        """Yield the tools and the solver of one build; record its steps in the cache at the end.

        Steps are recorded after a failure too. Meanwhile, holds a lease and an executor session,
        and marks the build as running in the cache.
        """
        async with AsyncExitStack() as stack:
            lease = stack.enter_context(self.leases.hold())
            stack.enter_context(self.cache.track_build())
            host = apply_allowlist(spec.host, spec.build_args)
            session = await stack.enter_async_context(self.executor.session(host))
            workspaces = Workspaces(
                **self.stores,
                lease=lease,
                scratch=scratch,
                epoch_ns=parse_epoch_ns(spec.build_args),
                keep=spec.keep,
            )
            namespace = get_cache_namespace(spec.build_args)
            tools = StepTools(
                session=session,
                workspaces=workspaces,
                downloader=downloader,
                workers=self.workers,
                platform=spec.platform or host_platform(),
                network_mode=spec.host.NetworkMode,
                hostname=spec.build_args.get(HOSTNAME_ARGUMENT) or spec.hostname,
                step_mounts=StepMounts(workspaces, self.cache_mounts, namespace, spec.secrets),
                entitlements=spec.entitlements,
                egress=get_allowlist_text(host),
            )
            solver = Solver(self.cache, use_cache=spec.use_cache)
            try:
                yield tools, solver
            finally:
                await run_shielded(solver.save, what="build cache")

    def _add_inline_cache(self, state: ImageState, steps: Sequence[SolvedStep]) -> ImageState:
        """Store and return a copy of the image with its own steps in its config.

        A state without an image is returned unchanged.
        """
        image = state.image
        if image is None:
            return state
        config = embed_steps(image, select_final_steps([state], steps), self.content.read)
        return store_child(self.images, state, config)
