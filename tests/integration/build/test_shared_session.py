"""Builds that share a session, which buildx opens by a call instead of a request of its own."""

import asyncio

from integration.build.driver import connected
from sampan.client.buildkit.session import SessionResources, SessionServices
from sampan.rpc.calls import call_unary
from sampan.rpc.connection import GrpcConnection
from sampan.rpc.tunnels import GrpcTunnel
from sampan.wire.buildkit.control import Exporter, SolveRequest, SolveResponse
from sampan.wire.buildkit.protobuf import decode, encode

CONTROL = "/moby.buildkit.v1.Control/"


async def test_two_builds_of_one_session(engine, put, shown):
    context = put("FROM busybox\nARG NAME\nCOPY f /f\nRUN echo $NAME > /name\n", {"f": "both\n"})
    offer = SessionResources(directories=dict.fromkeys(("context", "dockerfile"), str(context)))
    methods = SessionServices(offer).make_handlers()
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
        answer = decode(
            SolveResponse, await call_unary(control, f"{CONTROL}Solve", encode(request))
        )
        return answer.ExporterResponse["containerimage.digest"]

    async with connected(engine) as control, control.call(f"{CONTROL}Session", headers) as stream:
        nested = GrpcTunnel(stream)
        session = GrpcConnection(nested, is_client=False, methods=methods)
        moving = asyncio.ensure_future(nested.run())
        assert len(set(await asyncio.gather(build("t-shared-a"), build("t-shared-b")))) == 2
        session.close()
        await moving
    for name in ("t-shared-a", "t-shared-b"):
        assert shown(name, "cat /f /name") == f"both\n{name}\n"
