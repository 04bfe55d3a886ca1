"""Calls between nodes, each declared once: its route and its caller follow from the declaration.

HEARTBEAT = PeerMethod("/dispatcher/beat", HeartbeatRequest, int)
server.add_routes([HEARTBEAT.route(lambda node_id, request: ...)])
period_ns = await client.call(address, HEARTBEAT, HeartbeatRequest(session))
"""

from collections.abc import Awaitable, Callable
from inspect import isawaitable
from types import NoneType
from typing import Generic, TypeVar, cast

from aiohttp import web
from msgspec import Struct

from sampan.swarm.peer.server import MEMBERS, PeerCall, PeerRoute

RequestBody = TypeVar("RequestBody")
Reply = TypeVar("Reply")


class PeerMethod(Struct, Generic[RequestBody, Reply], frozen=True):
    """A call with one JSON value each way.

    `request_type` is `NoneType` for a call without a body. `roles` are the node roles that may make
    the call.
    """

    path: str
    request_type: type[RequestBody]
    reply_type: type[Reply]
    roles: frozenset[str] = MEMBERS
    timeout_s: float = 10
    http_method: str = "POST"

    def route(
        self,
        handler: Callable[[str, RequestBody], Awaitable[Reply] | Reply],
        *,
        before: Callable[[], Awaitable[None]] | None = None,
    ) -> PeerRoute:
        """Return a route that awaits `before`, then calls `handler` with the caller's node id."""

        async def handle(call: PeerCall, request_body: RequestBody) -> Reply:
            if before is not None:
                await before()
            reply = handler(call.node_id, request_body)
            return cast("Reply", await reply if isawaitable(reply) else reply)

        return self.route_call(handle)

    def route_call(self, handler: Callable[[PeerCall, RequestBody], Awaitable[Reply]]) -> PeerRoute:
        """Return a route whose `handler` gets the whole call, with address and certificate."""

        async def handle(call: PeerCall) -> web.StreamResponse:
            request_body = (
                None if self.request_type is NoneType else await call.read_body(self.request_type)
            )
            return call.respond(await handler(call, cast("RequestBody", request_body)))

        return PeerRoute(self.http_method, self.path, self.roles, handle)
