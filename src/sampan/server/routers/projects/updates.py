"""This engine's own routes for rolling updates, and for the history of Compose projects.

POST /sampan/containers/{id}/replace returns a stream of JSON objects, one for each stage:

    {"Stage": "created", "Id": "0123...", "Detail": ""}      also started, switched, stopping
    {"Stage": "waiting", "Id": "0123...", "Detail": "", "Progress": "10 s, ..."}      also ready
    {"Stage": "done", "Id": "0123..."}
    {"Stage": "done", "Error": {"Status": 409, "Message": "..."}}

At the stages that the request names, the engine waits for POST /sampan/containers/{id}/proceed:
Compose copies files and runs hooks then. If the client has disconnected, the new container fails.

POST /sampan/containers/{id}/ready?progress=1 returns such a stream too, with "waiting" and "done".
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from typing import Any

from aiohttp import web
from msgspec import field

from sampan.engine.containers.record import Container
from sampan.engine.updates.data_rollback import DataRollback
from sampan.engine.updates.preview import preview_update
from sampan.engine.updates.replacer import ReplaceOptions, Replacer
from sampan.errors import Conflict
from sampan.lib.structs import BaseComponent
from sampan.server import streams
from sampan.server.call import JSON, EngineCall
from sampan.server.errors import describe_failure
from sampan.server.legacy_create import adapt_request
from sampan.server.routes import EngineRoute, json_route, with_body
from sampan.wire import codec
from sampan.wire.containers import CreateRequest
from sampan.wire.projects.replacement import (
    ChangeRequest,
    DataRollbackRequest,
    ReplaceRequest,
    UpdatePreview,
)

PAUSE_TIMEOUT_S = 300.0


class UpdateRouter(BaseComponent, kw_only=True):
    replacer: Replacer
    rollback: DataRollback
    check_idle: Callable[[str], None]  # raises Conflict while a change of the project runs
    _paused: dict[str, asyncio.Future[str]] = field(default_factory=dict)

    def routes(self) -> list[EngineRoute]:
        return [
            EngineRoute("POST", "/sampan/containers/{id}/replace", self.replace),
            EngineRoute("POST", "/sampan/containers/{id}/proceed", self.proceed),
            EngineRoute("GET", "/sampan/projects/{name}/history", self.list_changes),
            EngineRoute("POST", "/sampan/projects/{name}/history", self.record_change),
            json_route(
                "POST /sampan/projects/{name}/data",
                with_body(DataRollbackRequest, self.roll_back_data),
            ),
            json_route("GET /sampan/containers/{id}/unsaved", self.list_unsaved),
            json_route(
                "POST /sampan/containers/{id}/forecast", with_body(CreateRequest, self.preview)
            ),
            EngineRoute("POST", "/sampan/containers/{id}/ready", self.await_ready),
        ]

    async def list_changes(self, call: EngineCall) -> web.Response:
        """Reply with the project's changes and their differences; `failed` adds failed ones."""
        histories = self.replacer.histories
        return call.reply(
            await histories.describe_changes(call.subject, failed=call.flag("failed"))
        )

    async def record_change(self, call: EngineCall) -> web.Response:
        """Record the body's error, if any, and its change in the project's history; respond 204.

        Raises Conflict while another change of the project runs (unless there is an error), or for
        a rollback during an update.
        """
        body = await call.body(ChangeRequest)
        histories = self.replacer.histories
        containers = body.Containers or ()
        if body.Error:
            await histories.record_error(call.subject, body.Error)
        else:
            self.check_idle(call.subject)
        if body.Command == "rollback":
            self.rollback.check_no_update(call.subject)
        await histories.record_change(call.subject, body.Command, containers, body.Snapshot or ())
        return call.empty()

    async def roll_back_data(self, call: EngineCall, body: DataRollbackRequest) -> object:
        """Roll back the project's data. Raises Conflict while a change of the project runs."""
        self.check_idle(call.subject)
        return await self.rollback.roll_back(call.subject, body)

    async def list_unsaved(self, call: EngineCall) -> dict[str, str]:
        """Return why a stop-first update would take no snapshot, by volume or bind mount."""
        container = self.replacer.registry.get(call.subject)
        setting = call.text("snapshot") or "auto"
        sources = await self.rollback.data.plan(container, setting, own_ids=[container.id])
        return {source.name: reason for source, reason in sources.items() if reason}

    async def preview(self, call: EngineCall, body: CreateRequest) -> UpdatePreview:
        old = self.replacer.registry.get(call.subject)
        return await preview_update(self.replacer, old, adapt_request(body, call.response_version))

    async def replace(self, call: EngineCall) -> web.StreamResponse:
        """Replace the container, and stream the stages as JSON; a failure is the last stage."""
        body = await call.body(ReplaceRequest)
        return await streams.send_bytes(call, self._report_stages(call, body), JSON)

    async def await_ready(self, call: EngineCall) -> web.StreamResponse:
        """Wait until the container is ready and respond 204; with `progress`, stream stages.

        If it fails, raises Conflict, or with `progress` reports the error in the last stage.
        """
        if not call.flag("progress"):
            await self.replacer.watch.await_first_ready(call.subject)
            return call.empty()
        container = self.replacer.registry.get(call.subject)
        return await streams.send_bytes(call, self._report_readiness(container), JSON)

    async def _report_readiness(self, container: Container) -> AsyncIterator[bytes]:
        """Yield progress until the container is ready or fails; closing cancels the wait."""
        stages: asyncio.Queue[dict[str, Any]] = asyncio.Queue()

        async def report(line: str) -> None:
            stages.put_nowait(_describe_stage("waiting", container, line))

        async def run() -> None:
            try:
                await self.replacer.watch.await_first_ready(container.id, report)
                stages.put_nowait({"Stage": "done", "Id": container.id})
            except Exception as error:  # noqa: BLE001 - the status is sent already
                failure = describe_failure(error, operation="wait for a container")
                stages.put_nowait({"Stage": "done", "Error": failure})

        task = self.replacer.background.spawn(run(), what="report a container's readiness")
        try:
            while (stage := await stages.get())["Stage"] != "done":
                yield codec.encode(stage)
            yield codec.encode(stage)
        finally:
            task.cancel()

    async def proceed(self, call: EngineCall) -> web.Response:
        """Resume a paused update, as failed if `error` is set; respond 204.

        Raises Conflict if none is paused.
        """
        reply = self._paused.pop(call.params["id"], None)
        if reply is None:
            raise Conflict(f"no replacement is pending for container {call.params['id']}")
        reply.set_result(call.text("error"))
        return call.empty()

    async def _report_stages(self, call: EngineCall, body: ReplaceRequest) -> AsyncIterator[bytes]:
        """Replace the container in a background task, and yield its stages as JSON.

        A disconnect does not cancel the task, but fails a pause at "created" or "started".
        """
        stages: asyncio.Queue[dict[str, Any]] = asyncio.Queue()
        disconnected: asyncio.Future[str] = asyncio.get_running_loop().create_future()

        async def on_stage(stage: str, container: Container, detail: str) -> None:
            stages.put_nowait(_describe_stage(stage, container, detail))
            if stage in (body.Pauses or ()):
                error = await self._wait_for_proceed(container.id, disconnected)
                if error and stage in {"created", "started"}:
                    raise Conflict(error)

        async def run() -> None:
            options = ReplaceOptions(
                body.Platform or None,
                body.ImageId,
                body.RenewVolumes,
                body.StopTimeout,
                on_stage,
                body.Files,
                body.IsPrepared,
            )
            try:
                request = adapt_request(body.Config, call.response_version)
                new = await self.replacer.replace(call.params["id"], request, options)
                stages.put_nowait({"Stage": "done", "Id": new.id})
            except Exception as error:  # noqa: BLE001 - the status is sent already
                failure = describe_failure(error, operation="replace a container")
                stages.put_nowait({"Stage": "done", "Error": failure})

        self.replacer.background.spawn(run(), what="report a replacement")
        try:
            while (stage := await stages.get())["Stage"] != "done":
                yield codec.encode(stage)
            yield codec.encode(stage)
        finally:
            disconnected.set_result("the client disconnected")

    async def _wait_for_proceed(self, container_id: str, disconnected: asyncio.Future[str]) -> str:
        """Wait for the client to proceed; return its error, a disconnect or timeout text, or ""."""
        reply = self._paused[container_id] = asyncio.get_running_loop().create_future()
        try:
            done, _ = await asyncio.wait(
                [reply, disconnected], timeout=PAUSE_TIMEOUT_S, return_when=asyncio.FIRST_COMPLETED
            )
        finally:
            self._paused.pop(container_id, None)
        return done.pop().result() if done else f"the client took longer than {PAUSE_TIMEOUT_S:g} s"


def _describe_stage(stage: str, container: Container, detail: str) -> dict[str, str]:
    """Return a stage's object, with `detail` as `Detail` for "created" and else as `Progress`."""
    if stage == "created":  # released clients print any `Detail` as the reason for stopping first
        return {"Stage": stage, "Id": container.id, "Detail": detail}
    return {"Stage": stage, "Id": container.id, "Detail": "", "Progress": detail}
