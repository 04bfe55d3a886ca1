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

LOG_MARK = "<!--log-->"
END_MARK = "<!--end-->"
LOOK_EVERY_S = 0.5
LONGEST_S = 3600.0
PIECE_BYTES = 256 << 10

Read = Callable[[int, int], Awaitable[bytes]]


class Gone(Exception):
    """The visitor has lost the right to see the log."""


async def stream_log(
    request: web.Request,
    rendered: web.Response,
    read: Read,
    ended: Callable[[], Awaitable[str]],
) -> web.StreamResponse:
    """Send a page whose log grows until the build ends, or is idle after LONGEST_S.

    `get_result` returns the result as HTML, or "" while the build runs. It may raise LogAccessLost.
    """
    before, _, rest = (rendered.text or "").partition(LOG_MARK)
    middle, _, after = rest.partition(END_MARK)
    response = web.StreamResponse(status=rendered.status, headers=rendered.headers)
    response.headers["X-Accel-Buffering"] = "no"  # nginx would wait for the whole page
    response.cookies.update(rendered.cookies)
    await response.prepare(request)
    if request.method == "HEAD":
        return response
    await response.write(before.encode())
    last = ""
    try:
        async for text, end in _read_pieces(read, ended):
            last = end
            if text:
                await response.write(str(escape(text)).encode())
    except Gone:
        last = ""
    await response.write((middle + str(last) + after).encode())
    await response.write_eof()
    return response


async def _read_pieces(
    read: Read, ended: Callable[[], Awaitable[str]]
) -> AsyncIterator[tuple[str, str]]:
    """Yield chunks of a growing log, each with the result HTML ("" while the build runs)."""
    decoder = codecs.getincrementaldecoder("utf-8")("replace")
    offset = 0
    until = asyncio.get_running_loop().time() + LONGEST_S
    end = ""
    while True:
        had_ended = bool(end)  # only a read that begins after the end gets the last lines
        piece = await read(offset, PIECE_BYTES)
        end = await ended() or end  # check permissions after the read, to cover all that was read
        offset += len(piece)
        yield decoder.decode(piece), end
        if piece or (end and not had_ended):
            continue
        if end or asyncio.get_running_loop().time() > until:
            return
        await asyncio.sleep(LOOK_EVERY_S)
