"""/trash and /system/prunable: what was removed, and what would be. Docker lacks these routes."""

from aiohttp import web

from sampan.engine.prune_preview import PrunePreview
from sampan.engine.trash.undo import TrashVerbs
from sampan.server.call import EngineCall
from sampan.server.routes import EngineRoute


class TrashRouter:
    def __init__(self, *, trash: TrashVerbs, preview: PrunePreview) -> None:
        self._preview = preview
        self._trash = trash

    def routes(self) -> list[EngineRoute]:
        return [
            EngineRoute("GET", "/trash", self.list),
            EngineRoute("POST", "/trash/undo", self.undo),
            EngineRoute("POST", "/trash/restore", self.restore),
            EngineRoute("POST", "/trash/empty", self.empty),
            # no option of the prunes: an engine that ignored it would remove things
            EngineRoute("GET", "/system/prunable", self.preview),
        ]

    async def list(self, call: EngineCall) -> web.Response:
        return call.reply(await self._trash.describe())

    async def preview(self, call: EngineCall) -> web.Response:
        kinds, whole = call.texts("type"), call.flag("all-images")
        return call.reply(await self._preview.list_names(kinds, call.filters(), all_images=whole))

    async def undo(self, call: EngineCall) -> web.Response:
        return call.reply(await self._trash.undo())

    async def restore(self, call: EngineCall) -> web.Response:
        return call.reply(await self._trash.restore(call.texts("name"), call.text("as")))

    async def empty(self, call: EngineCall) -> web.Response:
        return call.reply(await self._trash.empty(call.texts("name")))
