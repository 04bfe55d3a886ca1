"""The methods of moby.buildkit.v1.frontend.LLBBridge, for clients and frontends in containers.

    Solve                          run a frontend or a definition; a single source is only fetched
    StatFile, ReadFile, ReadDir    read a result's files, such as buildx policies and bake files
    NewContainer, ExecProcess      run processes in results (containers.py)
    Return                         finish with the result to export, or with the frontend's result

Clients identify their build in a header of each call. A frontend has a dedicated connection.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import cache, partial
from pathlib import Path
from typing import TypeVar

from msgspec import Struct

from sampan.builder.executor import ContainerProcess
from sampan.builder.files.trees import FileTree
from sampan.builder.llb.lower import parse_llb_platform
from sampan.builder.progress import StepResult, StepStarted
from sampan.engine.builds.buildkit.bridge import Bridge
from sampan.engine.builds.buildkit.build_call import FrontendResult
from sampan.engine.builds.buildkit.frontends.definitions import apply_image_config, fetch_source
from sampan.engine.builds.buildkit.frontends.named_contexts import define_state
from sampan.engine.builds.buildkit.frontends.platforms import make_platform_reference, make_result
from sampan.engine.builds.buildkit.gateway.containers import ClientContainers
from sampan.engine.builds.buildkit.gateway.files import (
    list_directory,
    list_tree,
    read_file,
    read_tree,
    stat_file,
    stat_tree,
)
from sampan.engine.builds.buildkit.gateway.processes import ExecProcesses
from sampan.engine.builds.buildkit.gateway.results import (
    IMAGE_CONFIG_KEY,
    join_results,
    list_references,
    select_client_metadata,
)
from sampan.engine.builds.buildkit.running import RunningBuild
from sampan.engine.builds.buildkit.worker import (
    FRONTEND_CAPABILITIES,
    LLB_CAPABILITIES,
    WorkerDescription,
)
from sampan.errors import InvalidArgument, SampanError
from sampan.lib.concurrency.workers import Workers
from sampan.lib.ids import random_id
from sampan.oci import image_config
from sampan.rpc.calls import CallFailed
from sampan.rpc.connection import Handler
from sampan.rpc.filesync import make_stat
from sampan.rpc.methods import read_request
from sampan.rpc.streams import GrpcStream
from sampan.store.images import Image
from sampan.wire.buildkit.common import CapabilityRecord, Code, Definition, Empty
from sampan.wire.buildkit.control import CacheEntry, VertexWarning
from sampan.wire.buildkit.gateway import (
    EvaluateRequest,
    FileRange,
    FrontendRequest,
    FrontendResponse,
    ImageConfigRequest,
    ImageConfigResponse,
    InputsResponse,
    PongResponse,
    ReadDirRequest,
    ReadDirResponse,
    ReadFileRequest,
    ReadFileResponse,
    Ref,
    Result,
    ReturnRequest,
    StatFileRequest,
    StatFileResponse,
)
from sampan.wire.buildkit.processes import InitMessage, NewContainerRequest, ReleaseContainerRequest
from sampan.wire.buildkit.protobuf import Message, encode

SERVICE = "/moby.buildkit.v1.frontend.LLBBridge/"
_BUILD_HEADER = "buildkit-controlapi-buildid"

Request = TypeVar("Request", bound=Message)


@cache
def _encode_capabilities() -> bytes:
    """Return an encoded PongResponse with all frontend and LLB capabilities enabled."""
    frontend = [CapabilityRecord(name, Enabled=True) for name in FRONTEND_CAPABILITIES]
    llb = [CapabilityRecord(name, Enabled=True) for name in LLB_CAPABILITIES]
    return encode(PongResponse(frontend, llb))


def make_methods(
    bridge: Bridge, worker: WorkerDescription, reference: str = ""
) -> Mapping[str, Handler]:
    """Return the handlers by path, for the build `reference` or the one that each call names."""

    async def get_calls(stream: GrpcStream) -> _BuildCalls:
        build = await bridge.running.get(reference or stream.headers.get(_BUILD_HEADER, ""))
        return _BuildCalls(bridge, ClientContainers(jobs=bridge.jobs), build)

    def make_handler(
        request_type: type[Request],
        respond: Callable[[_BuildCalls, Request], Awaitable[Message | None]],
    ) -> Handler:
        async def handle(stream: GrpcStream) -> None:
            request = await read_request(stream, request_type)
            await stream.send(encode(await respond(await get_calls(stream), request) or Empty()))

        return handle

    async def ping(stream: GrpcStream) -> None:
        await read_request(stream, Empty)
        # Concatenated protobuf messages of one type are merged when decoded.
        await stream.send(
            _encode_capabilities() + encode(PongResponse([], [], [worker.make_record()]))
        )

    async def exec_processes(stream: GrpcStream) -> None:
        await ExecProcesses(stream, (await get_calls(stream)).start_process).run()

    handlers = {
        "Ping": ping,
        "Solve": make_handler(FrontendRequest, _BuildCalls.solve),
        "ResolveImageConfig": make_handler(ImageConfigRequest, _BuildCalls.resolve_image),
        "StatFile": make_handler(StatFileRequest, _BuildCalls.stat),
        "ReadFile": make_handler(ReadFileRequest, _BuildCalls.read),
        "ReadDir": make_handler(ReadDirRequest, _BuildCalls.list),
        "Inputs": make_handler(Empty, _BuildCalls.list_inputs),
        "Evaluate": make_handler(EvaluateRequest, _BuildCalls.evaluate),
        "Warn": make_handler(VertexWarning, _BuildCalls.warn),
        "Return": make_handler(ReturnRequest, _BuildCalls.finish),
        "NewContainer": make_handler(NewContainerRequest, _BuildCalls.create_container),
        "ReleaseContainer": make_handler(ReleaseContainerRequest, _BuildCalls.release_container),
        "StatFileContainer": make_handler(StatFileRequest, _BuildCalls.stat_in_container),
        "ReadFileContainer": make_handler(ReadFileRequest, _BuildCalls.read_in_container),
        "ReadDirContainer": make_handler(ReadDirRequest, _BuildCalls.list_in_container),
        "ExecProcess": exec_processes,
    }
    return {f"{SERVICE}{name}": handler for name, handler in handlers.items()}


class _BuildCalls(Struct, frozen=True):
    """The LLBBridge method handlers for one build."""

    bridge: Bridge
    containers: ClientContainers
    build: RunningBuild

    @property
    def _workers(self) -> Workers:
        return self.bridge.jobs.builds.workers

    async def solve(self, request: FrontendRequest) -> Message:
        """Run a frontend or a definition, and return a reference to the result.

        With neither, the reference is empty. Starts retaining failed steps. A process failure is
        reported when the result is used, unless `Evaluate` is set.
        """
        self.containers.retain_failed_steps(self.build)
        try:
            if request.Frontend:
                result = await self._run_frontend(request)
            elif request.definition is not None and request.definition.ops:
                result = await self._run_definition(request.definition, request.CacheImports)
            else:
                result = Result(ref=Ref())
        except CallFailed as error:
            result = self.bridge.deferred.defer(self.build, error, immediate=request.Evaluate)
        return FrontendResponse(result=result)

    async def _run_frontend(self, request: FrontendRequest) -> Result:
        """Run the requested frontend, and register its result under a new reference.

        A multi-platform result gets a reference for each platform, and a subrequest's an empty one.
        The metadata includes the image's config.
        """
        build = self.build
        options = request.FrontendOpt
        inputs = request.FrontendInputs
        result = await self.bridge.run_frontend(build, request.Frontend, options, inputs)
        # A subrequest's result has no files for the client to refer to.
        is_subrequest = result.state.image is None and bool(result.metadata)
        identifier = "" if is_subrequest else random_id()[:24]
        if result.platforms:
            for platform in result.platforms:
                build.results[make_platform_reference(identifier, platform)] = result
            return make_result(result.platforms, identifier)
        build.results[identifier] = result
        state = result.state
        metadata = dict(result.metadata)
        if state.image is not None:
            metadata[IMAGE_CONFIG_KEY] = image_config.encode(state.image.spec)
        return Result(ref=Ref(identifier, define_state(state)), metadata=metadata)

    async def _run_definition(
        self, definition: Definition, imports: Sequence[CacheEntry]
    ) -> Result:
        """Solve an LLB definition, and register its result under a new reference.

        A definition that is a single non-image source is only fetched, and solved when it is
        needed.
        """
        build = self.build
        identifier = random_id()[:24]
        tree = await build.run_task(fetch_source, self.bridge.jobs, definition, build)
        if tree is not None:
            build.trees[identifier] = tree
            build.sources[identifier] = definition
            return Result(ref=Ref(identifier, definition))
        result = await self.bridge.run_definition(build, definition, imports)
        build.results[identifier] = result
        return Result(ref=Ref(identifier, define_state(result.state)))

    async def resolve_image(self, request: ImageConfigRequest) -> Message:
        """Resolve an image, pulling it if needed, and return its configuration.

        Reports a "load metadata" step. The response has no digest: later calls find the image by
        name.
        """
        platform = parse_llb_platform(request.Platform)
        pull = request.ResolveMode == "pull"
        emit = self.build.vertices.stage(0)

        async def resolve() -> Image:
            async with self.bridge.jobs.open(self.build.make_call({})) as job:
                bases = job.make_builder().base_images
                return await bases.resolve(request.Ref, platform=platform, pull=pull, emit=emit)

        emit(StepStarted(1, 1, f"load metadata for {request.Ref}", "[internal]"))
        try:
            image = await self.build.run_task(resolve)
        except SampanError as error:
            emit.fail(error.message)
            raise
        emit(StepResult(image.id))
        return ImageConfigResponse(Config=image_config.encode(image.spec), Ref=request.Ref)

    # --- files of results -------------------------------------------------------------------

    async def stat(self, request: StatFileRequest) -> Message:
        """Describe a path in one of the build's results, following symlinks."""
        tree = await self._open_tree(request.Ref)
        return StatFileResponse(make_stat(await self._workers.run(stat_tree, tree, request.Path)))

    async def read(self, request: ReadFileRequest) -> Message:
        """Read a file, or a range of it, from one of the build's results."""
        tree = await self._open_tree(request.Ref)
        span = request.Range or FileRange()
        return ReadFileResponse(await self._workers.run(read_tree, tree, request.FilePath, span))

    async def list(self, request: ReadDirRequest) -> Message:
        """List a directory in one of the build's results."""
        tree = await self._open_tree(request.Ref)
        entries = await self._workers.run(list_tree, tree, request.DirPath, request.IncludePattern)
        return ReadDirResponse([make_stat(entry) for entry in entries])

    async def _open_tree(self, identifier: str) -> FileTree:
        """Return the file tree of the result with this id; it stays open until the build ends."""
        build = self.build
        if identifier not in build.trees:
            files = self.bridge.jobs.builds.mount_readonly(
                await self.bridge.get_state(build, identifier)
            )
            build.trees[identifier] = await build.stack.enter_async_context(files)
        return build.trees[identifier]

    # --- containers -------------------------------------------------------------------------

    async def create_container(self, request: NewContainerRequest) -> None:
        await self.containers.create(
            self.build, request, partial(self.bridge.get_state, self.build)
        )

    async def release_container(self, request: ReleaseContainerRequest) -> None:
        await self.containers.release(self.build, request.ContainerID)

    async def start_process(self, request: InitMessage) -> ContainerProcess:
        return await self.containers.get(self.build, request.ContainerID).start(request)

    async def stat_in_container(self, request: StatFileRequest) -> Message:
        """Describe a path in a container's mount, following symlinks within the mount."""
        entry = await self._workers.run(stat_file, self._get_mount_path(request), request.Path)
        return StatFileResponse(make_stat(entry))

    async def read_in_container(self, request: ReadFileRequest) -> Message:
        """Read a file, or a range of it, from a container's mount."""
        root = self._get_mount_path(request)
        span = request.Range or FileRange()
        return ReadFileResponse(await self._workers.run(read_file, root, request.FilePath, span))

    async def list_in_container(self, request: ReadDirRequest) -> Message:
        """List a directory in a container's mount."""
        root = self._get_mount_path(request)
        entries = await self._workers.run(
            list_directory, root, request.DirPath, request.IncludePattern
        )
        return ReadDirResponse([make_stat(entry) for entry in entries])

    def _get_mount_path(self, request: StatFileRequest | ReadFileRequest | ReadDirRequest) -> Path:
        """Return the host path of the container's mount that the request names.

        Raises BuildContainerNotFound, and InvalidArgument for a bad index or a tmpfs.
        """
        return self.containers.get(self.build, request.Ref).get_mount_path(request.MountIndex)

    # --- the rest ---------------------------------------------------------------------------

    async def list_inputs(self, _: Empty) -> Message:
        """Return the LLB definitions that were passed to the frontend as inputs."""
        return InputsResponse(dict(self.build.inputs))

    async def evaluate(self, request: EvaluateRequest) -> None:
        """Raise the failure of the referenced result, if solving it has failed."""
        self.build.check_result(request.Ref)

    async def warn(self, warning: VertexWarning) -> None:
        self.build.vertices.add_warning(warning)

    async def finish(self, request: ReturnRequest) -> None:
        """End the build with a result or a failure.

        Raises InvalidArgument the second time. A deferred failure of a returned result fails the
        build, not this call.
        """
        returned = self.build.returned
        if returned.done():
            raise InvalidArgument("the build already has a result")
        if request.error is not None and request.error.code != Code.OK:
            returned.set_exception(CallFailed(request.error))
        else:
            try:
                returned.set_result(await self._collect_results(request.result or Result()))
            except CallFailed as error:  # a deferred failure
                returned.set_exception(error)
        returned.exception()  # mark as retrieved: Solve reports it, but may have ended

    async def _collect_results(self, result: Result) -> FrontendResult | None:
        """Combine the results that a Return request refers to.

        If there are none, returns only its metadata, or None. Sources that were only fetched are
        solved now, and a config without a reference gives an empty image. Raises CallFailed for a
        deferred failure.
        """
        build = self.build
        run = self.bridge.run_definition
        results = {}
        for key, identifier in list_references(result).items():
            build.check_result(identifier)
            if identifier in build.sources:
                results[key] = await run(build, build.sources[identifier])
            elif identifier in build.results:
                results[key] = build.results[identifier]
            elif (
                not identifier
                and (f"{IMAGE_CONFIG_KEY}/{key}" if key else IMAGE_CONFIG_KEY) in result.metadata
            ):
                results[key] = await run(build, Definition())  # an empty image
        if not results:
            metadata = (
                dict(result.metadata) if build.is_frontend else select_client_metadata(result)
            )
            return FrontendResult(metadata=metadata) if metadata else None
        add_config = partial(apply_image_config, self.bridge.jobs.builds.images)
        return await self._workers.run(join_results, results, result, add_config)
