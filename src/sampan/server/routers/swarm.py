"""/swarm and /nodes: membership of this node, the swarm's settings, its nodes."""

from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import TYPE_CHECKING, Protocol

from aiohttp import web

from sampan.errors import InvalidArgument
from sampan.lib.dataclass import replace
from sampan.server.call import EngineCall
from sampan.server.routes import EngineRoute, Handler
from sampan.wire.swarm import NodeSpec, SwarmSpec
from sampan.wire.swarm_views import InitRequest, JoinRequest, UnlockKey

if TYPE_CHECKING:
    from sampan.swarm.control.control import ManagerApi  # who has no swarm doesn't load it


class Swarm(Protocol):
    @property
    def control(self) -> "ManagerApi":
        """The manager's API. Raises an error for clients if this node is no manager."""
        ...

    async def init(self, request: InitRequest) -> str: ...
    async def join(self, request: JoinRequest) -> None: ...
    async def leave(self, *, force: bool) -> None: ...
    async def unlock(self, key: str) -> None: ...


class SwarmRouter:
    def __init__(self, *, swarm: Swarm) -> None:
        self._swarm = swarm

    def routes(self) -> list[EngineRoute]:
        return [
            EngineRoute("GET", "/swarm", self.inspect),
            EngineRoute("POST", "/swarm/init", self.init),
            EngineRoute("POST", "/swarm/join", self.join),
            EngineRoute("POST", "/swarm/leave", self.leave),
            EngineRoute("POST", "/swarm/update", self.update),
            EngineRoute("GET", "/swarm/unlockkey", self.show_unlock_key),
            EngineRoute("POST", "/swarm/unlock", self.unlock),
            EngineRoute("GET", "/nodes", self.list_nodes),
            EngineRoute("GET", "/nodes/{id}", self.inspect_node),
            EngineRoute("POST", "/nodes/{id}/update", self.update_node),
            EngineRoute("DELETE", "/nodes/{id}", self.remove_node),
        ]

    async def inspect(self, call: EngineCall) -> web.Response:
        return call.reply(self._swarm.control.cluster.inspect())

    async def init(self, call: EngineCall) -> web.Response:
        return call.reply(await self._swarm.init(await call.body(InitRequest)))

    async def join(self, call: EngineCall) -> web.Response:
        await self._swarm.join(await call.body(JoinRequest))
        return call.empty(200)

    async def leave(self, call: EngineCall) -> web.Response:
        await self._swarm.leave(force=call.flag("force"))
        return call.empty(200)

    async def update(self, call: EngineCall) -> web.Response:
        spec = await call.body(SwarmSpec)
        version = read_version(call, "swarm")
        await self._swarm.control.cluster.update(
            version,
            spec,
            rotate_worker_token=call.flag("rotateWorkerToken"),
            rotate_manager_token=call.flag("rotateManagerToken"),
            rotate_unlock_key=call.flag("rotateManagerUnlockKey"),
        )
        return call.empty(200)

    async def show_unlock_key(self, call: EngineCall) -> web.Response:
        return call.reply(self._swarm.control.cluster.unlock_key())

    async def unlock(self, call: EngineCall) -> web.Response:
        request = await call.body(UnlockKey)
        await self._swarm.unlock(request.UnlockKey)
        return call.empty(200)

    async def list_nodes(self, call: EngineCall) -> web.Response:
        return call.reply(self._swarm.control.nodes.list(call.filters()))

    async def inspect_node(self, call: EngineCall) -> web.Response:
        return call.reply(self._swarm.control.nodes.inspect(call.params["id"]))

    async def update_node(self, call: EngineCall) -> web.Response:
        spec = await call.body(NodeSpec)
        version = read_version(call, "node")
        await self._swarm.control.nodes.update(call.params["id"], version, spec)
        return call.empty(200)

    async def remove_node(self, call: EngineCall) -> web.Response:
        await self._swarm.control.nodes.remove(call.params["id"], force=call.flag("force"))
        return call.empty(200)


def read_version(call: EngineCall, kind: str) -> int:
    """Return the version of the object that an update was made from. Raises InvalidArgument."""
    text = call.text("version")
    if not text.isascii() or not text.isdecimal():
        raise InvalidArgument(
            f"invalid {kind} version '{text}': strconv.ParseUint: parsing \"{text}\": "
            "invalid syntax"
        )
    return int(text)


def refresh_before(
    refresh: Callable[[], Awaitable[None]], routes: Iterable[EngineRoute]
) -> list[EngineRoute]:
    """Return routes that call `refresh` first, to see changes just made through other managers."""

    async def handle(handler: Handler, call: EngineCall) -> web.StreamResponse:
        await refresh()
        return await handler(call)

    return [replace(route, handler=partial(handle, route.handler)) for route in routes]
