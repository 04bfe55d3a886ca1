"""Archive download for `docker import URL`, with size and time limits.

The defaults are 30 s to connect, 5 minutes without data, 6 hours in total and 64 GiB. The body is
streamed, and exceeding a limit aborts the download. The size is counted after decoding
`Content-Encoding`. lib/web/download.py makes the request.
"""

import re
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager

import aiohttp
from msgspec import Struct
from yarl import URL

from sampan.errors import InvalidArgument, NotFound, SampanError, Unavailable
from sampan.lib.units import format_human_size
from sampan.lib.web.bodies import is_gzipped, read_chunks, read_up_to
from sampan.lib.web.download import open_url
from sampan.lib.web.failures import describe_failure
from sampan.lib.web.url_secrets import redact_credentials

_MAX_ERROR_BODY_BYTES = 1024  # included in the error message
_INVALID_HOST_CHARS = re.compile(r"[%\s/\\]")


class ArchiveFetchLimits(Struct, frozen=True):
    connect_s: float = 30.0
    idle_s: float = 300.0
    total_s: float = 6 * 3600.0
    max_bytes: int = 64 << 30


DEFAULT_LIMITS = ArchiveFetchLimits()


class FetchFailed(Unavailable):
    def __init__(self, url: str, reason: str) -> None:
        super().__init__(f'Get "{redact_credentials(url)}": {reason}')


class FetchStatusError(SampanError):
    """The server refused the download; reported as HTTP 500 with dockerd's message."""


class ArchiveNotFound(NotFound):
    """The server returned HTTP 404; the message has the same format as FetchStatusError's."""


class InvalidSource(InvalidArgument):
    """The source is not a URL; it may be a path on the client, for example."""

    def __init__(self, url: str) -> None:
        super().__init__(f'parse "{redact_credentials(url)}": invalid host name')


class ArchiveTooLarge(InvalidArgument):
    def __init__(self, url: str, limit_bytes: int) -> None:
        super().__init__(
            f"{redact_credentials(url)} is larger than {format_human_size(limit_bytes)}",
            hint="download it and import the file",
        )


class UnsupportedScheme(InvalidArgument):
    def __init__(self, url: str) -> None:
        scheme = url.partition("://")[0]
        super().__init__(f'Get "{redact_credentials(url)}": unsupported protocol scheme "{scheme}"')


class RemoteArchive(Struct, frozen=True):
    """A download in progress; `size_bytes` is the announced size, or 0 if unknown."""

    size_bytes: int
    chunks: AsyncIterator[bytes]


def normalize_url(source: str) -> str:
    """Return the URL, with http:// added if it has no scheme.

    Raises UnsupportedScheme unless it is HTTP or HTTPS, and InvalidSource for an invalid host.
    """
    url = source if "://" in source else f"http://{source}"
    if not url.startswith(("http://", "https://")):
        raise UnsupportedScheme(url)
    try:
        host = URL(url).host or ""
    except ValueError:
        host = ""
    if not host or _INVALID_HOST_CHARS.search(host):
        raise InvalidSource(url)
    return url


class RemoteArchives:
    def __init__(self, limits: ArchiveFetchLimits = DEFAULT_LIMITS) -> None:
        self._limits = limits

    @asynccontextmanager
    async def open(self, url: str) -> AsyncIterator[RemoteArchive]:
        """Start a download and yield its stream.

        Raises ArchiveNotFound, FetchStatusError, FetchFailed or ArchiveTooLarge. Reading the chunks
        can also raise the last two.
        """
        limits = self._limits
        timeout = aiohttp.ClientTimeout(
            total=limits.total_s, sock_connect=limits.connect_s, sock_read=limits.idle_s
        )
        async with AsyncExitStack() as stack:
            with _translating_errors(url):
                response = await stack.enter_async_context(open_url(url, timeout))
                await _check_status(url, response)
            size_bytes = 0 if is_gzipped(response) else response.content_length or 0
            if size_bytes > limits.max_bytes:
                raise ArchiveTooLarge(url, limits.max_bytes)
            yield RemoteArchive(size_bytes, self._read_chunks(url, response))

    async def _read_chunks(
        self, url: str, response: aiohttp.ClientResponse
    ) -> AsyncIterator[bytes]:
        """Yield the response's body in chunks; raise ArchiveTooLarge beyond the size limit."""
        total_bytes = 0
        chunks = read_chunks(response)
        while True:
            with _translating_errors(url):
                chunk = await anext(chunks, b"")
            if not chunk:
                return
            total_bytes += len(chunk)
            if total_bytes > self._limits.max_bytes:
                raise ArchiveTooLarge(url, self._limits.max_bytes)
            yield chunk


@contextmanager
def _translating_errors(url: str) -> Iterator[None]:
    """Turn network errors and time-outs into FetchFailed."""
    try:
        yield
    except TimeoutError as error:
        raise FetchFailed(url, "context deadline exceeded") from error
    except (aiohttp.ClientError, OSError, UnicodeError) as error:
        raise FetchFailed(url, describe_failure(error)) from error


async def _check_status(url: str, response: aiohttp.ClientResponse) -> None:
    """Raise ArchiveNotFound for HTTP 404, and FetchStatusError for any other error status."""
    if response.status >= 400:
        body = (await read_up_to(response, _MAX_ERROR_BODY_BYTES)).decode(errors="replace").strip()
        text = (
            f"failed to GET {redact_credentials(url)} "
            f"with status {response.status} {response.reason}"
        )
        error_class = ArchiveNotFound if response.status == 404 else FetchStatusError
        raise error_class(f"{text}: {body}" if body else text)
