"""POST /sampan/containers: create and start containers in bulk, for `sampan compose up`.

The response is a stream of JSON objects, one for each creation, start or failure:

    {"Name": "x-web-1", "Id": "0123...", "Warnings": []}
    {"Name": "x-web-1", "Started": true}
    {"Name": "x-web-1", "Error": {"Status": 409, "Message": "..."}}

Docker has no such endpoint; on 'page not found', clients fall back to individual requests.
"""

from collections.abc import AsyncIterator, Sequence
from typing import Any

from aiohttp import web

from sampan.engine.containers.run.batch import BatchEvent, BatchStarter, RequestedContainer
from sampan.lib.structs import Collaborator
from sampan.server import streams
from sampan.server.call import JSON, EngineCall
from sampan.server.errors import describe_failure
from sampan.server.old_creation import adapt_request, list_port_warnings
from sampan.server.routes import EngineRoute
from sampan.wire import codec
from sampan.wire.batch import BringUpRequest, WantedContainer


class BatchRouter(Collaborator, kw_only=True):
    together: BatchStarter

    def routes(self) -> list[EngineRoute]:
        return [EngineRoute("POST", "/sampan/containers", self.bring_up)]

    async def bring_up(self, call: EngineCall) -> web.StreamResponse:
        """Create and start the request's containers, and stream a report of each step."""
        request = await call.body(BringUpRequest)
        wanted = [_read_container(call, container) for container in request.Containers]
        return await streams.send_bytes(
            call, _encode_reports(self.together.create_and_start(wanted)), JSON
        )


def _read_container(call: EngineCall, wanted: WantedContainer) -> RequestedContainer:
    return RequestedContainer(
        name=wanted.Name,
        request=adapt_request(wanted.Config, call.answers),
        platform=wanted.Platform,
        after=frozenset(wanted.After or ()),
        warnings=list_port_warnings(wanted.Config, call.version),
    )


async def _encode_reports(news: AsyncIterator[Sequence[BatchEvent]]) -> AsyncIterator[bytes]:
    try:
        async for happened in news:
            yield b"".join(
                codec.encode({"Name": report.name, **_describe(report)}) for report in happened
            )
    finally:
        await news.aclose()  # type: ignore[attr-defined]  # it's a generator


def _describe(news: BatchEvent) -> dict[str, Any]:
    """Return the JSON fields that report a container as created, failed or started."""
    if news.created is not None:
        return {"Id": news.created.id, "Warnings": news.created.warnings}
    if news.failure is not None:
        return {"Error": describe_failure(news.failure, what=f"bring up {news.name}")}
    return {"Started": True}
