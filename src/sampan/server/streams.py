"""Responses that go on for a while: progress, events, logs, tars.

An error before the first byte becomes a status; afterwards the status is spent, so progress
streams end with an error object and others by cutting the connection. When the client goes away
the work behind the stream is cancelled, and its cleanup awaited.
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Coroutine, Mapping
from typing import Any, TypeVar

from aiohttp import web

from sampan.server.call import JSON, EngineCall
from sampan.server.errors import convert_error, describe_error
from sampan.server.outlet import SocketOutlet
from sampan.wire import progress as wire
from sampan.wire.progress import Progress

Result = TypeVar("Result")

log = logging.getLogger(__name__)


class ClientGone(ConnectionError):
    """The client has left before the end of the response; aiohttp drops the connection quietly."""


async def run_while_connected(
    gone: "asyncio.Future[None]", work: Coroutine[Any, Any, Result]
) -> Result:
    """Await `work`; if `gone` is done first, cancel the work and raise ClientGone."""
    task = asyncio.ensure_future(work)
    try:
        waited: set[asyncio.Future[Any]] = {task, gone}
        await asyncio.wait(waited, return_when=asyncio.FIRST_COMPLETED)
    finally:
        # Also when we are cancelled ourselves: the work never outlives its call.
        if not task.done():
            task.cancel()
            await asyncio.wait({task})
    if task.cancelled():
        raise ClientGone
    return task.result()


async def send_progress(call: EngineCall, items: AsyncIterator[Progress]) -> web.StreamResponse:
    """Send each item as a JSON object; a failure after the first becomes an error object."""
    return await run_while_connected(call.gone, _write_progress(call, items))


async def _write_progress(call: EngineCall, items: AsyncIterator[Progress]) -> web.StreamResponse:
    """Stream the items as JSON; an error after the first item is sent as a last message."""
    try:
        first = await anext(items, None)
        response = call.stream(JSON)
        await response.prepare(call.request)
        if first is None:
            return response
        await response.write(wire.encode(first))
        try:
            async for item in items:
                await response.write(wire.encode(item))
        except ConnectionError:
            raise
        except Exception as error:  # noqa: BLE001 - told to the client, logged by expected()
            failure = convert_error(error, what=f"{call.request.method} {call.request.path}")
            await response.write(wire.encode(wire.failure(describe_error(failure))))
        return response
    finally:
        await _close(items)


async def send_bytes(
    call: EngineCall,
    chunks: AsyncIterator[bytes],
    content_type: str,
    *,
    at_once: bool = False,
    headers: Mapping[str, str] | None = None,
    outlet: SocketOutlet | None = None,
) -> web.StreamResponse:
    """Send the chunks as they come. With `at_once` the headers go out before the first chunk.

    With `outlet`, the producer of `chunks` may write to that instead.
    """
    response = call.stream(content_type, **(headers or {}))
    if outlet is not None:
        outlet.response = response
    return await run_while_connected(
        call.gone, _write_chunks(call, chunks, response, at_once=at_once)
    )


async def _write_chunks(
    call: EngineCall, chunks: AsyncIterator[bytes], response: web.StreamResponse, *, at_once: bool
) -> web.StreamResponse:
    """Stream the chunks; `at_once` sends the headers without waiting for the first chunk."""
    try:
        first = b"" if at_once else await anext(chunks, b"")
        await response.prepare(call.request)
        if first:
            await response.write(first)
        async for chunk in chunks:
            await response.write(chunk)
        return response
    except ConnectionError:
        raise
    except Exception as error:
        if not response.prepared:
            raise
        # The status is spent: an unfinished chunked body is what tells the client.
        log.exception("stream broken what=%s %s", call.request.method, call.request.path)
        raise ConnectionAbortedError("stream broken") from error
    finally:
        await _close(chunks)


async def _close(items: AsyncIterator[Any]) -> None:
    close = getattr(items, "aclose", None)
    if close is not None:
        await close()
