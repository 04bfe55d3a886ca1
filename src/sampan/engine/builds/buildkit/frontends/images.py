"""Custom frontend images: `# syntax=some/frontend:1` in a Dockerfile, or `gateway.v0`.

The frontend runs in a container and uses HTTP/2 over stdin and stdout. It calls the bridge
(bridge.py) to read files, resolve image configs and solve definitions, and finally returns a
result. Diagnostics go to stderr. `docker/dockerfile` is built in and never pulled, regardless of
registry and version.

A process that exits or violates the protocol without returning a result causes InvalidFrontend. A
process that is idle for too long with no call in progress is killed.
"""

import asyncio
from collections import deque
from collections.abc import Coroutine, Mapping
from contextlib import suppress
from typing import Any

import msgspec

from sampan.builder.egress import apply_allowlist
from sampan.builder.executor import ExecStep
from sampan.builder.lower.stage import DEFAULT_PATH, parse_environment
from sampan.builder.results import ImageState
from sampan.engine.builds.buildkit.build_call import BuildCall, FrontendResult
from sampan.engine.builds.buildkit.frontends.options import (
    ATTEST_PREFIX,
    BUILD_ARG_PREFIX,
    strip_prefix,
)
from sampan.engine.builds.buildkit.jobs import BuildJob
from sampan.errors import InvalidArgument, SampanError, Unsupported
from sampan.lib.go.gobool import BOOLEANS
from sampan.lib.ids import random_id
from sampan.oci.reference import parse_reference
from sampan.rpc.connection import GrpcConnection, Handler
from sampan.rpc.streams import GrpcStream
from sampan.rpc.tunnels import PipeTunnel
from sampan.store.images import Image
from sampan.wire.buildkit.common import WorkerRecord
from sampan.wire.containers import HostSettings

BUILT_IN_FRONTEND = "docker/dockerfile"
_DEFAULT_PROGRAM = "/run"
_CAPABILITIES_LABEL = "moby.buildkit.frontend.caps"
_NO_NETWORK_LABEL = "moby.buildkit.frontend.network.none"
_INPUTS_CAPABILITY = "moby.buildkit.frontend.inputs"
_IDLE_TIMEOUT_S = 300.0
_MEMORY_LIMIT_BYTES = 2 << 30
_EXIT_GRACE_S = 10.0
_STDERR_TAIL_LINES = 10


class InvalidFrontend(InvalidArgument):
    def __init__(self, name: str, reason: str) -> None:
        super().__init__(f"{name} is not a build frontend: {reason}")


def is_built_in(name: str) -> bool:
    """Return whether the image is docker/dockerfile, which the built-in frontend replaces.

    Any registry and version counts, and so does docker/dockerfile-upstream.
    """
    try:
        reference = parse_reference(name)
    except InvalidArgument:
        return False
    return reference.path in {BUILT_IN_FRONTEND, f"{BUILT_IN_FRONTEND}-upstream"}


async def run_frontend_image(
    job: BuildJob,
    connection: "FrontendConnection",
    attributes: Mapping[str, str],
    worker: WorkerRecord,
) -> None:
    """Run a frontend's image, with 2 GiB of memory, until it has returned a result or exits.

    The `attest:` attributes are withheld from it. Raises InvalidFrontend, Unsupported, and what
    pulling the image raises.
    """
    attributes = {
        name: value for name, value in attributes.items() if not name.startswith(ATTEST_PREFIX)
    }
    image = await job.resolve_image(connection.name)
    _check_capabilities(connection.name, image, attributes, job.call)
    build_args = strip_prefix(attributes, BUILD_ARG_PREFIX)
    host = apply_allowlist(HostSettings(Memory=_MEMORY_LIMIT_BYTES), build_args)
    tools, _ = await job.open_steps(host)
    async with tools.workspaces.writable(ImageState(image), as_rootfs=True) as workspace:
        step = ExecStep(
            id=random_id(),
            rootfs=workspace.path,
            argv=tuple(image.spec.config.Entrypoint or (_DEFAULT_PROGRAM,)),
            env=_make_environment(image, attributes, job.call.session, worker),
            cwd=image.spec.config.WorkingDir or "/",
            user="",
            network=_choose_network(image),
            stdio_handler=connection.serve,
        )
        await connection.run(tools.session.run(step, connection.record_output))


class FrontendConnection:
    """The connection to a frontend's program, on its standard input and output."""

    def __init__(
        self,
        name: str,
        methods: Mapping[str, Handler],
        result: asyncio.Future[FrontendResult | None],
    ) -> None:
        self.name = name
        self._methods = {path: self._count_calls(method) for path, method in methods.items()}
        self._result = result
        self._stderr_tail: deque[str] = deque(maxlen=_STDERR_TAIL_LINES)
        self._open_calls = 0
        self._calls = 0
        self._disconnected = asyncio.Event()

    async def record_output(self, data: bytes, _is_stderr: bool) -> None:
        """Keep the last lines of standard error, to be shown if the program returns nothing."""
        self._stderr_tail += data.decode("utf-8", "replace").splitlines()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve the frontend's gRPC calls until it disconnects."""
        pipes = PipeTunnel(reader, writer)
        connection = GrpcConnection(pipes, is_client=False, methods=self._methods)
        pump = asyncio.ensure_future(pipes.run())
        try:
            await connection.run()
        finally:
            self._disconnected.set()
            pump.cancel()
            await asyncio.wait([pump])

    async def run(self, program: Coroutine[Any, Any, int]) -> None:
        """Run the frontend until it exits; cancel it if it disconnects or is idle too long.

        Raises InvalidFrontend if it has not returned a result.
        """
        running = asyncio.ensure_future(program)
        watchdog = asyncio.ensure_future(self._wait_for_disconnect_or_idle())
        try:
            await asyncio.wait([running, watchdog], return_when=asyncio.FIRST_COMPLETED)
            if running.done():
                reason = await self._explain_exit(running)
            else:
                reason = watchdog.result()
        finally:
            for task in (running, watchdog):
                task.cancel()
            await asyncio.wait([running, watchdog])
        if not self._result.done():
            raise InvalidFrontend(self.name, "; ".join([reason, *self._stderr_tail]))

    async def _explain_exit(self, running: asyncio.Future[int]) -> str:
        """Await the frontend's program, and return why it exited without a result."""
        try:
            return f"it exited with code {await running} without returning a result"
        except SampanError as error:  # it couldn't be started
            return error.message

    async def _wait_for_disconnect_or_idle(self) -> str:
        """Wait until the frontend disconnects or is idle too long, and return the reason.

        After a disconnect, waits another `_EXIT_GRACE_S`, so that the program can exit first.
        """
        while not self._disconnected.is_set():
            calls = self._calls
            with suppress(TimeoutError):
                async with asyncio.timeout(_IDLE_TIMEOUT_S):
                    await self._disconnected.wait()
            if not self._disconnected.is_set() and not self._open_calls and calls == self._calls:
                return f"it has sent no request for {_IDLE_TIMEOUT_S:.0f} seconds"
        await asyncio.sleep(_EXIT_GRACE_S)
        return "it doesn't implement the frontend protocol"

    def _count_calls(self, method: Handler) -> Handler:
        """Wrap a handler so that its calls count as activity."""

        async def handle(stream: GrpcStream) -> None:
            self._calls += 1
            self._open_calls += 1
            try:
                await method(stream)
            finally:
                self._open_calls -= 1

        return handle


def _check_capabilities(
    name: str, image: Image, attributes: Mapping[str, str], call: BuildCall
) -> None:
    """Raise Unsupported if a required capability is missing from the image's label.

    Required are those in `frontend.caps`, and support for inputs if the call has any.
    """
    required = _parse_capabilities(attributes.get("frontend.caps", ""))
    if call.inputs:
        required.add(_INPUTS_CAPABILITY)
    labels = image.spec.config.Labels or {}
    for missing in sorted(required - _parse_capabilities(labels.get(_CAPABILITIES_LABEL, ""))):
        raise Unsupported(f"unsupported frontend capability {missing} of {name}")


def _parse_capabilities(text: str) -> set[str]:
    """Return the names in `name+detail,name`, without details."""
    return {capability.partition("+")[0] for capability in text.split(",") if capability}


def _choose_network(image: Image) -> str:
    """Return "none" if a frontend image's label requests no network, else ""."""
    value = (image.spec.config.Labels or {}).get(_NO_NETWORK_LABEL, "")
    return "none" if BOOLEANS.get(value) else ""


def _make_environment(
    image: Image, attributes: Mapping[str, str], session: str, worker: WorkerRecord
) -> dict[str, str]:
    """Return a frontend's environment: the image's, plus BuildKit's options, session and worker."""
    workers = [
        {
            "id": worker.ID,
            "labels": worker.Labels,
            "platforms": [
                {"os": platform.OS, "architecture": platform.Architecture}
                for platform in worker.platforms
            ],
        }
    ]
    options = {
        f"BUILDKIT_FRONTEND_OPT_{number}": f"{name}={value}"
        for number, (name, value) in enumerate(attributes.items())
    }
    return {
        "PATH": DEFAULT_PATH,
        **parse_environment(image.spec.config),
        **options,
        "BUILDKIT_SESSION_ID": session,
        "BUILDKIT_WORKERS": msgspec.json.encode(workers).decode(),
        "BUILDKIT_EXPORTEDPRODUCT": "sampan",
    }
