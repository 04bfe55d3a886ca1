"""A plain GET of a URL that a user named: `docker import URL`, ADD, remote build contexts.

Of the surroundings only the proxies count. aiohttp's `trust_env` would do that too, but it also
sends the names and passwords of root's ~/.netrc to any server that an entry fits, and what a
Dockerfile names isn't trusted. A name and password in the URL itself are sent, to its own host, and
so is an `Authorization` that the caller gives.
"""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import aiohttp
from yarl import URL

from sampan.lib.tls import client_context
from sampan.lib.web.proxies import read_proxies

REDIRECTS = 10  # as Go's client
_REDIRECT_STATUSES = frozenset({301, 302, 303, 307, 308})


class TooManyRedirects(aiohttp.ClientError):
    def __init__(self) -> None:
        super().__init__(f"stopped after {REDIRECTS} redirects")


@asynccontextmanager
async def open_url(
    url: str, limits: aiohttp.ClientTimeout, *, authorization: str = ""
) -> AsyncIterator[aiohttp.ClientResponse]:
    """GET a URL, follow redirects, and yield the response, whatever its status, not decompressed.

    Raises aiohttp.ClientError, TimeoutError, OSError and ValueError.
    """
    proxies = read_proxies(os.environ)
    target = first = URL(url)
    if authorization:
        target = first = first.with_user(None)  # aiohttp takes one of the two
    async with aiohttp.ClientSession(
        timeout=limits, auto_decompress=False, cookie_jar=aiohttp.DummyCookieJar()
    ) as session:
        for _ in range(REDIRECTS + 1):
            own = authorization and target.origin() == first.origin()
            headers = {"Authorization": authorization} if own else None
            proxy = proxies.find(str(target))
            encrypts = target.scheme == "https" or (proxy or "").startswith("https:")
            async with session.get(
                target,
                headers=headers,
                proxy=proxy,
                ssl=client_context() if encrypts else True,
                allow_redirects=False,
            ) as response:
                location = response.headers.get("Location")
                if response.status not in _REDIRECT_STATUSES or location is None:
                    yield response
                    return
                target = target.join(URL(location))
        raise TooManyRedirects
