"""/trash: removed containers, volumes and networks. Docker lacks these routes."""

from aiohttp import web

from sampan.engine.trash.undo import TrashVerbs
from sampan.server.call import EngineCall
from sampan.server.routes import EngineRoute


class TrashRouter:
    def __init__(self, *, trash: TrashVerbs) -> None:
        self._trash = trash

    def routes(self) -> list[EngineRoute]:
        return [
            EngineRoute("GET", "/trash", self.list),
            EngineRoute("POST", "/trash/undo", self.undo),
            EngineRoute("POST", "/trash/restore", self.restore),
            EngineRoute("POST", "/trash/empty", self.empty),
        ]

    async def list(self, call: EngineCall) -> web.Response:
        return call.reply(await self._trash.describe())

    async def undo(self, call: EngineCall) -> web.Response:
        return call.reply(await self._trash.undo())

    async def restore(self, call: EngineCall) -> web.Response:
        return call.reply(await self._trash.restore(call.texts("name"), call.text("as")))

    async def empty(self, call: EngineCall) -> web.Response:
        return call.reply(await self._trash.empty(call.texts("name")))
