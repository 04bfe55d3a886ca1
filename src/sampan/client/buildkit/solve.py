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
from sampan.client.buildkit.calls import CONTROL, open_upgraded
from sampan.client.buildkit.session import SessionOffer, SessionServices
from sampan.client.buildkit.transport import Switched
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

TICK_S = 0.1


def make_reference() -> str:
    """Return a random name for a build."""
    return random_id()[:25]


def solve(
    client: Client, request: SolveRequest, offer: SessionOffer, *, on_status: OnStatus, tick: Tick
) -> Mapping[str, str]:
    """Run a build, and return the exporter response. `tick` is called ten times a second.

    Raises CallFailed with the engine's message, SessionLost, and connection errors.
    """
    services = SessionServices(offer).methods()
    session = random_id()
    serving = open_upgraded(client, "/session", _make_headers(session, services, offer))
    try:
        calling = open_upgraded(client, "/grpc", {})
    except BaseException:
        serving.stream.close()
        raise
    request = replace(request, Ref=request.Ref or make_reference(), Session=session)
    with closing(serving.stream), closing(calling.stream):
        return asyncio.run(
            _solve(serving, calling, services, request, on_status=on_status, tick=tick)
        )


def _make_headers(
    session: str, services: Mapping[str, Handler], offer: SessionOffer
) -> dict[str, str | list[str]]:
    """Build the HTTP headers that announce a BuildKit session and its gRPC methods."""
    return {
        "X-Docker-Expose-Session-Uuid": session,
        "X-Docker-Expose-Session-Name": "",
        "X-Docker-Expose-Session-Sharedkey": _make_shared_key(offer),
        "X-Docker-Expose-Session-Grpc-Method": list(services),
    }


def _make_shared_key(offer: SessionOffer) -> str:
    """Return the key by which the engine finds its last copy of these directories."""
    paths = sorted(os.path.abspath(path) for path in offer.directories.values())
    return sha256("\0".join([os.uname().nodename, *paths]).encode()).hexdigest()


async def _solve(
    serving: Hijacked,
    calling: Hijacked,
    services: Mapping[str, Handler],
    request: SolveRequest,
    *,
    on_status: OnStatus,
    tick: Tick,
) -> Mapping[str, str]:
    """Run a build while serving its session; return the exporter's response."""
    session = GrpcConnection(
        Switched(serving),
        calls_out=False,
        methods=services,
        unexpected=_convert_failure,
    )
    control = GrpcConnection(Switched(calling), calls_out=True, methods={})
    running = [asyncio.ensure_future(connection.run()) for connection in (session, control)]
    watching = asyncio.ensure_future(_watch(control, request.Ref, on_status))
    ticking = asyncio.ensure_future(_tick(tick))
    try:
        reply = await _ask(control, request)
        await asyncio.wait([watching])  # drain the remaining status updates
        return reply.ExporterResponse
    except SampanError:
        await asyncio.wait([watching], timeout=5)
        raise
    finally:
        session.close()
        control.close()
        ticking.cancel()
        watching.cancel()
        await asyncio.wait([ticking, watching, *running])


def _convert_failure(error: Exception, path: str) -> SampanError:
    """Convert a failure of this side, such as an unreadable file, to an error for the engine."""
    return Internal(str(error) or type(error).__name__)


async def _ask(control: GrpcConnection, request: SolveRequest) -> SolveResponse:
    """Call Control.Solve and return its reply when the build has finished."""
    async with control.call(f"{CONTROL}Solve") as call:
        await call.send(encode(request))
        await call.finish()
        reply = await call.receive() or b""
        while await call.receive() is not None:
            pass
    return decode(SolveResponse, reply)


async def _watch(control: GrpcConnection, reference: str, on_status: OnStatus) -> None:
    """Pass each status update of the build to `on_status`, ignoring failures."""
    with suppress(SampanError):  # Solve reports the error
        async with control.call(f"{CONTROL}Status") as call:
            await call.send(encode(StatusRequest(reference)))
            await call.finish()
            while (message := await call.receive()) is not None:
                on_status(decode(StatusResponse, message))


async def _tick(tick: Tick) -> None:
    """Call `tick` at a fixed interval until cancelled."""
    while True:
        await asyncio.sleep(TICK_S)
        tick()
