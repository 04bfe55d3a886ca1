"""This engine's own routes for the deploys and rollbacks of projects (wire/projects/deploys.py).

    GET  /sampan/projects/NAME/changes                the last change and the running change
    POST /sampan/projects/NAME/changes                begin a deploy, and follow it
    POST /sampan/projects/NAME/rollback/preview       describe a rollback
    POST /sampan/projects/NAME/rollback               begin a rollback, and follow it
    GET  /sampan/projects/NAME/changes/ID             follow a running change
    POST /sampan/projects/NAME/changes/ID/cancel
    POST /sampan/projects/NAME/changes/ID/finish      the client has finished, or has the result
    POST /sampan/projects/NAME/discard                end the running change at once
    GET  /sampan/projects/NAME/releases               the rows of `compose history`

A stream has JSON objects: events, and then one of these:

    {"Result": "done"}
    {"Result": "failed", "Status": 409, "Message": "..."}
    {"Result": "outdated"}      nothing was changed: wait, and plan again
    {"Result": "held"}          the client now performs the steps, and keeps the request open
"""

import asyncio
from collections.abc import AsyncIterator, Coroutine
from typing import Any

from aiohttp import web

from sampan.deploys.model import CancelMode
from sampan.engine.containers.spec.mounts import check_mounted_files
from sampan.engine.deploys.change_run import ChangeRun
from sampan.engine.deploys.model import ProjectChanged
from sampan.engine.deploys.rollbacks.choice import HistoryEmpty
from sampan.engine.deploys.service import CLIENT_LOST, DeployService
from sampan.engine.updates.project import get_service
from sampan.errors import Conflict, NotFound
from sampan.lib.structs import BaseComponent
from sampan.server import streams
from sampan.server.call import JSON, EngineCall
from sampan.server.errors import describe_error, find_status
from sampan.server.routes import EngineRoute, json_route, with_body
from sampan.wire import codec
from sampan.wire.projects.deploys import ChangeDriver, DeployRequest, RollbackRequest

_PROJECT_PATH = "/sampan/projects/{name}"


class DeployRouter(BaseComponent, kw_only=True):
    service: DeployService

    def routes(self) -> list[EngineRoute]:
        service = self.service
        preview = with_body(
            RollbackRequest, lambda call, body: service.preview_rollback(call.subject, body)
        )
        return [
            json_route(
                f"GET {_PROJECT_PATH}/changes", lambda call: service.describe_head(call.subject)
            ),
            EngineRoute("POST", f"{_PROJECT_PATH}/changes", self._deploy),
            json_route(f"POST {_PROJECT_PATH}/rollback/preview", preview),
            EngineRoute("POST", f"{_PROJECT_PATH}/rollback", self._roll_back),
            EngineRoute("GET", f"{_PROJECT_PATH}/changes/{{id}}", self._follow_change),
            json_route(f"POST {_PROJECT_PATH}/changes/{{id}}/cancel", self._cancel, 204),
            json_route(f"POST {_PROJECT_PATH}/changes/{{id}}/finish", self._finish),
            json_route(
                f"GET {_PROJECT_PATH}/releases",
                lambda call: service.reports.list_releases(call.subject),
            ),
            json_route(
                f"POST {_PROJECT_PATH}/discard",
                lambda call: service.discard(call.subject, force=call.flag("force")),
            ),
            json_route("POST /sampan/updates/rollback", self._roll_back_container),
        ]

    async def _deploy(self, call: EngineCall) -> web.StreamResponse:
        """Begin a deploy and stream it; without a driver, only record it and reply "done"."""
        request = await call.body(DeployRequest)
        if request.Driver is ChangeDriver.NONE:
            await self.service.record_change(call.subject, request)
            return call.reply({"Result": "done"})
        return await self._start_change(call, self.service.deploy(call.subject, request))

    async def _roll_back(self, call: EngineCall) -> web.StreamResponse:
        request = await call.body(RollbackRequest)
        return await self._start_change(call, self.service.roll_back(call.subject, request))

    async def _start_change(
        self, call: EngineCall, work: Coroutine[Any, Any, ChangeRun]
    ) -> web.StreamResponse:
        """Start the change and stream its events; respond "outdated" if the project changed.

        Objects that it removes go to the trash. For a client-driven change, takes snapshots and
        holds the request open; that change is cancelled if the request ends before the client
        releases it.
        """
        try:
            with call.using_trash():
                run = await work
        except ProjectChanged:
            return call.reply({"Result": "outdated"})
        if run.intent.driver is ChangeDriver.ENGINE:
            return await streams.send_bytes(call, _stream_change(run), JSON, eager_headers=True)
        try:
            await self.service.prepare_client_steps(run)
            return await streams.send_bytes(call, _stream_held(run), JSON)
        finally:
            if not run.client_done.is_set():
                await asyncio.shield(run.cancel(CancelMode.YIELD, CLIENT_LOST))

    async def _follow_change(self, call: EngineCall) -> web.StreamResponse:
        """Stream a running change's events; respond "outdated" if it isn't running."""
        run = self.service.find_run(call.subject)
        if run is None or run.intent.entry.Id != call.params["id"]:
            return call.reply({"Result": "outdated"})
        return await streams.send_bytes(call, _stream_change(run), JSON, eager_headers=True)

    async def _cancel(self, call: EngineCall) -> None:
        """Cancel the change; the query's `rollback` says that a rollback is to follow."""
        await self.service.cancel(
            call.subject, call.params["id"], for_rollback=call.flag("rollback")
        )

    async def _finish(self, call: EngineCall) -> dict[str, str]:
        """Finish the change, with the client's `error` if any; return `{"Summary": ...}`."""
        return {
            "Summary": await self.service.finish(
                call.subject, call.params["id"], call.text("error")
            )
        }

    async def _roll_back_container(self, call: EngineCall) -> dict[str, str]:
        """Roll back a standalone container's last update; return the result's `Id` and `Image`.

        `with-data` also restores its data. If an earlier rollback's result was never delivered,
        returns that instead of rolling back again. Raises Conflict for a project's service or
        during an update, and NotFound without a recorded update.
        """
        service = self.service
        container = service.registry.get(call.text("container"))
        key = container.history_key
        if name := get_service(container):
            hint = f"sampan compose -p {key} rollback"
            raise Conflict(f"{container.name} is the service {name} of a project", hint=hint)
        with_data = call.flag("with-data")
        try:
            preview = await service.preview_rollback(key, RollbackRequest(WithData=with_data))
        except ProjectChanged as error:
            raise Conflict(
                f"container {container.name} is being updated: try again afterwards"
            ) from error
        except HistoryEmpty as error:
            raise NotFound(
                f"nothing to roll back: no update of {container.name} is on record; updates made "
                "by Sampan 0.1 or before a restore aren't recorded",
                hint="`sampan images` lists the earlier images that are still available",
            ) from error
        if not (change := preview.Undelivered):
            await service.workers.run(check_mounted_files, container)  # an update keeps the mounts
            run = await service.roll_back(
                key, RollbackRequest(WithData=with_data, Last=preview.Last)
            )
            await run.await_success()
            change = run.intent.entry.Id
        if not call.disconnected.done():
            await service.journal.record_delivered(key, change)
        running = next(iter(service.journal.list_members(key)), container)
        return {"Id": running.id, "Image": running.image_name}


async def _stream_held(run: ChangeRun) -> AsyncIterator[bytes]:
    """Yield the events so far and "held", then wait until the change is closed."""
    for event in list(run.events):
        yield codec.encode(event)
    yield codec.encode({"Result": "held"})
    await run.await_closed()


async def _stream_change(run: ChangeRun) -> AsyncIterator[bytes]:
    """Yield the change's events and then its result as JSON; there is no result at shutdown.

    A failure has the first error's status, and a message with each distinct error and the summary.
    """
    async for event in run.follow():
        yield codec.encode(event)
    if not run.finished.is_set():
        return  # the engine is shutting down
    if run.is_complete:
        yield codec.encode({"Result": "done"})
        return
    errors = run.list_errors()
    lines = [*dict.fromkeys(map(describe_error, errors)), run.summary.strip()]
    message = "\n".join(lines).strip()
    yield codec.encode({"Result": "failed", "Status": find_status(errors[0]), "Message": message})
