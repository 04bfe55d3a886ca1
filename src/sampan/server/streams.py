"""Streaming responses: progress, events, logs and tar archives.

An error before the first byte becomes an HTTP status. After that, progress streams end with an
error object, and other streams abort the connection. When the client disconnects, the work behind
the stream is cancelled and its cleanup is awaited.
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Coroutine, Mapping
from typing import Any, TypeVar

from aiohttp import web

from sampan.server.call import JSON, EngineCall
from sampan.server.direct_writer import DirectBodyWriter
from sampan.server.errors import convert_error, describe_error
from sampan.wire import progress as wire
from sampan.wire.progress import Progress

Result = TypeVar("Result")

log = logging.getLogger(__name__)


async def run_while_connected(
    disconnected: "asyncio.Future[None]", work: Coroutine[Any, Any, Result]
) -> Result:
    """Await `work`; if `disconnected` completes first, cancel it and raise ConnectionError."""
    task = asyncio.ensure_future(work)
    try:
        futures: set[asyncio.Future[Any]] = {task, disconnected}
        await asyncio.wait(futures, return_when=asyncio.FIRST_COMPLETED)
    finally:
        # This also runs if the caller is cancelled: the work never outlives its call.
        if not task.done():
            task.cancel()
            await asyncio.wait({task})
    if task.cancelled():
        raise ConnectionResetError("client went away")
    return task.result()


async def send_progress(call: EngineCall, items: AsyncIterator[Progress]) -> web.StreamResponse:
    """Send each item as a JSON object; a failure after the first becomes an error object."""

    async def encode() -> AsyncIterator[bytes]:
        has_started = False
        try:
            async for item in items:
                has_started = True
                yield wire.encode(item)
        except Exception as error:
            if not has_started or isinstance(error, ConnectionError):
                raise
            failure = convert_error(error, operation=f"{call.request.method} {call.request.path}")
            yield wire.encode(wire.make_error_message(describe_error(failure)))
        finally:
            await _close(items)

    return await send_bytes(call, encode(), JSON)


async def send_bytes(
    call: EngineCall,
    chunks: AsyncIterator[bytes],
    content_type: str,
    *,
    eager_headers: bool = False,
    headers: Mapping[str, str] | None = None,
    writer: DirectBodyWriter | None = None,
) -> web.StreamResponse:
    """Stream the chunks as the response body, and close `chunks`.

    With `eager_headers`, the headers are sent without waiting for the first chunk. With `writer`,
    the producer of `chunks` may write to the writer instead. Raises ConnectionError if the client
    disconnects, or if `chunks` fails after the headers.
    """
    response = call.stream(content_type, **(headers or {}))
    if writer is not None:
        writer.response = response

    async def send() -> web.StreamResponse:
        try:
            first = b"" if eager_headers else await anext(chunks, b"")
            await response.prepare(call.request)
            if first:
                await response.write(first)
            async for chunk in chunks:
                await response.write(chunk)
            return response
        except Exception as error:
            if not response.prepared or isinstance(error, ConnectionError):
                raise
            # The status was already sent: the truncated chunked body signals the failure.
            log.exception("stream broken what=%s %s", call.request.method, call.request.path)
            raise ConnectionAbortedError("stream broken") from error
        finally:
            await _close(chunks)

    return await run_while_connected(call.disconnected, send())


async def _close(items: AsyncIterator[Any]) -> None:
    """Call the iterator's `aclose`, if it has one."""
    close = getattr(items, "aclose", None)
    if close is not None:
        await close()
