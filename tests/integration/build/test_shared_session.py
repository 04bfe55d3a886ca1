"""Builds that share a session, which buildx opens by a call instead of a request of its own."""

import asyncio

from integration.build.driver import connected
from sampan.client.api import Client
from sampan.client.buildkit.session import SessionOffer, SessionServices
from sampan.client.transport import EngineAddress
from sampan.rpc.connection import GrpcConnection
from sampan.rpc.nested import Nested
from sampan.wire.buildkit.control import Exporter, SolveRequest, SolveResponse
from sampan.wire.buildkit.protobuf import decode, encode

CONTROL = "/moby.buildkit.v1.Control/"


async def build_both(client, context):
    services = SessionServices(
        SessionOffer(directories=dict.fromkeys(("context", "dockerfile"), context))
    )
    methods = services.methods()
    names = [("x-docker-expose-session-grpc-method", name) for name in methods]
    headers = [("x-docker-expose-session-uuid", "shared"), *names]

    async def build(name):
        request = SolveRequest(
            Ref=name,
            Session="shared",
            Frontend="dockerfile.v0",
            FrontendAttrs={"build-arg:NAME": name},
            Exporters=[Exporter("moby", {"name": name})],
        )
        async with control.call(f"{CONTROL}Solve") as call:
            await call.send(encode(request))
            await call.finish()
            return decode(SolveResponse, await call.receive()).ExporterResponse

    async with connected(client) as control, control.call(f"{CONTROL}Session", headers) as stream:
        nested = Nested(stream)
        session = GrpcConnection(nested, calls_out=False, methods=methods)
        moving = asyncio.ensure_future(nested.run())
        answers = await asyncio.gather(build("t-shared-a"), build("t-shared-b"))
        session.close()
        await moving
    return answers


def test_two_builds_of_one_session(engine, context, shown):
    dockerfile = "FROM busybox\nARG NAME\nCOPY f /f\nRUN echo $NAME > /name\n"
    (context / "Dockerfile").write_text(dockerfile)
    (context / "f").write_text("both\n")
    client = Client(EngineAddress(engine.host))
    answers = asyncio.run(build_both(client, str(context)))
    assert len({one["containerimage.digest"] for one in answers}) == 2
    for name in ("t-shared-a", "t-shared-b"):
        assert shown(name, "cat", "/f", "/name") == f"both\n{name}\n"
