"""Blobs as byte streams that survive broken connections.

`stream_blob` yields a blob's bytes from `start`. After an interruption it resumes with a Range
request; if the registry ignores or refuses Range, it rereads and skips the bytes already yielded.
It tries the registry first, then the descriptor's URLs (foreign layers). If-Range is not used: the
digest in the URL identifies the content, and ETags differ between a registry and the storage that
it redirects to. The stream is not hashed: the caller must verify the digest.

Blobs are requested without content encoding. A response with `Content-Encoding: gzip` is still
decompressed, unless it has the blob's own length: some storage labels a layer's own gzip that way.
"""

import re
from collections.abc import AsyncGenerator
from contextlib import aclosing

import aiohttp

from sampan.lib.web.bodies import AS_STORED, is_gzipped, read_chunks
from sampan.oci.descriptor import Descriptor
from sampan.registry.client import Repository, is_missing
from sampan.registry.failures import (
    BlobCorrupt,
    ErrorResponse,
    Unreachable,
    is_transfer_retryable,
    make_unreachable,
    sleep_backoff,
)

_CONTENT_RANGE = re.compile(r"bytes (\d+)-\d+/(\d+|\*)")
_RANGE_NOT_SATISFIABLE = 416


async def stream_blob(
    repository: Repository, descriptor: Descriptor, *, start: int = 0
) -> AsyncGenerator[bytes, None]:
    """Yield a blob's bytes from `start` on, resuming after interruptions.

    Any received byte resets the attempt count, so a download that progresses is never abandoned.
    Raises ErrorResponse, Unreachable after the last attempt, BlobCorrupt for a wrong length.
    """
    offset = start
    attempt = 0
    use_range = True
    sources = [f"blobs/{descriptor.digest}", *(descriptor.urls or ())]
    while offset < descriptor.size or offset == 0:
        attempt += 1
        try:
            chunks = _read_once(repository, sources[0], descriptor, offset, use_range=use_range)
            async with aclosing(chunks):
                async for chunk in chunks:
                    offset += len(chunk)
                    attempt = 0
                    yield chunk
            return
        except ErrorResponse as error:
            if error.status == _RANGE_NOT_SATISFIABLE and use_range and offset:
                use_range = False
            elif is_missing(error) and len(sources) > 1:
                del sources[0]
                use_range = True
            elif is_transfer_retryable(error) and attempt < repository.max_attempts:
                await sleep_backoff(attempt, error)
                continue
            else:
                raise
            attempt = 0
        except Unreachable:
            if attempt >= repository.max_attempts:
                raise
            await sleep_backoff(max(attempt, 1))


async def _read_once(
    repository: Repository, source: str, descriptor: Descriptor, offset: int, *, use_range: bool
) -> AsyncGenerator[bytes, None]:
    """Yield a blob's bytes from `offset` on, with one request and no retry.

    Raises Unreachable for an interruption, BlobCorrupt for a wrong length or range, and
    ErrorResponse, with status 416 for a range of gzip-encoded content.
    """
    headers = AS_STORED | ({"Range": f"bytes={offset}-"} if offset and use_range else {})
    async with repository.request(
        "GET", source, headers=headers, expect=(200, 206), retry=False
    ) as response:
        start, total_bytes = _parse_content_range(response)
        is_encoded = is_gzipped(response) and total_bytes != descriptor.size
        if is_encoded and start:  # the range counts compressed bytes
            raise ErrorResponse(status=_RANGE_NOT_SATISFIABLE, items=(), reason="")
        skip = offset - start
        if skip < 0 or (start and total_bytes not in {None, descriptor.size}):
            raise BlobCorrupt(digest=descriptor.digest)
        remaining = descriptor.size - offset
        try:
            async for chunk in read_chunks(response) if is_encoded else response.content.iter_any():
                new_bytes = chunk[skip:] if skip else chunk
                skip -= min(skip, len(chunk))
                remaining -= len(new_bytes)
                if remaining < 0:
                    raise BlobCorrupt(digest=descriptor.digest)
                if new_bytes:
                    yield new_bytes
        except (aiohttp.ClientError, OSError) as error:
            raise make_unreachable("GET", repository.build_url(source), error) from error
        if remaining and response.content_length is None:  # an interruption would look like EOF
            raise Unreachable(
                method="GET", url=repository.build_url(source), reason="unexpected EOF"
            )
        if remaining:  # complete but too short: a retry would return the same
            raise BlobCorrupt(digest=descriptor.digest)


def _parse_content_range(response: aiohttp.ClientResponse) -> tuple[int, int | None]:
    """Return the offset of a response's first byte, and the total length if it is known."""
    match = _CONTENT_RANGE.match(response.headers.get("Content-Range", ""))
    if response.status != 206 or match is None:  # the server ignored Range
        return 0, response.content_length
    return int(match[1]), None if match[2] == "*" else int(match[2])
