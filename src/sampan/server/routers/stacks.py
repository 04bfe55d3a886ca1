"""The routes of atomic stacks (wire/projects/stacks.py). Streams are as in projects/deploys.py.

GET    /sampan/stacks                          the atomic stacks
GET    /sampan/stacks/NAME
DELETE /sampan/stacks/NAME                     delete the history, which ends atomic mode
POST   /sampan/stacks/NAME/file-name           name a secret or config after its content
POST   /sampan/stacks/NAME/preview             check and describe a deploy
GET    /sampan/stacks/NAME/changes             the last change and the running change
POST   /sampan/stacks/NAME/changes             begin a deploy, and follow it
POST   /sampan/stacks/NAME/rollback/preview    describe a rollback
POST   /sampan/stacks/NAME/rollback            begin a rollback, and follow it
GET    /sampan/stacks/NAME/changes/ID          follow a change, also after its end
POST   /sampan/stacks/NAME/changes/ID/cancel
POST   /sampan/stacks/NAME/changes/ID/finish   the client has the result
POST   /sampan/stacks/NAME/discard             end the running change at once
GET    /sampan/stacks/NAME/releases            the rows of `stack history`
"""

import asyncio
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING

from aiohttp import web

from sampan.engine.causes import get_current_cause
from sampan.errors import Conflict, Unavailable
from sampan.lib.structs import BaseComponent
from sampan.server import streams
from sampan.server.call import JSON, EngineCall
from sampan.server.errors import find_status
from sampan.server.routers.swarm import Swarm
from sampan.server.routes import EngineRoute, json_route, with_body
from sampan.wire import codec
from sampan.wire.projects.deploys import ChangeEvent
from sampan.wire.projects.stacks import (
    StackChanged,
    StackDeployRequest,
    StackFile,
    StackRollbackRequest,
)

if TYPE_CHECKING:
    from sampan.swarm.control.stacks import SwarmStacks

_PATH = "/sampan/stacks/{name}"


class StackRouter(BaseComponent):
    swarm: Swarm

    @property
    def _stacks(self) -> "SwarmStacks":
        return self.swarm.control.stacks

    def routes(self) -> list[EngineRoute]:
        preview_deploy = with_body(
            StackDeployRequest, lambda call, body: self._stacks.preview_deploy(call.subject, body)
        )
        preview_rollback = with_body(
            StackRollbackRequest,
            lambda call, body: self._stacks.preview_rollback(call.subject, body),
        )
        name_file = with_body(StackFile, lambda _, file: {"Name": self._stacks.name_file(file)})
        return [
            json_route("GET /sampan/stacks", lambda _: self._stacks.list()),
            json_route(f"GET {_PATH}", lambda call: self._stacks.inspect(call.subject)),
            json_route(
                f"DELETE {_PATH}", lambda call: self._stacks.remove_history(call.subject), 204
            ),
            json_route(f"POST {_PATH}/file-name", name_file),
            json_route(f"POST {_PATH}/preview", preview_deploy),
            json_route(
                f"GET {_PATH}/changes", lambda call: self._stacks.describe_head(call.subject)
            ),
            EngineRoute("POST", f"{_PATH}/changes", self._deploy),
            json_route(f"POST {_PATH}/rollback/preview", preview_rollback),
            EngineRoute("POST", f"{_PATH}/rollback", self._roll_back),
            EngineRoute("GET", f"{_PATH}/changes/{{id}}", self._follow),
            json_route(f"POST {_PATH}/changes/{{id}}/cancel", self._cancel, 204),
            json_route(f"POST {_PATH}/changes/{{id}}/finish", self._finish),
            json_route(
                f"POST {_PATH}/discard",
                lambda call: self._stacks.discard(call.subject, force=call.flag("force")),
            ),
            json_route(
                f"GET {_PATH}/releases", lambda call: self._stacks.list_releases(call.subject)
            ),
        ]

    async def _deploy(self, call: EngineCall) -> web.StreamResponse:
        request = await call.body(StackDeployRequest)
        try:
            await self._stacks.deploy(call.subject, request, await describe_client())
        except StackChanged:
            return call.reply({"Result": "outdated"})
        return await stream_change(call, self._stacks, request.Id)

    async def _roll_back(self, call: EngineCall) -> web.StreamResponse:
        request = await call.body(StackRollbackRequest)
        try:
            await self._stacks.check_rollback_volumes(
                call.subject, request, self.swarm.list_node_volumes
            )
            await self._stacks.roll_back(call.subject, request, await describe_client())
        except StackChanged:
            return call.reply({"Result": "outdated"})
        return await stream_change(call, self._stacks, request.Id)

    async def _follow(self, call: EngineCall) -> web.StreamResponse:
        if self._stacks.find_change(call.subject, call.params["id"]) is None:
            return call.reply({"Result": "outdated"})
        return await stream_change(call, self._stacks, call.params["id"])

    async def _cancel(self, call: EngineCall) -> None:
        for_rollback = call.flag("rollback")
        await self._stacks.cancel(call.subject, call.params["id"], for_rollback=for_rollback)

    async def _finish(self, call: EngineCall) -> dict[str, str]:
        await self._stacks.finish(call.subject, call.params["id"])
        return {"Summary": ""}


async def describe_client() -> str:
    """Return the owner of a change that the current request begins."""
    return await asyncio.to_thread(get_current_cause().describe)


async def stream_change(
    call: EngineCall, stacks: "SwarmStacks", change_id: str
) -> web.StreamResponse:
    """Stream a change that was just submitted. If it was not stored, it had nothing to do."""
    if stacks.find_change(call.subject, change_id) is None:
        return call.reply({"Result": "done"})
    chunks = _encode_events(stacks.follow(call.subject, change_id))
    return await streams.send_bytes(call, chunks, JSON, eager_headers=True)


async def _encode_events(events: AsyncIterator[ChangeEvent]) -> AsyncIterator[bytes]:
    """Yield the events as JSON, and then the result if it is known."""
    try:
        async for event in events:
            yield codec.encode(event)
    except Unavailable as error:
        yield codec.encode(ChangeEvent(Text=error.message, Phase="warning"))
    except Conflict as error:
        status = find_status(error)
        yield codec.encode({"Result": "failed", "Status": status, "Message": error.message})
    else:
        yield codec.encode({"Result": "done"})
