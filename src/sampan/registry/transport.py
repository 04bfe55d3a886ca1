"""HTTP to registries: one connection pool, redirects, certificates, proxies; no registry logic.

`Transport.request` performs one exchange and yields the response, whatever its status. It follows
redirects itself, because storage behind a registry must never see the registry's Authorization
header. Failures below HTTP become `Unreachable`. Callers do the retrying, since they know what is
safe to repeat.
"""

import socket
import ssl
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from urllib.parse import urlsplit

import aiohttp
from aiohttp.abc import AbstractResolver, ResolveResult
from aiohttp.resolver import DefaultResolver
from msgspec import Struct
from msgspec.structs import replace
from yarl import URL

from sampan.errors import InvalidArgument
from sampan.lib.tls import make_client_context
from sampan.lib.web.bodies import AS_STORED, open_session, read_chunks
from sampan.lib.web.download import MAX_REDIRECTS, REDIRECT_STATUSES, is_same_origin, parse_url
from sampan.lib.web.proxies import split_port
from sampan.registry.failures import ErrorItem, ErrorResponse, make_unreachable
from sampan.registry.settings import (
    LOOPBACK_NETWORKS,
    RegistrySettings,
    is_in_networks,
    is_insecure,
)
from sampan.registry.user_agent import format_user_agent

CONNECT_TIMEOUT_S = 30.0
READ_TIMEOUT_S = 60.0  # read timeout within a response, and the default before it
MAX_CONNECTIONS_PER_HOST = 64  # at the same time
# Other redirects are followed only for GET and HEAD.
_METHOD_PRESERVING_REDIRECTS = frozenset({307, 308})

# A replayable body: bytes, or a function that reopens the stream.
Body = bytes | Callable[[], AsyncIterator[bytes]] | None
_CachedTlsContext = tuple[
    Mapping[Path, int], ssl.SSLContext | bool
]  # the certificate files' mtimes, and the context built from them


class PinningResolver(AbstractResolver):
    """A resolver that pins a host name to the insecure networks that exempted it from TLS.

    DNS records can change at any time, and must not send plain HTTP to other networks.
    """

    def __init__(self) -> None:
        self._inner: AbstractResolver | None = None
        self._pinned_networks: dict[str, Sequence[str]] = {}

    async def try_pin(self, name: str, networks: Sequence[str]) -> bool:
        """Pin `name` to `networks` if it has an address there; return whether it has."""
        try:
            addresses = await self._ensure_resolver().resolve(name, 0, socket.AF_UNSPEC)
        except OSError:
            return False
        if not any(is_in_networks(address["host"], networks) for address in addresses):
            return False
        self._pinned_networks[name] = tuple(networks)
        return True

    def clear_pins(self) -> None:
        """Drop all restrictions of host names to insecure networks."""
        self._pinned_networks.clear()

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET
    ) -> list[ResolveResult]:
        """Resolve a host; for a pinned host, return only allowed addresses or raise OSError."""
        addresses = await self._ensure_resolver().resolve(host, port, family)
        networks = self._pinned_networks.get(host)
        if networks is None:
            return addresses
        allowed = [address for address in addresses if is_in_networks(address["host"], networks)]
        if not allowed:
            raise OSError(None, f"{host} is no longer in a network listed in insecure-registries")
        return allowed

    async def close(self) -> None:
        if self._inner is not None:
            await self._inner.close()
            self._inner = None

    def _ensure_resolver(self) -> AbstractResolver:
        """Return the system resolver, created lazily because it binds to the running loop."""
        if self._inner is None:
            self._inner = DefaultResolver()
        return self._inner


class _Request(Struct, frozen=True):
    """A request that is resent for each redirect, without Authorization for other origins."""

    method: str
    headers: dict[str, str]
    body: Body
    response_timeout_s: float
    registry: str


class Transport:
    """The daemon's HTTP client for registries; used on one event loop."""

    def __init__(self, settings: RegistrySettings) -> None:
        self.settings = settings
        self._session: aiohttp.ClientSession | None = None
        self._connector: aiohttp.TCPConnector | None = None
        self._resolver = PinningResolver()
        self._tls_contexts: dict[tuple[str, ...], _CachedTlsContext] = {}  # by host and files

    def reconfigure(self, settings: RegistrySettings) -> None:
        """Use new settings for the next requests; drop cached TLS contexts and DNS pins."""
        self.settings = settings
        self._tls_contexts.clear()
        self._resolver.clear_pins()

    async def detect_insecure(self, host: str) -> bool:
        """Mark a host as insecure if it resolves into an insecure network, and pin it there.

        Returns whether the settings changed, which is never the case behind a proxy. This costs a
        DNS lookup, so call it only after TLS has failed.
        """
        name, _ = split_port(host)
        settings = self.settings
        proxied = map(settings.proxies.find, (f"https://{host}/", f"http://{host}/"))
        if is_insecure(settings, host) or any(proxied):
            return False
        if not await self._resolver.try_pin(name, (*LOOPBACK_NETWORKS, *settings.insecure)):
            return False
        if self._connector is not None:
            self._connector.clear_dns_cache()
        self._tls_contexts.clear()
        self.settings = replace(settings, insecure=(*settings.insecure, host))
        return True

    async def close(self) -> None:
        if self._session is not None:
            await self._session.close()
            self._session = None
        await self._resolver.close()

    @asynccontextmanager
    async def request(
        self,
        method: str,
        url: str,
        *,
        headers: Mapping[str, str] | None = None,
        body: Body = None,
        response_timeout_s: float = READ_TIMEOUT_S,
        registry: str = "",
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """Send a request, following redirects, and yield the response with its body unread.

        `response_timeout_s` limits the wait for the response headers; READ_TIMEOUT_S applies to the
        body. The certificates of `registry`, or else of the URL's host, are also used for other
        hosts. Raises Unreachable, or ErrorResponse for too many redirects or a downgrade to plain
        HTTP.
        """
        async with AsyncExitStack() as stack:
            default_headers = {
                "User-Agent": format_user_agent(),
                **(AS_STORED if method == "HEAD" else {}),
            }
            registry = registry or urlsplit(url).netloc
            request = _Request(
                method, {**default_headers, **(headers or {})}, body, response_timeout_s, registry
            )
            yield await self._follow_redirects(stack, url, request)

    async def _follow_redirects(
        self, stack: AsyncExitStack, url: str, request: "_Request"
    ) -> aiohttp.ClientResponse:
        """Send the request, following redirects; other origins get no Authorization header.

        Methods other than GET and HEAD follow only 307 and 308. Raises ErrorResponse for too many
        redirects or a downgrade to plain HTTP.
        """
        redirect_statuses = (
            REDIRECT_STATUSES if request.method in {"GET", "HEAD"} else _METHOD_PRESERVING_REDIRECTS
        )
        for _ in range(MAX_REDIRECTS):
            response = await self._send(stack, url, request)
            location = response.headers.get("Location")
            if response.status not in redirect_statuses or location is None:
                return response
            target = resolve_location(url, location)
            self._check_downgrade(url, target)
            if not is_same_origin(URL(url), URL(target)):
                request.headers.pop("Authorization", None)
            response.release()
            url = target
        raise ErrorResponse(
            status=response.status,
            items=(ErrorItem("", f"stopped after {MAX_REDIRECTS} redirects"),),
            reason="",
        )

    def _check_downgrade(self, url: str, target: str) -> None:
        """Raise ErrorResponse for a redirect from TLS to HTTP, except to insecure registries."""
        if url.startswith("https://") and not self.is_url_allowed(target):
            raise ErrorResponse(
                status=0,
                items=(ErrorItem("", f"redirect to {target} refused: it isn't encrypted"),),
                reason="",
            )

    def is_url_allowed(self, url: str) -> bool:
        """Return whether a URL uses TLS, or plain HTTP to an insecure registry."""
        parts = urlsplit(url)
        return parts.scheme == "https" or (
            parts.scheme == "http" and is_insecure(self.settings, parts.netloc)
        )

    async def _send(
        self, stack: AsyncExitStack, url: str, request: "_Request"
    ) -> aiohttp.ClientResponse:
        """Send one request, through the proxy if any, without following redirects.

        The response stays open until `stack` closes. Raises Unreachable.
        """
        target = URL(url, encoded=True)
        body = request.body
        proxy = self.settings.proxies.find(url)
        try:
            response = await stack.enter_async_context(
                self._ensure_session().request(
                    request.method,
                    target,
                    headers=request.headers,
                    data=body() if callable(body) else body,
                    allow_redirects=False,
                    ssl=self._choose_tls(target, proxy, request.registry),
                    proxy=proxy,
                    timeout=aiohttp.ClientTimeout(
                        total=None,
                        sock_connect=CONNECT_TIMEOUT_S,
                        sock_read=request.response_timeout_s,
                    ),
                )
            )
        except (aiohttp.ClientError, OSError, TimeoutError, UnicodeError) as error:
            raise make_unreachable(request.method, url, error) from error
        _set_body_timeout(response)
        return response

    def _ensure_session(self) -> aiohttp.ClientSession:
        """Return the HTTP session, creating it on first use."""
        if self._session is None:
            # No total limit, because stalled hosts would exhaust it.
            self._connector = aiohttp.TCPConnector(
                limit=0, limit_per_host=MAX_CONNECTIONS_PER_HOST, resolver=self._resolver
            )
            self._session = open_session(self._connector)
        return self._session

    def _choose_tls(self, url: URL, proxy: str | None, registry: str) -> ssl.SSLContext | bool:
        """Return aiohttp's `ssl` argument; contexts are cached until their files change.

        Uses the certs.d files of both the URL's host and `registry`. An insecure host gives False.
        Plain HTTP gives True, or a default context for an HTTPS proxy.
        """
        host = url.raw_authority
        if url.scheme != "https":
            return make_client_context() if proxy and proxy.startswith("https:") else True
        files = _list_certificates(self.settings.certs_dir / host)
        if registry != host:
            files |= _list_certificates(self.settings.certs_dir / registry)
        cached = self._tls_contexts.get(key := (host, *map(str, files)))
        if cached is None or cached[0] != files:  # new certificates apply without a restart
            cached = self._tls_contexts[key] = (
                files,
                _build_tls_context(self.settings, host, list(files)),
            )
        return cached[1]


def _set_body_timeout(response: aiohttp.ClientResponse) -> None:
    """Set the read timeout to READ_TIMEOUT_S once the response headers have arrived."""
    connection = response.connection  # None if the response is already complete
    if connection is not None and connection.protocol is not None:
        connection.protocol.read_timeout = READ_TIMEOUT_S
        connection.protocol.start_timeout()


async def read_limited(response: aiohttp.ClientResponse, limit: int) -> bytes:
    """Read and decode a whole response body.

    Raises InvalidArgument beyond `limit` bytes, and Unreachable.
    """
    parts: list[bytes] = []
    size = 0
    try:
        async for chunk in read_chunks(response):
            parts.append(chunk)
            size += len(chunk)
            if size > limit:
                raise InvalidArgument(f"the registry's response is larger than {limit} bytes")
    except (aiohttp.ClientError, OSError) as error:
        raise make_unreachable(response.method, str(response.url), error) from error
    return b"".join(parts)


def resolve_location(url: str, location: str) -> str:
    """Resolve a response's Location header against the request's `url`.

    A target with the same origin keeps the spelling of the host and port in `url`.
    """
    target = parse_url(url).join(parse_url(location))
    if is_same_origin(target, base := parse_url(url)):  # keep our spelling, which certs.d uses
        return f"{url.partition('/')[0]}//{base.raw_authority}{target.raw_path_qs}"
    return str(target)


def _list_certificates(directory: Path) -> dict[Path, int]:
    """Return the files of a certs.d directory with their mtimes, sorted; {} if it is missing."""
    try:
        return {path: path.stat().st_mtime_ns for path in sorted(directory.iterdir())}
    except (FileNotFoundError, NotADirectoryError):
        return {}


def _build_tls_context(
    settings: RegistrySettings, host: str, files: list[Path]
) -> ssl.SSLContext | bool:
    """Build the host's TLS context from certificate `files`; False if the host is insecure."""
    if is_insecure(settings, host):
        return False
    context = make_client_context()
    for path in files:
        _add_certificate(context, path, files)
    return context


def _add_certificate(context: ssl.SSLContext, path: Path, files: list[Path]) -> None:
    """Load a CA (.crt) or client certificate (.cert); other files load nothing.

    Raises InvalidArgument for a .cert or .key whose counterpart is not among `files`.
    """
    if path.suffix == ".crt":
        context.load_verify_locations(path)
    elif path.suffix == ".cert":
        key = path.with_suffix(".key")
        if key not in files:
            raise InvalidArgument(
                f"missing key {key.name} for client certificate {path.name}. "
                "CA certificates must use the extension .crt"
            )
        context.load_cert_chain(path, key)
    elif path.suffix == ".key" and path.with_suffix(".cert") not in files:
        certificate = path.with_suffix(".cert").name
        raise InvalidArgument(f"missing client certificate {certificate} for key {path.name}")
