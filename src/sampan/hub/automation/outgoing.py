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
from sampan.lib.tls import make_client_context
from sampan.lib.web.bodies import open_session, read_up_to

TIMEOUT_S = 15.0
EXCERPT_BYTES = 2048
MAX_REDIRECTS = 2
MAX_URL_LENGTH = 2048
_FOLLOWED_STATUSES = frozenset({307, 308})  # the redirects that preserve the method


class InvalidWebhookUrl(InvalidArgument):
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
    """Validate a webhook URL and return it without surrounding whitespace.

    Raises InvalidWebhookUrl unless it is a printable http or https URL of at most MAX_URL_LENGTH,
    with a host and without spaces, credentials or port 0. Does not resolve the host.
    """
    text = text.strip()
    if not text.isprintable() or " " in text or len(text) > MAX_URL_LENGTH:
        raise InvalidWebhookUrl("the address must be a URL without spaces")
    try:
        parts = urlsplit(text)
        host = parts.hostname
        port = parts.port
    except ValueError as error:
        raise InvalidWebhookUrl(f"the address isn't a URL: {error}") from error
    if parts.scheme not in {"http", "https"} or not host:
        raise InvalidWebhookUrl("the address must begin with https:// or http:// and a host")
    if "@" in parts.netloc:
        raise InvalidWebhookUrl("the address mustn't contain credentials")
    if port == 0:
        raise InvalidWebhookUrl("port 0 can't be connected to")
    return text


class WebhookSender:
    """Sends webhooks, several at once.

    `tls_context` replaces the system's certificate authorities.
    """

    def __init__(
        self,
        guard: AddressGuard,
        *,
        timeout_s: float = TIMEOUT_S,
        tls_context: ssl.SSLContext | None = None,
    ) -> None:
        self._guard = guard
        self._timeout_s = timeout_s
        self._tls_context = tls_context

    async def post(self, url: str, body: bytes, headers: Mapping[str, str]) -> PostOutcome:
        """POST the body; report blocked addresses, timeouts and network errors in the result.

        The result has the first EXCERPT_BYTES of the response as text, the latency, and at most 255
        characters of the error.
        """
        started = time.perf_counter_ns()
        status = 0
        excerpt = b""
        reason = ""
        try:
            async with asyncio.timeout(self._timeout_s):
                status, excerpt = await self._post_following_redirects(url, body, headers)
        except TimeoutError:
            reason = f"no answer within {self._timeout_s:g} s"
        except SampanError as error:
            reason = error.message
        except (aiohttp.ClientError, OSError, ValueError) as error:
            reason = _describe_error(error)
        text = excerpt.decode("utf-8", "replace").replace("\0", "\ufffd")
        return PostOutcome(status, reason[:255], text, time.perf_counter_ns() - started)

    async def _post_following_redirects(
        self, url: str, body: bytes, headers: Mapping[str, str]
    ) -> tuple[int, bytes]:
        """POST the body, following only 307 and 308; return the status and a body excerpt.

        Raises InvalidWebhookUrl for an invalid URL, a refused redirect or more than MAX_REDIRECTS.
        """
        for _ in range(MAX_REDIRECTS + 1):
            status, excerpt, location = await self._post_once(check_url(url), body, headers)
            if status not in _FOLLOWED_STATUSES or not location:
                return status, excerpt
            url = _check_redirect(url, location)
        raise InvalidWebhookUrl("too many redirects")

    async def _post_once(
        self, url: str, body: bytes, headers: Mapping[str, str]
    ) -> tuple[int, bytes, str]:
        """POST to a checked address; return the status, the first bytes and the Location.

        Does not follow redirects. Loads the system's CAs on the first https request. Raises
        AddressNotAllowed, HostNotResolved and aiohttp's errors.
        """
        parts = URL(url)
        host = parts.host or ""
        port = parts.port or 0
        address = await self._guard.resolve_permitted(host, port)
        secure = parts.scheme == "https"
        if secure and self._tls_context is None:  # loading the CAs earlier would slow startup
            self._tls_context = await asyncio.to_thread(make_client_context)
        connector = aiohttp.TCPConnector(force_close=True, limit=1)
        async with (
            open_session(connector, aiohttp.ClientTimeout(total=self._timeout_s)) as session,
            session.post(
                parts.with_host(address),
                data=body,
                headers={
                    **headers,
                    "Host": parts.authority if parts.explicit_port else _format_host(parts),
                },
                allow_redirects=False,
                ssl=self._tls_context or True,
                server_hostname=host if secure else None,
            ) as response,
        ):
            excerpt = await read_up_to(response, EXCERPT_BYTES)
            return response.status, excerpt, response.headers.get("Location", "")


def _format_host(url: URL) -> str:
    """Return the URL's host, in brackets if it is an IPv6 address."""
    host = url.host or ""
    return f"[{host}]" if ":" in host else host


def _check_redirect(url: str, location: str) -> str:
    """Return a redirect's target if it keeps the host and https. Raises InvalidWebhookUrl."""
    target = urljoin(url, location)
    old = urlsplit(url)
    new = urlsplit(target)
    if new.hostname != old.hostname or (old.scheme == "https" and new.scheme != "https"):
        raise InvalidWebhookUrl("redirects to another host aren't followed")
    return target


def _describe_error(error: Exception) -> str:
    """Return a short reason for a certificate, connect or disconnect error.

    For other errors, returns the message or else the type's name.
    """
    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        return f"certificate not accepted: {error.certificate_error}"
    if isinstance(error, aiohttp.ClientConnectorError):
        number = error.os_error.errno  # asyncio replaces strerror with its own text
        return f"can't connect: {os.strerror(number) if number else error.os_error}"
    if isinstance(error, aiohttp.ServerDisconnectedError):
        return "the connection was closed without a response"
    return str(error) or type(error).__name__
