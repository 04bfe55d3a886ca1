"""POST /session and POST /grpc: connections that turn into gRPC, in either direction.

    POST /grpc HTTP/1.1, Upgrade: h2c     the client calls BuildKit's services
    POST /session, Upgrade: h2c           we call the client's services, which its headers list
    HTTP/2 from the first byte on         the same as /grpc, without an upgrade request
    Control.Session, on /grpc             the same inside a call, for sessions that builds share

Each lasts as long as its socket. Sessions get periodic health checks, so that a session whose
client host has disappeared is eventually closed.
"""

import asyncio
import logging
from collections.abc import Mapping, Sequence
from contextlib import AbstractAsyncContextManager

from aiohttp import web

from sampan.engine.builds.buildkit.session.sessions import ClientSessions
from sampan.errors import InvalidArgument, SampanError
from sampan.lib.go import gotime
from sampan.rpc.calls import GrpcExchange, Metadata, call_unary
from sampan.rpc.connection import SWITCHING_PROTOCOLS_RESPONSE, GrpcConnection, Handler
from sampan.rpc.streams import GrpcStream
from sampan.rpc.tunnels import GrpcTunnel
from sampan.server.call import EngineCall
from sampan.server.connection import NoResponse
from sampan.server.errors import convert_error
from sampan.server.routes import EngineRoute
from sampan.wire.buildkit.session import HEALTH

log = logging.getLogger(__name__)

HEALTH_INTERVAL_S = 20.0
HEALTH_TIMEOUT_S = 30.0
MAX_HEALTH_FAILURES = 2

_NESTED_SESSION_METHOD = "/moby.buildkit.v1.Control/Session"
_SESSION_ID_HEADER = "X-Docker-Expose-Session-Uuid"
_SHARED_KEY_HEADER = "X-Docker-Expose-Session-Sharedkey"
_SESSION_METHOD_HEADER = "X-Docker-Expose-Session-Grpc-Method"


class UpgradeRequired(InvalidArgument):
    def __init__(self, protocol: str) -> None:
        super().__init__(
            f"protocol {protocol} not supported" if protocol else "no upgrade proto in request"
        )


class ClientServices:
    """The gRPC services of a build's client, as the engine calls them (`rpc.calls.Caller`)."""

    def __init__(self, connection: GrpcConnection, methods: frozenset[str]) -> None:
        self._connection = connection
        self._methods = methods

    def supports(self, method: str) -> bool:
        """Return whether the client has announced the method, ignoring case."""
        return method.lower() in self._methods

    def call(
        self, method: str, metadata: Metadata = ()
    ) -> AbstractAsyncContextManager[GrpcExchange]:
        return self._connection.call(method, metadata)


class BuildKitRouter:
    def __init__(self, *, methods: Mapping[str, Handler], sessions: ClientSessions) -> None:
        self._methods = methods
        self._sessions = sessions

    def routes(self) -> list[EngineRoute]:
        return [
            EngineRoute("POST", "/session", self.serve_session),
            EngineRoute("POST", "/grpc", self.serve_grpc),
        ]

    async def serve_grpc(self, call: EngineCall) -> web.StreamResponse:
        """Hijack the connection and serve BuildKit's gRPC services until it closes.

        Raises UpgradeRequired unless the request asks for h2c.
        """
        _check_upgrade(call)
        connection = GrpcConnection(
            call.connection,
            is_client=False,
            methods={**self._methods, _NESTED_SESSION_METHOD: self._serve_nested_session},
            greeting=b"" if call.connection.is_direct_http2 else SWITCHING_PROTOCOLS_RESPONSE,
            on_unexpected=_convert_failure,
            headers=_make_time_header,
        )
        await connection.run()
        return NoResponse()

    async def serve_session(self, call: EngineCall) -> web.StreamResponse:
        """Upgrade the connection to gRPC, so that builds can call the client's services.

        Runs until the connection closes. Raises UpgradeRequired, and rejects an unavailable session
        ID before the upgrade.
        """
        _check_upgrade(call)
        session_id = call.request.headers.get(_SESSION_ID_HEADER, "")
        self._sessions.check_id_available(session_id)
        methods = call.request.headers.getall(_SESSION_METHOD_HEADER, [])
        connection = GrpcConnection(
            call.connection, is_client=True, methods={}, greeting=SWITCHING_PROTOCOLS_RESPONSE
        )
        shared_key = call.request.headers.get(_SHARED_KEY_HEADER, "")
        await self._run_session(session_id, methods, connection, shared_key)
        return NoResponse()

    async def _serve_nested_session(self, stream: GrpcStream) -> None:
        """Serve a build client's session that is tunnelled through this gRPC call."""
        session_id = stream.headers.get(_SESSION_ID_HEADER.lower(), "")
        self._sessions.check_id_available(session_id)
        methods = stream.get_header_values(_SESSION_METHOD_HEADER.lower())
        nested = GrpcTunnel(stream)
        connection = GrpcConnection(nested, is_client=True, methods={})
        tunnel_task = asyncio.ensure_future(nested.run())
        try:
            shared_key = stream.headers.get(_SHARED_KEY_HEADER.lower(), "")
            await self._run_session(session_id, methods, connection, shared_key)
        finally:
            tunnel_task.cancel()
            await asyncio.wait([tunnel_task])

    async def _run_session(
        self, session_id: str, methods: Sequence[str], connection: GrpcConnection, shared_key: str
    ) -> None:
        """Register a client's session, run its connection, and unregister it when that closes.

        Checks the session's health meanwhile, and always closes the connection.
        """
        client = ClientServices(connection, frozenset(method.lower() for method in methods))
        health_task = asyncio.ensure_future(_watch_health(client, connection))
        try:
            await self._sessions.add(session_id, client, shared_key)
            await connection.run()
        finally:
            self._sessions.remove(session_id)
            health_task.cancel()
            await asyncio.wait([health_task])
            connection.close()


def _make_time_header() -> Metadata:
    """Return the header with the engine's time, from which clients compute a build's duration."""
    return [("buildkit-current-timestamp", gotime.format_ns(gotime.now_ns()))]


def _convert_failure(error: Exception, path: str) -> SampanError:
    return convert_error(error, operation=path)


def _check_upgrade(call: EngineCall) -> None:
    """Raise UpgradeRequired unless the request asks for an upgrade to h2c."""
    protocol = call.request.headers.get("Upgrade", "")
    if protocol.lower() != "h2c":
        raise UpgradeRequired(protocol)


async def _watch_health(client: ClientServices, connection: GrpcConnection) -> None:
    """Check the session's health every 20 s; close it after two consecutive failures.

    Returns immediately if the client has no health service.
    """
    failures = 0
    while client.supports(HEALTH) and failures < MAX_HEALTH_FAILURES:
        await asyncio.sleep(HEALTH_INTERVAL_S)
        try:
            async with asyncio.timeout(HEALTH_TIMEOUT_S):
                await call_unary(client, HEALTH, b"")
            failures = 0
        except (TimeoutError, SampanError) as error:
            failures += 1
            log.debug("a session is not well: %s", error)
    if failures:
        connection.close()
