"""Read-only container routes: list, inspect, top, stats."""

from collections.abc import AsyncIterator, Callable, Iterable

import msgspec
from aiohttp import web
from msgspec import field

from sampan.engine.containers.views.inspect import Inspector
from sampan.engine.containers.views.listing import Lister
from sampan.engine.containers.views.rows import ContainerRow, summarise_row
from sampan.engine.containers.views.stats import Stats
from sampan.engine.containers.views.top import Top
from sampan.lib.structs import BaseComponent
from sampan.server import streams
from sampan.server.call import JSON, EngineCall
from sampan.server.routes import EngineRoute
from sampan.wire import codec, newer_versions
from sampan.wire.container_views import ContainerSummary, adapt_inspect, adapt_summary
from sampan.wire.filters import Filters
from sampan.wire.stats import ContainerStats


class RowCache:
    """A cache of the JSON rows of the last `docker ps`.

    Encoding a row takes far longer than checking that it is unchanged. `adapt` converts a summary
    to the clients' API version.
    """

    def __init__(
        self, adapt: Callable[[ContainerSummary], ContainerSummary] = lambda row: row
    ) -> None:
        self._adapt = adapt
        self._cache: dict[str, tuple[ContainerRow, msgspec.Raw]] = {}

    def encode(self, rows: Iterable[ContainerRow]) -> list[msgspec.Raw]:
        """Return the JSON of each row, reusing unchanged ones; the cache then holds only these."""
        self._cache = {row.container.id: self._encode(row) for row in rows}
        return [encoded for _, encoded in self._cache.values()]

    def _encode(self, row: ContainerRow) -> tuple[ContainerRow, msgspec.Raw]:
        """Return the row with its JSON, from the cache if the row hasn't changed."""
        cached = self._cache.get(row.container.id)
        if cached is not None and cached[0] == row:
            return cached
        return row, codec.encode_raw(self._adapt(summarise_row(row)))


class InspectionRouter(BaseComponent, kw_only=True):
    lister: Lister
    inspector: Inspector
    processes: Top
    sampler: Stats
    _row_cache: RowCache = field(default_factory=RowCache)
    _legacy_row_cache: RowCache = field(default_factory=lambda: RowCache(adapt_summary))

    def routes(self) -> list[EngineRoute]:
        return [
            EngineRoute("GET", "/containers/json", self.list),
            EngineRoute("GET", "/containers/{id:.*}/json", self.inspect),
            EngineRoute("GET", "/containers/{id}/top", self.list_processes),
            EngineRoute("GET", "/containers/{id}/stats", self.send_stats),
        ]

    async def list(self, call: EngineCall) -> web.Response:
        """Reply with the matching containers in the API version's format, reusing cached rows."""
        rows = await self.lister.list_rows(
            _read_filters(call),
            include_stopped=call.flag("all"),
            limit=call.integer("limit") or 0,
            size=call.flag("size"),
        )
        cache = (
            self._legacy_row_cache
            if call.version < newer_versions.LEGACY_FIELDS_REMOVED_IN
            else self._row_cache
        )
        return call.reply_plain(cache.encode(rows))

    async def inspect(self, call: EngineCall) -> web.Response:
        """Reply with the container in the API version's format; `size` adds its sizes."""
        container = await self.inspector.inspect(call.params["id"], size=call.flag("size"))
        adapted = adapt_inspect(call.version, container)
        if call.response_version < newer_versions.LEGACY_FIELDS_REMOVED_IN:
            return call.reply(adapted)
        return call.reply_plain(newer_versions.adapt_container(codec.to_plain(adapted)))

    async def list_processes(self, call: EngineCall) -> web.Response:
        """Reply with `Titles` and `Processes`; `ps_args` defaults to `-ef`."""
        table = await self.processes.top(call.params["id"], call.text("ps_args", "-ef"))
        return call.reply(
            {"Processes": [list(row) for row in table.rows], "Titles": list(table.titles)}
        )

    async def send_stats(self, call: EngineCall) -> web.StreamResponse:
        """Stream the container's stats as JSON lines, or one sample with `stream=0`.

        Headers are sent immediately.
        """
        follow = call.flag("stream", default=True)
        samples = self.sampler.stream(
            call.params["id"], follow=follow, one_shot=call.flag("one-shot")
        )
        encoded = _encode_stats(
            samples, is_new_format=call.response_version >= newer_versions.LEGACY_FIELDS_REMOVED_IN
        )
        return await streams.send_bytes(call, encoded, JSON, eager_headers=True)


async def _encode_stats(
    samples: AsyncIterator[ContainerStats], *, is_new_format: bool
) -> AsyncIterator[bytes]:
    """Yield each sample as a JSON line, in the format of API 1.52 if `is_new_format`."""
    async for sample in samples:
        yield codec.encode(
            newer_versions.adapt_stats(codec.to_plain(sample)) if is_new_format else sample
        )


def _read_filters(call: EngineCall) -> Filters:
    """Return the list's filters, including the old parameters `before` and `since`."""
    filters = call.filters()
    legacy = {name: (call.text(name),) for name in ("before", "since") if call.text(name)}
    return Filters({**filters.values, **legacy}) if legacy else filters
