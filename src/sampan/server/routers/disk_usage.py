"""/system/df: the disk space that images, containers, volumes and the build cache take."""

from aiohttp import web

from sampan.engine.disk_usage import DiskUsageMeter
from sampan.errors import InvalidArgument
from sampan.server.call import EngineCall
from sampan.server.routes import EngineRoute
from sampan.wire import newer_versions
from sampan.wire.codec import to_plain
from sampan.wire.disk_totals import compute_totals
from sampan.wire.images import adapt_summary
from sampan.wire.versions import ApiVersion

USAGE_KINDS = frozenset({"container", "image", "volume", "build-cache"})


class DiskUsageRouter:
    def __init__(self, *, usage: DiskUsageMeter) -> None:
        self._usage = usage

    def routes(self) -> list[EngineRoute]:
        return [EngineRoute("GET", "/system/df", self.measure, ApiVersion(1, 25))]

    async def measure(self, call: EngineCall) -> web.Response:
        """Respond with the disk usage of the kinds in `type`, by default all.

        Before API 1.52 the response has the lists; later it has totals, which include the trash;
        1.52 has both. Raises InvalidArgument for an unknown type.
        """
        kinds = frozenset(call.texts("type")) or USAGE_KINDS
        for kind in sorted(kinds - USAGE_KINDS):
            raise InvalidArgument(f"unknown object type: {kind}")
        usage = await self._usage.measure(kinds)
        plain = to_plain(usage)
        if usage.Images is not None:  # clients before Docker 25 expect VirtualSize
            plain["Images"] = [adapt_summary(call.version, image) for image in usage.Images]
        if call.response_version < newer_versions.LEGACY_FIELDS_REMOVED_IN:
            return call.reply_plain(plain)
        totals = compute_totals(plain, verbose=call.flag("verbose"))
        for kind in kinds - {"build-cache"}:  # the trash uses space but is not reclaimable
            totals[f"{kind.title()}Usage"]["TotalSize"] += await self._usage.measure_trash(kind)
        return call.reply_plain(
            {**plain, **totals}
            if call.response_version == newer_versions.LEGACY_FIELDS_REMOVED_IN
            else totals
        )
