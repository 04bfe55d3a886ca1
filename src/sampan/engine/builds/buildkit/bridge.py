"""Runs the frontends and definitions of a build, for its request or for calls of LLBBridge.

If a Dockerfile's `# syntax=` names a custom image, that image is the frontend. It runs in a
container and calls back (methods.py), restricted to the client's entitlements and limits.
"""

from collections.abc import Callable, Mapping, Sequence

from msgspec import field
from msgspec.structs import replace

from sampan.builder.cache.namespace import NAMESPACE_ARGUMENT, get_cache_namespace
from sampan.builder.entitlements import DEFAULT_ALLOWED, NETWORK_HOST, check_grants, check_step
from sampan.builder.results import ImageState
from sampan.engine.builds.buildkit.build_call import FrontendResult
from sampan.engine.builds.buildkit.export.attestations import (
    AttestationInputs,
    parse_attestation_options,
)
from sampan.engine.builds.buildkit.export.sbom_generator import run_generator
from sampan.engine.builds.buildkit.failures import make_failure
from sampan.engine.builds.buildkit.frontends.definitions import solve_definition
from sampan.engine.builds.buildkit.frontends.dockerfile import build_dockerfile
from sampan.engine.builds.buildkit.frontends.images import (
    FrontendConnection,
    is_built_in,
    run_frontend_image,
)
from sampan.engine.builds.buildkit.frontends.named_contexts import define_state, is_result
from sampan.engine.builds.buildkit.frontends.options import (
    ATTEST_PREFIX,
    BUILD_ARG_PREFIX,
    DEFAULT_DOCKERFILE,
    GATEWAY_FRONTEND,
    NETWORK_MODE,
    parse_host_settings,
    strip_prefix,
)
from sampan.engine.builds.buildkit.frontends.platforms import find_state
from sampan.engine.builds.buildkit.gateway.deferred_failures import DeferredFailures
from sampan.engine.builds.buildkit.jobs import BuildJobs
from sampan.engine.builds.buildkit.running import RunningBuild, RunningBuilds
from sampan.engine.builds.buildkit.session.uploads import PostedUploads, SessionUploads
from sampan.engine.builds.buildkit.worker import WorkerDescription
from sampan.engine.builds.caches import CacheOption
from sampan.errors import NotFound, SampanError
from sampan.lib.go import gotime
from sampan.lib.structs import BaseComponent
from sampan.rpc.connection import Handler
from sampan.wire.buildkit.common import Definition
from sampan.wire.buildkit.control import CacheEntry, SolveRequest


class Bridge(BaseComponent, kw_only=True):
    """Runs frontends and LLB definitions; `allowed` are the grantable entitlements.

    `make_methods` is the function from gateway/methods.py.
    """

    jobs: BuildJobs
    posted_uploads: PostedUploads
    worker: WorkerDescription
    make_methods: Callable[["Bridge", WorkerDescription, str], Mapping[str, Handler]]
    allowed: frozenset[str] = DEFAULT_ALLOWED
    running: RunningBuilds = field(default_factory=RunningBuilds)
    deferred: DeferredFailures = field(default_factory=DeferredFailures)

    async def begin(self, request: SolveRequest) -> RunningBuild:
        """Register a client's build, with lazily created storage for its uploads.

        Raises InvalidArgument if its reference is taken.
        """
        build = await self.running.register(request)
        build.uploads = SessionUploads(
            lambda: self.jobs.sessions.get(build.session),
            lambda: build.stack.enter_async_context(self.jobs.builds.scratch_directory()),
        )
        return build

    async def run_frontend(
        self,
        build: RunningBuild,
        frontend: str,
        attributes: Mapping[str, str],
        inputs: Mapping[str, Definition],
    ) -> FrontendResult:
        """Run the requested frontend, and then the SBOM generator if there is one.

        The built-in frontend delegates to the image that `# syntax=` names. Stores the restricted
        attributes in `build`. Raises Unsupported, EntitlementNotAllowed, EntitlementNotGranted,
        CallFailed, and an input's deferred failure.
        """
        self.deferred.raise_if_failed(inputs.values())
        build.attributes = attributes = self._apply_restrictions(build, attributes)
        name = attributes.get("source", "") if frontend == GATEWAY_FRONTEND else ""
        if name and not is_built_in(name):
            result = await self._run_image(build, name, attributes, inputs)
        else:
            call = build.make_call(await self._solve_inputs(build, inputs))
            result = await build.run_task(
                build_dockerfile, self.jobs, self.posted_uploads, frontend, attributes, call
            )
            if custom := result.delegate:
                frontend_attributes = {
                    **attributes,
                    "source": custom.name,
                    "cmdline": custom.command,
                }
                result = await self._run_image(build, custom.name, frontend_attributes, inputs)
        if (build_info := result.attestation_inputs) is None or not build_info.options.generator:
            return result
        images = [
            state.image for state in result.platforms.values() or [result.state] if state.image
        ]
        call = build.make_call({})
        host = parse_host_settings(attributes)
        scans = await build.run_task(
            run_generator, self.jobs, build_info.options, images, call, host
        )
        return replace(result, attestation_inputs=replace(build_info, scans=scans))

    def _apply_restrictions(
        self, build: RunningBuild, attributes: Mapping[str, str]
    ) -> dict[str, str]:
        """Return the attributes with the build's limits and cache namespace applied.

        A client's own request for host networking adds that entitlement to the build. A frontend's
        request requires the entitlement. Raises EntitlementNotAllowed, EntitlementNotGranted.
        """
        if attributes.get(NETWORK_MODE) == "host":
            if build.is_frontend:
                check_step(build.entitlements, host_network=True, insecure=False)
            else:
                check_grants([NETWORK_HOST], self.allowed)
                build.entitlements |= {NETWORK_HOST}
        namespace_args = (
            {f"{BUILD_ARG_PREFIX}{NAMESPACE_ARGUMENT}": build.cache_namespace}
            if build.cache_namespace
            else {}
        )
        return {**attributes, **build.limits, **namespace_args}

    async def _solve_inputs(
        self, build: RunningBuild, inputs: Mapping[str, Definition]
    ) -> Mapping[str, Definition]:
        """Return the inputs as results of this engine; solve those that aren't yet."""
        solved = dict(inputs)
        for key, definition in inputs.items():
            if not is_result(definition):
                state = (await self.run_definition(build, definition)).state
                solved[key] = define_state(state) or definition
        return solved

    async def _run_image(
        self,
        build: RunningBuild,
        name: str,
        attributes: Mapping[str, str],
        inputs: Mapping[str, Definition],
    ) -> FrontendResult:
        """Run the frontend in the image `name` as a child build, and return what it returned.

        An image result gets attestation inputs, because the engine generates attestations itself.
        Raises CallFailed.
        """
        attested = parse_attestation_options(strip_prefix(attributes, ATTEST_PREFIX))
        started_ns = gotime.now_ns()
        async with self.running.open_child(build, inputs) as (reference, child):
            child.cache_namespace = get_cache_namespace(strip_prefix(attributes, BUILD_ARG_PREFIX))
            connection = FrontendConnection(
                name, self.make_methods(self, self.worker, reference), child.returned
            )

            async def run() -> None:
                try:
                    with build.vertices.start_vertex(f"[internal] run frontend {name}"):
                        async with self.jobs.open(child.make_call(inputs)) as job:
                            await run_frontend_image(
                                job, connection, attributes, self.worker.make_record()
                            )
                except SampanError as error:
                    raise make_failure(error) from error

            await build.run_task(run)
            result = await child.returned or FrontendResult()
        if result.state.image is None:
            return result
        build_info = AttestationInputs(
            options=attested,
            bases={},
            filename=attributes.get("filename", "") or DEFAULT_DOCKERFILE,
            dockerfile_text="",
            attributes=attributes,
            started_ns=started_ns,
        )
        return replace(result, attestation_inputs=build_info)

    async def run_definition(
        self, build: RunningBuild, definition: Definition, imports: Sequence[CacheEntry] = ()
    ) -> FrontendResult:
        """Solve an LLB definition, with the cache `imports` or else the build's imports.

        Raises the deferred failure of a result that it uses.
        """
        self.deferred.raise_if_failed([definition])
        call = build.make_call({})
        if imports:
            call = replace(
                call, imports=tuple(CacheOption(cache.Type, cache.Attrs) for cache in imports)
            )
        return await build.run_task(solve_definition, self.jobs, definition, call)

    async def export_caches(self, build: RunningBuild, result: FrontendResult) -> Mapping[str, str]:
        """Export the caches of solved definitions, and return the exporters' response.

        Returns {} without steps or cache exports; the built-in frontend exports its own caches.
        """
        if not result.steps or not build.exports:
            return {}
        states = tuple(result.platforms.values()) or (result.state,)
        async with self.jobs.open(build.make_call({})) as job:
            return await job.export_caches(result.steps, states)

    async def get_state(self, build: RunningBuild, result_id: str) -> ImageState:
        """Return the state of a result, a failed step's mount or a fetched source.

        A source is solved now. Raises NotFound, or the result's deferred failure.
        """
        build.check_result(result_id)
        leftover = (
            await build.failed_steps.find(result_id) if build.failed_steps is not None else None
        )
        if leftover is not None:
            return leftover
        if result_id in build.sources:
            return (await self.run_definition(build, build.sources[result_id])).state
        result = build.results.get(result_id)
        if result is None:
            raise NotFound(f"no such result {result_id}")
        return find_state(result.platforms, result_id, result.state)
