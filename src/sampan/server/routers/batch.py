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
from sampan.lib.structs import BaseComponent
from sampan.server import streams
from sampan.server.call import JSON, EngineCall
from sampan.server.errors import describe_failure
from sampan.server.legacy_create import adapt_request, list_port_warnings
from sampan.server.routes import EngineRoute
from sampan.wire import codec
from sampan.wire.batch import BatchContainer, BringUpRequest


class BatchRouter(BaseComponent, kw_only=True):
    starter: BatchStarter

    def routes(self) -> list[EngineRoute]:
        return [EngineRoute("POST", "/sampan/containers", self.create_and_start)]

    async def create_and_start(self, call: EngineCall) -> web.StreamResponse:
        """Create and start the request's containers, and stream a report of each step."""
        request = await call.body(BringUpRequest)
        requested = [_parse_container(call, container) for container in request.Containers]
        return await streams.send_bytes(
            call, _encode_reports(self.starter.create_and_start(requested)), JSON
        )


def _parse_container(call: EngineCall, spec: BatchContainer) -> RequestedContainer:
    """Convert one entry, adapting its create request and port warnings to the API version."""
    return RequestedContainer(
        name=spec.Name,
        request=adapt_request(spec.Config, call.response_version),
        platform=spec.Platform,
        after=frozenset(spec.After or ()),
        warnings=list_port_warnings(spec.Config, call.version),
    )


async def _encode_reports(batches: AsyncIterator[Sequence[BatchEvent]]) -> AsyncIterator[bytes]:
    """Yield each batch as JSON lines with the container's `Name`; close `batches` at the end."""
    try:
        async for events in batches:
            yield b"".join(
                codec.encode({"Name": event.name, **_describe_event(event)}) for event in events
            )
    finally:
        await batches.aclose()  # type: ignore[attr-defined]  # it's a generator


def _describe_event(event: BatchEvent) -> dict[str, Any]:
    """Return the JSON fields that report a container as created, failed or started."""
    if event.created is not None:
        return {"Id": event.created.id, "Warnings": event.created.warnings}
    if event.failure is not None:
        return {"Error": describe_failure(event.failure, operation=f"bring up {event.name}")}
    return {"Started": True}
