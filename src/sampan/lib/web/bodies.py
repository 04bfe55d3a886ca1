"""Request and decompress gzip responses, as Go's HTTP client does.

Only `Content-Encoding: gzip` (case-insensitive) is decompressed, so a URL yields the same bytes as
in Docker. aiohttp's own decompression is unsuitable: it accepts truncated gzip data, and older
releases expand a decompression bomb all at once.

The functions here work only with sessions from `open_session`.
"""

import asyncio
import zlib
from collections.abc import AsyncGenerator, Mapping
from contextlib import aclosing, suppress

import aiohttp

AS_STORED = {"Accept-Encoding": "identity"}  # for lengths and ranges, which count stored bytes
PIECE_BYTES = 256 << 10

_COMPRESSED_CHUNK_BYTES = 32 << 10
_MAX_HEADER_BYTES = 64 << 10  # per header; signed URLs and cookies exceed aiohttp's 8 KB
_GZIP_WBITS = zlib.MAX_WBITS | 16


class BadGzip(aiohttp.ClientError):
    """A body that is announced as gzip is damaged or incomplete."""


def open_session(
    connector: aiohttp.BaseConnector | None = None,
    timeout: aiohttp.ClientTimeout | None = None,
    *,
    headers: Mapping[str, str] | None = None,
    buffer_bytes: int = PIECE_BYTES,
    trust_env: bool = False,
) -> aiohttp.ClientSession:
    """Open a session that keeps no cookies and leaves decompression to `read_chunks`.

    By default it has no timeout, and sends `User-Agent: sampan` and `Accept-Encoding: gzip`. It
    accepts response headers of up to 64 KiB each.
    """
    return aiohttp.ClientSession(
        connector=connector,
        timeout=timeout or aiohttp.ClientTimeout(),
        headers={"User-Agent": "sampan", "Accept-Encoding": "gzip", **(headers or {})},
        auto_decompress=False,
        cookie_jar=aiohttp.DummyCookieJar(),
        read_bufsize=buffer_bytes,
        max_line_size=_MAX_HEADER_BYTES,
        max_field_size=_MAX_HEADER_BYTES,
        trust_env=trust_env,
    )


def is_gzipped(response: aiohttp.ClientResponse) -> bool:
    return response.headers.get("Content-Encoding", "").lower() == "gzip"


async def read_chunks(response: aiohttp.ClientResponse) -> AsyncGenerator[bytes, None]:
    """Yield the body; gzip is decompressed in bounded chunks. Raises aiohttp.ClientError."""
    if not is_gzipped(response):
        async for chunk in response.content.iter_any():
            yield chunk
        return
    member = None  # a gzip stream may have several members
    async for chunk in response.content.iter_chunked(_COMPRESSED_CHUNK_BYTES):
        compressed = chunk
        while compressed:
            if member is None or member.eof:
                member = zlib.decompressobj(_GZIP_WBITS)
            try:
                decompressed = member.decompress(compressed, PIECE_BYTES)
            except zlib.error as error:
                raise BadGzip(f"gzip: {str(error).rpartition(': ')[2]}") from error
            compressed = member.unused_data if member.eof else member.unconsumed_tail
            if decompressed:
                yield decompressed
            await asyncio.sleep(0)  # yield to the loop: a small input can expand enormously
    if member is not None and not member.eof:
        raise BadGzip("unexpected EOF")


async def read_up_to(response: aiohttp.ClientResponse, most_bytes: int) -> bytes:
    """Return up to `most_bytes` of the decompressed body; corrupt gzip data ends it early."""
    head = bytearray()
    with suppress(BadGzip):
        async with aclosing(read_chunks(response)) as chunks:
            while len(head) < most_bytes and (chunk := await anext(chunks, b"")):
                head += chunk
    return bytes(head[:most_bytes])
