"""A client that drives a build itself, through LLBBridge."""

import asyncio
import json
from contextlib import asynccontextmanager

import pytest

from integration.build.test_llb import IMAGE, define, program
from sampan.client.api import Client
from sampan.client.buildkit.calls import open_upgraded
from sampan.client.buildkit.transport import Switched
from sampan.client.transport import EngineAddress
from sampan.rpc.calls import CallFailed
from sampan.rpc.connection import GrpcConnection
from sampan.wire.buildkit import gateway
from sampan.wire.buildkit.common import Empty
from sampan.wire.buildkit.control import SolveRequest
from sampan.wire.buildkit.llb import ExecMeta, ExecMount
from sampan.wire.buildkit.processes import ExecMessage, InitMessage, NewContainerRequest
from sampan.wire.buildkit.protobuf import decode, encode

BRIDGE = "/moby.buildkit.v1.frontend.LLBBridge/"
BUILD = [("buildkit-controlapi-buildid", "looks")]
ALL = bytes([0, 1, 2])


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


class Driver:
    """One build that its client drives, and the call for its programs."""

    def __init__(self, control, programs):
        self._control = control
        self._programs = programs

    async def ask(self, method, request, kind=Empty):
        async with self._control.call(f"{BRIDGE}{method}", BUILD) as call:
            await call.send(encode(request))
            await call.finish()
            return decode(kind, await call.receive() or b"")

    async def solve(self, *ops):
        """The name of the result."""
        request = gateway.FrontendRequest(definition=define(*ops))
        return (await self.ask("Solve", request, gateway.FrontendResponse)).result.ref.id

    async def fail(self, script, **more):
        """Run a script that fails, and return the failure's details."""
        result = await self.solve((IMAGE, []), (program("sh", "-c", script, **more), [0]))
        with pytest.raises(CallFailed, match=r"exit code: [13]") as told:
            await self.ask("Evaluate", gateway.EvaluateRequest(result))
        return json.loads(told.value.status.details[-1].value)

    async def container(self, result, name="c", **more):
        mounts = [ExecMount(dest="/", resultID=result)]
        await self.ask("NewContainer", NewContainerRequest(name, mounts, **more))

    async def say(self, name, **what):
        await self._programs.send(encode(ExecMessage(name, **what)))

    async def begin(self, *args, name="p", container="c", **more):
        init = InitMessage(container, ExecMeta(args=list(args), cwd="/"), ALL, **more)
        await self.say(name, Init=init)
        assert (await self.hear()).Started is not None

    async def hear(self):
        return decode(ExecMessage, await self._programs.receive())

    async def end(self):
        """(standard output, standard error, exit)"""
        said, ended = {1: b"", 2: b""}, None
        while True:
            message = await self.hear()
            if message.File is not None:
                said[message.File.Fd] += message.File.Data
            elif message.Exit is not None:
                ended = message.Exit
            elif message.Done is not None:
                return said[1], said[2], ended

    async def run(self, *args, **more):
        await self.begin(*args, **more)
        return await self.end()


@asynccontextmanager
async def driving(engine):
    client = Client(EngineAddress(engine.host))
    async with (
        connected(client) as control,
        control.call("/moby.buildkit.v1.Control/Solve") as solving,
    ):
        await solving.send(encode(SolveRequest(Ref="looks")))
        async with control.call(f"{BRIDGE}ExecProcess", BUILD) as programs:
            yield Driver(control, programs)
