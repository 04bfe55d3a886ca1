"""/networks: list, inspect, create, remove, connect, disconnect, prune."""

from collections.abc import Sequence
from typing import Protocol

from aiohttp import web
from msgspec.structs import replace

from sampan.engine.containers.run.connect import Connections
from sampan.server.call import EngineCall
from sampan.server.routes import EngineRoute
from sampan.wire.filters import Filters
from sampan.wire.networks import (
    NetworkConnect,
    NetworkCreate,
    NetworkCreated,
    NetworkDisconnect,
    NetworksPruned,
    NetworkView,
)
from sampan.wire.versions import ApiVersion

STATUS_SINCE = ApiVersion(1, 52)


class NetworksBackend(Protocol):
    async def list(self, filters: Filters) -> Sequence[NetworkView]: ...
    async def inspect(
        self, text: str, *, scope: str = "", verbose: bool = False
    ) -> NetworkView: ...
    async def create(self, request: NetworkCreate) -> NetworkCreated: ...
    async def remove(self, text: str) -> None: ...
    async def prune(self, filters: Filters) -> NetworksPruned: ...


class NetworksRouter:
    def __init__(self, *, networks: NetworksBackend, connector: Connections) -> None:
        self._networks = networks
        self._connector = connector

    def routes(self) -> list[EngineRoute]:
        return [
            EngineRoute("GET", "/networks", self.list),
            EngineRoute("GET", "/networks/", self.list),  # old clients ask with the slash
            EngineRoute("POST", "/networks/create", self.create),
            EngineRoute("POST", "/networks/prune", self.prune, ApiVersion(1, 25)),
            EngineRoute("GET", "/networks/{id}", self.inspect),
            EngineRoute("DELETE", "/networks/{id}", self.remove),
            EngineRoute("POST", "/networks/{id}/connect", self.connect),
            EngineRoute("POST", "/networks/{id}/disconnect", self.disconnect),
        ]

    async def list(self, call: EngineCall) -> web.Response:
        return call.reply(await self._networks.list(call.filters()))

    async def inspect(self, call: EngineCall) -> web.Response:
        found = await self._networks.inspect(
            call.params["id"], scope=call.text("scope"), verbose=call.flag("verbose")
        )
        return call.reply(replace(found, Status=None) if call.version < STATUS_SINCE else found)

    async def create(self, call: EngineCall) -> web.Response:
        created = await self._networks.create(await call.body(NetworkCreate))
        return call.reply(created, status=201)

    async def remove(self, call: EngineCall) -> web.Response:
        with call.using_trash():
            await self._networks.remove(call.params["id"])
        return call.empty()

    async def connect(self, call: EngineCall) -> web.Response:
        request = await call.body(NetworkConnect)
        await self._connector.connect(call.params["id"], request.Container, request.EndpointConfig)
        return call.empty(200)

    async def disconnect(self, call: EngineCall) -> web.Response:
        request = await call.body(NetworkDisconnect)
        await self._connector.disconnect(call.params["id"], request.Container, force=request.Force)
        return call.empty(200)

    async def prune(self, call: EngineCall) -> web.Response:
        with call.using_trash():
            return call.reply(await self._networks.prune(call.filters()))
