"""/images: list, inspect, history, tag, remove, prune, search; /distribution."""

from aiohttp import web

from sampan.engine.images.inspect import ImageInspector
from sampan.engine.images.listing import ImageListing
from sampan.engine.images.prune import ImagePruner
from sampan.engine.images.remote.distribution import DistributionInspector
from sampan.engine.images.remote.search import ImageSearch
from sampan.engine.images.remove import ImageRemover
from sampan.engine.images.tag import Tagger
from sampan.errors import InvalidArgument
from sampan.lib.structs import BaseComponent
from sampan.server.call import EngineCall
from sampan.server.routes import EngineRoute
from sampan.wire import newer_versions
from sampan.wire.filters import Filters
from sampan.wire.images import (
    adapt_inspect,
    adapt_summary,
)
from sampan.wire.versions import ApiVersion

MANIFESTS_SINCE = ApiVersion(1, 47)
IDENTITY_SINCE = ApiVersion(1, 54)
INSPECT_MANIFESTS_SINCE = ApiVersion(1, 48)
CONTAINER_COUNT_SINCE = ApiVersion(1, 51)  # the list's `Containers` field


class ImagesRouter(BaseComponent, kw_only=True):
    listing: ImageListing
    inspector: ImageInspector
    tagger: Tagger
    remover: ImageRemover
    pruner: ImagePruner
    searcher: ImageSearch
    distribution: DistributionInspector

    def routes(self) -> list[EngineRoute]:
        return [
            EngineRoute("GET", "/images/json", self.list),
            EngineRoute("GET", "/images/search", self.search),
            EngineRoute("POST", "/images/prune", self.prune, ApiVersion(1, 25)),
            EngineRoute("GET", "/images/{name:.*}/json", self.inspect),
            EngineRoute("GET", "/images/{name:.*}/history", self.show_history),
            EngineRoute(
                "GET", "/images/{name:.*}/attestations", self.list_attestations, ApiVersion(1, 55)
            ),
            EngineRoute("POST", "/images/{name:.*}/tag", self.tag),
            EngineRoute("DELETE", "/images/{name:.*}", self.remove),
            EngineRoute("DELETE", "/images/", self.remove),  # `docker rmi ''`
            EngineRoute(
                "GET", "/distribution/{name:.*}/json", self.inspect_distribution, ApiVersion(1, 30)
            ),
        ]

    async def list(self, call: EngineCall) -> web.Response:
        """Reply with the image summaries in the API version's format.

        Container counts need API 1.51, `manifests` 1.47 and `identity` 1.54. Raises InvalidArgument
        for `identity` without `manifests`.
        """
        identity = call.version >= IDENTITY_SINCE and call.flag("identity")
        if identity and not call.flag("manifests"):
            raise InvalidArgument("conflicting options: identity requires manifests=1")
        images = await self.listing.list(
            all_=call.flag("all"),
            filters=_read_filters(call),
            shared_size=call.flag("shared-size"),
            containers=call.version >= CONTAINER_COUNT_SINCE,
            manifests=call.version >= MANIFESTS_SINCE and call.flag("manifests"),
            identity=identity,
        )
        return call.reply_plain([adapt_summary(call.version, summary) for summary in images])

    async def inspect(self, call: EngineCall) -> web.Response:
        """Reply with the image in the API version's format; `manifests` needs API 1.48."""
        image = await self.inspector.inspect(
            call.params["name"],
            platform=call.platform(),
            manifests=call.version >= INSPECT_MANIFESTS_SINCE and call.flag("manifests"),
        )
        adapted = adapt_inspect(call.version, image)
        return call.reply_plain(newer_versions.adapt_image(adapted, call.response_version))

    async def list_attestations(self, call: EngineCall) -> web.Response:
        """Reply with the image's attestations. Raises InvalidArgument for several platforms."""
        platforms = call.repeated_platforms()
        if len(platforms) > 1:
            raise InvalidArgument("only one platform can be requested")
        attestations = await self.inspector.list_attestations(
            call.params["name"],
            platform=platforms[0] if platforms else None,
            types=call.texts("type"),
            statements=call.flag("statement"),
        )
        return call.reply(attestations)

    async def show_history(self, call: EngineCall) -> web.Response:
        name = call.params["name"]
        return call.reply(await self.inspector.list_history(name, platform=call.platform()))

    async def tag(self, call: EngineCall) -> web.Response:
        """Tag the image as `repo` and `tag`; respond 201."""
        await self.tagger.tag(call.params["name"], call.text("repo"), call.text("tag"))
        return call.empty(201)

    async def remove(self, call: EngineCall) -> web.Response:
        """Remove the image, and reply with what was untagged and deleted.

        Raises InvalidArgument for a blank name.
        """
        name = call.params.get("name", "")
        force = call.flag("force")
        if not name.strip():
            raise InvalidArgument("image name cannot be blank")
        removed = await self.remover.remove(
            name, force=force, no_prune=call.flag("noprune"), platforms=call.platforms()
        )
        return call.reply(removed)

    async def prune(self, call: EngineCall) -> web.Response:
        return call.reply(await self.pruner.prune(call.filters()))

    async def search(self, call: EngineCall) -> web.Response:
        results = await self.searcher.search(
            call.text("term"),
            limit=call.integer("limit") or 0,
            filters=call.filters(),
            credentials=call.credentials(),
        )
        return call.reply(results)

    async def inspect_distribution(self, call: EngineCall) -> web.Response:
        name = call.params["name"]
        return call.reply(await self.distribution.inspect(name, credentials=call.credentials()))


def _read_filters(call: EngineCall) -> Filters:
    """Return the list's filters; old clients' parameter `filter` replaces `reference`."""
    filters = call.filters()
    pattern = call.text("filter")
    return Filters({**filters.values, "reference": (pattern,)}) if pattern else filters
