"""A client looks into a remote source before it builds, as buildx does for a policy."""

import asyncio
import time
from contextlib import asynccontextmanager

import pytest

from integration.build.test_remote_contexts import url  # noqa: F401 - a fixture
from sampan.client.api import Client
from sampan.client.buildkit.asking import open_upgraded
from sampan.client.buildkit.bridged import Switched
from sampan.client.transport import Endpoint
from sampan.rpc.calls import CallFailed
from sampan.rpc.connection import GrpcConnection
from sampan.wire.buildkit import gateway
from sampan.wire.buildkit.common import Definition, Op, OpInput, SourceOp
from sampan.wire.buildkit.control import SolveRequest
from sampan.wire.buildkit.protobuf import decode, encode

pytestmark = pytest.mark.integration

BRIDGE = "/moby.buildkit.v1.frontend.LLBBridge/"
BUILD = [("buildkit-controlapi-buildid", "looks")]


@asynccontextmanager
async def connected(client):
    hijacked = open_upgraded(client, "/grpc", {})
    control = GrpcConnection(Switched(hijacked), calls_out=True, methods={})
    running = asyncio.ensure_future(control.run())
    try:
        yield control
    finally:
        control.close()
        await running
        hijacked.stream.close()


async def look(client, source, paths):
    """What is at these paths: content, or why there is none."""
    async with (
        connected(client) as control,
        control.call("/moby.buildkit.v1.Control/Solve") as solve,
    ):

        async def ask(method, request, kind):
            async with control.call(f"{BRIDGE}{method}", BUILD) as call:
                await call.send(encode(request))
                await call.finish()
                return decode(kind, await call.receive() or b"")

        await solve.send(encode(SolveRequest(Ref="looks")))
        ops = [encode(Op(source=source)), encode(Op(inputs=[OpInput("sha256:0")]))]
        request = gateway.FrontendRequest(definition=Definition(ops))
        reference = (await ask("Solve", request, gateway.FrontendResponse)).result.ref.id
        found = []
        for path in paths:
            try:
                request = gateway.StatFileRequest(reference, path)
                stat = (await ask("StatFile", request, gateway.StatFileResponse)).stat
                request = gateway.ReadFileRequest(reference, path, gateway.FileRange(1, 4))
                data = (await ask("ReadFile", request, gateway.ReadFileResponse)).Data
                found.append((stat.path, data))
            except CallFailed as error:
                found.append(error.message)
        return found


def test_files_of_a_repository(engine, url):  # noqa: F811
    client = Client(Endpoint(engine.host))
    bare = url.removeprefix("http://")
    source = SourceOp(f"git://{bare}/x.git#main", {"git.fullurl": f"{url}/x.git"})
    file, policy = asyncio.run(look(client, source, ["Dockerfile", "Dockerfile.rego"]))
    assert file == ("Dockerfile", b"ROM ")
    assert "no such file or directory" in policy
    deadline = time.monotonic() + 60  # the engine hears of the end a little later
    while list((engine.home / "data" / "tmp").glob("build-*")):
        assert time.monotonic() < deadline, "the source is still there"
        time.sleep(0.02)
    while "Running" in engine.sampan("buildx", "history", "ls", "--filter", "ref=looks").stdout:
        assert time.monotonic() < deadline, "its client is gone, but the build runs"


def test_definitions_without_a_result_are_refused(engine):
    client = Client(Endpoint(engine.host))
    with pytest.raises(CallFailed, match="invalid LLB definition"):
        asyncio.run(look(client, SourceOp("docker-image://busybox"), []))
