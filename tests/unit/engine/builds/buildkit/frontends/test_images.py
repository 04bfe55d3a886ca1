"""Frontends in containers: programs that call the engine on their standard input and output."""

import asyncio
import socket
from contextlib import suppress

import pytest

from sampan.engine.builds.buildkit.bridge import Bridge
from sampan.engine.builds.buildkit.frontends import images
from sampan.engine.builds.buildkit.frontends.images import (
    FrontendConnection,
    InvalidFrontend,
    is_built_in,
)
from sampan.engine.builds.buildkit.gateway.methods import SERVICE, make_methods
from sampan.engine.builds.buildkit.worker import WorkerDescription
from sampan.rpc.calls import call_unary
from sampan.rpc.connection import GrpcConnection
from sampan.rpc.tunnels import PipeTunnel
from sampan.wire.buildkit.common import Code, Status
from sampan.wire.buildkit.control import SolveRequest
from sampan.wire.buildkit.gateway import PongResponse, ReturnRequest
from sampan.wire.buildkit.protobuf import decode, encode


async def _run(frontend, *, code=0):
    """`frontend` plays the program: it gets the streams of its standard input and output."""
    bridge = Bridge(jobs=None, posted_uploads=None, worker=None, make_methods=None)
    build = await bridge.begin(SolveRequest(Ref="frontend-1"))
    methods = make_methods(bridge, WorkerDescription(lambda: ""), "frontend-1")
    talking = FrontendConnection("my/frontend", methods, build.returned)

    async def program():
        ours, theirs = socket.socketpair()
        near, far = [
            await asyncio.open_connection(sock=connection) for connection in (ours, theirs)
        ]
        engine = asyncio.ensure_future(talking.serve(*near))
        try:
            await frontend(*far, talking)
        finally:
            far[1].close()
            await engine
            near[1].close()
            for _, writer in (near, far):
                with suppress(OSError):
                    await writer.wait_closed()
        return code

    await talking.run(program())
    return build.returned


async def _good(reader, writer, _talking):
    pipes = PipeTunnel(reader, writer)
    connection = GrpcConnection(pipes, is_client=True, methods={})
    moving = asyncio.ensure_future(pipes.run())
    pong = decode(PongResponse, await call_unary(connection, f"{SERVICE}Ping", b""))
    assert "diffop" in {capability.ID for capability in pong.LLBCaps}
    request = ReturnRequest(error=Status(Code.UNKNOWN, "no such target"))
    await call_unary(connection, f"{SERVICE}Return", encode(request))
    connection.close()
    await moving


def test_a_frontend_calls_the_engine_and_returns():
    assert asyncio.run(_run(_good)).exception().message == "no such target"


def test_a_frontend_that_exits_without_a_result_is_an_error():
    async def talkative(_reader, _writer, talking):
        await talking.record_output(b"usage: tool\n", True)

    with pytest.raises(InvalidFrontend, match="code 2 without returning a result; usage: tool"):
        asyncio.run(_run(talkative, code=2))


def test_a_frontend_that_violates_the_protocol_is_terminated(monkeypatch):
    monkeypatch.setattr(images, "_EXIT_GRACE_S", 0)

    async def greeting(_reader, writer, _talking):
        writer.write(b"<html>" * 100)
        await asyncio.Event().wait()

    with pytest.raises(InvalidFrontend, match="doesn't implement the frontend protocol"):
        asyncio.run(_run(greeting))


def test_an_unresponsive_frontend_is_terminated(monkeypatch):
    monkeypatch.setattr(images, "_IDLE_TIMEOUT_S", 0)

    async def silent(_reader, _writer, _talking):
        await asyncio.Event().wait()

    with pytest.raises(InvalidFrontend, match="sent no request"):
        asyncio.run(_run(silent))


def test_dockers_own_frontend_is_built_in():
    assert is_built_in("docker/dockerfile")
    assert is_built_in("docker.io/docker/dockerfile:1.7-labs")
    assert is_built_in("mirror.example:5000/docker/dockerfile-upstream:master")
    assert not is_built_in("some/dockerfile:1")
    assert not is_built_in("no name")
