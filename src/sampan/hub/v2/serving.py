"""Blob downloads: sendfile for local files, or chunked copying for remote storage and TLS.

With `--s3-redirect`, clients are redirected to a presigned URL. A stalled client holds no thread
and little memory.

Blobs are immutable, so the digest is the ETag and clients may cache a blob indefinitely. A single
range is honored (206, 416). A request for several ranges gets the whole blob, as the standard
allows.
"""

import asyncio
import re
from socket import SO_SNDBUF, SOL_SOCKET
from typing import BinaryIO

from aiohttp import web

from sampan.hub.stalls import count_unsent
from sampan.hub.storage.driver import BlobMissing, StorageDriver
from sampan.hub.v2.errors import API_VERSION_HEADERS, RangeInvalid
from sampan.lib.concurrency.workers import Workers
from sampan.lib.structs import BaseComponent

MAX_CHUNK_BYTES = 1 << 20
MIN_CHUNK_BYTES = 32 << 10
MAX_WRITE_BYTES = 128 << 10  # TLS keeps a buffer of the largest write
_RANGE_PATTERN = re.compile(r"bytes=(\d*)-(\d*)", re.ASCII)
_MAX_DIGITS = 19


def parse_range(header: str, size: int) -> tuple[int, int] | None:
    """Return start and end (exclusive) of a single byte range, clamped to `size`.

    Returns None, meaning the whole blob, for a malformed, reversed or multiple range. Raises
    RangeInvalid if the range is unsatisfiable.
    """
    match = _RANGE_PATTERN.fullmatch(header.strip())
    if match is None or not any(match.groups()):
        return None
    first, last = match.groups()
    if max(len(first), len(last)) > _MAX_DIGITS:
        return None
    if not first:  # suffix range: the last N bytes
        start = max(size - int(last), 0)
        end = size
    else:
        start = int(first)
        end = min(int(last) + 1, size) if last else size
        if last and int(last) < int(first):
            return None
    if start >= end:
        raise RangeInvalid("requested range not satisfiable", {"Content-Range": f"bytes */{size}"})
    return start, end


def is_not_modified(request: web.Request, digest: str) -> bool:
    """Return whether If-None-Match has "*" or the digest's ETag, weak or strong."""
    header = request.headers.get("If-None-Match", "")
    etags = {tag.strip().removeprefix("W/") for tag in header.split(",")}
    return bool(etags & {"*", f'"{digest}"'})


def make_not_modified_response(digest: str) -> web.Response:
    """Build a 304 response with the API version, ETag and Docker-Content-Digest headers."""
    return web.Response(
        status=304,
        headers={**API_VERSION_HEADERS, "ETag": f'"{digest}"', "Docker-Content-Digest": digest},
    )


def _make_redirect(digest: str, url: str) -> web.Response:
    """Build a 307 to a presigned URL, with the API version and digest headers.

    The URL expires, so the response must not be cached.
    """
    headers = {"Location": url, "Docker-Content-Digest": digest, "Cache-Control": "no-store"}
    return web.Response(status=307, headers={**API_VERSION_HEADERS, **headers})


class BlobSender(BaseComponent):
    """Answers GET and HEAD for blobs that the caller may read."""

    storage: StorageDriver
    workers: Workers
    redirects: bool = False

    async def send(self, request: web.Request, digest: str, size: int) -> web.StreamResponse:
        """Send the blob or the requested range, a 304 response, or a redirect to storage.

        Raises RangeInvalid or BlobMissing. Aborts the connection if the stored blob is truncated.
        """
        if is_not_modified(request, digest):
            return make_not_modified_response(digest)
        if self.redirects and request.method == "GET":
            url = await self.workers.run(self.storage.presign_url, digest)
            if url:
                return _make_redirect(digest, url)
        byte_range = self._read_range(request, digest, size)
        start, end = byte_range or (0, size)
        response = web.StreamResponse(
            status=206 if byte_range else 200, headers=API_VERSION_HEADERS
        )
        response.headers.update(
            {
                "Content-Type": "application/octet-stream",
                "Content-Length": str(end - start),
                "Docker-Content-Digest": digest,
                "ETag": f'"{digest}"',
                "Accept-Ranges": "bytes",
                "X-Content-Type-Options": "nosniff",  # the web pages have the same origin
                "Cache-Control": "private, max-age=31536000",
            }
        )
        if byte_range:
            response.headers["Content-Range"] = f"bytes {start}-{end - 1}/{size}"
        if request.method == "HEAD" or start == end:
            await response.prepare(request)
            await response.write_eof()
            return response
        stream_context = self.storage.open(digest, start, end)
        stream = await self.workers.run(stream_context.__enter__)
        try:
            await response.prepare(request)
            transport = _get_transport(request)
            if self.storage.local_path(digest) and not transport.get_extra_info("sslcontext"):
                loop = asyncio.get_running_loop()
                sent = await loop.sendfile(transport, stream, start, end - start)
            else:
                sent = await send_chunks(request, response, stream, end - start, self.workers)
            if sent < end - start:
                transport.abort()  # an error's text mustn't follow as if it were more of the blob
                raise BlobMissing(digest)
            await response.write_eof()
        finally:
            await self.workers.run(stream_context.__exit__, None, None, None)
        return response

    def _read_range(self, request: web.Request, digest: str, size: int) -> tuple[int, int] | None:
        """Return the start and exclusive end of the requested range, or None for the whole.

        The range is ignored for HEAD and if If-Range does not match. Raises RangeInvalid.
        """
        header = request.headers.get("Range")
        condition = request.headers.get("If-Range", f'"{digest}"')
        if header is None or request.method == "HEAD" or condition != f'"{digest}"':
            return None
        return parse_range(header, size)


async def send_chunks(
    request: web.Request,
    response: web.StreamResponse,
    source: BinaryIO,
    size: int,
    workers: Workers,
) -> int:
    """Copy `size` bytes to the client and return their number: fewer if `source` ends early.

    Each chunk is sized to the socket's free buffer space, so a slow client uses little memory.
    Raises ConnectionResetError if the client is gone.
    """
    _get_transport(request).set_write_buffer_limits(MIN_CHUNK_BYTES)
    sent = 0
    while sent < size:
        transport = _get_transport(request)
        buffer_size = transport.get_extra_info("socket").getsockopt(SOL_SOCKET, SO_SNDBUF)
        available = max(MIN_CHUNK_BYTES, (buffer_size - count_unsent(transport)) // 2)
        chunk = await workers.run(source.read, min(MAX_CHUNK_BYTES, available, size - sent))
        if not chunk:
            break
        for start in range(0, len(chunk), MAX_WRITE_BYTES):
            await response.write(chunk[start : start + MAX_WRITE_BYTES])
        sent += len(chunk)
    return sent


def _get_transport(request: web.Request) -> asyncio.Transport:
    """Return the client's connection. Raises ConnectionResetError if the client is gone."""
    if request.transport is None or request.transport.is_closing():
        raise ConnectionResetError
    return request.transport
