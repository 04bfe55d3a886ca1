"""The API server: from a parsed HTTP request to its handler and back.

Built on aiohttp's low-level server: no router, no middlewares, no access log of its own. Each
request goes through version negotiation, the route table, a restricted socket's level, the handler
and the error map; every response carries the engine's headers. Handlers aren't cancelled when a
client disconnects: a `stop` that has begun runs to completion. Streams watch for disconnects
(streams.py).
"""

import asyncio
import logging
import re
import socket
import ssl
import sys
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import partial
from typing import Any, cast

from aiohttp import web
from aiohttp.abc import AbstractStreamWriter
from aiohttp.http_parser import RawRequestMessage
from aiohttp.streams import StreamReader

from sampan.engine.causes import caused_by_client
from sampan.engine.sockets.listening import SocketAccess
from sampan.errors import SampanError, Unavailable
from sampan.lib.concurrency.failpoints import StoppingPoint, pass_point
from sampan.lib.spans import span
from sampan.registry.user_agent import use_client_agent
from sampan.server.call import BODY_LIMIT_BYTES, EngineCall
from sampan.server.connection import ClientConnection, HangupWatcher, NoResponse
from sampan.server.errors import PageNotFound, convert_error, find_status, make_error_response
from sampan.server.restricted.levels import restrict
from sampan.server.routes import EngineRoute, RouteTable
from sampan.server.tls import TlsLink
from sampan.wire.extensions import features
from sampan.wire.versions import MAX_API_VERSION, REPORTED_VERSION, split_path

log = logging.getLogger(__name__)

MAX_LINE_BYTES = 1 << 20  # build arguments and filters travel in the query
SHUTDOWN_TIMEOUT_S = 5.0  # grace period for requests in flight; doubled if they ignore it
STALL_TIMEOUT_S = 3600.0  # for a client that neither reads nor sends
BACKLOG = 512
# The conventional status for a client that disconnected before the response.
CLIENT_CLOSED_REQUEST = 499

BASE_HEADERS: Mapping[str, str] = {
    "Api-Version": str(MAX_API_VERSION),
    "Docker-Experimental": "false",
    "Ostype": "linux",
    "Server": f"Docker/{REPORTED_VERSION} (linux)",
    features.HEADER: ",".join(features.FEATURES),
}

# The last path segments of the POST and PUT routes that need free disk space.
_DISK_WRITING_ACTIONS = frozenset(
    {"create", "start", "restart", "run", "containers", "replace", "archive", "commit", "load"}
    | {"build", "grpc", "rollback", "clone", "import", "save", "restore", "test"}
)

_RequestHandler = Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]
_DOUBLE_SLASH = re.compile(r"/{2,}")


class _ConnectionServer(web.Server):
    """The aiohttp server that makes a connection for each client, and checks them for stalls."""

    def __init__(self, handler: _RequestHandler) -> None:
        super().__init__(handler, request_factory=_make_request)
        self.hangups = HangupWatcher(asyncio.get_running_loop())
        self._schedule_stall_check()

    def _schedule_stall_check(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(
            STALL_TIMEOUT_S / 60, self._check_stalls
        )

    def _check_stalls(self) -> None:
        """Check all connections for stalls, and schedule the next check."""
        self._schedule_stall_check()
        for connection in cast("list[ClientConnection]", self.connections):
            connection.check_progress(STALL_TIMEOUT_S / 60, STALL_TIMEOUT_S)

    def mark_all_disconnected(self) -> None:
        """Stop the stall checks, and signal a disconnect to all running calls, for shutdown."""
        self._timer.cancel()
        for connection in cast("list[ClientConnection]", self.connections):
            connection.mark_disconnected()

    def disconnect(self, access: SocketAccess) -> None:
        """Disconnect the clients of one restricted socket."""
        for connection in cast("list[ClientConnection]", self.connections):
            if connection.access is access:
                connection.mark_disconnected()
                connection.force_close()

    def __call__(self, access: SocketAccess | None = None) -> ClientConnection:
        return ClientConnection(
            self,
            access=access,
            hangups=self.hangups,
            loop=asyncio.get_running_loop(),
            access_log=None,
            keepalive_timeout=STALL_TIMEOUT_S,
            auto_decompress=False,
            max_line_size=MAX_LINE_BYTES,
            max_field_size=MAX_LINE_BYTES,
        )


class ApiServer:
    """Serves `routes` on any number of listening sockets."""

    def __init__(
        self,
        routes: Iterable[EngineRoute],
        *,
        more_routes_follow: bool = False,
        experimental: bool = False,
        observe: Callable[[str, str, int, float], None] | None = None,
        ensure_free_space: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        """Create the server without listening.

        `observe` is called with the method, route, status and duration in seconds of each response.
        With `more_routes_follow`, requests for unknown routes wait until `add_routes` has been
        called.
        """
        self._routes = [*routes]
        self._table = RouteTable(self._routes)
        self._routes_complete = asyncio.Event()
        if not more_routes_follow:
            self._routes_complete.set()
        self._headers = {**BASE_HEADERS, "Docker-Experimental": str(experimental).lower()}
        self._observe = observe
        self._server = _ConnectionServer(self._handle)
        self._listeners: list[asyncio.Server] = []
        self._is_closing = False
        self._ensure_free_space = ensure_free_space

    def add_routes(self, routes: Iterable[EngineRoute]) -> None:
        """Add the remaining routes, and release the requests that waited for them."""
        self._routes += routes
        self._table = RouteTable(self._routes)
        self._routes_complete.set()

    async def listen(
        self, listener: socket.socket, tls: Callable[[], ssl.SSLContext] | None = None
    ) -> None:
        """Accept clients on a bound socket, including those that wait in its backlog.

        Returns once it is listening. `tls` is called for each connection, so certificates may be
        replaced at any time.
        """
        protocol_factory: Callable[[], asyncio.Protocol] = self._server
        if tls is not None:
            protocol_factory = partial(_make_tls_link, tls, self._server)
        await self._start_listener(listener, protocol_factory)

    async def serve_restricted(self, listener: socket.socket, access: SocketAccess) -> None:
        """Serve a restricted socket until cancelled, and then disconnect its clients."""
        server = await self._start_listener(listener, partial(self._server, access))
        try:
            await asyncio.Event().wait()
        finally:
            server.close()
            self._listeners.remove(server)
            self._server.disconnect(access)

    async def _start_listener(
        self, listener: socket.socket, protocol_factory: Callable[[], asyncio.Protocol]
    ) -> asyncio.Server:
        """Start accepting on a unix or TCP socket, and register the server for `close`."""
        loop = asyncio.get_running_loop()
        if listener.family == socket.AF_UNIX:
            # Python 3.13 would remove the socket file, even if systemd created it.
            options: dict[str, Any] = (
                {"cleanup_socket": False} if sys.version_info >= (3, 13) else {}
            )
            server = await loop.create_unix_server(
                protocol_factory, sock=listener, backlog=BACKLOG, **options
            )
        else:
            server = await loop.create_server(protocol_factory, sock=listener, backlog=BACKLOG)
        self._listeners.append(server)
        return server

    async def close(self) -> None:
        """Stop accepting, close streams, and cancel other requests after a grace period."""
        self._is_closing = True
        self._routes_complete.set()
        for listener in self._listeners:
            listener.close()
        self._server.mark_all_disconnected()
        self._server.pre_shutdown()
        await self._server.shutdown(SHUTDOWN_TIMEOUT_S)
        self._server.hangups.close()

    async def _handle(self, request: web.BaseRequest) -> web.StreamResponse:
        """Handle a request: convert failures to error responses, and add the engine's headers.

        Attributes events to the client. A ConnectionError closes the connection without a response,
        and a refused upgrade closes it after the response.
        """
        connection = cast("ClientConnection", request.protocol)
        try:
            with (
                span(f"{request.method} {request.rel_url.raw_path}"),
                caused_by_client(connection.find_cause),
                use_client_agent(request.headers.get("User-Agent", "")),
            ):
                response = await self._dispatch(request)
        except ConnectionError:
            connection.force_close()
            return NoResponse()
        except Exception as error:  # noqa: BLE001 - request boundary; convert_error() logs it
            failure = convert_error(error, operation=f"{request.method} {request.path}")
            log.debug("request refused what=%s %s: %s", request.method, request.path, failure)
            response = make_error_response(failure)
        connection.parse_upload()  # an upload that the handler didn't read
        if not response.prepared:
            for name, value in self._headers.items():
                response.headers[name] = value
            if connection.upgrading:  # refused: what follows on this socket isn't HTTP
                response.force_close()
        return response

    async def _dispatch(self, request: web.BaseRequest) -> web.StreamResponse:
        """Route the request, enforce the socket's level, call the handler and record metrics.

        Answers OPTIONS with 200, redirects a path with `//`, and honours `Expect: 100-continue`.
        Calls `ensure_free_space` before routes that need disk space. Raises PageNotFound,
        SocketLevelExceeded, or Unavailable during shutdown.
        """
        if request.method == "OPTIONS":
            return web.Response()
        path = request.path
        if "//" in path:
            return web.Response(
                status=301, headers={"Location": _DOUBLE_SLASH.sub("/", request.path_qs)}
            )
        version, path = split_path(path)
        match = self._table.find(request.method, path, version)
        if match is None and not self._routes_complete.is_set():
            await self._routes_complete.wait()
            match = self._table.find(request.method, path, version)
        if self._is_closing:  # `close` doesn't wait for a client accepted during shutdown
            raise Unavailable("the engine is stopping")
        if match is None:
            raise PageNotFound
        route, params = match
        if access := cast("ClientConnection", request.protocol).access:
            route = restrict(route, path, access)
        if request.headers.get("Expect", "").lower() == "100-continue":
            _send_continue(request)
        needs_space = (
            route.method in {"POST", "PUT"} and path.rpartition("/")[2] in _DISK_WRITING_ACTIONS
        )
        if needs_space and self._ensure_free_space and not path.startswith(("/trash/", "/exec/")):
            await self._ensure_free_space()
        if request.method not in {"GET", "HEAD"}:
            await pass_point(StoppingPoint.REQUEST)
        call = EngineCall(request, version, params, self._headers)
        if self._observe is None:
            return await route.handler(call)
        started_at = time.perf_counter()
        status = 500
        try:
            response = await route.handler(call)
            status = response.status
        except SampanError as error:
            status = find_status(error)
            raise
        except ConnectionError:
            status = CLIENT_CLOSED_REQUEST
            raise
        finally:
            self._observe(route.method, route.template, status, time.perf_counter() - started_at)
        return response


def _make_tls_link(
    tls: Callable[[], ssl.SSLContext], protocol_factory: Callable[[], asyncio.Protocol]
) -> TlsLink:
    return TlsLink(tls(), protocol_factory)


def _send_continue(request: web.BaseRequest) -> None:
    """Send `100 Continue`."""
    transport = request.transport
    if transport is not None:
        transport.write(b"HTTP/1.1 100 Continue\r\n\r\n")


def _make_request(
    message: RawRequestMessage,
    payload: StreamReader,
    protocol: web.RequestHandler,
    writer: AbstractStreamWriter,
    task: "asyncio.Task[None]",
) -> web.BaseRequest:
    """Create aiohttp's request, with the body size limited to BODY_LIMIT_BYTES."""
    loop = asyncio.get_running_loop()
    return web.BaseRequest(
        message, payload, protocol, writer, task, loop, client_max_size=BODY_LIMIT_BYTES
    )
