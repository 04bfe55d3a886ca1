"""HTTP POST to user-supplied URLs, with SSRF protection and limits. Errors are returned.

    URL -> checked (scheme, no credentials) -> resolved once, checked -> connected to that address
        -> 307/308 to the same host: the same again, at most twice -> status and the body's head

Certificates are verified for the URL's name although the connection is made by address. Nothing of
the environment (proxies, netrc) is used, no cookies are kept, bodies aren't decompressed.
"""

import asyncio
import os
import ssl
import time
from collections.abc import Mapping
from urllib.parse import urljoin, urlsplit

import aiohttp
from msgspec import Struct
from yarl import URL

from sampan.errors import InvalidArgument, SampanError
from sampan.hub.automation.addresses import AddressGuard
from sampan.lib.tls import client_context
from sampan.lib.web.bodies import open_session, read_up_to

LIMIT_S = 15.0
EXCERPT_BYTES = 2048
REDIRECTS = 2
URL_MOST = 2048
_FOLLOWED = frozenset({307, 308})  # the redirects that preserve the method


class BadTarget(InvalidArgument):
    pass


class PostOutcome(Struct, frozen=True):
    """The result of a POST; `status` 0 means no response, and `error` says why."""

    status: int = 0
    error: str = ""
    response: str = ""
    latency_ns: int = 0

    @property
    def succeeded(self) -> bool:
        return 200 <= self.status < 300


def check_url(text: str) -> str:
    """Validate a webhook URL and return it without surrounding whitespace. Raises BadTarget."""
    text = text.strip()
    if not text.isprintable() or " " in text or len(text) > URL_MOST:
        raise BadTarget("the address must be a URL without spaces")
    try:
        parts = urlsplit(text)
        host = parts.hostname
        port = parts.port
    except ValueError as error:
        raise BadTarget(f"the address isn't a URL: {error}") from error
    if parts.scheme not in {"http", "https"} or not host:
        raise BadTarget("the address must begin with https:// or http:// and a host")
    if "@" in parts.netloc:
        raise BadTarget("the address mustn't contain credentials")
    if port == 0:
        raise BadTarget("port 0 can't be connected to")
    return text


class Poster:
    """Sends webhooks, several at once. `trust` replaces the system's certificate authorities."""

    def __init__(
        self,
        guard: AddressGuard,
        *,
        limit_s: float = LIMIT_S,
        trust: ssl.SSLContext | None = None,
    ) -> None:
        self._guard = guard
        self._limit_s = limit_s
        self._trust = trust

    async def post(self, url: str, body: bytes, headers: Mapping[str, str]) -> PostOutcome:
        """POST the body; report blocked addresses, timeouts and network errors in the result."""
        started = time.perf_counter_ns()
        status = 0
        head = b""
        reason = ""
        try:
            async with asyncio.timeout(self._limit_s):
                status, head = await self._follow(url, body, headers)
        except TimeoutError:
            reason = f"no answer within {self._limit_s:g} s"
        except SampanError as error:
            reason = error.message
        except (aiohttp.ClientError, OSError, ValueError) as error:
            reason = _describe_error(error)
        text = head.decode("utf-8", "replace").replace("\0", "\ufffd")
        return PostOutcome(status, reason[:255], text, time.perf_counter_ns() - started)

    async def _follow(self, url: str, body: bytes, headers: Mapping[str, str]) -> tuple[int, bytes]:
        """POST the body, following redirects; return the status and a body excerpt."""
        for _ in range(REDIRECTS + 1):
            status, head, location = await self._post_once(check_url(url), body, headers)
            if status not in _FOLLOWED or not location:
                return status, head
            url = _check_redirect(url, location)
        raise BadTarget("too many redirects")

    async def _post_once(
        self, url: str, body: bytes, headers: Mapping[str, str]
    ) -> tuple[int, bytes, str]:
        """POST to a checked address; return the status, the first bytes and the Location."""
        parts = URL(url)
        host = parts.host or ""
        port = parts.port or 0
        address = await self._guard.choose(host, port)
        secure = parts.scheme == "https"
        if secure and self._trust is None:  # loading the CAs earlier would slow startup
            self._trust = await asyncio.to_thread(client_context)
        connector = aiohttp.TCPConnector(force_close=True, limit=1)
        async with (
            open_session(connector, aiohttp.ClientTimeout(total=self._limit_s)) as session,
            session.post(
                parts.with_host(address),
                data=body,
                headers={
                    **headers,
                    "Host": parts.authority if parts.explicit_port else _format_host(parts),
                },
                allow_redirects=False,
                ssl=self._trust or True,
                server_hostname=host if secure else None,
            ) as answer,
        ):
            head = await read_up_to(answer, EXCERPT_BYTES)
            return answer.status, head, answer.headers.get("Location", "")


def _format_host(url: URL) -> str:
    host = url.host or ""
    return f"[{host}]" if ":" in host else host


def _check_redirect(url: str, location: str) -> str:
    """Return a redirect's target if it keeps the host and https. Raises BadTarget."""
    target = urljoin(url, location)
    old = urlsplit(url)
    new = urlsplit(target)
    if new.hostname != old.hostname or (old.scheme == "https" and new.scheme != "https"):
        raise BadTarget("redirects to another host aren't followed")
    return target


def _describe_error(error: Exception) -> str:
    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        return f"certificate not accepted: {error.certificate_error}"
    if isinstance(error, aiohttp.ClientConnectorError):
        number = error.os_error.errno  # asyncio replaces strerror with its own text
        return f"can't connect: {os.strerror(number) if number else error.os_error}"
    if isinstance(error, aiohttp.ServerDisconnectedError):
        return "the connection was closed without a response"
    return str(error) or type(error).__name__
