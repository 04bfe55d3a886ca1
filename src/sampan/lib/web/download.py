"""A plain GET of a URL that a user named: `docker import URL`, ADD, remote build contexts.

Only proxy settings are taken from the environment. aiohttp's `trust_env` is not used, because it
also sends credentials from root's ~/.netrc to any matching server, and URLs in a Dockerfile are
untrusted. Credentials in the URL and a caller's `Authorization` are sent only to the URL's own
host.
"""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import aiohttp
from yarl import URL

from sampan.lib.tls import make_client_context
from sampan.lib.web.bodies import open_session
from sampan.lib.web.proxies import read_proxies

MAX_REDIRECTS = 10  # as Go's client
REDIRECT_STATUSES = frozenset({301, 302, 303, 307, 308})


class TooManyRedirects(aiohttp.ClientError):
    def __init__(self) -> None:
        super().__init__(f"stopped after {MAX_REDIRECTS} redirects")


@asynccontextmanager
async def open_url(
    url: str, timeouts: aiohttp.ClientTimeout, *, authorization: str = ""
) -> AsyncIterator[aiohttp.ClientResponse]:
    """GET a URL, follow redirects, and yield the response, whatever its status, for bodies.py.

    Uses the environment's proxies, and sends `authorization` only to the URL's own origin. Raises
    aiohttp.ClientError (TooManyRedirects after 10 redirects), TimeoutError, OSError and ValueError.
    """
    proxies = read_proxies(os.environ)
    target = original = parse_url(url)
    if authorization:
        target = original = original.with_user(None)  # aiohttp rejects both together
    async with open_session(timeout=timeouts) as session:
        for _ in range(MAX_REDIRECTS + 1):
            sends_authorization = authorization and is_same_origin(target, original)
            headers = {"Authorization": authorization} if sends_authorization else None
            proxy = proxies.find(str(target))
            uses_tls = target.scheme == "https" or (proxy or "").startswith("https:")
            async with session.get(
                target,
                headers=headers,
                proxy=proxy,
                ssl=make_client_context() if uses_tls else True,
                allow_redirects=False,
            ) as response:
                location = response.headers.get("Location")
                if response.status not in REDIRECT_STATUSES or location is None:
                    yield response
                    return
                target = target.join(parse_url(location))
        raise TooManyRedirects


def parse_url(text: str) -> URL:
    """Parse a URL and keep its escapes, which a signature may cover, unless it needs more."""
    return URL(text, encoded=text.isascii() and text.isprintable() and " " not in text)


def is_same_origin(url: URL, other: URL) -> bool:
    """Compare scheme, host and port; an explicit default port equals an omitted one."""
    same_host = (url.host or "").lower() == (other.host or "").lower()
    return same_host and (url.scheme, url.port) == (other.scheme, other.port)
