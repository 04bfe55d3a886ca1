"""POST /build (the classic builder, or BuildKit for old clients), /build/cancel, /build/prune."""

from aiohttp import web

from sampan.engine.builds.buildkit.legacy import LegacyBuilds
from sampan.engine.builds.builds import Builds
from sampan.engine.builds.cache_request import parse_prune_query
from sampan.engine.builds.cache_usage import BuildCacheUsage
from sampan.engine.builds.request import parse_build_query
from sampan.lib.structs import BaseComponent
from sampan.server import streams
from sampan.server.call import EngineCall
from sampan.server.routes import EngineRoute
from sampan.wire.versions import ApiVersion


class BuildRouter(BaseComponent, kw_only=True):
    builds: Builds
    buildkit: LegacyBuilds
    cache: BuildCacheUsage

    def routes(self) -> list[EngineRoute]:
        return [
            EngineRoute("POST", "/build", self.build),
            EngineRoute("POST", "/build/prune", self.prune, ApiVersion(1, 31)),
            EngineRoute("POST", "/build/cancel", self.cancel, ApiVersion(1, 39)),
        ]

    async def build(self, call: EngineCall) -> web.StreamResponse:
        """Build the uploaded context and stream the progress; `version=2` selects BuildKit."""
        query = call.request.query
        values = {name: query.getall(name) for name in query}
        if call.text("version") == "2":
            return await streams.send_progress(call, self.buildkit.build(values, call.chunks()))
        request = parse_build_query(values, call.registry_keychain())
        return await streams.send_progress(call, self.builds.build(request, call.chunks()))

    async def cancel(self, call: EngineCall) -> web.Response:
        """Cancel the BuildKit build that `id` names; respond 204."""
        self.buildkit.cancel(call.text("id"))
        return call.empty(204)

    async def prune(self, call: EngineCall) -> web.Response:
        """Prune the build cache; reply with `CachesDeleted` (or null) and `SpaceReclaimed`."""
        pruned = await self.cache.prune(parse_prune_query(call.text))
        return call.reply(
            {
                "CachesDeleted": [record.id for record in pruned.records] or None,
                "SpaceReclaimed": pruned.freed_bytes,
            }
        )
