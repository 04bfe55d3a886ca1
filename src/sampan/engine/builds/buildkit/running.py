"""Running builds, indexed by their client-generated reference.

A containerized frontend gets a child build, which shares the client's session and progress and ends
with a result instead of an export.
"""

import asyncio
from collections import OrderedDict
from collections.abc import AsyncIterator, Callable, Coroutine, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any, ParamSpec, Self, TypeVar

from sampan.builder.files.trees import FileTree
from sampan.engine.builds.buildkit.build_call import BuildCall, FrontendResult
from sampan.engine.builds.buildkit.export.attestations import AttestationInputs
from sampan.engine.builds.buildkit.frontends.options import (
    BUILD_ARG_PREFIX,
    LIMIT_ATTRIBUTES,
    parse_host_settings,
)
from sampan.engine.builds.buildkit.gateway.container import ContainerSlot
from sampan.engine.builds.buildkit.gateway.failed_steps import FailedStepSnapshots
from sampan.engine.builds.buildkit.session.uploads import SessionUploads
from sampan.engine.builds.buildkit.status_log import StatusLog
from sampan.engine.builds.buildkit.vertices import Vertices
from sampan.engine.builds.caches import CacheOption
from sampan.errors import InvalidArgument, NotFound
from sampan.lib.concurrency.cleanup import run_shielded
from sampan.lib.ids import random_id
from sampan.oci.reference import parse_reference
from sampan.rpc.calls import CallFailed, make_call_error
from sampan.wire.buildkit.common import Code, Definition, Status
from sampan.wire.buildkit.control import CacheOptions, SolveRequest
from sampan.wire.extensions.labels import EGRESS_ARGUMENT

P = ParamSpec("P")
T = TypeVar("T")

REGISTER_TIMEOUT_S = 10.0
MAX_FINISHED_BUILDS = 16  # retained for late watchers


class NoSuchRunningBuild(NotFound):
    def __init__(self, reference: str) -> None:
        super().__init__(f"no such build {reference}")


class RunningBuild:
    """One client's build. `returned` is the result to export, None for nothing."""

    def __init__(self, request: SolveRequest) -> None:
        self.session = request.Session
        self.entitlements = frozenset(request.Entitlements)
        self.policy_session = request.SourcePolicySession
        self.name = _find_name(request)
        caches = request.Cache or CacheOptions()
        self.imports = tuple(CacheOption(cache.Type, cache.Attrs) for cache in caches.Imports)
        self.exports = tuple(CacheOption(export.Type, export.Attrs) for export in caches.Exports)
        self.log = StatusLog()
        self.vertices = Vertices(self.log, request.Ref)
        self.uploads: SessionUploads | None = None
        self.inputs: Mapping[str, Definition] = request.FrontendInputs
        self.is_frontend = False  # true for the child build of a containerized frontend
        self.cache_namespace = ""  # private cache namespace, which a frontend cannot override
        self.results: dict[str, FrontendResult] = {}
        self.sources: dict[str, Definition] = {}  # sources that were fetched but not solved
        self.trees: dict[str, FileTree] = {}  # result files opened for the client
        self.containers: dict[str, ContainerSlot] = {}
        # Failed steps, for containers; None if not retained.
        self.failed_steps: FailedStepSnapshots | None = None
        self.failures: dict[str, Status] = {}  # deferred failures, by result id
        self.stack = AsyncExitStack()  # resources released when the build ends
        self.returned: asyncio.Future[FrontendResult | None] = (
            asyncio.get_running_loop().create_future()
        )
        self.tasks: set[asyncio.Task[Any]] = set()  # cancelled when the build ends
        self.finished = False
        self.attributes: dict[str, str] = {}  # options of the frontend that ran last
        self.limits: dict[str, str] = {}  # set by the client; a frontend cannot override them
        self.provenance: AttestationInputs | None = None  # provenance data of the exported result

    def create_child(self, inputs: Mapping[str, Definition]) -> Self:
        """Return a child build for a containerized frontend.

        The child shares this build's session, progress, entitlements, resource limits, cache
        imports, uploads and failed steps, but not its cache exports.
        """
        child = type(self)(
            SolveRequest(Session=self.session, SourcePolicySession=self.policy_session)
        )
        child.entitlements = self.entitlements
        child.name = self.name
        child.imports = self.imports
        child.log = self.log
        child.vertices = self.vertices
        child.inputs = inputs
        child.is_frontend = True
        child.uploads = self.uploads
        child.failed_steps = self.failed_steps
        child.attributes = self.attributes
        child.limits = {name: self.attributes.get(name, "") for name in LIMIT_ATTRIBUTES}
        if (allowlist := BUILD_ARG_PREFIX + EGRESS_ARGUMENT) in self.attributes:
            child.limits[allowlist] = self.attributes[allowlist]
        return child

    def make_call(self, inputs: Mapping[str, Definition]) -> BuildCall:
        """Return the parts of the build that a frontend needs, with these inputs."""
        return BuildCall(
            session=self.session,
            vertices=self.vertices,
            inputs=inputs,
            entitlements=self.entitlements,
            name=self.name,
            imports=self.imports,
            exports=self.exports,
            cache_paths=frozenset(
                cache.options.get("src") or cache.options.get("dest", "")
                for cache in (*self.imports, *self.exports)
            ),
            policy=self.policy_session,
            uploads=self.uploads,
            retain_snapshot=self.failed_steps.keep if self.failed_steps is not None else None,
            cache_namespace=self.cache_namespace,
            host=parse_host_settings(self.limits),
        )

    def check_result(self, identifier: str) -> None:
        """Raise CallFailed if the result id refers to a deferred failure."""
        if identifier in self.failures:
            raise CallFailed(self.failures[identifier])

    async def run_task(
        self,
        function: Callable[P, Coroutine[Any, Any, T]],
        *args: P.args,
        **kwargs: P.kwargs,
    ) -> T:
        """Run `function` in a task owned by the build, and return its result.

        Cancelling the caller cancels the task and waits for it. Raises CallFailed if the build has
        ended or ends first.
        """
        if self.finished:
            raise make_call_error(Code.CANCELLED, "the build has ended")
        task = asyncio.ensure_future(function(*args, **kwargs))
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)
        try:
            return await task
        except asyncio.CancelledError:
            current = asyncio.current_task()
            if current is not None and not current.cancelling():
                raise make_call_error(Code.CANCELLED, "the build has ended") from None
            task.cancel()
            await asyncio.wait([task])
            raise

    async def aclose(self) -> None:
        """Cancel the build's tasks, wait for them, and release its resources.

        Also closes the status log, unless this is a child build, which shares its parent's log.
        """
        self.finished = True
        tasks = list(self.tasks)
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)
        self.returned.cancel()
        self.results.clear()
        self.containers.clear()
        self.trees.clear()
        await run_shielded(self.stack.aclose, what="sources that a client looked into")
        if not self.is_frontend:
            self.log.close()


class RunningBuilds:
    """The running builds and the most recently finished builds, in memory."""

    def __init__(self) -> None:
        self._builds: OrderedDict[str, RunningBuild] = OrderedDict()
        self._changed = asyncio.Condition()

    def __contains__(self, reference: str) -> bool:
        return reference in self._builds

    async def register(self, request: SolveRequest) -> RunningBuild:
        """Register a new build, and evict the oldest finished builds beyond the limit.

        Raises InvalidArgument if the reference is empty or belongs to a running build.
        """
        existing = self._builds.get(request.Ref)
        if not request.Ref or (existing is not None and not existing.finished):
            raise InvalidArgument(f"build {request.Ref!r} already exists or has no name")
        build = RunningBuild(request)
        async with self._changed:
            self._builds[request.Ref] = build
            self._builds.move_to_end(request.Ref)
            finished = [reference for reference, build in self._builds.items() if build.finished]
            for reference in finished[: max(0, len(finished) - MAX_FINISHED_BUILDS)]:
                del self._builds[reference]
            self._changed.notify_all()
        return build

    @asynccontextmanager
    async def open_child(
        self, build: RunningBuild, inputs: Mapping[str, Definition]
    ) -> AsyncIterator[tuple[str, RunningBuild]]:
        """Register a child build for a frontend, and yield its reference and the child.

        The child is unregistered and closed on exit.
        """
        reference = f"frontend-{random_id()}"
        child = build.create_child(inputs)
        self._builds[reference] = child
        try:
            yield reference, child
        finally:
            del self._builds[reference]
            await child.aclose()

    async def get(self, reference: str) -> RunningBuild:
        """Return a build, waiting up to `REGISTER_TIMEOUT_S` for it. Raises NoSuchRunningBuild."""
        try:
            async with asyncio.timeout(REGISTER_TIMEOUT_S), self._changed:
                await self._changed.wait_for(lambda: reference in self._builds)
        except TimeoutError:
            raise NoSuchRunningBuild(reference) from None
        return self._builds[reference]


def _find_name(request: SolveRequest) -> str:
    """Return the exporters' first image name without its tag, unchanged if invalid, or ""."""
    names = (exporter.Attrs.get("name", "").split(",")[0] for exporter in request.Exporters)
    text = next(filter(None, names), "")
    try:
        return parse_reference(text).name if text else ""
    except InvalidArgument:  # rejected later, when the image is tagged
        return text
