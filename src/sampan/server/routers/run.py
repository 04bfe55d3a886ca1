"""POST /sampan/run: create, attach, start and wait in one request, for `sampan run`.

The query has `name` and `platform` of a creation, `stdin`, `stdout`, `stderr` and `detachKeys` of
an attach, and `detach` for a client that disconnects after the start. The body is a create request.
An invalid request gets an error status. Otherwise the connection is hijacked: the client sends the
standard input, and gets frames (8-byte headers, with a terminal too). Frames of stream 4 are JSON:

    {"Id": "0123...", "Warnings": []}                 created, and about to be started
    {"Started": true}                                 output may follow
    {"Error": {"Status": 400, "Message": "..."}}      or it couldn't be started: the last frame
    {"StatusCode": 0}                                 the last frame; may have a "Diagnosis" text

Docker has no such endpoint; on 'page not found', clients fall back to individual requests.
"""

from collections.abc import AsyncIterator
from typing import Any

from aiohttp import web

from sampan.engine.containers.io.attach import AttachOptions
from sampan.engine.containers.run.foreground import AttachedRun, ForegroundRunner
from sampan.lib.structs import BaseComponent
from sampan.server.call import EngineCall
from sampan.server.connection import NoResponse
from sampan.server.errors import describe_failure
from sampan.server.hijack import bridge, upgrade
from sampan.server.legacy_create import RECURSIVE_READ_ONLY_SINCE, adapt_request, list_port_warnings
from sampan.server.routes import EngineRoute
from sampan.wire import codec
from sampan.wire.containers import CreateRequest
from sampan.wire.stdcopy import HEADER, Stream, encode_frame

STATUS_STREAM = 4  # a stream that Docker doesn't have


class RunRouter(BaseComponent, kw_only=True):
    runs: ForegroundRunner

    def routes(self) -> list[EngineRoute]:
        return [EngineRoute("POST", "/sampan/run", self.run)]

    async def run(self, call: EngineCall) -> web.StreamResponse:
        """Create, attach to, start and wait for a container over one hijacked connection."""
        request = await call.body(CreateRequest)
        streams = {name: call.flag(name) for name in ("stdin", "stdout", "stderr")}
        run = await self.runs.create(
            adapt_request(request, call.response_version),
            AttachOptions(**streams, stream=True, detach_keys=call.text("detachKeys")),
            name=call.text("name") or None,
            platform=call.text("platform") or None,
            recursive_read_only=call.version >= RECURSIVE_READ_ONLY_SINCE,
        )
        warnings = [*run.created.warnings, *list_port_warnings(request, call.version)]
        session = _RunSession(run, warnings, is_attached=not call.flag("detach"))
        try:
            await bridge(await upgrade(call, tty=False), session)
        finally:
            await session.aclose()
            await run.aclose()
        return NoResponse()


class _RunSession:
    """A run as a session for `bridge`: its output, with status frames before and after."""

    def __init__(self, run: AttachedRun, warnings: list[str], *, is_attached: bool) -> None:
        self._run = run
        self._is_attached = is_attached
        self._frames = self._run_and_report(warnings)

    async def read(self) -> bytes:
        return await anext(self._frames, b"")

    async def write(self, data: bytes) -> None:
        if self._run.session is not None:
            await self._run.session.write(data)

    async def close_stdin(self) -> None:
        if self._run.session is not None:
            await self._run.session.close_stdin()

    async def aclose(self) -> None:
        await self._frames.aclose()  # type: ignore[attr-defined]  # it's a generator

    async def _run_and_report(self, warnings: list[str]) -> AsyncIterator[bytes]:
        """Start the container; yield its status frames and, unless detached, its output.

        A failed start ends with an `Error` frame. The last frame has the exit status, any wait
        error, and a diagnosis if it is certain. A terminal's output is framed as stdout.
        """
        run = self._run
        yield _encode_status_frame({"Id": run.created.id, "Warnings": warnings})
        try:
            await run.start()
        except Exception as error:  # noqa: BLE001 - reported to the client
            yield _encode_status_frame(
                {"Error": describe_failure(error, operation=f"run {run.created.id}")}
            )
            return
        yield _encode_status_frame({"Started": True})
        if not self._is_attached:
            return
        session = run.session
        while session is not None and (data := await session.read()):
            yield encode_frame(Stream.STDOUT, data) if session.tty else data
        outcome = await run.wait()
        status: dict[str, object] = {"StatusCode": outcome.exit_code}
        if outcome.error:
            status["Error"] = {"Message": outcome.error}
        # Many commands normally exit with an error status, so a likely cause is left to `why`.
        if outcome.diagnosis and not outcome.diagnosis.IsLikely:
            status["Diagnosis"] = outcome.diagnosis.text
        yield _encode_status_frame(status)


def _encode_status_frame(status: dict[str, Any]) -> bytes:
    """Encode a status message as JSON in a frame of the multiplexed stream."""
    text = codec.encode(status)
    return HEADER.pack(STATUS_STREAM, len(text)) + text
