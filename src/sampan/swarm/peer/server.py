"""The HTTPS server that managers run for other nodes, on the swarm's listen address.

A `PeerRoute` allows `ANYONE` (no certificate), `MEMBERS` or `MANAGERS`. Its handler gets a
`PeerCall`, and responds with one JSON value or a stream. Most routes come from a `PeerMethod`.

A valid certificate is not sufficient: the server also checks current membership, so a removed node
is unauthenticated and a demoted manager is a worker.
"""

import asyncio
import logging
import socket
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from typing import Any, TypeVar

import msgspec
from aiohttp import web
from msgspec import Struct

from sampan.errors import Denied, Internal, InvalidArgument, SampanError, Unauthenticated
from sampan.lib.log import fields
from sampan.swarm.ca import NodeSubject, read_identity
from sampan.swarm.peer import error_codec

log = logging.getLogger(__name__)

ANYONE: frozenset[str] = frozenset()
MEMBERS = frozenset({"worker", "manager"})
MANAGERS = frozenset({"manager"})
MAX_BODY_BYTES = 64 << 20
MAX_ANONYMOUS_BODY_BYTES = 64 << 10  # a CSR has a few hundred bytes
SHUTDOWN_TIMEOUT_S = 1.0

Body = TypeVar("Body")
MembershipCheck = Callable[[NodeSubject], NodeSubject | None]


class PeerCall:
    """One request. `identity` is None for an unauthenticated caller on an ANYONE route."""

    def __init__(
        self, request: web.Request, identity: NodeSubject | None, certificate: bytes | None
    ) -> None:
        self.request = request
        self.identity = identity
        self.certificate = certificate  # the caller's client certificate, PEM

    @property
    def node_id(self) -> str:
        """Return the caller's node id. The caller must be authenticated."""
        assert self.identity is not None
        return self.identity.node_id

    @property
    def remote_address(self) -> str:
        """Return the caller's address, without the port."""
        return self.request.remote or ""

    async def read_body(self, body_type: type[Body]) -> Body:
        """Read and decode the JSON body, of at most 64 MiB (64 KiB for an anonymous caller).

        Raises InvalidArgument if it is malformed or too large.
        """
        max_bytes = MAX_ANONYMOUS_BODY_BYTES if self.identity is None else MAX_BODY_BYTES
        try:
            content = await self.request.clone(client_max_size=max_bytes).read()
        except web.HTTPRequestEntityTooLarge as error:
            raise InvalidArgument("the request is too large") from error
        try:
            return msgspec.json.decode(content, type=body_type)
        except msgspec.DecodeError as error:
            raise InvalidArgument(f"malformed request: {error}") from error

    def respond(self, value: Any = None) -> web.Response:  # any msgspec value
        """Return a 200 response with the value as JSON."""
        return web.Response(body=msgspec.json.encode(value), content_type="application/json")

    async def respond_stream(
        self, chunks: AsyncIterator[bytes], *, first: bytes | None = None
    ) -> web.StreamResponse:
        """Send `first` immediately, then the chunks.

        Without `first`, the response begins with the first chunk, so that an earlier failure is an
        ordinary error response.
        """
        if first is None:
            first = await anext(chunks)
        response = web.StreamResponse()
        await response.prepare(self.request)
        await response.write(first)
        async for chunk in chunks:
            await response.write(chunk)
        return response


Handler = Callable[[PeerCall], Awaitable[web.StreamResponse]]


class PeerRoute(Struct, frozen=True):
    method: str
    path: str  # may hold {name} parts: call.request.match_info
    roles: frozenset[str]
    handler: Handler


class PeerServer:
    """The HTTPS server for other nodes. Add routes before `listen`."""

    def __init__(self, tls: ssl.SSLContext, check_membership: MembershipCheck) -> None:
        self._tls = tls
        self._check_membership = check_membership
        self._app = web.Application(client_max_size=MAX_BODY_BYTES)
        self._runner: web.AppRunner | None = None
        self._listener: socket.socket | None = None
        self._calls: set[asyncio.Task[Any]] = set()

    def add_routes(self, routes: Iterable[PeerRoute]) -> None:
        for route in routes:
            self._app.router.add_route(route.method, route.path, self._wrap_handler(route))

    async def listen(self, listener: socket.socket) -> None:
        """Serve on a bound socket, which is closed with the server."""
        self._runner = web.AppRunner(
            self._app,
            access_log=None,
            shutdown_timeout=SHUTDOWN_TIMEOUT_S,
            handler_cancellation=True,
        )
        await self._runner.setup()
        await web.SockSite(self._runner, listener, ssl_context=self._tls).start()
        self._listener = listener
        log.info(fields("swarm listening", address=listener.getsockname()))

    async def close(self) -> None:
        """Cancel all calls and stop listening."""
        try:
            await self._stop_accepting()
        finally:
            for call in self._calls:
                call.cancel()
            if self._runner is not None:
                await self._runner.cleanup()
                self._runner = None

    async def _stop_accepting(self) -> None:
        """Stop accepting, and let asyncio set up accepted sockets, which a closed server leaks."""
        if self._listener is not None:
            asyncio.get_running_loop().remove_reader(self._listener)
            self._listener = None
            await asyncio.sleep(0)

    def _wrap_handler(
        self, route: PeerRoute
    ) -> Callable[[web.Request], Awaitable[web.StreamResponse]]:
        """Wrap the route's handler with authorization, and turn its errors into responses.

        A disconnect yields status 499. An unexpected exception is logged and reported as Internal.
        Running calls are tracked so that `close` can cancel them.
        """

        async def handle(request: web.Request) -> web.StreamResponse:
            task = asyncio.current_task()
            assert task is not None
            self._calls.add(task)
            try:
                certificate = _read_certificate(request)
                call = PeerCall(request, self._authorize(certificate, route), certificate)
                return await route.handler(call)
            except SampanError as error:
                status, body = error_codec.encode(error)
                return web.Response(status=status, body=body, content_type="application/json")
            except ConnectionError:  # the caller disconnected
                return web.Response(status=499)
            except Exception:
                log.exception(fields("peer call failed", path=route.path))
                status, body = error_codec.encode(Internal("a manager failed"))
                return web.Response(status=status, body=body, content_type="application/json")
            finally:
                self._calls.discard(task)

        return handle

    def _authorize(self, certificate: bytes | None, route: PeerRoute) -> NodeSubject | None:
        """Return the caller's identity if it may use the route.

        A non-member gets None on an ANYONE route, and Unauthenticated on any other. Raises Denied
        if the caller's role is not allowed.
        """
        identity = (
            None if certificate is None else self._check_membership(read_identity(certificate))
        )
        if not route.roles:
            return identity
        if identity is None:
            raise Unauthenticated("the caller isn't a member of this swarm")
        if identity.role not in route.roles:
            raise Denied(f"not allowed for a {identity.role}")
        return identity


def _read_certificate(request: web.Request) -> bytes | None:
    """Return the caller's certificate as PEM, or None; the handshake has checked its chain."""
    connection = request.transport.get_extra_info("ssl_object") if request.transport else None
    encoded = connection.getpeercert(binary_form=True) if connection else None
    return ssl.DER_cert_to_PEM_cert(encoded).encode() if encoded else None


def bind_listener(address: str, port: int) -> socket.socket:
    """Return a listening socket for IPv4, IPv6 or (`::`) both. Raises OSError."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    dual = address == "::" and socket.has_dualstack_ipv6()
    return socket.create_server((address, port), family=family, dualstack_ipv6=dual, backlog=512)
