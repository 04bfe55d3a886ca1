"""Runs one build: serves a session, waits for Control.Solve, and follows Control.Status.

    POST /session   h2c   the engine calls session.SessionServices
    POST /grpc      h2c   Solve and Status, at the same time

The build ends when Solve responds. An interrupt closes both connections, which tells the engine
that the client is gone.
"""

import asyncio
import os
from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from hashlib import sha256

from msgspec.structs import replace

from sampan.client.api import Client, Hijacked
from sampan.client.buildkit.calls import CONTROL_PREFIX, open_upgraded
from sampan.client.buildkit.session import SessionResources, SessionServices
from sampan.client.buildkit.transport import UpgradedStream
from sampan.errors import Internal, SampanError
from sampan.lib.ids import random_id
from sampan.rpc.connection import GrpcConnection, Handler
from sampan.wire.buildkit.control import (
    SolveRequest,
    SolveResponse,
    StatusRequest,
    StatusResponse,
)
from sampan.wire.buildkit.protobuf import decode, encode

OnStatus = Callable[[StatusResponse], None]
Tick = Callable[[], None]

TICK_INTERVAL_S = 0.1


def make_build_ref() -> str:
    """Return a random build reference of 25 hexadecimal digits."""
    return random_id()[:25]


def solve(
    client: Client,
    request: SolveRequest,
    resources: SessionResources,
    *,
    on_status: OnStatus,
    tick: Tick,
) -> Mapping[str, str]:
    """Run a build, and return the exporter response.

    `tick` is called ten times a second. The request is sent with a new session id, and a random
    `Ref` if it has none. Raises CallFailed with the engine's message, SessionLost, and connection
    errors.
    """
    services = SessionServices(resources).make_handlers()
    session = random_id()
    session_conn = open_upgraded(client, "/session", _make_headers(session, services, resources))
    try:
        control_conn = open_upgraded(client, "/grpc", {})
    except BaseException:
        session_conn.stream.close()
        raise
    request = replace(request, Ref=request.Ref or make_build_ref(), Session=session)
    with closing(session_conn.stream), closing(control_conn.stream):
        return asyncio.run(
            _solve(session_conn, control_conn, services, request, on_status=on_status, tick=tick)
        )


def _make_headers(
    session: str, services: Mapping[str, Handler], resources: SessionResources
) -> dict[str, str | list[str]]:
    """Build the HTTP headers that announce a BuildKit session and its gRPC methods."""
    return {
        "X-Docker-Expose-Session-Uuid": session,
        "X-Docker-Expose-Session-Name": "",
        "X-Docker-Expose-Session-Sharedkey": _make_shared_key(resources),
        "X-Docker-Expose-Session-Grpc-Method": list(services),
    }


def _make_shared_key(resources: SessionResources) -> str:
    """Return the key by which the engine finds its last copy of these directories.

    It is the SHA-256 of the hostname and their sorted absolute paths.
    """
    paths = sorted(os.path.abspath(path) for path in resources.directories.values())
    return sha256("\0".join([os.uname().nodename, *paths]).encode()).hexdigest()


async def _solve(
    session_conn: Hijacked,
    control_conn: Hijacked,
    services: Mapping[str, Handler],
    request: SolveRequest,
    *,
    on_status: OnStatus,
    tick: Tick,
) -> Mapping[str, str]:
    """Run a build while serving its session; return the exporter's response.

    Delivers the remaining status updates first, for at most 5 s after a failure. Closes both
    connections.
    """
    session = GrpcConnection(
        UpgradedStream(session_conn),
        is_client=False,
        methods=services,
        on_unexpected=_convert_local_error,
    )
    control = GrpcConnection(UpgradedStream(control_conn), is_client=True, methods={})
    connection_tasks = [
        asyncio.ensure_future(connection.run()) for connection in (session, control)
    ]
    status_task = asyncio.ensure_future(_watch_status(control, request.Ref, on_status))
    tick_task = asyncio.ensure_future(_tick(tick))
    try:
        reply = await _call_solve(control, request)
        await asyncio.wait([status_task])  # drain the remaining status updates
        return reply.ExporterResponse
    except SampanError:
        await asyncio.wait([status_task], timeout=5)
        raise
    finally:
        session.close()
        control.close()
        tick_task.cancel()
        status_task.cancel()
        await asyncio.wait([tick_task, status_task, *connection_tasks])


def _convert_local_error(error: Exception, path: str) -> SampanError:
    """Convert a failure of this side, such as an unreadable file, to an error for the engine."""
    return Internal(str(error) or type(error).__name__)


async def _call_solve(control: GrpcConnection, request: SolveRequest) -> SolveResponse:
    """Call Control.Solve and return its reply when the build has finished."""
    async with control.call(f"{CONTROL_PREFIX}Solve") as call:
        await call.send(encode(request))
        await call.finish()
        reply = await call.receive() or b""
        while await call.receive() is not None:
            pass
    return decode(SolveResponse, reply)


async def _watch_status(control: GrpcConnection, reference: str, on_status: OnStatus) -> None:
    """Pass each status update of the build to `on_status`, ignoring failures."""
    with suppress(SampanError):  # Solve reports the error
        async with control.call(f"{CONTROL_PREFIX}Status") as call:
            await call.send(encode(StatusRequest(reference)))
            await call.finish()
            while (message := await call.receive()) is not None:
                on_status(decode(StatusResponse, message))


async def _tick(tick: Tick) -> None:
    """Call `tick` at a fixed interval until cancelled."""
    while True:
        await asyncio.sleep(TICK_INTERVAL_S)
        tick()
