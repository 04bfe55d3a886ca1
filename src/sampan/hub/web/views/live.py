"""Live log pages without JavaScript, using a streamed HTML response.

The template has two markers, which are HTML comments; user input is escaped and cannot forge them.
The text before the first marker is sent immediately, followed by the growing log, the result in
place of the second marker, and the rest of the page. Browsers render it incrementally. Permissions
are rechecked for each chunk, so the log stops if the user loses access or signs out.
"""

import asyncio
import codecs
from collections.abc import AsyncIterator, Awaitable, Callable

from aiohttp import web
from markupsafe import escape

LOG_MARKER = "<!--log-->"
END_MARKER = "<!--end-->"
POLL_INTERVAL_S = 0.5
MAX_STREAM_S = 3600.0
CHUNK_BYTES = 256 << 10

ReadLog = Callable[[int, int], Awaitable[bytes]]


class LogAccessLost(Exception):
    """The visitor has lost the right to see the log."""


async def stream_log(
    request: web.Request,
    rendered: web.Response,
    read: ReadLog,
    get_result: Callable[[], Awaitable[str]],
) -> web.StreamResponse:
    """Send a page whose log grows until the build ends, or is idle after MAX_STREAM_S.

    The log is HTML-escaped. `get_result` returns the result as HTML, or "" while the build runs. If
    it raises LogAccessLost, the page ends without a result. HEAD gets only the headers.
    """
    before, _, rest = (rendered.text or "").partition(LOG_MARKER)
    middle, _, after = rest.partition(END_MARKER)
    response = web.StreamResponse(status=rendered.status, headers=rendered.headers)
    response.headers["X-Accel-Buffering"] = "no"  # nginx would wait for the whole page
    response.cookies.update(rendered.cookies)
    await response.prepare(request)
    if request.method == "HEAD":
        return response
    await response.write(before.encode())
    final_result = ""
    try:
        async for text, result in _read_chunks(read, get_result):
            final_result = result
            if text:
                await response.write(str(escape(text)).encode())
    except LogAccessLost:
        final_result = ""
    await response.write((middle + str(final_result) + after).encode())
    await response.write_eof()
    return response


async def _read_chunks(
    read: ReadLog, get_result: Callable[[], Awaitable[str]]
) -> AsyncIterator[tuple[str, str]]:
    """Yield chunks of a growing log, each with the result HTML ("" while the build runs).

    Chunks may be empty. Ends when the finished log is read completely, or when idle after
    MAX_STREAM_S.
    """
    decoder = codecs.getincrementaldecoder("utf-8")("replace")
    offset = 0
    deadline = asyncio.get_running_loop().time() + MAX_STREAM_S
    result = ""
    while True:
        had_result = bool(result)  # only a read that begins after the end gets the last lines
        chunk = await read(offset, CHUNK_BYTES)
        # Check permissions after the read, to cover all that was read.
        result = await get_result() or result
        offset += len(chunk)
        yield decoder.decode(chunk), result
        if chunk or (result and not had_result):
            continue
        if result or asyncio.get_running_loop().time() > deadline:
            return
        await asyncio.sleep(POLL_INTERVAL_S)
